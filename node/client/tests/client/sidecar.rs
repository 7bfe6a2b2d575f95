//! Memory limits and timeouts of the sidecar, tested against a scripted node.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_client::Client;
use annulus_client::sidecar::{Config, MIN_MEMORY, Sidecar};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::fake::{CLUSTER, Fake, Turn, ring};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a sidecar for this node. It runs until the test ends.
pub(crate) async fn sidecar(fake: &Fake) -> SocketAddr {
    let client = Client::builder([fake.address.clone()]).deadline(Duration::from_secs(5)).build().unwrap();
    let (listen, owner) = ("127.0.0.1:0".parse().unwrap(), "pod-1".to_owned());
    let config = Config { listen, unix_socket: None, status_listen: None, state: None, owner, memory: MIN_MEMORY };
    let sidecar = Sidecar::bind(client, config).await.unwrap();
    let address = sidecar.address();
    tokio::spawn(sidecar.run(std::future::pending()));
    address
}

/// Sends a raw request and reads until the connection closes.
pub(crate) async fn send(at: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    timeout(TIMEOUT, stream.read_to_string(&mut answer)).await.unwrap().unwrap();
    answer
}

async fn get(at: SocketAddr) -> String {
    send(at, "GET /v1/kv/a HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await
}

/// Waits until `count` requests are in flight.
pub(crate) async fn in_flight(at: SocketAddr, count: u64) {
    let line = format!("\nannulus_sidecar_in_flight {count}\n");
    let reached = async {
        while !send(at, "GET /metrics HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.contains(&line) {
            yield_now().await;
        }
    };
    timeout(TIMEOUT, reached).await.unwrap();
}

fn long(bytes: usize) -> Turn {
    Turn::Json(200, Value::String("x".repeat(bytes)))
}

#[tokio::test]
async fn oversized_response_is_reported_and_not_retried() {
    let fake = Fake::start([long(MIN_MEMORY), long(7)]).await;
    let sidecar = sidecar(&fake).await;
    // The response to a transaction is buffered, because the request may have to be retried.
    let body = r#"{"then":[{"get":{"key":"a"}}]}"#;
    let head = "POST /v1/txn HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length:";
    let answer = send(sidecar, &format!("{head} {}\r\n\r\n{body}", body.len())).await;
    assert!(answer.starts_with("HTTP/1.1 502") && answer.contains("problems/answer-too-long"), "{answer}");
    assert_eq!(fake.seen().len(), 1);
    assert!(get(sidecar).await.ends_with("\"xxxxxxx\""), "the member is still used");
}

#[tokio::test]
async fn items_that_a_member_would_reject_are_not_relayed() {
    let fake = Fake::start([]).await;
    let sidecar = sidecar(&fake).await;
    for (field, value) in [("ttl", json!("5s")), ("idempotency_age_ms", json!(5)), ("idempotency_key", json!("a\nb"))] {
        let body = json!({"items": [{"put": {"key": "a", "value": "", field: value}}]}).to_string();
        let head = "POST /v1/batch HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length:";
        let answer = send(sidecar, &format!("{head} {}\r\n\r\n{body}", body.len())).await;
        assert!(answer.contains("problems/invalid-json") && answer.contains(&format!("`{field}`")), "{answer}");
    }
    assert!(fake.seen().is_empty());
}

#[tokio::test]
async fn exhausted_memory_rejects_requests_and_responses_with_429() {
    let most = MIN_MEMORY / 8 * 7;
    let fake = Fake::start([long(most), long(most)]).await;
    let sidecar = sidecar(&fake).await;
    // A request reserves its whole `Content-Length` when it starts.
    let mut upload = TcpStream::connect(sidecar).await.unwrap();
    let head = format!("PUT /v1/kv/b HTTP/1.1\r\nhost: a\r\ncontent-length: {most}\r\n\r\n");
    upload.write_all(head.as_bytes()).await.unwrap();
    upload.write_all(&[b'x'; 100]).await.unwrap();
    // The memory is reserved only once the sidecar reads the request.
    in_flight(sidecar, 1).await;
    let answer = get(sidecar).await;
    assert!(answer.starts_with("HTTP/1.1 429") && answer.contains("problems/overloaded"), "{answer}");
    assert!(answer.contains("retry-after: 1") && answer.contains("memory"), "{answer}");
    let put = format!("PUT /v1/kv/c HTTP/1.1\r\nhost: a\r\ncontent-length: {most}\r\nconnection: close\r\n\r\n");
    assert!(send(sidecar, &put).await.starts_with("HTTP/1.1 429"), "a request body is rejected too");
    drop(upload);
    in_flight(sidecar, 0).await;
    assert!(get(sidecar).await.starts_with("HTTP/1.1 200"), "the memory was released");
}

#[tokio::test]
async fn a_sidecar_that_starts_before_its_store_waits_for_it() {
    let fake = Fake::start([Turn::Answer(200, vec![("etag", "\"3\"".into())], "value")]).await;
    let ring = ring(CLUSTER, 1, &[&fake.address], 0);
    // A member that does not belong to a store yet.
    fake.set_ring("{}".to_owned());
    let sidecar = sidecar(&fake).await;
    let answer = tokio::spawn(get(sidecar));
    while fake.ring_requests() < 3 {
        yield_now().await;
    }
    fake.set_ring(ring);
    let answer = answer.await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("value"), "{answer}");
}

