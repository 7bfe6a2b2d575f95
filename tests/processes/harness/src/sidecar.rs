//! Runs an `annulus sidecar` process.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::child::{ChildGuard, annulus, print_log_tail};
use crate::credentials::Credentials;
use crate::http::Http;
use crate::machine::Machine;
use crate::ports::free_ports;
use crate::wait::until;

/// Time limit for a sidecar to start or exit.
const WAIT_LIMIT: Duration = Duration::from_secs(20);

/// A sidecar process with its own ports and state file.
pub struct Sidecar {
    endpoints: Vec<String>,
    owner: String,
    port: u16,
    folder: TempDir,
    environment: Vec<(&'static str, PathBuf)>,
    process: Option<ChildGuard>,
}

impl Sidecar {
    /// Starts a sidecar for these endpoints and waits until it is healthy.
    pub async fn of(endpoints: Vec<String>, owner: &str) -> Self {
        Self::with(endpoints, owner, Vec::new()).await
    }

    /// Like [`Sidecar::of`], on a machine that can be suspended.
    pub async fn on(machine: &Machine, endpoints: Vec<String>, owner: &str) -> Self {
        Self::with(endpoints, owner, machine.environment().to_vec()).await
    }

    /// Like [`Sidecar::of`], for a store with TLS.
    pub async fn with_credentials(endpoints: Vec<String>, owner: &str, credentials: &Credentials) -> Self {
        Self::with(endpoints, owner, credentials.environment()).await
    }

    /// Like [`Sidecar::of`], with these variables.
    pub async fn with(endpoints: Vec<String>, owner: &str, environment: Vec<(&'static str, PathBuf)>) -> Self {
        let folder = TempDir::new().expect("create a directory");
        let (port, owner) = (free_ports(&[0, 1]), owner.to_owned());
        let mut sidecar = Self { endpoints, owner, port, folder, environment, process: None };
        sidecar.start();
        sidecar.until_healthy().await;
        sidecar
    }

    /// Starts the process without waiting for it.
    pub fn start(&mut self) {
        let log = File::options().create(true).append(true).open(self.log_path()).expect("open the log file");
        self.start_with_log(log.into());
    }

    /// Like [`Sidecar::start`], with this file or pipe as standard error.
    pub fn start_with_log(&mut self, log: OwnedFd) {
        let child = annulus()
            .arg("sidecar")
            .args(["--listen", &self.address(), "--status-listen", &self.status_address()])
            .args(["--endpoint", &self.endpoints.join(","), "--owner", &self.owner])
            .arg("--state")
            .arg(self.state())
            .arg("--unix-socket")
            .arg(self.socket())
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the binary runs");
        self.process = Some(ChildGuard(child));
    }

    /// Waits until `/healthz` returns 200.
    pub async fn until_healthy(&self) {
        let http = Http::default();
        let is_healthy =
            async || http.get(&self.address(), "/healthz").await.ok().filter(|response| response.status == 200);
        until("the sidecar is healthy", WAIT_LIMIT, is_healthy).await;
    }

    /// Returns the address for applications.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the address for probes and metrics.
    pub fn status_address(&self) -> String {
        format!("127.0.0.1:{}", self.port + 1)
    }

    /// Returns the path of the file in which the sidecar records its locks.
    pub fn state(&self) -> PathBuf {
        self.folder.path().join("locks.json")
    }

    /// Returns the path of the Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("socket")
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    /// Returns the log so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Pauses the process with SIGSTOP.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGTERM, as the kubelet does when a pod stops.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Waits until the process exits.
    pub async fn until_exited(&mut self) -> ExitStatus {
        let process = self.process.as_mut().expect("the process was started");
        until("the sidecar exits", WAIT_LIMIT, async || process.ended()).await
    }

    /// Returns the process id. Panics if the sidecar was killed.
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.process.as_ref().expect("the process runs").0)
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("a signal can be sent to a child process");
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        self.process = None;
        if std::thread::panicking() {
            print_log_tail(&self.log_path());
        }
    }
}
