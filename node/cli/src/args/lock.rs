//! Arguments of `lock`, `elect` and `locks`.

use std::ffi::OsString;
use std::time::Duration;

use annulus_command::connect::Connect;
use annulus_command::exit::ExitCodes;
use annulus_command::input;
use clap::{Args, ValueHint};

/// Arguments that `lock` and `elect` share.
#[derive(Debug, Args)]
pub(crate) struct LockedCommand {
    /// Lock name of 1 to 512 bytes, literal or percent-encoded as `locks` prints it
    pub(crate) name: OsString,
    /// The lock is lost if the store is unreachable for this time, from 500ms to 24h. If this machine fails, other clients get the lock after
    /// this time plus --grace
    #[arg(long, default_value = "10s", value_parser = input::duration, value_name = "DURATION")]
    pub(crate) ttl: Duration,
    /// Owner name to show in listings, 1 to 255 bytes [default: host name and process id]
    #[arg(long)]
    pub(crate) owner: Option<String>,
    /// Purpose of the lock to show in listings, up to 255 bytes
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) description: String,
    /// Time between SIGTERM and SIGKILL for the command when the lock is lost. The lease is longer by this time
    #[arg(long, default_value = "5s", value_parser = input::duration, value_name = "DURATION")]
    pub(crate) grace: Duration,
    /// Let the command read from the terminal and receive Ctrl-C and Ctrl-Z
    #[arg(long)]
    pub(crate) foreground: bool,
    /// When the command exits, let the processes that it has started continue without the lock
    #[arg(long)]
    pub(crate) leave_children: bool,
    #[command(flatten)]
    pub(crate) codes: ExitCodes,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "CMD", value_hint = ValueHint::CommandWithArguments)]
    pub(crate) command: Vec<OsString>,
}

const LOCK_HELP: &str = "\
Environment of the command:
  ANNULUS_LOCK   Name of the lock
  ANNULUS_TOKEN  Fencing token
  ANNULUS_FENCE  Both, as NAME=TOKEN

Under an exclusive lock, `annulus put`, `delete`, `touch`, `txn` and `import` are fenced: they fail if the lock is lost. \
--no-fence turns that off.

The signals HUP, INT, QUIT, TERM, USR1 and USR2 are forwarded to the command. If the lock is lost, or this process is \
killed or paused, the command and all its processes end before another client can get the lock. The command can read \
from the terminal only with --foreground.

--timeout limits the time to connect and to get a response. It does not limit the wait for the lock, which continues \
even while the store has no leader. `lock --wait` gives up at most one second after its time has passed.

Exit codes: the exit code of the command, or
  1      Another client holds the lock (--conflict-exit-code), or the lock was lost (--lost-exit-code)
  2      Usage error
  3      Outcome unknown; the lock may be held until its lease expires
  4      Store unavailable
  126    Command cannot be executed
  127    Command not found
  128+N  The command was terminated by signal N";

#[derive(Debug, Args)]
#[command(override_usage = "annulus lock [OPTIONS] <NAME> -- <CMD>...", after_help = LOCK_HELP)]
pub(crate) struct Lock {
    /// Maximum time to wait for the lock [default: no limit]. The store's first response must arrive within --timeout
    #[arg(long, value_parser = input::duration, value_name = "DURATION")]
    pub(crate) wait: Option<Duration>,
    /// Fail immediately if the lock is held
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Acquire a shared lock, which several clients can hold at the same time
    #[arg(long)]
    pub(crate) shared: bool,
    /// Skip the command and exit with 0 if it has already succeeded under this lock within this time. For example,
    /// `--once 20h` runs a nightly job on only one of several machines. The key `once/NAME` records the last success;
    /// delete it to run the command again
    #[arg(long, value_parser = input::duration, value_name = "DURATION", conflicts_with = "shared")]
    pub(crate) once: Option<Duration>,
    #[command(flatten)]
    pub(crate) locked: LockedCommand,
}

#[derive(Debug, Args)]
#[command(override_usage = "annulus elect [OPTIONS] <NAME> -- <CMD>...", before_help = ELECTION)]
#[command(after_help = LOCK_HELP)]
pub(crate) struct Elect {
    /// Join the election again whenever the command exits, with any exit code. A signal stops the loop
    #[arg(long)]
    pub(crate) again: bool,
    #[command(flatten)]
    pub(crate) locked: LockedCommand,
}

const ELECTION: &str = "Waits until this candidate is elected, then runs the command. Candidates are elected in the order in which \
 they joined. If leadership is lost, the command is terminated and the candidate waits again. If the command \
 exits, on its own or after a forwarded signal, the candidate resigns and exits with the command's exit code.";

#[derive(Debug, Args)]
pub(crate) struct Supervise {
    /// File descriptor of the pipe with the messages of the parent
    pub(crate) pipe: i32,
    /// Time between SIGTERM and SIGKILL, in milliseconds
    pub(crate) grace_ms: u64,
    /// Run the command in this process group instead of its own
    #[arg(long)]
    pub(crate) group: Option<i32>,
    /// Do not end the processes that remain when the command exits
    #[arg(long)]
    pub(crate) leave_children: bool,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct Tied {
    /// Process id of the parent
    pub(crate) parent: i32,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}
