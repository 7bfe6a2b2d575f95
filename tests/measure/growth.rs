//! Measures CPU time per operation as a store grows. More members also means more processes that compete for the CPUs.
//! To separate the two effects, compare one store with several smaller stores that have the same total members and
//! load.
//!
//! Run it with `cargo bench --bench growth`.
//!
//! - `ANNULUS_GROWTH="9/3 3+3+3/3"`: setups to measure, each as `SIZES/LOAD_PROCESSES`. Stores joined with `+` run at
//!   the same time. There are 43 clients per member. The default is the example.
//! - `ANNULUS_SECS=8`: duration of each load (default: 5).

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use annulus_harness::{annulus, free_ports, print_note, until};
use rustix::param::clock_ticks_per_second;
use serde_json::Value;
use tempfile::TempDir;

/// Clients for each member.
const CLIENTS: usize = 43;
const STARTED_WITHIN: Duration = Duration::from_secs(20);

/// An `annulus dev` process that is stopped on drop.
struct Store {
    members: usize,
    endpoint: String,
    dev: Child,
    _folder: TempDir,
}

impl Store {
    async fn start(members: usize) -> Self {
        let folder = TempDir::with_prefix("annulus-").expect("create a temporary directory");
        let count = u16::try_from(members).expect("few members");
        let offsets: Vec<u16> = (0..count).flat_map(|member| [0, 100, 200].map(|port| port + member)).collect();
        let port = free_ports(&offsets);
        let dev = annulus()
            .args(["dev", "--members", &members.to_string(), "--client-port", &port.to_string(), "--data"])
            .arg(folder.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("dev can be started");
        let store = Self { members, endpoint: format!("127.0.0.1:{port}"), dev, _folder: folder };
        let clients = (CLIENTS * members).to_string();
        let fill = ["bench", "--fill", "--secs=1", "--op=get", "--clients", &clients, "-e", &store.endpoint];
        until("a store is filled", STARTED_WITHIN, async || {
            let filled = annulus().args(fill).stdout(Stdio::null()).stderr(Stdio::null()).status();
            filled.is_ok_and(|status| status.success()).then_some(())
        })
        .await;
        store
    }

    /// Returns the process ids of the members.
    fn processes(&self) -> Vec<u32> {
        let dev = self.dev.id();
        let tasks = fs::read_dir(format!("/proc/{dev}/task")).expect("dev runs");
        let children = tasks.flatten().flat_map(|task| {
            let children = fs::read_to_string(task.path().join("children")).unwrap_or_default();
            children.split_whitespace().filter_map(|pid| pid.parse().ok()).collect::<Vec<u32>>()
        });
        let processes: Vec<u32> = children.collect();
        assert_eq!(processes.len(), self.members, "every member runs");
        processes
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let dev = rustix::process::Pid::from_child(&self.dev);
        let _ = rustix::process::kill_process(dev, rustix::process::Signal::TERM);
        let _ = self.dev.wait();
    }
}

/// Returns the total CPU time of these processes in seconds.
fn cpu_time(processes: &[u32]) -> f64 {
    let ticks = processes.iter().map(|pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("a member runs");
        // User and system time are fields 14 and 15. Count from the parenthesis that ends the process name.
        let fields: Vec<&str> = stat.rsplit_once(')').expect("a name").1.split_whitespace().collect();
        fields[11].parse::<u64>().expect("ticks") + fields[12].parse::<u64>().expect("ticks")
    });
    ticks.sum::<u64>() as f64 / clock_ticks_per_second() as f64
}

fn load(operation: &str, clients: usize, endpoint: &str) -> Command {
    let secs = std::env::var("ANNULUS_SECS").unwrap_or("5".to_owned());
    let mut load = annulus();
    load.args(["bench", "--op", operation, "--threads=1", "--output=json", "--secs", &secs, "-e", endpoint]);
    load.args(["--clients", &clients.to_string()]).stdout(Stdio::piped()).stderr(Stdio::null());
    load
}

/// Returns the number of completed operations in a report of `annulus bench`.
fn completed_operations(report: &[u8]) -> u64 {
    let report: Value = serde_json::from_slice(report).expect("a load reports");
    assert_eq!(report["errors"], serde_json::json!({}), "nothing fails");
    let operations = report["operations"].as_object().expect("by operation");
    operations.values().map(|operation| operation["count"].as_u64().expect("a count")).sum()
}

async fn measure(setup: &str) {
    let (sizes, loads) = setup.split_once('/').expect("such as 3+3+3/3");
    let loads: usize = loads.parse().expect("a number of load processes");
    let sizes: Vec<usize> = sizes.split('+').map(|size| size.parse().expect("a number of members")).collect();
    let mut stores = Vec::new();
    for members in sizes {
        stores.push(Store::start(members).await);
    }
    let processes: Vec<u32> = stores.iter().flat_map(Store::processes).collect();
    for operation in ["put", "get"] {
        let clients = CLIENTS * processes.len() / loads;
        let before = cpu_time(&processes);
        let running: Vec<Child> = (0..loads)
            .map(|at| load(operation, clients, &stores[at % stores.len()].endpoint).spawn().expect("a load starts"))
            .collect();
        let done: u64 = running
            .into_iter()
            .map(|load| completed_operations(&load.wait_with_output().expect("the command exits").stdout))
            .sum();
        let used = cpu_time(&processes) - before;
        print_note(format!("{setup}: {:.0} {operation}s per CPU second", done as f64 / used));
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let setups = std::env::var("ANNULUS_GROWTH").unwrap_or("9/3 3+3+3/3".to_owned());
    for setup in setups.split_whitespace() {
        measure(setup).await;
    }
}
