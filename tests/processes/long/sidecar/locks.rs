//! Locks that a sidecar renews for its pod.

use std::time::{Duration, Instant};

use ::http::Method;
use annulus_harness::{Dev, Http, HttpResponse, Sidecar, alone, annulus, print_note, problem, until};
use serde_json::{Value, json};
use tokio::time::timeout;

const WAIT_LIMIT: Duration = Duration::from_secs(30);

/// A client of one sidecar.
struct Application<'a> {
    http: Http,
    sidecar: &'a Sidecar,
}

impl Application<'_> {
    async fn lock(&self, name: &str, ttl_ms: u64) -> u64 {
        let body = json!({"ttl_ms": ttl_ms, "reentrant": true}).to_string();
        let response = self.request(Method::POST, &format!("/v1/locks/{name}"), &[], body).await;
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()["token"].as_u64().expect("a token")
    }

    async fn write(&self, key: &str, lock: &str, value: &str) -> HttpResponse {
        self.request(Method::PUT, &format!("/v1/kv/{key}"), &[("annulus-lock", lock)], value.to_owned()).await
    }

    async fn request(&self, method: Method, path: &str, headers: &[(&str, &str)], body: String) -> HttpResponse {
        self.http.send(method, &self.sidecar.address(), path, headers, body).await.expect("a response")
    }
}

fn of(sidecar: &Sidecar) -> Application<'_> {
    Application { http: Http::default(), sidecar }
}

/// Returns the holder of a lock, read directly from a member.
pub(crate) async fn holder(dev: &Dev, name: &str) -> Option<Value> {
    let response = Http::default().get(&dev.address(2), &format!("/v1/locks/{name}")).await.ok()?;
    (response.status == 200).then(|| response.json()["holders"][0].clone())
}

/// Waits for `time`.
pub(crate) async fn wait_for(time: Duration) {
    let until_then = Instant::now() + time;
    until("time passes", WAIT_LIMIT, async || (Instant::now() >= until_then).then_some(())).await;
}

#[tokio::test]
async fn locks_are_renewed_while_members_are_killed() {
    let _turn = alone().await;
    let mut dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let application = of(&sidecar);
    let mut tokens = Vec::new();
    for lock in 0..20 {
        tokens.push(application.lock(&format!("kept-{lock}"), 4000).await);
    }
    let write_under_lock = async |lock: usize, value: &str| {
        let response = application.write(&format!("under-{lock}"), &format!("kept-{lock}"), value).await;
        assert!(matches!(response.status, 201 | 204), "{}: {}", response.status, response.text());
    };
    wait_for(Duration::from_secs(5)).await;
    for index in 0..3 {
        let killed = dev.kill(index);
        for lock in 0..20 {
            write_under_lock(lock, "while it is dead").await;
        }
        wait_for(Duration::from_secs(5)).await;
        dev.until_restarted(index, killed).await;
    }
    for (lock, token) in tokens.iter().enumerate() {
        write_under_lock(lock, "at the end").await;
        let holder = holder(&dev, &format!("kept-{lock}")).await.expect("the lock is held");
        assert_eq!((&holder["token"], &holder["owner"]), (&json!(token), &json!("pod-1")));
    }
    let metrics = Http::default().get(&sidecar.status_address(), "/metrics").await.expect("a response").text();
    assert!(
        metrics.contains("annulus_sidecar_locks_held 20") && metrics.contains("annulus_sidecar_locks_lost_total 0")
    );
}

