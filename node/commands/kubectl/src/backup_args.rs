//! Arguments of `kube backup get` and `kube backup scan`.

use std::ffi::OsString;
use std::time::Duration;

use annulus_command::input;
use annulus_command::output::Format;
use annulus_command::time::{self, Time};
use annulus_types::keyspace::Name;
use clap::{Args, Subcommand};

const HELP: &str = "\
Runs `annulus backup get` or `scan` in a temporary pod, with the same output and exit codes. The store does not have to exist.
This requires these permissions: create, get and delete pods, and get and create pods/exec.";

#[derive(Debug, Subcommand)]
pub(crate) enum ReadCommand {
    /// Print the value that a key has in a backup or at an archived time
    #[command(after_help = HELP)]
    Get {
        /// Key, literal or percent-encoded as `scan` prints it
        key: OsString,
        /// Print details, such as the version, to stderr
        #[arg(long, short)]
        verbose: bool,
        #[command(flatten)]
        options: ReadOptions,
    },
    /// List the keys of a backup or of an archived time, in order
    #[command(after_help = HELP)]
    Scan {
        /// Only keys with this prefix
        prefix: Option<OsString>,
        /// Also print the values
        #[arg(long)]
        values: bool,
        /// Start at this key, or at the next key if it does not exist
        #[arg(long, value_name = "KEY")]
        start: Option<OsString>,
        /// Maximum number of keys
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        #[command(flatten)]
        options: ReadOptions,
    },
}

/// The options of both commands.
#[derive(Debug, Args)]
pub(crate) struct ReadOptions {
    /// Read this StorageBackup
    #[arg(long, value_name = "NAME", conflicts_with_all = ["schedule", "cluster", "time", "store"])]
    pub(crate) backup: Option<String>,
    /// Read the newest state in the destination of this StorageBackupSchedule [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub(crate) schedule: Option<String>,
    /// Use the only schedule of this StorageCluster, which may have been deleted
    #[arg(long, value_name = "CLUSTER", conflicts_with = "schedule")]
    pub(crate) cluster: Option<String>,
    /// Read the last state at or before this time, such as "1h ago", "2030-01-31 10:15" (local time)
    /// or 2030-01-31T09:15:00Z
    #[arg(long, value_parser = time::parse, value_name = "TIME")]
    pub(crate) time: Option<Time>,
    /// Use only the backups of the store whose id starts with this text
    #[arg(long, value_name = "ID")]
    pub(crate) store: Option<String>,
    /// Read this keyspace of the etcd API, as `kubectl annulus keyspaces` lists it, instead of the keys of /v1
    #[arg(long, value_name = "NAME")]
    pub(crate) keyspace: Option<Name>,
    /// Image of the pod [default: that of the store, or else that of its newest StorageBackup]
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Maximum time for the whole command
    #[arg(long, default_value = "1h", value_parser = input::duration, value_name = "DURATION")]
    pub(crate) timeout: Duration,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}
