//! Arguments of `backup` and its subcommands.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use annulus_command::connect::Connect;
use annulus_command::input;
use annulus_command::output::Format;
use annulus_command::time::{self, Time};
use annulus_types::keyspace::Name;
use clap::{Args, Subcommand};

const STORAGE: &str = "\
URL is a folder, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. One URL holds many backups.
Credentials come from variables such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.

Examples:
  annulus backup create s3://backups/shop --key-file backup.key
  annulus backup list s3://backups/shop --key-file backup.key
  annulus backup restore s3://backups/shop --key-file backup.key --time 2030-01-31T09:15:00Z
  annulus backup get s3://backups/shop orders/17 --key-file backup.key --time '1h ago'

See docs/backups.md";

#[derive(Debug, Args)]
#[command(after_help = STORAGE)]
pub(crate) struct Backup {
    #[command(subcommand)]
    pub(crate) command: BackupCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Back up all keys and keyspaces as they are at one moment, or archive changes continuously
    Create(CreateBackup),
    /// List the backups, and the periods that can be restored
    List(Storage),
    /// Read backups completely, and check every hash and count
    Verify(VerifyBackup),
    /// Print the value that a key has in a backup or at an archived time. This needs no store
    Get(GetBackup),
    /// List the keys of a backup or of an archived time, in order. This needs no store
    Scan(ScanBackup),
    /// Restore a backup into an empty store, or one keyspace or some keys into a running store
    Restore(RestoreBackup),
    /// Remove the keys of an unfinished restore, so that the store is empty again
    CancelRestore(AdminConnect),
    /// Delete a backup, and the data that no other backup needs
    Delete(DeleteBackup),
    /// Wait for a signal. This keeps a pod running while `kubectl annulus backup get` or `scan` reads in it
    #[command(hide = true)]
    Wait,
}

/// The place of the backups, and the output.
#[derive(Debug, Args)]
pub(crate) struct Storage {
    /// A folder, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH
    pub(crate) url: String,
    /// Encrypt and decrypt with the key in this file, which has at least 32 random bytes
    #[arg(long, env = "ANNULUS_BACKUP_KEY_FILE", value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
    /// Also write the result or the error to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) result_file: Option<PathBuf>,
}

