//! Locks that the sidecar does not keep for the pod: bound to a connection, or renewed by the client.

use std::time::{Duration, Instant};

use ::http::Method;
use annulus_harness::{Dev, Http, Sidecar, alone, problem, until};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::locks::{holder, wait_for};

const WAIT_LIMIT: Duration = Duration::from_secs(30);

/// The connection of a worker that holds a lock.
struct Worker {
    stream: BufReader<TcpStream>,
    token: u64,
}

impl Worker {
    async fn start(sidecar: &Sidecar, lock: &str, ttl_ms: u64) -> Self {
        let stream = TcpStream::connect(sidecar.address()).await.expect("the sidecar listens");
        let mut stream = BufReader::new(stream);
        let body = json!({"owner": "w1", "ttl_ms": ttl_ms, "renewal": "connection"}).to_string();
        let head = format!("POST /v1/locks/{lock} HTTP/1.1\r\nhost: sidecar\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(format!("{head}{body}").as_bytes()).await.expect("the sidecar reads it");
        let mut worker = Self { stream, token: 0 };
        let granted = worker.line().await;
        worker.token = granted["token"].as_u64().expect("a token");
        worker
    }

    /// The next line of the response that is JSON.
    async fn line(&mut self) -> Value {
        loop {
            let mut line = String::new();
            assert!(self.stream.read_line(&mut line).await.expect("a line") > 0, "the response has ended");
            if line.starts_with('{') {
                return serde_json::from_str(&line).expect("JSON");
            }
        }
    }
}

#[tokio::test]
async fn a_bound_lock_is_renewed_until_the_client_disconnects() {
    let _turn = alone().await;
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let worker = Worker::start(&sidecar, "job", 1000).await;
    wait_for(Duration::from_secs(3)).await;
    assert_eq!(holder(&dev, "job").await.expect("it is renewed")["token"], worker.token);
    let http = Http::default();
    let fence = format!("job={}", worker.token);
    let put = async || {
        let headers = [("annulus-fence", fence.as_str())];
        http.send(Method::PUT, &sidecar.address(), "/v1/kv/result", &headers, "x").await.expect("a response")
    };
    assert_eq!(put().await.status, 201);
    let gone = Instant::now();
    drop(worker);
    until("the lock is released", WAIT_LIMIT, async || holder(&dev, "job").await.is_none().then_some(())).await;
    assert!(gone.elapsed() < Duration::from_millis(900), "it is released before its lease ends: {:?}", gone.elapsed());
    assert_eq!(problem(&put().await), "stale-token");
}

#[tokio::test]
async fn the_client_of_a_bound_lock_receives_the_reason_for_its_loss() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let mut worker = Worker::start(&sidecar, "job", 1000).await;
    sidecar.pause();
    until("the lease ends", WAIT_LIMIT, async || holder(&dev, "job").await.is_none().then_some(())).await;
    sidecar.resume();
    let lost = worker.line().await;
    assert!(lost["lost"].as_str().is_some_and(|reason| !reason.is_empty()), "{lost}");
}

#[tokio::test]
async fn the_sidecar_does_not_renew_a_client_renewed_lock() {
    let _turn = alone().await;
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let http = Http::default();
    let acquire = async |renewal: &str| {
        let body = json!({"owner": "w1", "ttl_ms": 1500, "renewal": renewal}).to_string();
        http.send(Method::POST, &sidecar.address(), "/v1/locks/job", &[], body).await.expect("a response")
    };
    let refused = acquire("never").await;
    assert_eq!((refused.status, problem(&refused).as_str()), (400, "invalid-json"));
    let granted = acquire("client").await;
    assert_eq!(granted.status, 200, "{}", granted.text());
    let began = Instant::now();
    until("the lease ends", WAIT_LIMIT, async || holder(&dev, "job").await.is_none().then_some(())).await;
    assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
}
