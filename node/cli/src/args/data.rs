//! Arguments of `put`, `get`, `delete` and `scan`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use annulus_client::{Condition, Consistency, Version};
use annulus_command::connect::Connect;
use annulus_command::exit::ExitCodes;
use annulus_command::input;
use annulus_command::output::{Format, OutputOptions};
use annulus_command::time::{self, Time};
use annulus_types::keyspace::Name;
use clap::{Args, ValueEnum};

use super::fence::Fencing;

const RETRY_HELP: &str = "To retry a write safely in a script, pass the same --idempotency-key to every attempt, and the time since the first \
                           attempt. In bash, SECONDS measures that time:\n\n  \
                           SECONDS=0\n  \
                           for attempt in 1 2 3 4 5; do\n    \
                           annulus put order/7 paid --idempotency-key pay-7 --idempotency-age ${SECONDS}s && break\n    \
                           sleep 5\n  \
                           done";

/// Options that let the store detect a retried write.
#[derive(Debug, Args)]
pub(crate) struct Idempotency {
    /// Unique name of this write. Retries with the same name are applied only once. The store remembers the name for up
    /// to ten minutes
    #[arg(long, value_name = "NAME")]
    pub(crate) idempotency_key: Option<String>,
    /// Time since the first attempt, such as 90s. Set it on every retry. If the idempotency key may have expired, the
    /// store then rejects the write instead of applying it twice
    #[arg(long, value_name = "DURATION", value_parser = input::age, requires = "idempotency_key")]
    pub(crate) idempotency_age: Option<Duration>,
}

#[derive(Debug, Args)]
#[command(after_help = RETRY_HELP)]
pub(crate) struct Put {
    /// Key of 1 to 4096 bytes, literal or percent-encoded as `scan` prints it
    pub(crate) key: OsString,
    /// Value to write; - reads it from stdin
    #[arg(allow_negative_numbers = true, required_unless_present = "file", conflicts_with = "file")]
    pub(crate) value: Option<OsString>,
    /// Read the value from this file
    #[arg(long, short, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Time to live, such as 30s. Without --ttl, the key never expires, even if it had a TTL. `keep` preserves the
    /// current expiry time. With `keep`, a missing or expired key is created without a TTL; add --if-exists to prevent
    /// that
    #[arg(long, value_parser = input::ttl, value_name = "DURATION|keep", allow_hyphen_values = true)]
    pub(crate) ttl: Option<input::Ttl>,
    #[command(flatten)]
    pub(crate) condition: Conditions,
    #[command(flatten)]
    pub(crate) idempotency: Idempotency,
    #[command(flatten)]
    pub(crate) fence: Fencing,
    /// Maximum size of the value; a larger value is not sent
    #[arg(long, default_value = "1MiB", value_parser = input::size, value_name = "SIZE")]
    pub(crate) max_value: u64,
    #[command(flatten)]
    pub(crate) codes: ExitCodes,
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) write: OutputOptions,
}

/// Precondition of a write.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct Conditions {
    /// Only if the key has exactly this version
    #[arg(long, value_name = "VERSION", value_parser = input::version)]
    if_version: Option<u64>,
    /// Only if the key exists
    #[arg(long)]
    if_exists: bool,
    /// Only if the key does not exist
    #[arg(long)]
    if_absent: bool,
}

impl Conditions {
    /// Converts the flags to a [`Condition`].
    pub(crate) fn condition(&self) -> Condition {
        match (self.if_version, self.if_exists, self.if_absent) {
            (Some(version), ..) => Condition::Version(Version(version)),
            (None, true, _) => Condition::Exists,
            (None, false, true) => Condition::Absent,
            (None, false, false) => Condition::Always,
        }
    }
}