#[tokio::test]
async fn missing_store_returns_503_after_the_timeout() {
    let fake = Fake::start([]).await;
    fake.set_ring("{}".to_owned());
    let began = std::time::Instant::now();
    let request = "GET /v1/kv/a?timeout=700ms HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let answer = send(sidecar(&fake).await, request).await;
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("problems/no-leader"), "{answer}");
    assert!(began.elapsed() >= Duration::from_millis(400) && fake.ring_requests() > 1);
}

#[tokio::test]
async fn a_member_has_less_time_than_the_attempt_of_a_sidecar() {
    let fake = Fake::start([Turn::Json(200, Value::Null), Turn::Json(200, Value::Null)]).await;
    let sidecar = sidecar(&fake).await;
    for query in ["", "?consistency=stale&timeout=4s"] {
        let request = format!("GET /v1/kv/a{query} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        assert!(send(sidecar, &request).await.starts_with("HTTP/1.1 200"));
    }
    let seen = fake.seen();
    assert_eq!([&*seen[0].path, &*seen[1].path], ["/v1/kv/a", "/v1/kv/a?consistency=stale"]);
    for seen in seen {
        let ms: u64 = seen.timeout.unwrap().strip_suffix("ms").unwrap().parse().unwrap();
        assert!((500..=1000).contains(&ms), "{ms}");
    }
}

#[tokio::test]
async fn oversized_value_is_rejected_with_the_limit_of_the_store() {
    let fake = Fake::start([]).await;
    let ring = ring(CLUSTER, 1, &[&fake.address], 0);
    let sidecar = sidecar(&fake).await;
    let put = "PUT /v1/kv/a HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 9000000\r\n\r\n";
    let before = send(sidecar, put).await;
    assert!(before.starts_with("HTTP/1.1 413") && !before.contains("\"limit\":700000"), "{before}");
    fake.set_ring(ring.replacen('{', "{\"max_value_bytes\":700000,", 1));
    let sidecar = self::sidecar(&fake).await;
    let answer = send(sidecar, put).await;
    assert!(answer.starts_with("HTTP/1.1 413") && answer.contains("\"limit\":700000"), "{answer}");
}

#[tokio::test]
async fn renewals_leave_an_unready_member_that_fails_them_with_the_status_200() {
    let script = |result: Value| vec![Turn::Json(200, json!({"locks": [result]})); 1000];
    let sick = Fake::start(script(json!({"name": "a", "token": 7, "problem": {"status": 503}}))).await;
    let other = Fake::start(script(json!({"name": "a", "token": 7, "valid_ms": 1000}))).await;
    sick.set_ring(ring(CLUSTER, 1, &[&sick.address, &other.address], 0));
    sick.set_readiness(503);
    let (sidecar, mut successes) = (sidecar(&sick).await, 0);
    let request = "POST /v1/renewals HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}";
    while successes < 10 {
        successes = if send(sidecar, request).await.contains("valid_ms") { successes + 1 } else { 0 };
        assert!(sick.seen().len() < 500, "the member is still used");
    }
}