#[tokio::test]
async fn a_pause_longer_than_the_lease_loses_the_lock_and_blocks_writes() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let application = of(&sidecar);
    let token = application.lock("mine", 1000).await;
    assert_eq!(application.write("result", "mine", "first").await.status, 201);
    sidecar.pause();
    let body = json!({"owner": "another", "ttl_ms": 60_000, "wait_ms": 20_000}).to_string();
    let http = Http::default();
    let taken = http.send(Method::POST, &dev.address(1), "/v1/locks/mine", &[], body).await.expect("a response");
    let newer = taken.json()["token"].as_u64().expect("the paused holder's lease expires");
    assert!(newer > token);
    let fence = format!("mine={newer}");
    let headers = [("annulus-fence", fence.as_str())];
    let written =
        http.send(Method::PUT, &dev.address(1), "/v1/kv/result", &headers, "second").await.expect("a response");
    assert_eq!(written.status, 204);
    sidecar.resume();
    let refused = application.write("result", "mine", "third").await;
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-lost"), "{}", refused.text());
    let details = refused.json();
    assert_eq!((&details["lock"], &details["token"]), (&json!("mine"), &json!(token)));
    assert!(details["lost_ms_ago"].is_u64() && details["why"].as_str().is_some_and(|why| !why.is_empty()), "{details}");
    let txn = json!({"then": [{"put": {"key": "result", "value": "third"}}]}).to_string();
    let refused = application.request(Method::POST, "/v1/txn", &[("annulus-lock", "mine")], txn).await;
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-lost"));
    assert_eq!(http.get(&dev.address(0), "/v1/kv/result").await.expect("a response").text(), "second");
}

#[tokio::test]
async fn a_write_under_a_lock_requires_holding_it() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let application = of(&sidecar);
    let refused = application.write("k", "a%2Fb", "x").await;
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-not-held"));
    let token = application.lock("a%2Fb", 60_000).await;
    assert_eq!(application.write("k", "a%2Fb", "x").await.status, 201);
    let both = [("annulus-lock", "a%2Fb"), ("annulus-fence", "a%2Fb=1")];
    let put =
        async |headers: &[(&str, &str)]| application.request(Method::PUT, "/v1/kv/k", headers, "x".to_owned()).await;
    for headers in [&both[..], &[("annulus-lock", "%zz")], &[("annulus-lock", "a"), ("annulus-lock", "b")]] {
        let refused = put(headers).await;
        assert_eq!((refused.status, problem(&refused).as_str()), (400, "invalid-header"), "{headers:?}");
    }
    assert_eq!(problem(&put(&[("annulus-lock", "")]).await), "invalid-lock-name");
    let read = application.request(Method::GET, "/v1/kv/k", &[("annulus-lock", "a%2Fb")], String::new()).await;
    assert_eq!(problem(&read), "invalid-header");
    let body = json!({"token": token, "ttl_ms": 90_000}).to_string();
    assert_eq!(application.request(Method::POST, "/v1/locks/a%2Fb/renew", &[], body).await.status, 200);
    let kept = Http::default().get(&sidecar.status_address(), "/sidecar/locks").await.expect("a response").json();
    assert_eq!(kept["locks"][0]["ttl_ms"], 90_000, "the application's renewal sets the lease");
    let path = format!("/v1/locks/a%2Fb?token={token}");
    assert_eq!(application.request(Method::DELETE, &path, &[], String::new()).await.status, 204);
    let refused = application.write("k", "a%2Fb", "x").await;
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-not-held"), "the lock was released");
    assert!(holder(&dev, "a%2Fb").await.is_none());
}

#[tokio::test]
async fn a_restarted_sidecar_restores_its_locks_and_detects_lost_ones() {
    let dev = Dev::ready().await;
    let mut sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let (kept, lost) = (of(&sidecar).lock("kept", 20_000).await, of(&sidecar).lock("lost", 20_000).await);
    sidecar.kill();
    let http = Http::default();
    let path = format!("/v1/locks/lost?token={lost}");
    assert_eq!(http.send(Method::DELETE, &dev.address(0), &path, &[], "").await.expect("a response").status, 204);
    sidecar.start();
    sidecar.until_healthy().await;
    assert_eq!(
        of(&sidecar).write("k", "kept", "x").await.status,
        201,
        "the write waits until the store confirms the lock"
    );
    let refused = of(&sidecar).write("k", "lost", "y").await;
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-lost"));
    assert_eq!(holder(&dev, "kept").await.expect("the lock is held")["token"], kept);
    sidecar.kill();
    std::fs::write(sidecar.state(), "{").expect("the file can be written");
    sidecar.start();
    sidecar.until_healthy().await;
    let refused = of(&sidecar).write("k", "kept", "z").await;
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-not-held"), "no lock is reported as held");
    let is_logged = async || sidecar.log().contains("cannot read the state file").then_some(());
    until("the damage is logged", Duration::from_secs(20), is_logged).await;
}

