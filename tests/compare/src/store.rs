//! Starts three members of etcd or Annulus on loopback, with their data in a temporary folder.

use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde::Deserialize;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::annulus::Leaders;
use crate::client::Routes;
use crate::error::{Error, Failure};
use crate::etcd;
use crate::process::{Process, free_ports};

const MEMBERS: u16 = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_TAIL_LINES: usize = 10;
/// Both ranges are below the ephemeral ports, and below those of the tests' harness.
const ETCD_PORTS: Range<u16> = 10_000..14_000;
const ANNULUS_PORTS: Range<u16> = 15_000..19_000;
/// etcd keeps every version of a key by default, so a fast machine can reach the default quota of 2 GiB.
const ETCD_QUOTA_BYTES: u64 = 8 << 30;

#[derive(Clone, Copy)]
enum System {
    Annulus,
    Etcd,
}

/// A running store. Dropping it stops its processes, and removes its folder.
pub struct Store {
    name: String,
    version: String,
    system: System,
    addresses: Vec<String>,
    member_pids: Vec<u32>,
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
        store.member_pids = store.processes.iter().map(Process::id).collect();
        store.routes().await?;
        Ok(store)
    }

    /// Starts `annulus dev` from this binary, and waits until all partitions have a leader.
    pub async fn start_annulus(name: &str, binary: &Path) -> Result<Self, Error> {
        let first_port = free_ports(ANNULUS_PORTS, &[0, 1, 2, 100, 101, 102, 200, 201, 202])?;
        let mut store = Self::new(name, version(binary)?, System::Annulus, first_port)?;
        let data = store.folder.path().join("data");
        let mut command = Command::new(binary);
        command.args(["dev", "--no-restart", "--client-port", &first_port.to_string(), "--data"]).arg(&data);
        // After SIGTERM, `dev` waits until its members have exited.
        store.processes.push(Process::start(&mut command, &store.log_path(), Signal::TERM)?);
        store.member_pids = store.wait_for(async |_| read_member_pids(&data.join("dev.json"))).await?;
        store.routes().await?;
        Ok(store)
    }

    /// Starts `annulus dev` like [`Self::start_annulus`]. The clients use its etcd API.
    pub async fn start_keyspace(binary: &Path) -> Result<Self, Error> {
        Ok(Self { system: System::Etcd, ..Self::start_annulus("keyspace", binary).await? })
    }

    fn new(name: &str, version: String, system: System, first_port: u16) -> Result<Self, Error> {
        Ok(Self {
            name: name.to_owned(),
            version,
            system,
            addresses: (0..MEMBERS).map(|member| format!("127.0.0.1:{}", first_port + member)).collect(),
            member_pids: Vec::new(),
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

    pub(crate) fn member_pids(&self) -> &[u32] {
        &self.member_pids
    }

    /// Waits until all members respond, and returns routes to the current leaders.
    pub(crate) async fn routes(&mut self) -> Result<Routes, Error> {
        self.wait_for(async |store| match store.system {
            System::Annulus => Leaders::find(&store.addresses).await.map(Routes::Annulus),
            System::Etcd => etcd::leader_first(&store.addresses).await.map(Routes::Etcd),
        })
        .await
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
        let log = fs::read_to_string(self.log_path()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let log = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
        Err(Error::Reach { store: self.name.clone(), reason, log })
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("log")
    }
}

/// Returns the last word of the first line of `--version`.
fn version(program: &Path) -> Result<String, Error> {
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|source| Error::Run { program: program.to_owned(), source })?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().and_then(|line| line.split(' ').next_back()).unwrap_or("unknown").to_owned())
}

/// Reads `dev.json`. Fails unless all members are running.
fn read_member_pids(path: &Path) -> Result<Vec<u32>, Failure> {
    #[derive(Deserialize)]
    struct DevFile {
        members: [Member; MEMBERS as usize],
    }
    #[derive(Deserialize)]
    struct Member {
        pid: u32,
    }
    let bytes = fs::read(path).map_err(Failure::from_error)?;
    let file: DevFile = serde_json::from_slice(&bytes).map_err(Failure::from_error)?;
    Ok(file.members.iter().map(|member| member.pid).collect())
}