/// Connection options of commands that only need the admin port.
#[derive(Debug, Args)]
pub(crate) struct AdminConnect {
    /// Admin addresses of one or more members [default: those that --endpoint reports]
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,…")]
    pub(crate) admin: Vec<String>,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

#[derive(Debug, Args)]
pub(crate) struct CreateBackup {
    #[command(flatten)]
    pub(crate) storage: Storage,
    /// Name of the backup; an interrupted backup with this name is resumed. With --continuous: the start of all names
    /// [default: the time]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Succeed without changes if the backup with this name is already complete
    #[arg(long, requires = "name", conflicts_with = "continuous")]
    pub(crate) skip_if_exists: bool,
    /// Send all data through this process. By default, members upload to buckets themselves if they can
    #[arg(long)]
    pub(crate) upload_here: bool,
    /// Reuse the stored chunks of the previous backup without reading them. This saves downloads, and misses their damage
    #[arg(long, env = "ANNULUS_BACKUP_NO_READ_BACK")]
    pub(crate) no_read_back: bool,
    /// Keep running, and archive all changes for a restore to a point in time
    #[arg(long, help_heading = CONTINUOUS)]
    pub(crate) continuous: bool,
    /// Time between two points that can be restored, at most 1m
    #[arg(long, default_value = "10s", value_parser = input::duration, value_name = "DURATION")]
    #[arg(requires = "continuous", help_heading = CONTINUOUS)]
    pub(crate) interval: Duration,
    /// Time between two full backups. A restore reads all changes since the last one
    #[arg(long, default_value = "6h", value_parser = input::duration, value_name = "DURATION")]
    #[arg(requires = "continuous", help_heading = CONTINUOUS)]
    pub(crate) full_every: Duration,
    /// Delete the points that are older than this
    #[arg(long, default_value = "7d", value_parser = input::duration, value_name = "DURATION")]
    #[arg(requires = "continuous", help_heading = CONTINUOUS)]
    pub(crate) keep_for: Duration,
    /// Serve /healthz, /periods, and /readyz, which fails while the archive is behind
    #[arg(long, value_name = "IP:PORT", requires = "continuous", help_heading = CONTINUOUS)]
    pub(crate) listen: Option<SocketAddr>,
    #[command(flatten)]
    pub(crate) store: AdminConnect,
}

const CONTINUOUS: &str = "Continuous archiving";

#[derive(Debug, Args)]
pub(crate) struct VerifyBackup {
    #[command(flatten)]
    pub(crate) storage: Storage,
    /// Only this backup [default: all backups and all archived changes]
    #[arg(long)]
    pub(crate) name: Option<String>,
}

const READ: &str = "\
The output is that of `annulus get` and `annulus scan`. The time of the state that was read goes to stderr.

Exit codes:
  0  Success
  1  The key or the keyspace did not exist at that time, or the storage rejected a request
  2  Usage error, or there is no such backup or time
  4  Storage unavailable
  6  The backup is damaged";

/// The state that `get` and `scan` read.
#[derive(Debug, Args)]
pub(crate) struct ReadBackup {
    #[command(flatten)]
    pub(crate) storage: Storage,
    /// Read this backup [default: the newest backup or archived point]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Read the last backup or archived point at or before this time, such as "1h ago", "2030-01-31 10:15" (local time)
    /// or 2030-01-31T09:15:00Z
    #[arg(long, value_parser = time::parse, conflicts_with = "name")]
    pub(crate) time: Option<Time>,
    /// Use only the backups of the store whose id starts with this text, as `annulus backup list` shows it
    #[arg(long = "store", value_name = "ID", conflicts_with = "name")]
    pub(crate) store_id: Option<String>,
    /// Read this keyspace of the etcd API, instead of the keys of /v1
    #[arg(long, value_name = "NAME")]
    pub(crate) keyspace: Option<Name>,
}

#[derive(Debug, Args)]
#[command(after_help = READ)]
pub(crate) struct GetBackup {
    #[command(flatten)]
    pub(crate) read: ReadBackup,
    /// Key, literal or percent-encoded as `scan` prints it
    pub(crate) key: OsString,
    /// Print details, such as the version, to stderr
    #[arg(long, short)]
    pub(crate) verbose: bool,
}

#[derive(Debug, Args)]
#[command(after_help = READ)]
pub(crate) struct ScanBackup {
    #[command(flatten)]
    pub(crate) read: ReadBackup,
    /// Only keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: OsString,
    /// Also print the values
    #[arg(long)]
    pub(crate) values: bool,
    /// Start at this key, or at the next key if it does not exist
    #[arg(long, value_name = "KEY")]
    pub(crate) start: Option<OsString>,
    /// Maximum number of keys
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
}

#[derive(Debug, Args)]
#[command(
    after_help = "The store rejects clients until the restore has finished, except with --keyspace or --prefix. \
                  To resume a restore, repeat the command. Replace a --time such as '1h ago' with the time that it printed."
)]
pub(crate) struct RestoreBackup {
    #[command(flatten)]
    pub(crate) storage: Storage,
    /// Restore this backup [default: the newest backup or archived point]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Restore the last backup or archived point at or before this time, such as "1h ago", "2030-01-31 10:15" (local time)
    /// or 2030-01-31T09:15:00Z
    #[arg(long, value_parser = time::parse, conflicts_with = "name")]
    pub(crate) time: Option<Time>,
    /// Use only the backups of the store whose id starts with this text, as `annulus backup list` shows it
    #[arg(long = "store", value_name = "ID", conflicts_with = "name")]
    pub(crate) store_id: Option<String>,
    /// Restore only the keys with this prefix, as ordinary writes into a running store
    #[arg(long, requires = "into")]
    pub(crate) prefix: Option<OsString>,
    /// Replace --prefix with this in each key. Existing keys with the same names are overwritten
    #[arg(long, requires = "prefix", value_name = "PREFIX", conflicts_with = "admin")]
    pub(crate) into: Option<OsString>,
    /// With --prefix: write only the keys that do not exist
    #[arg(long, requires = "prefix")]
    pub(crate) if_absent: bool,
    /// Restore only this keyspace, into a running store
    #[arg(long, value_name = "NAME", conflicts_with_all = ["prefix", "into", "if_absent", "skip_if_restored"])]
    pub(crate) keyspace: Option<Name>,
    /// With --keyspace: give the restored keyspace this name
    #[arg(long = "as", value_name = "NAME", requires = "keyspace", conflicts_with_all = ["prefix", "skip_if_restored"])]
    pub(crate) new_name: Option<Name>,
    /// With --keyspace: replace an existing keyspace. It serves until the restored one is complete, and is then deleted
    #[arg(long, requires = "keyspace", conflicts_with_all = ["prefix", "skip_if_restored"])]
    pub(crate) replace: bool,
    /// With --replace: fail unless the existing keyspace has this id, so that a repeated command can't restore it twice
    #[arg(long, value_name = "ID", requires = "replace")]
    pub(crate) if_id: Option<u64>,
    /// With --keyspace: give the restored keyspace this quota, and fail if its keys exceed it
    #[arg(long, value_parser = input::size, value_name = "SIZE", requires = "keyspace")]
    pub(crate) quota: Option<u64>,
    /// Restore although this store admits clients that the store of the backup has kept out
    #[arg(long)]
    pub(crate) allow_open: bool,
    /// Do not restore the access rules, limits, tokens and passwords of the backup
    #[arg(long, conflicts_with_all = ["prefix", "keyspace"])]
    pub(crate) no_policy: bool,
    /// Show the state that would be restored, and all warnings. This changes nothing, and needs no store
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Succeed without changes if the store has already finished this restore
    #[arg(long, conflicts_with = "prefix")]
    pub(crate) skip_if_restored: bool,
    #[command(flatten)]
    pub(crate) store: AdminConnect,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteBackup {
    #[command(flatten)]
    pub(crate) storage: Storage,
    /// Name of a complete or incomplete backup
    #[arg(long)]
    pub(crate) name: String,
    /// Fail without changes if the backup is complete
    #[arg(long)]
    pub(crate) only_incomplete: bool,
}