#[tokio::test]
async fn sigterm_releases_all_locks_immediately() {
    let _turn = alone().await;
    let dev = Dev::ready().await;
    let mut sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    for lock in 0..50 {
        of(&sidecar).lock(&format!("l{lock}"), 60_000).await;
    }
    let next = Sidecar::of(dev.addresses(), "pod-2").await;
    let body = json!({"ttl_ms": 60_000, "wait_ms": 60_000}).to_string();
    let (http, address) = (Http::default(), next.address());
    let waiting = tokio::spawn(async move { http.send(Method::POST, &address, "/v1/locks/l7", &[], body).await });
    let waits = async || {
        let view = Http::default().get(&dev.address(0), "/v1/locks/l7").await.ok()?;
        (view.json()["waiting_count"] == 1).then_some(())
    };
    until("the second pod is waiting", WAIT_LIMIT, waits).await;
    // A request that is waiting in the terminating sidecar must fail immediately.
    let (http, address) = (Http::default(), sidecar.address());
    let body = json!({"owner": "worker", "ttl_ms": 60_000, "wait_ms": 60_000}).to_string();
    let own = tokio::spawn(async move { http.send(Method::POST, &address, "/v1/locks/l7", &[], body).await });
    let both_wait = async || {
        let view = Http::default().get(&dev.address(0), "/v1/locks/l7").await.ok()?;
        (view.json()["waiting_count"] == 2).then_some(())
    };
    until("its own application waits", WAIT_LIMIT, both_wait).await;
    let began = Instant::now();
    sidecar.terminate();
    let granted = waiting.await.expect("the task does not panic").expect("a response");
    let took = began.elapsed();
    assert_eq!((granted.status, &granted.json()["owner"]), (200, &json!("pod-2")));
    assert_eq!(own.await.expect("the task does not panic").expect("a response").status, 503);
    assert!(sidecar.until_exited().await.success());
    print_note(format!("a sidecar with 50 locks got SIGTERM; the next waiter had its lock after {took:.1?}"));
    assert!(took < Duration::from_secs(1), "{took:?}");
    for lock in (0..50).filter(|lock| *lock != 7) {
        assert!(holder(&dev, &format!("l{lock}")).await.is_none(), "l{lock}");
    }
    assert!(
        !std::fs::read_to_string(sidecar.state()).expect("the file exists").contains("l1"),
        "released locks must be removed from the state file"
    );
}

#[tokio::test]
async fn a_waiter_that_disconnects_leaves_the_queue() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    for renewal in ["pod", "connection", "client"] {
        let (path, token) = (format!("/v1/locks/{renewal}"), of(&sidecar).lock(renewal, 60_000).await);
        let body = json!({"owner": "worker", "ttl_ms": 60_000, "wait_ms": 60_000, "renewal": renewal}).to_string();
        let (http, address, to) = (Http::default(), sidecar.address(), path.clone());
        let waiting = tokio::spawn(async move { http.send(Method::POST, &address, &to, &[], body).await });
        let count = async |expected: u64, limit: Duration| {
            let has_length = async || {
                let view = Http::default().get(&dev.address(0), &path).await.ok()?;
                (view.json()["waiting_count"] == expected).then_some(())
            };
            until(&format!("{expected} clients wait for `{renewal}`"), limit, has_length).await;
        };
        count(1, WAIT_LIMIT).await;
        waiting.abort();
        // The store keeps the place for 10 s, unless the sidecar gives it up.
        count(0, Duration::from_secs(8)).await;
        let released = of(&sidecar).request(Method::DELETE, &format!("{path}?token={token}"), &[], String::new()).await;
        assert!(released.status == 204 && holder(&dev, renewal).await.is_none(), "{renewal}");
    }
}

