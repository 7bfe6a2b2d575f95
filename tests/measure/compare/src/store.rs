//! Starts three members of etcd or Annulus on loopback, with their data in a temporary folder.

use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::annulus::{Leaders, parse};
use crate::client::Routes;
use crate::error::{Error, Failure};
use crate::process::{Process, free_ports};
use crate::transport::Credentials;
use crate::{etcd, policy};

const MEMBERS: u16 = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the last backup of a round, after the load has ended.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(600);
/// After a pause, the members need this time to choose their leaders.
const RESUME_TIME: Duration = Duration::from_secs(5);
const LOG_TAIL_LINES: usize = 10;
/// Both ranges are below the ephemeral ports, and below those of the tests' harness.
const ETCD_PORTS: Range<u16> = 10_000..14_000;
const ANNULUS_PORTS: Range<u16> = 15_000..19_000;
/// Distances from the first client port.
const SIDECAR_OFFSET: u16 = 50;
const ADMIN_OFFSET: u16 = 100;
/// etcd keeps every version of a key by default, so a fast machine can reach the default quota of 2 GiB.
const ETCD_QUOTA_BYTES: u64 = 8 << 30;

/// The interface that the clients use.
enum System {
    Annulus(Credentials),
    Sidecar,
    Etcd,
}

/// A running store. Dropping it stops its processes, and removes its folder.
pub struct Store {
    name: String,
    version: String,
    system: System,
    first_port: u16,
    /// The members, and the sidecar if there is one.
    measured_pids: Vec<u32>,
    /// The binary that makes backups during each round.
    backup_binary: Option<PathBuf>,
    is_paused: bool,
    // Fields are dropped in this order, so no process writes to the folder while it is removed.
    processes: Vec<Process>,
    folder: TempDir,
}

impl Store {
    /// Starts the `etcd` on the PATH, and waits until it has a leader.
    pub async fn start_etcd() -> Result<Self, Error> {
        let version = match version(Path::new("etcd")) {
            Err(Error::Run { source, .. }) if source.kind() == ErrorKind::NotFound => return Err(Error::FindEtcd),
            other => other?,
        };
        let first_port = free_ports(ETCD_PORTS, &[0, 1, 2, 3, 4, 5])?;
        let mut store = Self::new("etcd", version, System::Etcd, first_port)?;
        let peer_url = |member| format!("http://127.0.0.1:{}", first_port + MEMBERS + member);
        let peers: Vec<String> = (0..MEMBERS).map(|member| format!("member-{member}={}", peer_url(member))).collect();
        for member in 0..MEMBERS {
            let (name, client_url) = (format!("member-{member}"), format!("http://127.0.0.1:{}", first_port + member));
            let mut command = Command::new("etcd");
            command.args(["--name", &name, "--data-dir"]).arg(store.folder.path().join(&name));
            command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
            command.args(["--listen-peer-urls", &peer_url(member), "--initial-advertise-peer-urls", &peer_url(member)]);
            command.args(["--initial-cluster", &peers.join(","), "--log-level", "error"]);
            command.args(["--quota-backend-bytes", &ETCD_QUOTA_BYTES.to_string()]);
            // After SIGTERM, the last member would wait for another one to take over as the leader.
            store.processes.push(Process::start(&mut command, &store.log_path(), Signal::KILL)?);
        }
        store.measured_pids = store.processes.iter().map(Process::id).collect();
        store.routes().await?;
        Ok(store)
    }

    /// Starts `annulus dev` from this binary, and waits until all partitions have a leader.
    pub async fn start_annulus(name: &str, binary: &Path) -> Result<Self, Error> {
        let mut store = Self::start_dev(name, binary, &[]).await?;
        store.routes().await?;
        Ok(store)
    }

    /// Starts `annulus dev` like [`Self::start_annulus`]. The clients use its etcd API.
    pub async fn start_keyspace(binary: &Path) -> Result<Self, Error> {
        let mut store = Self::start_annulus("keyspace", binary).await?;
        store.system = System::Etcd;
        Ok(store)
    }

