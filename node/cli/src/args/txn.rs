//! Arguments of `txn` and `txns`.

use std::ffi::OsString;
use std::path::PathBuf;

use annulus_client::lock::Fence;
use annulus_command::connect::Connect;
use annulus_command::exit::ExitCodes;
use annulus_command::input::{self, KeyValue};
use annulus_command::output::{Format, OutputOptions};
use clap::Args;

const TXN_HELP: &str = "\
If all conditions are true, all operations are applied atomically. A FILE can also contain `else` operations that \
run if a condition fails, TTLs, and binary data (key_base64, value_base64, lock_base64):\n\n  \
{\"if\":   [{\"key\":\"alice\",\"version\":5}, {\"key\":\"bob\",\"exists\":true},\n            \
{\"key\":\"c\",\"value\":\"x\"}, {\"lock\":\"l\",\"token\":7}],\n   \
\"then\": [{\"put\":{\"key\":\"alice\",\"value\":\"70\",\"ttl_ms\":30000}},\n            \
{\"increment\":{\"key\":\"transfers\",\"by\":1}}, {\"delete\":{\"key\":\"c\"}}],\n   \
\"else\": [{\"get\":{\"key\":\"alice\"}}]}\n\n\
Results and `failed_conditions` list flags in the order of this help, not in the order of your command \
line.\n\n\
Retries with the same id are applied only once. The store remembers an id for up to ten minutes. Without --id, the \
command generates an id, and retries with it if a response is lost.\n\n\
Exit codes, also of --status:\n  \
0  Committed\n  \
1  A condition failed (`else` was applied), or the transaction was rejected\n  \
2  Usage error or invalid FILE; nothing was changed\n  \
3  Outcome unknown; check it with --status. With --status: not decided yet, or no longer known\n  \
4  Store unavailable";

#[derive(Debug, Args)]
#[command(after_help = TXN_HELP)]
pub(crate) struct Txn {
    /// Read the transaction from this file, as JSON; - reads it from stdin
    #[arg(long, short, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) steps: Steps,
    /// Show the outcome of the transaction with this id
    #[arg(long, value_name = "ID", conflicts_with_all = ["file", "Steps", "id", "fence"])]
    pub(crate) status: Option<String>,
    /// Transaction id: 1 to 64 letters, digits, -, _, . or ~. It must not start with ~
    #[arg(long)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) fence: super::fence::Fencing,
    #[command(flatten)]
    pub(crate) codes: ExitCodes,
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) write: OutputOptions,
}

/// Operations and conditions given as flags.
#[derive(Debug, Args)]
#[group(multiple = true, conflicts_with = "file")]
pub(crate) struct Steps {
    /// Set the value of a key. All operations and conditions can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) put: Vec<KeyValue>,
    /// Add NUMBER to the value of a key
    #[arg(long, value_name = "KEY=NUMBER", value_parser = input::key_number)]
    pub(crate) increment: Vec<(Vec<u8>, i64)>,
    /// Delete a key
    #[arg(long, value_name = "KEY")]
    pub(crate) delete: Vec<OsString>,
    /// Read a key
    #[arg(long, value_name = "KEY")]
    pub(crate) get: Vec<OsString>,
    /// Only if the key has exactly this version
    #[arg(long, value_name = "KEY=VERSION", value_parser = input::key_version)]
    pub(crate) if_version: Vec<(Vec<u8>, u64)>,
    /// Only if the key has this value
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) if_value: Vec<KeyValue>,
    /// Only if the key exists
    #[arg(long, value_name = "KEY")]
    pub(crate) if_exists: Vec<OsString>,
    /// Only if the key does not exist
    #[arg(long, value_name = "KEY")]
    pub(crate) if_absent: Vec<OsString>,
    /// Only if the lock is held with this token
    #[arg(long, value_name = "NAME=TOKEN")]
    pub(crate) if_held: Vec<Fence>,
}

impl Steps {
    /// Whether the arguments contain no operation and no condition.
    pub(crate) fn is_empty(&self) -> bool {
        let Self { put, increment, delete, get, if_version, if_value, if_exists, if_absent, if_held } = self;
        let names = [delete, get, if_exists, if_absent].into_iter().all(Vec::is_empty);
        names
            && put.is_empty()
            && increment.is_empty()
            && if_version.is_empty()
            && if_value.is_empty()
            && if_held.is_empty()
    }
}

#[derive(Debug, Args)]
#[command(
    after_help = "Prints one line per transaction and partition. Most transactions are open for only milliseconds. A \
     transaction that is open for more than one second was abandoned, and the members finish it automatically."
)]
pub(crate) struct Txns {
    /// Maximum number of entries
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}
