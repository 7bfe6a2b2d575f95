//! The machine of a client that holds a lock is suspended for longer than the lease. When it resumes, the lock is lost at once.

use std::process::Stdio;
use std::time::{Duration, Instant};

use ::http::Method;
use annulus_harness::{Dev, Http, Machine, Sidecar, alone, annulus, problem, until};
use rustix::process::Pid;
use serde_json::json;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

const WAIT_LIMIT: Duration = Duration::from_secs(30);
/// Each lock's lease, in milliseconds.
const LEASE_MS: u64 = 6000;
/// Time limit for noticing the loss after resuming. It is much less than the lease that would remain on a stopped
/// clock.
const SOON: Duration = Duration::from_secs(2);

/// Waits for a lock until its holder's lease has ended.
async fn take(dev: &Dev, name: &str) -> u64 {
    let lock_request = json!({"owner": "another", "ttl_ms": 60_000, "wait_ms": 20_000}).to_string();
    let taken =
        Http::default().send(Method::POST, &dev.address(1), &format!("/v1/locks/{name}"), &[], lock_request).await;
    taken.expect("a response").json()["token"].as_u64().expect("the lease of a suspended client ends")
}

#[tokio::test]
async fn a_sidecar_has_lost_its_locks_when_it_resumes() {
    let (dev, mut machine, http) = (Dev::ready().await, Machine::new(), Http::default());
    let sidecar = Sidecar::on(&machine, dev.addresses(), "pod-1").await;
    let lock_request = json!({"ttl_ms": LEASE_MS}).to_string();
    let held =
        http.send(Method::POST, &sidecar.address(), "/v1/locks/mine", &[], lock_request).await.expect("a response");
    assert_eq!(held.status, 200, "{}", held.text());
    machine.suspend(sidecar.pid(), take(&dev, "mine")).await;

    let locks = http.get(&sidecar.status_address(), "/sidecar/locks").await.expect("a response").json();
    assert_eq!(locks["locks"], json!([]), "{locks}");
    let headers = [("annulus-lock", "mine")];
    let refused = http.send(Method::PUT, &sidecar.address(), "/v1/kv/k", &headers, "x").await.expect("a response");
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-lost"), "{}", refused.text());
    assert!(refused.text().contains("its lease ran out"), "{}", refused.text());
}

#[tokio::test]
async fn a_command_under_a_lock_is_ended_when_the_machine_resumes() {
    let _turn = alone().await;
    let (dev, mut machine) = (Dev::ready().await, Machine::new());
    let folder = TempDir::new().expect("create a directory");
    let started = folder.path().join("started");
    let mut command = Command::from(annulus());
    command.args(["lock", "job", "--ttl", &format!("{LEASE_MS}ms"), "--endpoint", &dev.address(0), "--", "sh", "-c"]);
    command.arg(format!("touch '{}'; exec sleep 60", started.display())).envs(machine.environment());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    let mut holder = command.spawn().expect("the binary runs");
    until("the command runs", WAIT_LIMIT, async || started.exists().then_some(())).await;
    let pid = holder.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).expect("the process runs");
    machine.suspend(pid, take(&dev, "job")).await;

    let resumed = Instant::now();
    let ended =
        timeout(WAIT_LIMIT, holder.wait()).await.expect("the command is ended").expect("wait for the child process");
    assert_eq!(ended.code(), Some(1));
    assert!(resumed.elapsed() < SOON, "{:?}", resumed.elapsed());
}
