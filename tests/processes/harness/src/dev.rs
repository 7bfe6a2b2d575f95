//! Runs a local store with `annulus dev` and injects faults into it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde::Deserialize;
use tempfile::TempDir;

use crate::child::{self, ChildGuard, annulus};
use crate::credentials::Credentials;
use crate::http::Http;
use crate::ports;
use crate::shell::Shell;
use crate::turn::Turn;
use crate::wait::until;

const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Default number of members.
const MEMBERS: u16 = 3;
/// Ports are reserved for this number of members.
const MAX_MEMBERS: u16 = 6;

/// An `annulus dev` store with its own directory and ports. Dropping it kills its processes and deletes its data.
pub struct Dev {
    process: Option<Child>,
    /// Size of the output of the earlier starts.
    earlier_bytes: usize,
    members: u16,
    zones: Vec<String>,
    tls: bool,
    restarts_members: bool,
    file: Option<PathBuf>,
    environment: Vec<(&'static str, &'static str)>,
    client_port: u16,
    folder: TempDir,
    _turn: Turn,
}

/// An entry of `dev.json`. Unknown fields are rejected.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    pub name: String,
    pub id: String,
    /// `None` while the member is not running.
    pub pid: Option<i32>,
    /// `host:port` for clients.
    pub client_address: String,
    /// Only with TLS.
    pub client_url: Option<String>,
    /// `host:port` for the operator.
    pub admin_address: String,
    /// `host:port` for other members.
    pub peer_address: String,
    /// Data directory.
    pub data: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DevFile {
    members: Vec<Member>,
    ca: Option<PathBuf>,
    token_file: Option<PathBuf>,
}

impl Dev {
    /// Prepares a store without starting it.
    pub async fn new() -> Self {
        let turn = Turn::shared().await;
        let folder = TempDir::with_prefix("annulus-").expect("create a temporary directory");
        let client_port = free_ports();
        Self {
            process: None,
            earlier_bytes: 0,
            members: MEMBERS,
            zones: Vec::new(),
            tls: false,
            restarts_members: true,
            file: None,
            environment: Vec::new(),
            client_port,
            folder,
            _turn: turn,
        }
    }

    /// Sets `--members` for the next start.
    pub fn set_members(&mut self, members: u16) {
        assert!((1..=MAX_MEMBERS).contains(&members), "there are ports for {MAX_MEMBERS} members");
        self.members = members;
    }

    /// Sets `--zones` for the next start.
    pub fn set_zones(&mut self, zones: &[&str]) {
        self.zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
    }

    /// Sets `--tls` for the next start.
    pub fn set_tls(&mut self, tls: bool) {
        self.tls = tls;
    }

    /// Sets `--no-restart` for the next start.
    pub fn set_no_restart(&mut self) {
        self.restarts_members = false;
    }

    /// Sets variables for the next start. The members inherit them.
    pub fn set_environment(&mut self, environment: &[(&'static str, &'static str)]) {
        self.environment = environment.to_vec();
    }

    /// Sets `--client-port` for the next start. With `None`, all ports of the store are new.
    pub fn set_client_port(&mut self, port: Option<u16>) {
        self.client_port = port.unwrap_or_else(free_ports);
    }

    /// Writes the file for `--file`, which replaces `--members` from the next start on.
    pub fn set_file(&mut self, content: &str) {
        fs::write(self.file.insert(self.folder.path().join("cluster.yaml")), content).expect("a file can be written");
    }

    /// Starts a store with TLS and access rules, and waits until it is ready.
    pub async fn ready_with_tls() -> Self {
        let mut dev = Self::new().await;
        dev.set_tls(true);
        dev.start();
        dev.until_ready().await;
        dev
    }

    /// Starts a store and waits until it is ready.
    pub async fn ready() -> Self {
        let mut dev = Self::new().await;
        dev.start();
        dev.until_ready().await;
        dev
    }

    /// Starts `dev` without waiting for it.
    pub fn start(&mut self) {
        assert!(self.process.is_none(), "the process is already running");
        self.earlier_bytes = self.output().len();
        self.process = Some(self.spawn(&self.output_path()));
    }