#[tokio::test]
async fn acquiring_again_returns_the_token_only_to_the_same_owner() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let application = of(&sidecar);
    let token = application.lock("a", 60_000).await;
    assert_eq!(application.lock("a", 30_000).await, token, "the pod gets the same token again");
    let (owner, ttl_ms) = {
        let held = holder(&dev, "a").await.expect("the lock is held");
        (held["owner"].clone(), held["ttl_ms"].clone())
    };
    assert_eq!((owner, ttl_ms), (json!("pod-1"), json!(30_000)), "the latest lease applies");
    for lock_request in [
        json!({"ttl_ms": 1000}),
        json!({"ttl_ms": 1000, "owner": "pod-1/worker"}),
        json!({"ttl_ms": 1000, "mode": "shared"}),
    ] {
        let conflict = application.request(Method::POST, "/v1/locks/a", &[], lock_request.to_string()).await;
        assert_eq!((conflict.status, problem(&conflict).as_str()), (423, "lock-held"), "{lock_request}");
    }
    // Release the lock without the sidecar. The next request must acquire it again and get a new token.
    let path = format!("/v1/locks/a?token={token}");
    let released = Http::default().send(Method::DELETE, &dev.address(1), &path, &[], "").await.expect("a response");
    assert_eq!(released.status, 204);
    assert!(application.lock("a", 30_000).await > token);
}

#[tokio::test]
async fn the_sidecar_exits_and_loses_its_locks_when_the_store_is_recreated() {
    let mut dev = Dev::ready().await;
    let mut sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    of(&sidecar).lock("a", 60_000).await;
    dev.interrupt(WAIT_LIMIT).await;
    std::fs::remove_dir_all(dev.data()).expect("its data can be removed");
    dev.start();
    dev.until_ready().await;
    // The new store may issue the same token as the old one.
    let (http, lock_request) = (Http::default(), json!({"owner": "pod-2", "ttl_ms": 60_000}).to_string());
    let taken = http.send(Method::POST, &dev.address(0), "/v1/locks/a", &[], lock_request).await.expect("a response");
    assert_eq!(taken.status, 200, "{}", taken.text());
    let put = http.send(Method::PUT, &sidecar.address(), "/v1/kv/k", &[("annulus-lock", "a")], "x").await;
    // The sidecar may already have noticed during a renewal, and exited.
    assert!(put.is_err() || put.is_ok_and(|response| response.status >= 400));
    assert!(!sidecar.until_exited().await.success(), "the sidecar must fail, so that it is restarted");
    sidecar.start();
    sidecar.until_healthy().await;
    assert_eq!(of(&sidecar).write("k", "a", "x").await.status, 409);
    assert_eq!(holder(&dev, "a").await.expect("the lock is held")["owner"], "pod-2");
    of(&sidecar).lock("b", 60_000).await;
    assert_eq!(of(&sidecar).write("k", "b", "x").await.status, 201, "the sidecar serves the new, empty store");
}