/// The keys that a command reads.
#[derive(Debug, Args)]
pub(crate) struct Source {
    /// Read this keyspace of the etcd API, instead of the keys of /v1
    #[arg(long, value_name = "NAME")]
    pub(crate) keyspace: Option<Name>,
    /// With --keyspace: read this earlier revision
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(1..))]
    pub(crate) revision: Option<i64>,
    /// With --keyspace: read the revision of this time, such as "1h ago", "2030-01-31 10:15" or 2030-01-31T09:15:00Z
    #[arg(long, value_name = "TIME", value_parser = time::parse, conflicts_with = "revision")]
    pub(crate) time: Option<Time>,
}

#[derive(Debug, Args)]
#[command(
    after_help = "--history prints one line for each change, the oldest first: its revision, about when it was written, `put` or \
                        `delete`, and the value. See docs/keyspaces.md#read-a-keyspace"
)]
pub(crate) struct Get {
    /// Key, literal or percent-encoded as `scan` prints it
    pub(crate) key: OsString,
    #[command(flatten)]
    pub(crate) source: Source,
    /// With --keyspace: list the changes of the key that the keyspace still has
    #[arg(long, conflicts_with_all = ["revision", "time", "consistency"])]
    pub(crate) history: bool,
    /// Read consistency
    #[arg(long, value_enum, default_value = "linearizable", value_name = "LEVEL")]
    pub(crate) consistency: ConsistencyLevel,
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) write: OutputOptions,
}

/// Values of `--consistency`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConsistencyLevel {
    /// Read from the leader, using its lease; sees every acknowledged write
    Linearizable,
    /// Like linearizable, but a quorum confirms the leader, so the read does not depend on clocks
    Quorum,
    /// Read from any replica; may return old data
    Stale,
}

impl From<ConsistencyLevel> for Consistency {
    fn from(from: ConsistencyLevel) -> Self {
        match from {
            ConsistencyLevel::Linearizable => Self::Linearizable,
            ConsistencyLevel::Quorum => Self::Quorum,
            ConsistencyLevel::Stale => Self::Stale,
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = "See `annulus put --help` for a script that retries a write safely.")]
pub(crate) struct Delete {
    /// Key, literal or percent-encoded as `scan` prints it
    pub(crate) key: OsString,
    /// Delete all keys that start with KEY, after a confirmation prompt. Not atomic: other clients can see a partial
    /// result
    #[arg(long, conflicts_with_all = ["Conditions", "idempotency_key"])]
    pub(crate) prefix: bool,
    /// Skip the confirmation prompt of --prefix
    #[arg(long, short, requires = "prefix")]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) codes: ExitCodes,
    #[command(flatten)]
    pub(crate) condition: Conditions,
    #[command(flatten)]
    pub(crate) idempotency: Idempotency,
    #[command(flatten)]
    pub(crate) fence: Fencing,
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) write: OutputOptions,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Text output has one key per line. --values adds a tab and the value. Control characters, invalid UTF-8, % \
     and a leading dash in a key are percent-encoded. Every command accepts keys in this form. JSON output has \
     one object per line."
)]
pub(crate) struct Scan {
    /// Only keys with this prefix
    #[arg(default_value = "")]
    pub(crate) prefix: OsString,
    #[command(flatten)]
    pub(crate) source: Source,
    /// Also print the values
    #[arg(long)]
    pub(crate) values: bool,
    /// Start each line with the size of the value in bytes, and a tab
    #[arg(long)]
    pub(crate) sizes: bool,
    /// Start at this key, or at the next key if it does not exist
    #[arg(long, value_name = "KEY")]
    pub(crate) start: Option<OsString>,
    /// Maximum number of keys
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// Number of keys to fetch per request
    #[arg(long, default_value_t = 1000, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) page: u32,
    /// Read consistency
    #[arg(long, value_enum, default_value = "linearizable", value_name = "LEVEL")]
    pub(crate) consistency: ConsistencyLevel,
    /// Read each page at its own time. The output can then show a part of a transaction
    #[arg(long)]
    pub(crate) no_snapshot: bool,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}