    /// Runs a second `dev` with the same directory and ports until it exits. Returns its exit status and output.
    pub async fn start_another(&self) -> (ExitStatus, String) {
        let output = self.folder.path().join("another.out");
        fs::write(&output, "").expect("a file can be written");
        let mut another = ChildGuard(self.spawn(&output));
        let ended = until("the second dev exits", START_TIMEOUT, async || another.ended()).await;
        (ended, fs::read_to_string(output).unwrap_or_default())
    }

    fn spawn(&self, output: &Path) -> Child {
        let output = File::options().append(true).create(true).open(output).expect("open the log file");
        // Keep it in the tests' process group, so that Ctrl-C also stops the store. Destructors don't run in that case.
        let zones = (!self.zones.is_empty()).then(|| format!("--zones={}", self.zones.join(",")));
        let members = self
            .file
            .as_ref()
            .map_or(format!("--members={}", self.members), |file| format!("--file={}", file.display()));
        annulus()
            .arg("dev")
            .args([&members, "--client-port", &self.client_port.to_string(), "--data"])
            .arg(self.data())
            .args(zones)
            .args(self.tls.then_some("--tls"))
            .args((!self.restarts_members).then_some("--no-restart"))
            .envs(self.environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("clone the file handle"))
            .stderr(output)
            .spawn()
            .unwrap_or_else(|error| panic!("dev can't be started: {error}"))
    }

    /// Waits until `dev` reports that the store is up and every member is ready. If a member exits earlier, `dev`
    /// treats that as a startup failure and does not restart it.
    pub async fn until_ready(&mut self) {
        let http = Http::default();
        until("every member is ready", START_TIMEOUT, async || {
            self.assert_running();
            if !self.output().get(self.earlier_bytes..)?.contains("Annulus is up") {
                return None;
            }
            let members = self.try_members()?;
            for member in &members {
                if !http.ready(&member.client_address).await {
                    return None;
                }
            }
            Some(())
        })
        .await;
    }

    fn assert_running(&mut self) {
        let process = self.process.as_mut().expect("the process was started");
        let ended = process.try_wait().expect("wait for the child process");
        assert!(ended.is_none(), "dev exited ({ended:?}):\n{}", self.output());
    }

