//! Members are killed while an application uses the store through a sidecar.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ::http::Method;
use annulus_harness::{Dev, Http, Sidecar, alone, print_note, until};
use serde_json::json;

const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Increments a key and copies each value to a second key in a transaction. Every request must succeed, and no
/// acknowledged write may be lost. Returns the duration of the slowest round.
async fn work(http: Http, address: String, name: String, stop: Arc<AtomicBool>, done: Arc<AtomicU64>) -> Duration {
    let mut longest = Duration::ZERO;
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        count += 1;
        let began = Instant::now();
        let put = http.put(&address, &format!("{name}/a"), format!("{count}")).await.expect("a response");
        assert!(matches!(put.status, 201 | 204), "{}: {}", put.status, put.text());
        let got = http.get(&address, &format!("/v1/kv/{name}/a")).await.expect("a response");
        assert_eq!((got.status, got.text()), (200, format!("{count}")));
        let txn = json!({
            "if": [{"key": format!("{name}/a"), "value": format!("{count}")}],
            "then": [{"put": {"key": format!("{name}/b"), "value": format!("{count}")}}],
        });
        let moved = http.send(Method::POST, &address, "/v1/txn", &[], txn.to_string()).await.expect("a response");
        assert_eq!((moved.status, &moved.json()["committed"]), (200, &json!(true)), "{}", moved.text());
        longest = longest.max(began.elapsed());
        done.fetch_add(1, Ordering::Relaxed);
    }
    longest
}

#[tokio::test]
async fn killing_a_member_only_delays_requests() {
    let mut dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let workers: Vec<_> = (0..8)
        .map(|worker| {
            let (stop, done) = (Arc::clone(&stop), Arc::clone(&done));
            tokio::spawn(work(Http::default(), sidecar.address(), format!("worker-{worker}"), stop, done))
        })
        .collect();
    let until_progress = async |rounds: u64| {
        let from = done.load(Ordering::Relaxed);
        let is_done = async || {
            assert!(workers.iter().all(|worker| !worker.is_finished()), "every request succeeds");
            (done.load(Ordering::Relaxed) >= from + rounds).then_some(())
        };
        until("the application makes progress", WAIT_LIMIT, is_done).await;
    };
    until_progress(50).await;
    for index in 0..3 {
        let killed = dev.kill(index);
        until_progress(50).await;
        dev.until_restarted(index, killed).await;
        until_progress(50).await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut longest = Duration::ZERO;
    for worker in workers {
        longest = longest.max(worker.await.expect("every request succeeds"));
    }
    let done = done.load(Ordering::Relaxed);
    print_note(format!(
        "three members killed in turn: {done} rounds of three requests, none failed, the longest took {longest:.1?}"
    ));
}

#[tokio::test]
async fn requests_fail_within_their_timeout_when_the_store_is_down() {
    let _turn = alone().await;
    let mut dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let http = Http::default();
    http.put(&sidecar.address(), "a", "x").await.expect("a response");
    dev.kill_everything();
    let began = Instant::now();
    let get = http.get(&sidecar.address(), "/v1/kv/a?timeout=500ms").await.expect("a response");
    let took = began.elapsed();
    assert_eq!((get.status, get.header("retry-after")), (503, "1"), "{}", get.text());
    assert!(get.json()["type"].as_str().is_some_and(|kind| kind.ends_with("/no-leader")), "{}", get.text());
    assert!(took < Duration::from_secs(3), "{took:?}");
    let (began, lock_request) = (Instant::now(), r#"{"ttl_ms":5000,"wait_ms":1000}"#);
    let lock = http
        .send(Method::POST, &sidecar.address(), "/v1/locks/a?timeout=3s", &[], lock_request)
        .await
        .expect("a response");
    let took = began.elapsed();
    assert!(matches!(lock.status, 503 | 504), "{}: {}", lock.status, lock.text());
    assert!(took < Duration::from_millis(5500), "{took:?}");
    assert_eq!(http.get(&sidecar.address(), "/healthz").await.expect("a response").status, 200);
    let is_not_ready = async || {
        let ready = http.get(&sidecar.status_address(), "/readyz").await.expect("a response");
        (ready.status == 503).then_some(())
    };
    until("the sidecar reports that it is not ready", WAIT_LIMIT, is_not_ready).await;
    dev.start();
    dev.until_ready().await;
    let is_back = async || (http.get(&sidecar.address(), "/v1/kv/a").await.ok()?.status == 200).then_some(());
    until("the store is back", WAIT_LIMIT, is_back).await;
}