    /// Starts `annulus dev --tls`, and adds 10,000 access rules. The clients have a token.
    pub async fn start_with_tls(binary: &Path) -> Result<Self, Error> {
        let (mut store, token) = (Self::start_dev("TLS", binary, &["--tls"]).await?, policy::random_token());
        let allow_load = async |store: &Self| {
            let TlsFiles { ca, token_file } = store.read_dev_file()?;
            let admin = Credentials::new(&ca, fs::read_to_string(token_file).map_err(Failure::from_error)?.trim())?;
            policy::allow_load(&store.address(ADMIN_OFFSET), &admin, &token).await?;
            Credentials::new(&ca, &token)
        };
        store.system = System::Annulus(store.wait_for(allow_load).await?);
        store.routes().await?;
        Ok(store)
    }

    /// Starts `annulus dev` and one sidecar, which all clients use.
    pub async fn start_with_sidecar(binary: &Path) -> Result<Self, Error> {
        let mut store = Self::start_annulus("sidecar", binary).await?;
        store.system = System::Sidecar;
        let mut command = Command::new(binary);
        command.args(["sidecar", "--listen", &store.address(SIDECAR_OFFSET), "--endpoint", &store.address(0)]);
        // After SIGTERM, the sidecar would try to release its locks in a store that has stopped.
        let sidecar = Process::start(&mut command, &store.log_path(), Signal::KILL)?;
        store.measured_pids.push(sidecar.id());
        store.processes.push(sidecar);
        store.routes().await?;
        Ok(store)
    }

    /// Starts `annulus dev`. Backups run during each round.
    pub async fn start_with_backups(binary: &Path) -> Result<Self, Error> {
        let mut store = Self::start_annulus("backup", binary).await?;
        store.backup_binary = Some(binary.to_owned());
        Ok(store)
    }

    /// Starts `annulus dev`, and waits until its members are running.
    async fn start_dev(name: &str, binary: &Path, flags: &[&str]) -> Result<Self, Error> {
        let first_port = free_ports(ANNULUS_PORTS, &[0, 1, 2, SIDECAR_OFFSET, 100, 101, 102, 200, 201, 202])?;
        let mut store = Self::new(name, version(binary)?, System::Annulus(Credentials::default()), first_port)?;
        let data = store.folder.path().join("data");
        let mut command = Command::new(binary);
        command.args(["dev", "--no-restart", "--client-port", &first_port.to_string(), "--data"]).arg(data).args(flags);
        // After SIGTERM, `dev` waits until its members have exited.
        store.processes.push(Process::start(&mut command, &store.log_path(), Signal::TERM)?);
        let RunningMembers { members } = store.wait_for(async |store| store.read_dev_file()).await?;
        store.measured_pids = members.iter().map(|member| member.pid).collect();
        Ok(store)
    }

    fn new(name: &str, version: String, system: System, first_port: u16) -> Result<Self, Error> {
        Ok(Self {
            name: name.to_owned(),
            version,
            system,
            first_port,
            backup_binary: None,
            is_paused: false,
            measured_pids: Vec::new(),
            processes: Vec::new(),
            folder: TempDir::with_prefix("annulus-compare-").map_err(Error::CreateFolder)?,
        })
    }

    /// Name in the table and the chart.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Version that the binary reports, such as `3.5.35`.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Stops the members until [`Self::resume`].
    pub fn pause(&mut self) {
        self.is_paused = true;
        self.send(Signal::STOP);
    }

    /// Lets the members continue, if they are paused.
    pub async fn resume(&mut self) {
        if std::mem::take(&mut self.is_paused) {
            self.send(Signal::CONT);
            sleep(RESUME_TIME).await;
        }
    }

