//! Three applications, each with its own sidecar, count under one lock while sidecars and members are paused and
//! killed. Also tests that the counter detects violations.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ::http::{Method, Request, Response};
use annulus_harness::{Count, Counter, Dev, Http, Sidecar, print_note, until};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

const NAME: &str = "counted";
const TTL: Duration = Duration::from_secs(2);
/// Duration of a sidecar pause. It is longer than the lease.
const PAUSE: Duration = Duration::from_secs(4);
/// Time limit for counting to resume. It covers a lease and an election.
const WAIT_LIMIT: Duration = Duration::from_secs(30);

async fn read_count(dev: &Dev) -> Option<Count> {
    for address in dev.addresses() {
        let Ok(response) = Http::default().get(&address, &format!("/v1/kv/{NAME}")).await else { continue };
        if response.status == 200 {
            return serde_json::from_slice(&response.body).ok();
        }
    }
    None
}

/// Waits until the counter has increased.
async fn until_counting(dev: &Dev) -> Count {
    let before = until("the counter exists", WAIT_LIMIT, async || read_count(dev).await).await;
    until("the counter increases", WAIT_LIMIT, async || read_count(dev).await.filter(|now| now.n > before.n + 5)).await
}

/// Waits until a newer holder increments the counter.
async fn until_new_holder_counts(dev: &Dev, before: &Count) {
    until("a new holder counts", WAIT_LIMIT, async || read_count(dev).await.filter(|now| now.token > before.token))
        .await;
    until_counting(dev).await;
}

/// Returns the index of the sidecar that holds the lock.
async fn keeper(sidecars: &[Sidecar]) -> usize {
    until("a sidecar keeps the lock", WAIT_LIMIT, async || {
        for (index, sidecar) in sidecars.iter().enumerate() {
            let Ok(kept) = Http::default().get(&sidecar.status_address(), "/sidecar/locks").await else { continue };
            if kept.json()["locks"].as_array().is_some_and(|locks| !locks.is_empty()) {
                return Some(index);
            }
        }
        None
    })
    .await
}

fn counter(endpoint: String) -> Counter {
    Counter { endpoint, name: NAME.to_owned(), ttl: TTL, pause: Duration::from_millis(10), times: 0 }
}

#[tokio::test]
async fn no_number_is_counted_twice_under_faults() {
    let mut dev = Dev::ready().await;
    let mut sidecars = Vec::new();
    for pod in ["pod-1", "pod-2", "pod-3"] {
        sidecars.push(Sidecar::of(dev.addresses(), pod).await);
    }
    let mut applications = JoinSet::new();
    for sidecar in &sidecars {
        let counter = counter(sidecar.address());
        applications.spawn(async move { counter.run().await });
    }
    inject_sidecar_faults(&dev, &mut sidecars).await;
    for index in 0..3 {
        let killed = dev.kill(index);
        until_counting(&dev).await;
        dev.until_restarted(index, killed).await;
        dev.pause(index);
        until_counting(&dev).await;
        dev.resume(index);
    }
    if let Some(violation) = applications.try_join_next() {
        panic!("{violation:?}");
    }
    let last = until_counting(&dev).await;
    applications.shutdown().await;
    check_ledger(&dev, last).await;
    print_note(format!("counted to {} under tokens up to {}", last.n, last.token));
}

async fn inject_sidecar_faults(dev: &Dev, sidecars: &mut [Sidecar]) {
    // Pause the holder's sidecar for longer than the lease, then resume it.
    let before = until_counting(dev).await;
    let paused = keeper(sidecars).await;
    sidecars[paused].pause();
    let stopped_at = Instant::now();
    until_new_holder_counts(dev, &before).await;
    until("the pause is over", WAIT_LIMIT, async || (stopped_at.elapsed() >= PAUSE).then_some(())).await;
    sidecars[paused].resume();
    until_counting(dev).await;

    // Kill and restart the holder's sidecar. It keeps the lock.
    let killed = keeper(sidecars).await;
    sidecars[killed].kill();
    sidecars[killed].start();
    let before = until_counting(dev).await;

    // Stop the holder's sidecar gracefully. Another application takes over.
    let ended = keeper(sidecars).await;
    sidecars[ended].terminate();
    assert!(sidecars[ended].until_exited().await.success());
    until_new_holder_counts(dev, &before).await;
    sidecars[ended].start();
}

/// Checks that tokens never decrease and that almost no numbers are missing.
async fn check_ledger(dev: &Dev, last: Count) {
    let entry = async |number: u64| {
        let path = format!("/v1/kv/{NAME}/ledger/{number:08}");
        let response = Http::default().get(&dev.address(0), &path).await.expect("a response");
        (response.status == 200).then(|| response.text().parse::<u64>().expect("a token"))
    };
    let (mut before, mut holes) = (0, 0);
    for number in 1..=last.n {
        let Some(token) = entry(number).await else {
            holes += 1;
            continue;
        };
        assert!(token >= before, "{number} was counted under {token}, after {before}");
        before = token;
    }
    // A response may be lost when a sidecar is killed or stopped, and the last number may not be recorded yet.
    assert!(holes <= 3, "{holes} numbers are not in the ledger");
}

/// Starts a mock server and returns its address. The closure gets the method, path and sequence number of each request.
async fn mock_server(respond: impl Fn(&Method, &str, u64) -> (u16, String) + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let (respond, requests) = (Arc::new(respond), Arc::new(AtomicU64::new(0)));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (respond, requests) = (Arc::clone(&respond), Arc::clone(&requests));
            let service = service_fn(move |request: Request<Incoming>| {
                let number = requests.fetch_add(1, Ordering::Relaxed);
                let (status, body) = respond(request.method(), request.uri().path(), number);
                let response = Response::builder().status(status).body(body).expect("a status");
                async move { Ok::<_, Infallible>(response) }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    address
}

#[tokio::test]
async fn the_counter_detects_violations() {
    let lock = |method: &Method, path: &str| (method == Method::POST && path.starts_with("/v1/locks/")).then_some(());
    let token = || (200, json!({"token": 7}).to_string());
    let count = |n: u64, token: u64| (200, json!({"n": n, "token": token}).to_string());

    let went_back = mock_server(move |method, path, number| match lock(method, path) {
        Some(()) => token(),
        None if method == Method::GET => count(100 - number, 7),
        None => (201, String::new()),
    });
    let violation = counter(went_back.await).run().await.expect_err("a violation");
    assert!(violation.contains("the counter went back"), "{violation}");

    let counted_twice = mock_server(move |method, path, _| match lock(method, path) {
        Some(()) => token(),
        // Another holder has already recorded this number.
        None if path.contains("/ledger/") && method == Method::GET => (200, "6".to_owned()),
        None if path.contains("/ledger/") => (412, String::new()),
        None if method == Method::GET => count(3, 7),
        None => (204, String::new()),
    });
    let violation = counter(counted_twice.await).run().await.expect_err("a violation");
    assert!(violation.contains("counted twice"), "{violation}");
}
