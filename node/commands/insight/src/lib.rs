//! The commands `top`, `usage`, `slow` and `audit`, for `annulus` and for `kubectl annulus`. See docs/incidents.md.
//!
//! Each command reads one route of any member, which gathers the result. `-o json` prints that response unchanged.

#![warn(clippy::print_stderr)]

mod audit;
mod cells;
mod ending;
mod keyspace_locks;
mod leases;
mod slow;
mod source;
mod timeline;
mod top;
mod usage;
mod watches;

use annulus_command::exit::Failure;
use clap::{Args, Subcommand};

pub use keyspace_locks::keyspace_locks;
pub use source::{Source, outcome_unknown, parameter, unsupported};

/// A command. `T` selects the store.
#[derive(Debug, Subcommand)]
pub enum Command<T: Args> {
    /// Show the busiest keys, prefixes, locks, keyspaces and clients, and the keys with the most conflicts
    Top(Selected<top::Arguments, T>),
    /// Show the keys and bytes under each next level of a prefix, like du
    Usage(Selected<usage::Arguments, T>),
    /// List the latest slow requests, with the time of each phase
    Slow(Selected<slow::Arguments, T>),
    /// Show the load and the events of the last hours: elections, moves, repairs and faults
    Timeline(Selected<timeline::Arguments, T>),
    /// Show which clients have changed or deleted a key
    Audit(Selected<audit::Arguments, T>),
    /// List the open watches with their clients and their lag, or end one
    Watches(watches::Arguments<T>),
    /// List the leases of a keyspace with their clients and their keys, or revoke one
    Leases(leases::Arguments<T>),
}

/// The arguments of a command, and the options that select the store.
#[derive(Debug, Args)]
pub struct Selected<A: Args, T: Args> {
    #[command(flatten)]
    arguments: A,
    #[command(flatten)]
    store: T,
}

impl<T: Args> Command<T> {
    /// Returns the options that select the store.
    pub fn selection(&self) -> &T {
        match self {
            Self::Top(Selected { store, .. })
            | Self::Usage(Selected { store, .. })
            | Self::Timeline(Selected { store, .. })
            | Self::Slow(Selected { store, .. })
            | Self::Audit(Selected { store, .. }) => store,
            Self::Watches(watches) => watches.selection(),
            Self::Leases(leases) => leases.selection(),
        }
    }

    /// Runs the command.
    pub async fn run(&self, source: &impl Source) -> Result<(), Failure> {
        match self {
            Self::Top(top) => top::run(source, &top.arguments).await,
            Self::Usage(usage) => usage::run(source, &usage.arguments).await,
            Self::Timeline(timeline) => timeline::run(source, &timeline.arguments).await,
            Self::Slow(slow) => slow::run(source, &slow.arguments).await,
            Self::Audit(audit) => audit::run(source, &audit.arguments).await,
            Self::Watches(watches) => watches::run(source, watches).await,
            Self::Leases(leases) => leases::run(source, leases).await,
        }
    }
}