    fn send(&self, signal: Signal) {
        for pid in self.measured_pids.iter().filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
            // The next round reports a member that has exited.
            let _ = kill_process(pid, signal);
        }
    }

    pub(crate) fn measured_pids(&self) -> &[u32] {
        &self.measured_pids
    }

    /// Waits until all members respond, and returns routes to the current leaders.
    pub(crate) async fn routes(&mut self) -> Result<Routes, Error> {
        let addresses: Vec<String> = (0..MEMBERS).map(|member| self.address(member)).collect();
        self.wait_for(async |store| match &store.system {
            System::Annulus(credentials) => Leaders::find(&addresses, credentials).await.map(Routes::Annulus),
            System::Sidecar => Leaders::behind_sidecar(&store.address(SIDECAR_OFFSET)).await.map(Routes::Annulus),
            System::Etcd => etcd::leader_first(&addresses).await.map(Routes::Etcd),
        })
        .await
    }

    /// Starts one backup after another until `end`, if the store is measured with backups. Returns their number.
    ///
    /// Waits for the last one, because it would slow down the round of the next store.
    pub(crate) async fn back_up_until(&self, end: Instant) -> Result<u32, Error> {
        let Some(binary) = &self.backup_binary else { return Ok(0) };
        let mut backups = 0;
        while Instant::now() < end {
            // A new folder has no data that the backup could reuse.
            let folder = TempDir::new_in(&self.folder).map_err(Error::CreateFolder)?;
            let mut command = Command::new(binary);
            command.args(["backup", "create"]).arg(folder.path().join("backup")).args(["--endpoint", &self.address(0)]);
            let mut process = Process::start(&mut command, &self.log_path(), Signal::KILL)?;
            let failed = |reason| Error::BackUp { reason, log: self.log_tail() };
            match timeout_at(end + BACKUP_TIMEOUT, process.wait()).await {
                Ok(status) if status.success() => backups += 1,
                Ok(status) => return Err(failed(status.to_string())),
                Err(_) => return Err(failed(format!("it still ran {BACKUP_TIMEOUT:?} after the round"))),
            }
        }
        Ok(backups)
    }

    /// Repeats the probe until it succeeds, a process exits, or the timeout expires.
    async fn wait_for<Found>(&mut self, probe: impl AsyncFn(&Self) -> Result<Found, Failure>) -> Result<Found, Error> {
        let deadline = Instant::now() + READY_TIMEOUT;
        let reason = loop {
            if let Some(status) = self.processes.iter_mut().find_map(Process::exit_status) {
                break format!("a process has exited ({status})");
            }
            let failure = match timeout(PROBE_TIMEOUT, probe(self)).await {
                Ok(Ok(found)) => return Ok(found),
                Ok(Err(failure)) => failure.0,
                Err(_) => "no response".to_owned(),
            };
            if Instant::now() > deadline {
                break format!("it was not ready after {READY_TIMEOUT:?} ({failure})");
            }
            sleep(Duration::from_millis(50)).await;
        };
        Err(Error::Reach { store: self.name.clone(), reason, log: self.log_tail() })
    }

    fn address(&self, offset: u16) -> String {
        format!("127.0.0.1:{}", self.first_port + offset)
    }

    fn read_dev_file<Part: DeserializeOwned>(&self) -> Result<Part, Failure> {
        parse(&fs::read(self.folder.path().join("data/dev.json")).map_err(Failure::from_error)?)
    }

    fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.log_path()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("log")
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // A paused member can't handle its stop signal.
        if self.is_paused {
            self.send(Signal::CONT);
        }
    }
}

/// Returns the last word of the first line of `--version`.
fn version(program: &Path) -> Result<String, Error> {
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|source| Error::Run { program: program.to_owned(), source })?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().and_then(|line| line.split(' ').next_back()).unwrap_or("unknown").to_owned())
}

/// A part of `dev.json`. It can be parsed only while all members are running.
#[derive(Deserialize)]
struct RunningMembers {
    members: [Member; MEMBERS as usize],
}

#[derive(Deserialize)]
struct Member {
    pid: u32,
}

/// The part of `dev.json` that `--tls` adds.
#[derive(Deserialize)]
struct TlsFiles {
    ca: PathBuf,
    token_file: PathBuf,
}
