//! Starts the supervisor of the command, and sends it deadlines and signals. If the supervisor is killed or paused, this process ends the command.

use std::ffi::OsString;
use std::io::{self, IsTerminal, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use annulus_client::lock::{Lock, Loss, Mode};
use annulus_clock::{BootInstant, sleep_until};
use annulus_command::exit::Failure;
use annulus_command::{input, output};
use rustix::io::{FdFlags, fcntl_setfd, ioctl_fionbio};
use rustix::process::{Signal, getpgrp};
use tokio::process::{Child, Command};

use super::processes::{self, Descendants};
use super::signals::Signals;
use super::supervisor::Message;
use crate::args;

/// Longest time between two reports of the lease to the supervisor.
const MAX_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// SIGKILL is sent at most this long before the lease ends, because it needs time too.
const KILL_LEAD: Duration = Duration::from_millis(100);

/// A command that was started.
#[derive(Debug)]
pub(super) struct Running {
    supervisor: Child,
    /// The supervisor terminates the command when the pipe is closed.
    pipe: Option<PipeWriter>,
    descendants: Descendants,
    /// The time of SIGTERM that the supervisor knows.
    term_at: BootInstant,
    /// Time between SIGTERM and SIGKILL.
    grace: Duration,
    report_interval: Duration,
    /// Whether the command has its own process group.
    is_grouped: bool,
}

impl Running {
    /// Starts the command, with the lock's name and token in its environment.
    pub(super) fn start(arguments: &args::LockedCommand, lock: &Lock) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::system("the command can't be started", &error);
        let (reader, mut pipe) = io::pipe().map_err(failed)?;
        // A paused supervisor must not block the renewals.
        let prepared = fcntl_setfd(&reader, FdFlags::empty()).and_then(|()| ioctl_fionbio(&pipe, true));
        prepared.map_err(|error| failed(error.into()))?;
        let reserve = lock.reserve() - lock.reserve() / 100;
        let (term_at, grace) = (BootInstant::now() + lock.valid_for(), reserve - KILL_LEAD.min(reserve / 2));
        pipe.write_all(Message::TermAt(term_at).encode().as_bytes()).map_err(failed)?;

        let mut command = Command::from(processes::annulus("supervise")?);
        command.arg(reader.as_raw_fd().to_string()).arg(grace.as_millis().to_string());
        command.args(arguments.foreground.then(|| format!("--group={}", getpgrp().as_raw_pid())));
        command.args(arguments.leave_children.then_some("--leave-children")).arg("--").args(&arguments.command);
        command
            .env("ANNULUS_LOCK", lock_name(&input::name(&arguments.name)))
            .env("ANNULUS_TOKEN", lock.token().to_string())
            .env("ANNULUS_FENCE", lock.fence().to_string());
        // The fenced writes of two shared holders can reject each other.
        if lock.mode() == Mode::Exclusive {
            command.env(args::WRITE_FENCE, lock.fence().to_string());
        }
        // The command must use the store that holds the lock.
        arguments.connect.pass_to(&mut command);
        // A background process group that reads from the terminal is silently stopped.
        if !arguments.foreground && io::stdin().is_terminal() {
            command.stdin(std::process::Stdio::null());
        }
        let descendants = Descendants::from_now()?;
        // In its own group, the supervisor survives a signal to the group of this process.
        let supervisor = command.process_group(0).spawn().map_err(failed)?;
        let (report_interval, is_grouped) = (MAX_REPORT_INTERVAL.min(arguments.ttl / 10), !arguments.foreground);
        Ok(Self { supervisor, pipe: Some(pipe), descendants, term_at, grace, report_interval, is_grouped })
    }

    /// Waits until the command has exited, and all its processes have ended. Returns the exit code as a shell would report it.
    pub(super) async fn ended(&mut self) -> Result<u8, Failure> {
        let status = self.supervisor.wait().await;
        let status = status.map_err(|error| Failure::system("the command can't be waited for", &error))?;
        if status.code().is_none() {
            self.descendants.kill().await;
        }
        Ok(processes::exit_code(status))
    }

    pub(super) fn report_interval(&self) -> Duration {
        self.report_interval
    }

    /// Sends the end of the lease to the supervisor. Returns a loss if the supervisor may have terminated the command before that.
    pub(super) fn report(&mut self, lock: &Lock) -> Option<Loss> {
        // The clock is read first, so that a pause of this process makes the result earlier.
        let term_at = BootInstant::now() + lock.valid_for();
        let is_sent = term_at > self.term_at + self.report_interval && self.send(Message::TermAt(term_at));
        if BootInstant::now() >= self.term_at {
            return lock.loss().or(Some(Loss::RanOut(None)));
        }
        self.term_at = if is_sent { term_at } else { self.term_at };
        None
    }

    /// Forwards a signal, unless the terminal has already sent it to the whole foreground group.
    pub(super) fn forward(&mut self, signal: Signal) {
        let by_terminal = [Signal::INT, Signal::QUIT].contains(&signal);
        if signal != Signal::TSTP && (self.is_grouped || !by_terminal) {
            self.send(Message::Signal(signal));
        }
    }

    /// Ends all processes of the command. They get no time if the store has ended the lock, because another client may hold it already. Another
    /// termination signal skips the wait and sets `signalled`.
    pub(super) async fn end(
        &mut self,
        loss: &Loss,
        signals: &mut Signals,
        signalled: &mut bool,
    ) -> Result<(), Failure> {
        if matches!(loss, Loss::RanOut(_)) {
            self.pipe = None;
            tokio::select! {
                _ = self.supervisor.wait() => {}
                () = sleep_until(self.term_at + self.grace) => {}
                _ = signals.next_termination() => *signalled = true,
            }
        }
        self.descendants.kill().await;
        self.ended().await.map(drop)
    }

    /// Returns false if the supervisor has exited, or has been paused for a long time.
    fn send(&mut self, message: Message) -> bool {
        self.pipe.as_mut().is_some_and(|pipe| pipe.write_all(message.encode().as_bytes()).is_ok())
    }
}

/// Returns the value of `ANNULUS_LOCK`. A variable cannot contain NUL, so such a name is percent-encoded, which every
/// command accepts.
fn lock_name(name: &[u8]) -> OsString {
    if name.contains(&0) { output::name(name).into() } else { OsString::from_vec(name.to_vec()) }
}
