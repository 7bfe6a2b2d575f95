//! What a sidecar does about memory, before a node that answers as it is told.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_client::Client;
use annulus_client::sidecar::{Config, MIN_MEMORY, Sidecar};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::fake::{CLUSTER, Fake, Turn, ring};

pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// A sidecar of a node with this script; it serves until the test ends.
pub(crate) async fn sidecar(fake: &Fake) -> SocketAddr {
    let client = Client::builder([fake.address.clone()]).deadline(Duration::from_secs(5)).build().unwrap();
    let (listen, owner) = ("127.0.0.1:0".parse().unwrap(), "pod-1".to_owned());
    let config = Config { listen, unix_socket: None, status_listen: None, state: None, owner, memory: MIN_MEMORY };
    let sidecar = Sidecar::bind(client, config).await.unwrap();
    let address = sidecar.address();
    tokio::spawn(sidecar.run(std::future::pending()));
    address
}

/// Sends bytes, and what comes back until the connection ends.
pub(crate) async fn send(at: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    timeout(PATIENCE, stream.read_to_string(&mut answer)).await.unwrap().unwrap();
    answer
}

async fn get(at: SocketAddr) -> String {
    send(at, "GET /v1/kv/a HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await
}

/// Waits until so many requests are in flight.
pub(crate) async fn in_flight(at: SocketAddr, count: u64) {
    let line = format!("\nannulus_sidecar_in_flight {count}\n");
    let is_so = async {
        while !send(at, "GET /metrics HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.contains(&line) {
            yield_now().await;
        }
    };
    timeout(PATIENCE, is_so).await.unwrap();
}

fn long(bytes: usize) -> Turn {
    Turn::Json(200, Value::String("x".repeat(bytes)))
}

#[tokio::test]
async fn an_answer_that_is_longer_than_all_of_the_memory_is_told_as_such_and_asked_for_once() {
    let fake = Fake::start([long(MIN_MEMORY), long(7)]).await;
    let sidecar = sidecar(&fake).await;
    // The answer to a transaction is read whole, because it may have to be asked for again.
    let body = r#"{"then":[{"get":{"key":"a"}}]}"#;
    let head = "POST /v1/txn HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length:";
    let answer = send(sidecar, &format!("{head} {}\r\n\r\n{body}", body.len())).await;
    assert!(answer.starts_with("HTTP/1.1 502") && answer.contains("problems/answer-too-long"), "{answer}");
    assert_eq!(fake.seen().len(), 1);
    assert!(get(sidecar).await.ends_with("\"xxxxxxx\""), "the member is asked as before");
}

#[tokio::test]
async fn requests_and_answers_share_one_memory_and_who_gets_none_is_told_to_come_back() {
    let most = MIN_MEMORY / 8 * 7;
    let fake = Fake::start([long(most), long(most)]).await;
    let sidecar = sidecar(&fake).await;
    // A request that has begun takes all that it says it has.
    let mut begun = TcpStream::connect(sidecar).await.unwrap();
    let head = format!("PUT /v1/kv/b HTTP/1.1\r\nhost: a\r\ncontent-length: {most}\r\n\r\n");
    begun.write_all(head.as_bytes()).await.unwrap();
    begun.write_all(&[b'x'; 100]).await.unwrap();
    // Until the sidecar reads it, a request beside it would find room.
    in_flight(sidecar, 1).await;
    let answer = get(sidecar).await;
    assert!(answer.starts_with("HTTP/1.1 429") && answer.contains("problems/overloaded"), "{answer}");
    assert!(answer.contains("retry-after: 1") && answer.contains("memory"), "{answer}");
    let put = format!("PUT /v1/kv/c HTTP/1.1\r\nhost: a\r\ncontent-length: {most}\r\nconnection: close\r\n\r\n");
    assert!(send(sidecar, &put).await.starts_with("HTTP/1.1 429"), "a request finds none either");
    drop(begun);
    in_flight(sidecar, 0).await;
    assert!(get(sidecar).await.starts_with("HTTP/1.1 200"), "all of it was given back");
}

#[tokio::test]
async fn a_sidecar_that_starts_before_its_store_waits_for_it() {
    let fake = Fake::start([Turn::Answer(200, vec![("etag", "\"3\"".into())], "value")]).await;
    let ring = ring(CLUSTER, 1, &[&fake.address], 0);
    // A member that does not belong to a store yet.
    fake.set_ring("{}".to_owned());
    let sidecar = sidecar(&fake).await;
    let answer = tokio::spawn(get(sidecar));
    while fake.rings_told() < 3 {
        yield_now().await;
    }
    fake.set_ring(ring);
    let answer = answer.await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("value"), "{answer}");
}

#[tokio::test]
async fn a_store_that_never_comes_is_503_when_the_time_of_the_request_is_over() {
    let fake = Fake::start([]).await;
    fake.set_ring("{}".to_owned());
    let began = std::time::Instant::now();
    let request = "GET /v1/kv/a?timeout=700ms HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let answer = send(sidecar(&fake).await, request).await;
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("problems/no-leader"), "{answer}");
    assert!(began.elapsed() >= Duration::from_millis(400) && fake.rings_told() > 1);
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
async fn a_value_that_is_too_large_for_a_sidecar_is_rejected_with_the_limit_of_its_store() {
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
