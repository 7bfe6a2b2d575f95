//! Starts, signals and terminates the command that runs under a lock.
//!
//! The command gets its own process group. It can then be terminated with all its children, and receives Ctrl-C exactly
//! once, forwarded by this process. With `--foreground` it stays in this process's group, as with `timeout
//! --foreground`. It can then use the terminal and receives the terminal's signals, but its children are not terminated
//! with it.
//!
//! On Linux, the command also receives SIGTERM when this process is killed. It is started through `annulus tied`, which
//! sets the parent-death signal and then calls `exec`. This does not cover the command's children, or a command that
//! changes its user.

use std::ffi::OsString;
use std::io::{self, ErrorKind, IsTerminal};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use annulus_client::lock::Lock;
use annulus_command::exit::Failure;
use annulus_command::{eprintln, input, output};
use rustix::process::{Pid, Signal, getppid, kill_process, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::sleep;

use super::signals::{self, Signals, is_termination};
use crate::args;

/// Works even if the executable was replaced or deleted.
const THIS_PROGRAM: &str = "/proc/self/exe";

/// A command that was started.
#[derive(Debug)]
pub(super) struct Running {
    child: Child,
    pid: Pid,
    /// Whether the command has its own process group.
    is_grouped: bool,
}

impl Running {
    /// Starts the command, with the lock's name and token in its environment.
    pub(super) fn start(arguments: &args::LockedCommand, lock: &Lock) -> Result<Self, Failure> {
        let program = match Path::new(THIS_PROGRAM).exists() {
            true => THIS_PROGRAM.into(),
            false => std::env::current_exe().map_err(|error| Failure::system("this program can't be found", &error))?,
        };
        let mut command = Command::new(program);
        command.arg0("annulus").arg("tied").arg(std::process::id().to_string()).arg("--").args(&arguments.command);
        command
            .env("ANNULUS_LOCK", lock_name(&input::name(&arguments.name)))
            .env("ANNULUS_TOKEN", lock.token().to_string());
        command.env("ANNULUS_FENCE", lock.fence().to_string());
        // The command must use the store that holds the lock.
        arguments.connect.pass_to(&mut command);
        if !arguments.foreground {
            command.process_group(0);
            // A background process group that reads from the terminal is silently stopped.
            if io::stdin().is_terminal() {
                command.stdin(Stdio::null());
            }
        }
        let child = command.spawn().map_err(|error| Failure::system("the command can't be started", &error))?;
        let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).expect("the child has not been reaped");
        Ok(Self { child, pid, is_grouped: !arguments.foreground })
    }

    /// Waits for the command to exit. Returns the exit code as a shell would report it.
    pub(super) async fn ended(&mut self) -> Result<u8, Failure> {
        let status = self.child.wait().await;
        status.map(code).map_err(|error| Failure::system("the command can't be waited for", &error))
    }

    /// Forwards a signal, unless the terminal has already sent it to the whole foreground group.
    pub(super) fn forward(&self, signal: Signal) {
        let by_terminal = [Signal::INT, Signal::QUIT].contains(&signal);
        if signal != Signal::TSTP && (self.is_grouped || !by_terminal) {
            self.send(signal);
        }
    }

    /// Sends SIGTERM, then SIGKILL after `grace`. Another termination signal skips the wait and sets `signalled`.
    pub(super) async fn end(
        &mut self,
        grace: Duration,
        signals: &mut Signals,
        signalled: &mut bool,
    ) -> Result<(), Failure> {
        self.send(Signal::TERM);
        let killed = sleep(grace);
        tokio::pin!(killed);
        loop {
            tokio::select! {
                // Also kill any processes that remain in the group.
                ended = self.ended() => return ended.map(|_| self.kill_group()),
                () = &mut killed => break,
                signal = signals.next() => if is_termination(signal) {
                    *signalled = true;
                    break;
                },
            }
        }
        self.send(Signal::KILL);
        self.ended().await.map(|_| self.kill_group())
    }

    /// Sends a signal. Ignores errors, because the command may have just exited.
    fn send(&self, signal: Signal) {
        // The process id cannot be reused until the child is reaped.
        let _ = match (self.child.id(), self.is_grouped) {
            (None, _) => return,
            (_, true) => kill_process_group(self.pid, signal),
            (_, false) => kill_process(self.pid, signal),
        };
    }

    /// The group id cannot be reused while any process remains in the group.
    fn kill_group(&self) {
        if self.is_grouped {
            let _ = kill_process_group(self.pid, Signal::KILL);
        }
    }
}

/// Returns the value of `ANNULUS_LOCK`. A variable cannot contain NUL, so such a name is percent-encoded, which every
/// command accepts.
fn lock_name(name: &[u8]) -> OsString {
    if name.contains(&0) { output::name(name).into() } else { OsString::from_vec(name.to_vec()) }
}

fn code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// Executes a command that is terminated when its parent exits. Returns only on failure. As in shells, the exit code is
/// 127 if the command is not found, and otherwise 126.
pub(crate) fn tied(arguments: args::Tied) -> Result<(), Failure> {
    let Some((program, rest)) = arguments.command.split_first() else {
        return Err(Failure::Usage("the command is missing".to_owned()));
    };
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(Signal::TERM)) {
        return Err(Failure::system("the parent-death signal can't be set", &error.into()));
    }
    // The parent may have exited before the signal was set.
    if getppid().map(Pid::as_raw_pid) != Some(arguments.parent) {
        return Err(Failure::Code(signals::code(Signal::TERM)));
    }
    let error = std::process::Command::new(program).args(rest as &[OsString]).exec();
    eprintln!("annulus: the command `{}` can't be run: {error}", program.to_string_lossy());
    Err(Failure::Code(if error.kind() == ErrorKind::NotFound { 127 } else { 126 }))
}
