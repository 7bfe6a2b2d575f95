//! Finds and signals all processes of a command, also those that have left its process group or lost their parent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use annulus_command::exit::Failure;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, getpid, kill_process, waitid};
use tokio::time::sleep;

/// Delay before the next search for processes that were created while the others were killed.
const KILL_INTERVAL: Duration = Duration::from_millis(2);
/// A process that waits for a disk can outlive SIGKILL. It runs none of its code then.
const MAX_KILL_ROUNDS: usize = 500;

/// The descendants of this process, without those that it had before.
#[derive(Debug)]
pub(super) struct Descendants {
    /// A shell can leave its background jobs to this process with `exec`.
    earlier: BTreeSet<i32>,
}

/// A process that has not exited.
#[derive(Debug, Clone, Copy)]
pub(super) struct Process {
    pub(super) id: i32,
    pub(super) group: i32,
}

impl Descendants {
    /// Makes this process the parent of each descendant that loses its own.
    pub(super) fn from_now() -> Result<Self, Failure> {
        #[cfg(target_os = "linux")]
        rustix::process::set_child_subreaper(Some(getpid()))
            .map_err(|error| Failure::system("the processes of the command can't be adopted", &error.into()))?;
        let earlier = Self { earlier: BTreeSet::new() }.list();
        Ok(Self { earlier: earlier.iter().map(|process| process.id).collect() })
    }

    pub(super) fn list(&self) -> Vec<Process> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if matches!(waitid(WaitId::All, options), Err(Errno::CHILD)) {
            return Vec::new();
        }
        let mut children = BTreeMap::<i32, Vec<_>>::new();
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let id = entry.file_name().to_str().and_then(|name| name.parse().ok());
            if let Some((parent, process)) = id.filter(|id| !self.earlier.contains(id)).and_then(read_process) {
                children.entry(parent).or_default().push(process);
            }
        }
        let mut found = children.remove(&getpid().as_raw_pid()).unwrap_or_default();
        let mut next = 0;
        while let Some(process) = found.get(next) {
            found.extend(children.remove(&process.id).unwrap_or_default());
            next += 1;
        }
        found
    }

    /// Sends SIGKILL until no process is left that this one may signal.
    pub(super) async fn kill(&self) {
        for _ in 0..MAX_KILL_ROUNDS {
            if self.list().iter().filter(|process| process.signal(Signal::KILL)).count() == 0 {
                return;
            }
            sleep(KILL_INTERVAL).await;
        }
    }
}

impl Process {
    /// Returns false if the process has exited, or belongs to another user.
    pub(super) fn signal(self, signal: Signal) -> bool {
        Pid::from_raw(self.id).is_some_and(|id| kill_process(id, signal).is_ok())
    }
}

/// Returns a process with the id of its parent.
fn read_process(id: i32) -> Option<(i32, Process)> {
    // `ID (NAME) STATE PARENT GROUP …`, and the name can have any bytes. See proc_pid_stat(5).
    let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
    let fields =
        Vec::from_iter(str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?.split_ascii_whitespace());
    let [state, parent, group, ..] = fields[..] else { return None };
    // The first thread can be a zombie while others run.
    let has_exited = state == "Z" && fields.get(17) == Some(&"1");
    (!has_exited).then_some((parent.parse().ok()?, Process { id, group: group.parse().ok()? }))
}

/// Prepares a subcommand of this program.
pub(super) fn annulus(subcommand: &str) -> Result<Command, Failure> {
    // The link works even if the executable was replaced or deleted.
    let program = if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() };
    let mut command = Command::new(program.map_err(|error| Failure::system("this program can't be found", &error))?);
    command.arg0("annulus").arg(subcommand);
    Ok(command)
}

/// Returns the exit code as a shell would report it.
pub(super) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}
