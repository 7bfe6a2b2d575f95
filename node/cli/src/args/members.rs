//! Arguments of `members` and its subcommands.

use annulus_command::connect::Connect;
use annulus_command::input;
use annulus_command::output::Format;
use annulus_command::recovery::Confirm;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Members {
    #[command(subcommand)]
    pub(crate) command: Option<MembersCommand>,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MembersCommand {
    /// Add running nodes as members
    Add(Add),
    /// Move all replicas and leaders off members, without removing the members
    Drain(MemberNames),
    /// Let drained members hold replicas again
    Undrain(MemberNames),
    /// Move all replicas off members, then remove the members
    Remove(Remove),
    /// Change the number of replicas of each key
    Replicas(Replicas),
    /// Recover from the remaining replicas after a majority of members is permanently lost
    Recover(Recover),
}

/// Options that all membership changes share.
#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Wait until all replicas have moved, and show the progress. Gives up after two minutes without progress,
    /// regardless of --timeout
    #[arg(long, short)]
    pub(crate) wait: bool,
    /// Generation of the operator's lease. The store rejects the change if it has seen a higher one
    #[arg(long, value_name = "NUMBER")]
    pub(crate) operator_fence: Option<u64>,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Start each node first (`annulus node`), with an empty volume and a unique name. A node that belongs to \
     another store is rejected. A node with the name of an existing member replaces that member."
)]
pub(crate) struct Add {
    /// Admin addresses (HOST:PORT) of the new nodes
    #[arg(required = true, value_name = "ADMIN_ADDRESS")]
    pub(crate) nodes: Vec<String>,
    /// Relative share of partitions for each new member [default: the node's configured weight, or 100]
    #[arg(long, value_name = "WEIGHT", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) weight: Option<u32>,
    #[command(flatten)]
    pub(crate) change: Change,
}

#[derive(Debug, Args)]
pub(crate) struct MemberNames {
    /// The members, by name or id
    #[arg(required = true, value_name = "NAME|ID")]
    pub(crate) members: Vec<String>,
    #[command(flatten)]
    pub(crate) change: Change,
}

#[derive(Debug, Args)]
#[command(
    after_help = "The process of a removed member keeps running. Stop it when `annulus members` no longer lists the member. \
     Its volume cannot be reused, but a node with an empty volume can join under the same name."
)]
pub(crate) struct Remove {
    /// The members, by name or id
    #[arg(required = true, value_name = "NAME|ID")]
    pub(crate) members: Vec<String>,
    /// Remove the members immediately, without moving data. Fails if they hold a replica
    #[arg(long)]
    pub(crate) now: bool,
    #[command(flatten)]
    pub(crate) change: Change,
}

#[derive(Debug, Args)]
#[command(
    after_help = "The store stays available: each partition gains or loses one replica at a time. With 3 replicas, keys survive \
                        the loss of any member, and with 5 the loss of any two. An even number tolerates only as many failures as \
                        the odd one below it. For a StorageCluster, change `spec.replicationFactor` instead."
)]
pub(crate) struct Replicas {
    /// Number of replicas, at most the number of members that are not leaving or draining
    #[arg(value_name = "COUNT", value_parser = input::replicas, allow_negative_numbers = true)]
    pub(crate) count: u32,
    #[command(flatten)]
    pub(crate) change: Change,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) connect: Connect,
}
