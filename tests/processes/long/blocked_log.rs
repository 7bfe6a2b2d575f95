//! Members and sidecars whose log is a pipe that no program reads.

use std::io::{self, BufRead, BufReader, PipeReader};
use std::time::{Duration, UNIX_EPOCH};

use annulus_harness::{Http, Sidecar, Store, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// With these settings, each malformed request causes a long line.
const VERBOSE: [(&str, &str); 2] = [("ANNULUS_LOG_LEVEL", "debug"), ("ANNULUS_LOG_FORMAT", "json")];

/// Fills the pipe and the queue, and then writes and reads a key.
async fn assert_serves_and_drops_lines(address: &str, metrics_address: &str) {
    let http = Http::default();
    until("lines are dropped", WAIT_LIMIT, async || {
        for _ in 0..500 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"not HTTP at all, and longer than a preface\r\n\r\n").await.unwrap();
            let _ = timeout(WAIT_LIMIT, stream.read(&mut [0])).await.expect("the process responds");
        }
        let metrics = http.get(metrics_address, "/metrics").await.ok()?.text();
        let (_, rest) = metrics.split_once("_log_dropped_lines_total ").unwrap();
        (!rest.starts_with('0')).then_some(())
    })
    .await;
    let put = async || http.put(address, "key", "x").await.ok().filter(|response| response.status < 300);
    until("a key is written", WAIT_LIMIT, put).await;
    assert_eq!(http.get(address, "/v1/kv/key").await.unwrap().text(), "x");
}

/// Reads up to the report of the dropped lines. The task returns the rest of the log.
async fn read_again(pipe: PipeReader) -> JoinHandle<String> {
    let mut log = BufReader::new(pipe);
    let reported = spawn_blocking(move || {
        assert!((&mut log).lines().any(|line| line.unwrap().contains("log lines were dropped")));
        log
    });
    let log = timeout(WAIT_LIMIT, reported).await.expect("the loss is reported").unwrap();
    spawn_blocking(move || io::read_to_string(log).unwrap())
}

/// Returns a store of one member, whose log and audit log are in a full pipe.
async fn blocked_store() -> (Store, PipeReader) {
    let (mut store, (reader, writer)) = (Store::with_partitions(1, 8).await, io::pipe().unwrap());
    store.end(0).await;
    store.set_environment(0, &[VERBOSE[0], VERBOSE[1], ("ANNULUS_AUDIT_LOG", "-")]);
    store.start_with_log(0, writer.into());
    store.until_ready(0).await;
    let (spec, http) = (store.spec(0), Http::default());
    assert_serves_and_drops_lines(&spec.client_address, &spec.client_address).await;
    for _ in 0..50 {
        let audited = http.send(http::Method::DELETE, &spec.admin_address, "/admin/v1/leaders/evict", &[], "");
        assert_eq!(audited.await.unwrap().status, 200);
    }
    (store, reader)
}

#[tokio::test]
async fn a_member_reports_dropped_lines_and_writes_its_last_line() {
    let (mut store, pipe) = blocked_store().await;
    let rest = read_again(pipe).await;
    assert!(store.end(0).await.success());
    assert!(rest.await.unwrap().contains("\"stopped\""));
}

#[tokio::test]
async fn a_member_with_a_full_pipe_exports_process_metrics_and_stops() {
    let began = UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let (mut store, _pipe) = blocked_store().await;
    for name in ["cpu_seconds_total", "resident_memory_bytes", "virtual_memory_bytes", "open_fds", "max_fds", "threads"]
    {
        assert!(store.metric(0, &format!("process_{name}")).await.unwrap() > 0.0, "{name}");
    }
    let started = store.metric(0, "process_start_time_seconds").await.unwrap();
    assert!((began - 2.0..UNIX_EPOCH.elapsed().unwrap().as_secs_f64()).contains(&started), "{started}");
    assert!(store.end(0).await.success());
}

#[tokio::test]
async fn a_sidecar_reports_dropped_lines_and_writes_its_last_line() {
    let (store, (pipe, writer)) = (Store::with_partitions(1, 8).await, io::pipe().unwrap());
    let environment = VERBOSE.map(|(name, value)| (name, value.into()));
    let mut sidecar = Sidecar::with(store.addresses(&[0]), "pod", environment.into()).await;
    sidecar.kill();
    sidecar.start_with_log(writer.into());
    sidecar.until_healthy().await;
    assert_serves_and_drops_lines(&sidecar.address(), &sidecar.status_address()).await;
    let rest = read_again(pipe).await;
    sidecar.terminate();
    assert!(sidecar.until_exited().await.success());
    assert!(rest.await.unwrap().contains("\"stopped\""));
}
