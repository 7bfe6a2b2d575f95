//! Arguments of `standby` and its subcommands.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_command::input;
use clap::{Args, Subcommand};

use super::backup::{AdminConnect, Storage};

const EXAMPLES: &str = "\
URL is the archive of the primary, which `annulus backup create URL --continuous` writes.

Examples:
  annulus standby follow s3://backups/shop --endpoint standby:7070
  annulus standby hand-over s3://backups/shop --endpoint primary:7070
  annulus standby promote s3://backups/shop --endpoint standby:7070

See docs/standby.md";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Standby {
    #[command(subcommand)]
    pub(crate) command: StandbyCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StandbyCommand {
    /// Make an empty store a standby, and apply each new point of the archive until the standby is promoted
    Follow(Follow),
    /// Make a standby the primary
    Promote(Promote),
    /// Stop the writes of the primary and archive its last point, so that a promotion loses no write
    HandOver(HandOver),
}

#[derive(Debug, Args)]
pub(crate) struct Follow {
    #[command(flatten)]
    pub(crate) storage: Storage,
    /// Apply only the points that have this age, so that a mistake does not reach the standby at once
    #[arg(long, value_parser = input::duration, value_name = "DURATION")]
    pub(crate) delay: Option<Duration>,
    /// Follow the store whose id starts with this, and ignore the backups of others
    #[arg(long = "store", value_name = "ID")]
    pub(crate) primary: Option<String>,
    /// Also accept a store with writes that the archive lacks, and delete them. Without this option, the error names the number.
    /// It changes with each promotion
    #[arg(long, value_name = "NUMBER")]
    pub(crate) discard_writes: Option<u64>,
    /// Serve /healthz, and /readyz, which fails while the standby is behind
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: Option<SocketAddr>,
    #[command(flatten)]
    pub(crate) store: AdminConnect,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    #[command(flatten)]
    pub(crate) storage: Storage,
    /// Fail unless the primary has handed over
    #[arg(long, conflicts_with = "separate")]
    pub(crate) planned: bool,
    /// Wait without a limit until the primary has handed over, and retry after temporary errors. A follower must run meanwhile
    #[arg(long, requires_all = ["planned", "yes"])]
    pub(crate) wait: bool,
    /// First apply all points of the archive, also those that a delay holds back
    #[arg(long)]
    pub(crate) latest: bool,
    /// Become a separate copy, for example for a drill. The primary continues
    #[arg(long)]
    pub(crate) separate: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) store: AdminConnect,
}

#[derive(Debug, Args)]
pub(crate) struct HandOver {
    #[command(flatten)]
    pub(crate) storage: Storage,
    /// Accept writes again. This works until the standby is promoted
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) store: AdminConnect,
}
