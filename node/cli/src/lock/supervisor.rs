//! `annulus supervise`: runs the command of a lock, and ends all its processes in time, also if `annulus lock` is killed or paused.
//!
//! The command gets its own process group, and so receives Ctrl-C exactly once, forwarded through `annulus lock`. With `--foreground`, it runs in
//! the group of `annulus lock`, as with `timeout --foreground`. It can then use the terminal, and receives the terminal's signals.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::ExitStatus;
use std::time::Duration;

use annulus_clock::{BootInstant, sleep_until};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use rustix::process::{Pid, Signal, WaitOptions, getppid, kill_process, kill_process_group, wait};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe::{OpenOptions, Receiver};
use tokio::signal::unix::{self, SignalKind};

use super::processes::{self, Descendants};
use super::signals::{self, Signals};
use crate::args;

/// A line in the pipe from `annulus lock`. The end of the pipe terminates the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Message {
    /// Terminate the command at this time, unless another message extends it.
    TermAt(BootInstant),
    Signal(Signal),
}

impl Message {
    pub(super) fn encode(self) -> String {
        match self {
            Self::TermAt(time) => format!("until {}\n", time.saturating_duration_since(BootInstant::START).as_micros()),
            Self::Signal(signal) => format!("signal {}\n", signal.as_raw()),
        }
    }

    fn decode(line: &str) -> Option<Self> {
        match line.split_once(' ')? {
            ("until", micros) => Some(Self::TermAt(BootInstant::START + Duration::from_micros(micros.parse().ok()?))),
            ("signal", number) => Signal::from_named_raw(number.parse().ok()?).map(Self::Signal),
            _ => None,
        }
    }
}

/// The command, and all processes that it has started.
struct Job {
    id: Pid,
    is_grouped: bool,
    descendants: Descendants,
    /// The result of the command, after it has exited.
    status: Option<ExitStatus>,
    exits: unix::Signal,
}

/// Runs `annulus supervise`, and exits with the code of the command.
pub(crate) async fn supervise(arguments: args::Supervise) -> Result<(), Failure> {
    // A service manager sends SIGTERM to all processes. This one must outlive the command.
    let _ignored = Signals::new(false)?;
    let failed = |error: io::Error| Failure::system("the command can't be supervised", &error);
    let pipe = OpenOptions::new().open_receiver(format!("/dev/fd/{}", arguments.pipe)).map_err(failed)?;
    let mut messages = BufReader::new(pipe).lines();
    let mut term_at = match next(&mut messages).await {
        Some(Message::TermAt(time)) if BootInstant::now() < time => time,
        _ => return Err(Failure::Code(signals::code(Signal::TERM))),
    };
    let mut job = Job::start(&arguments)?;
    loop {
        tokio::select! {
            biased;
            message = next(&mut messages) => match message {
                Some(Message::TermAt(time)) => term_at = time,
                Some(Message::Signal(signal)) => job.forward(signal),
                None => break,
            },
            () = sleep_until(term_at) => break,
            () = job.reap_until(false) => {
                if arguments.leave_children {
                    return job.result();
                }
                if !job.descendants.list().is_empty() {
                    eprintln!("annulus: ending the processes that the command has left; --leave-children lets them continue");
                }
                break;
            }
        }
    }
    let kill_at = term_at.min(BootInstant::now()) + Duration::from_millis(arguments.grace_ms);
    job.terminate();
    tokio::select! {
        () = job.reap_until(true) => {}
        () = sleep_until(kill_at) => {
            job.signal(Signal::KILL);
            job.descendants.kill().await;
            job.reap_until(false).await;
        }
    }
    job.result()
}

async fn next(messages: &mut Lines<BufReader<Receiver>>) -> Option<Message> {
    Message::decode(&messages.next_line().await.ok()??)
}

impl Job {
    fn start(arguments: &args::Supervise) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::system("the command can't be started", &error);
        let (descendants, exits) = (Descendants::from_now()?, unix::signal(SignalKind::child()).map_err(failed)?);
        let mut command = processes::annulus("tied")?;
        command.arg(std::process::id().to_string()).arg("--").args(&arguments.command);
        let id = Pid::from_child(&command.process_group(arguments.group.unwrap_or(0)).spawn().map_err(failed)?);
        Ok(Self { id, is_grouped: arguments.group.is_none(), descendants, status: None, exits })
    }

    /// Signals the command, and its process group if it has one. Its id can't be reused until it is reaped.
    fn signal(&self, signal: Signal) {
        let _ = match (self.status, self.is_grouped) {
            (Some(_), _) => return,
            (None, true) => kill_process_group(self.id, signal),
            (None, false) => kill_process(self.id, signal),
        };
    }

    /// Passes on a signal of `annulus lock`. A stopped command needs SIGCONT to end.
    fn forward(&self, signal: Signal) {
        self.signal(signal);
        if [Signal::TERM, Signal::INT, Signal::HUP].contains(&signal) {
            self.signal(Signal::CONT);
        }
    }

    /// Sends one SIGTERM to each process. A stopped one needs SIGCONT to handle it.
    fn terminate(&self) {
        let (id, processes) = (self.id.as_raw_pid(), self.descendants.list());
        for signal in [Signal::TERM, Signal::CONT] {
            self.signal(signal);
            for process in &processes {
                if self.status.is_some() || id != if self.is_grouped { process.group } else { process.id } {
                    process.signal(signal);
                }
            }
        }
    }

    /// Reaps children until the command has exited, or with `is_all` until none is left. Cancel safe.
    async fn reap_until(&mut self, is_all: bool) {
        while is_all || self.status.is_none() {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((id, status))) if id == self.id => self.status = Some(ExitStatus::from_raw(status.as_raw())),
                Ok(Some(_)) => {}
                Ok(None) => _ = self.exits.recv().await,
                Err(_) => return,
            }
        }
    }

    fn result(&self) -> Result<(), Failure> {
        match self.status.map_or(u8::MAX, processes::exit_code) {
            0 => Ok(()),
            code => Err(Failure::Code(code)),
        }
    }
}

/// Executes a command that is killed when its parent exits, for the case that both processes of `annulus` are killed. Returns only on failure. As in
/// shells, the exit code is 127 if the command is not found, and otherwise 126.
pub(crate) fn tied(arguments: args::Tied) -> Result<(), Failure> {
    let Some((program, rest)) = arguments.command.split_first() else {
        return Err(Failure::Usage("the command is missing".to_owned()));
    };
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(Signal::KILL)) {
        return Err(Failure::system("the parent-death signal can't be set", &error.into()));
    }
    // The parent may have exited before the signal was set.
    if getppid().map(Pid::as_raw_pid) != Some(arguments.parent) {
        return Err(Failure::Code(signals::code(Signal::KILL)));
    }
    let error = std::process::Command::new(program).args(rest as &[OsString]).exec();
    eprintln!("annulus: the command `{}` can't be run: {error}", program.to_string_lossy());
    Err(Failure::Code(if error.kind() == ErrorKind::NotFound { 127 } else { 126 }))
}