    /// Returns the directory passed as `--data`.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("store")
    }

    /// Returns the first member's client port. All other ports are at fixed offsets from it.
    pub fn client_port(&self) -> u16 {
        self.client_port
    }

    /// Returns the client address of the member with this zero-based index.
    pub fn address(&self, index: usize) -> String {
        format!("127.0.0.1:{}", usize::from(self.client_port) + index)
    }

    /// The client addresses of all members.
    pub fn addresses(&self) -> Vec<String> {
        (0..usize::from(self.members)).map(|index| self.address(index)).collect()
    }

    /// Reads the current members from `dev.json`.
    pub fn members(&self) -> Vec<Member> {
        self.try_members().expect("dev.json exists while dev runs")
    }

    /// The administrator's credentials in `dev.json`.
    pub fn credentials(&self) -> Credentials {
        let DevFile { ca, token_file, .. } = self.dev_file().expect("dev.json exists while dev runs");
        Credentials { ca, token_file }
    }

    /// The administrator's shell. The data is in `store` below its working folder.
    pub fn shell(&self) -> Shell<'_> {
        Shell { endpoint: self.address(0), folder: self.folder.path(), credentials: self.credentials() }
    }

    fn try_members(&self) -> Option<Vec<Member>> {
        Some(self.dev_file()?.members)
    }

    fn dev_file(&self) -> Option<DevFile> {
        let text = fs::read(self.data().join("dev.json")).ok()?;
        let file: DevFile = serde_json::from_slice(&text)
            .unwrap_or_else(|error| panic!("dev.json: {error}: {}", String::from_utf8_lossy(&text)));
        Some(file)
    }

    /// Returns the output of `dev` so far.
    pub fn output(&self) -> String {
        fs::read_to_string(self.output_path()).unwrap_or_default()
    }

    fn output_path(&self) -> PathBuf {
        self.folder.path().join("dev.out")
    }

    /// Kills a member with SIGKILL and returns its process id.
    pub fn kill(&self, index: usize) -> i32 {
        self.signal(index, Signal::KILL)
    }

    /// Pauses a member with SIGSTOP.
    pub fn pause(&self, index: usize) {
        self.signal(index, Signal::STOP);
    }

    /// Resumes a member with SIGCONT.
    pub fn resume(&self, index: usize) {
        self.signal(index, Signal::CONT);
    }

    fn signal(&self, index: usize, signal: Signal) -> i32 {
        let number = self.members()[index].pid.expect("the member runs");
        let pid = Pid::from_raw(number).expect("a process id is not 0");
        kill_process(pid, signal).unwrap_or_else(|error| panic!("a signal to process {number}: {error}"));
        number
    }

    /// Waits until a member that was killed runs again and is ready.
    pub async fn until_restarted(&mut self, index: usize, killed: i32) {
        let http = Http::default();
        until("a killed member is started again and ready", START_TIMEOUT, async || {
            self.assert_running();
            let member = self.members().swap_remove(index);
            let runs = member.pid.is_some_and(|pid| pid != killed);
            (runs && http.ready(&member.client_address).await).then_some(())
        })
        .await;
    }

    /// Kills `dev` and all members at once, like a power failure. `dev` gets no chance to stop or restart members.
    pub fn kill_everything(&mut self) {
        let mut process = self.process.take().expect("the process runs");
        let dev = Pid::from_child(&process);
        kill_process(dev, Signal::STOP).expect("dev can be stopped");
        for index in 0..self.members().len() {
            self.kill(index);
        }
        kill_process(dev, Signal::KILL).expect("dev can be killed");
        process.wait().expect("a killed child ends");
    }

    /// Kills only `dev`, with SIGKILL.
    pub fn kill_dev(&mut self) {
        drop(ChildGuard(self.process.take().expect("the process runs")));
    }

    /// Returns the process id of `dev`.
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the process runs").id()
    }

    /// Sends SIGINT, waits until `dev` exits, and checks that it has stopped all members.
    pub async fn interrupt(&mut self, time_limit: Duration) -> ExitStatus {
        self.stop(Signal::INT, time_limit).await
    }

    /// As [`Dev::interrupt`], with another signal.
    pub async fn stop(&mut self, signal: Signal, time_limit: Duration) -> ExitStatus {
        let members = self.members();
        let mut process = ChildGuard(self.process.take().expect("the process runs"));
        kill_process(Pid::from_child(&process.0), signal).expect("dev can be stopped");
        let ended = until("dev exits after a signal", time_limit, async || process.ended()).await;
        // With `--no-restart`, a killed member has no process.
        for member in members.iter().filter(|member| self.restarts_members || member.pid.is_some()) {
            let pid = member.pid.and_then(Pid::from_raw).expect("the member ran");
            assert!(test_kill_process(pid).is_err(), "{} outlives dev", member.name);
        }
        ended
    }

    fn print_logs(&self) {
        let logs = (1..=MAX_MEMBERS).map(|number| self.data().join(format!("node-{number}")).join("log"));
        [self.output_path()].into_iter().chain(logs).for_each(|path| child::print_log_tail(&path));
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
        let members = self.try_members().unwrap_or_default();
        if let Some(process) = self.process.take() {
            // Kill `dev` first, so that it can't restart members.
            drop(ChildGuard(process));
        }
        for pid in members.iter().filter_map(|member| member.pid).filter_map(Pid::from_raw) {
            // The member may already have exited, because `dev` is gone.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// Returns a client port for which all derived ports are free.
fn free_ports() -> u16 {
    let offsets = (0..MAX_MEMBERS).flat_map(|index| [0, 100, 200].map(|offset| offset + index));
    ports::free_ports(&offsets.collect::<Vec<_>>())
}
