//! Child processes that stop when they are dropped, and their ports.

use std::fs::File;
use std::net::TcpListener;
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::error::Error;

/// Time for which a process may handle its stop signal, before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Process {
    child: Child,
    stop_signal: Signal,
}

impl Process {
    /// Starts the command, and appends its output to `log`.
    pub(crate) fn start(command: &mut Command, log: &Path, stop_signal: Signal) -> Result<Self, Error> {
        let started = File::options()
            .append(true)
            .create(true)
            .open(log)
            .and_then(|log| command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn());
        let child = started.map_err(|source| Error::Run { program: command.get_program().into(), source })?;
        Ok(Self { child, stop_signal })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) async fn wait(&mut self) -> ExitStatus {
        loop {
            if let Some(status) = self.exit_status() {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns `None` while the process is running.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // After its exit status was read, the id can belong to another process.
        if self.exit_status().is_some() {
            return;
        }
        // These calls fail only if the process has already exited.
        let _ = kill_process(Pid::from_child(&self.child), self.stop_signal);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.exit_status().is_none() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a port of the range for which the ports at all offsets are free.
pub(crate) fn free_ports(range: Range<u16>, offsets: &[u16]) -> Result<u16, Error> {
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let mut candidates = (0..1000).map(|_| rand::random_range(range.clone()));
    candidates.find(|first| offsets.iter().all(|offset| is_free(first + offset))).ok_or(Error::FindPorts)
}
