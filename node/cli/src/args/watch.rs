//! Arguments of `watch`.

use std::ffi::OsString;

use annulus_command::connect::Connect;
use annulus_command::output::OutputOptions;
use annulus_types::keyspace::Name;
use clap::Args;

const HELP: &str = "\
Text output has one line for each event, with tabs between the fields:

  put KEY [VALUE]
  delete KEY [expired]
  lock NAME [OWNER=TOKEN]…    the current holders
  reset REASON                the current state follows; keys that do not appear no longer exist
  progress                    the reset is complete

JSON output has one object for each line. It also reports the start of the watch as `progress`. Once it has started, the watch \
reconnects by itself, and waits while the store is unavailable. --timeout limits only the start.

--exec runs its command after each of these lines, one at a time. Its stdin has the value of a put, or the JSON of a lock event. It gets \
the variables ANNULUS_EVENT, ANNULUS_EVENT_ID, ANNULUS_KEY, ANNULUS_VERSION, ANNULUS_EXPIRED, ANNULUS_LOCK and ANNULUS_RESET. If \
the command fails, the watch prints a warning and continues.";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Watch {
    /// Watch the keys with these prefixes. Without a prefix, key or lock, all keys are watched
    #[arg(value_name = "PREFIX")]
    pub(crate) prefixes: Vec<OsString>,
    /// Watch this key; can be repeated
    #[arg(long = "key", value_name = "KEY")]
    pub(crate) keys: Vec<OsString>,
    /// Watch the holders of this lock; can be repeated
    #[arg(long = "lock", value_name = "NAME")]
    pub(crate) locks: Vec<OsString>,
    /// Watch the holders of the locks with this prefix; can be repeated
    #[arg(long = "lock-prefix", value_name = "PREFIX")]
    pub(crate) lock_prefixes: Vec<OsString>,
    /// Watch this keyspace of the etcd API, instead of the keys of /v1. Its locks are keys, and its ids are revisions
    #[arg(long, value_name = "NAME", conflicts_with_all = ["locks", "lock_prefixes"])]
    pub(crate) keyspace: Option<Name>,
    /// Also print the values
    #[arg(long)]
    pub(crate) values: bool,
    /// Start with the current keys and holders
    #[arg(long, conflicts_with = "from")]
    pub(crate) current: bool,
    /// Continue after the event or listing with this id
    #[arg(long, value_name = "ID")]
    pub(crate) from: Option<String>,
    /// Run this shell command for each event
    #[arg(long, value_name = "COMMAND")]
    pub(crate) exec: Option<OsString>,
    /// Watch this key, too, and exit after its first put or delete. --current and other resets report an existing key as a put
    #[arg(long, value_name = "KEY")]
    pub(crate) until: Option<OsString>,
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) write: OutputOptions,
}