#[tokio::test]
async fn a_state_file_belongs_to_one_sidecar_and_one_store() {
    let dev = Dev::ready().await;
    let mut sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    of(&sidecar).lock("a", 60_000).await;
    let state = sidecar.state();
    let second = tokio::process::Command::from(annulus())
        .args(["sidecar", "--listen", "127.0.0.1:0", "--endpoint", &dev.address(0), "--state"])
        .arg(&state)
        .output();
    let second = timeout(WAIT_LIMIT, second).await.expect("the command exits").expect("it can be started");
    let message = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(!second.status.success() && message.contains("another sidecar is using it"), "{message}");
    sidecar.kill();
    let text = std::fs::read_to_string(&state).expect("the file exists");
    let mut file: Value = serde_json::from_str(&text).expect("it is JSON");
    file["cluster"] = json!("00010203-0405-0607-0809-0a0b0c0d0e0f");
    std::fs::write(&state, file.to_string()).expect("the file can be written");
    sidecar.start();
    sidecar.until_healthy().await;
    let refused = of(&sidecar).write("k", "a", "x").await;
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-lost"));
    assert!(refused.text().contains("it was acquired in store 00010203"), "{}", refused.text());
}

#[tokio::test]
async fn a_lock_of_another_owner_does_not_count_as_held_by_the_pod() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let application = of(&sidecar);
    let lock_request = json!({"owner": "worker", "ttl_ms": 60_000}).to_string();
    assert_eq!(application.request(Method::POST, "/v1/locks/a", &[], lock_request).await.status, 200);
    let refused = application.write("k", "a", "x").await;
    assert_eq!((refused.status, problem(&refused).as_str()), (409, "lock-not-held"));
    assert!(refused.text().contains("owner `worker`"), "{}", refused.text());
    let invalid = application.request(Method::POST, "/v1/locks/b", &[], json!({"ttl_ms": 10}).to_string()).await;
    assert!(invalid.status == 422 || invalid.status == 400, "{}", invalid.text());
    assert!(invalid.text().contains("ttl") && !invalid.text().contains("missing"), "{}", invalid.text());
}

#[tokio::test]
async fn the_number_of_locks_is_limited() {
    const MAX_LOCKS: usize = 1024;
    let dev = Dev::ready().await;
    let mut sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let acquire = async |name: String| {
        let body = json!({"ttl_ms": 10_000}).to_string();
        of(&sidecar).request(Method::POST, &format!("/v1/locks/{name}"), &[], body).await
    };
    let mut first = 0;
    for lock in 0..MAX_LOCKS {
        let response = acquire(format!("many-{lock}")).await;
        assert_eq!(response.status, 200, "{lock}: {}", response.text());
        first = if lock == 0 { response.json()["token"].as_u64().expect("a token") } else { first };
    }
    let refused = acquire("one-more".to_owned()).await;
    assert_eq!((refused.status, problem(&refused).as_str()), (429, "too-many-locks"), "{}", refused.text());
    assert!(refused.text().contains("1024"), "it names the limit: {}", refused.text());
    assert!(holder(&dev, "one-more").await.is_none(), "the rejected lock must be free");
    // Wait longer than the lease, so that all locks must be renewed, in several requests if necessary.
    wait_for(Duration::from_secs(12)).await;
    let path = format!("/v1/locks/many-0?token={first}");
    assert_eq!(of(&sidecar).request(Method::DELETE, &path, &[], String::new()).await.status, 204);
    assert_eq!(acquire("one-more".to_owned()).await.status, 200);
    // The next process restores all locks from the state file.
    sidecar.kill();
    sidecar.start();
    sidecar.until_healthy().await;
    let kept = Http::default().get(&sidecar.status_address(), "/sidecar/locks").await.expect("a response").json();
    assert_eq!(kept["locks"].as_array().map(Vec::len), Some(MAX_LOCKS));
    wait_for(Duration::from_secs(12)).await;
    let last = of(&sidecar).write("k", &format!("many-{}", MAX_LOCKS - 1), "x").await;
    assert_eq!(last.status, 201, "{}", last.text());
    sidecar.terminate();
    assert!(sidecar.until_exited().await.success());
    assert!(holder(&dev, "many-1").await.is_none() && holder(&dev, "many-1023").await.is_none());
}
