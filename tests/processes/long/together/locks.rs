//! Locks under faults: see [`Contest`].

use std::time::{Duration, Instant};

use ::http::Method;
use annulus_harness::{Contest, Dev, Http, print_note, until};
use serde_json::json;

/// Six times the maximum leader lease.
const PAUSE: Duration = Duration::from_secs(3);
const WAIT_LIMIT: Duration = Duration::from_secs(30);

async fn finish(what: &str, contest: Contest) {
    let (granted, refused) = contest.end().await;
    print_note(format!("{what}: {granted} grants, {refused} writes of former holders refused"));
    assert!(refused > 0, "former holders tried to write");
}

#[tokio::test]
async fn locks_stay_exclusive_when_members_are_paused() {
    let mut dev = Dev::ready().await;
    let contest = Contest::begin(dev.addresses());
    contest.until_progress(60).await;
    for index in 0..3 {
        let stopped_at = Instant::now();
        dev.pause(index);
        until("the pause is over", WAIT_LIMIT, async || (stopped_at.elapsed() >= PAUSE).then_some(())).await;
        dev.resume(index);
        contest.until_progress(30).await;
    }
    dev.until_ready().await;
    finish("members stopped in turn", contest).await;
}

/// Otherwise the lock would be granted to a client that no longer exists.
#[tokio::test]
async fn a_waiter_that_disconnects_is_skipped() {
    let dev = Dev::ready().await;
    let http = Http::default();
    let acquire = |owner: &str, wait_ms: u64| {
        let body = json!({"owner": owner, "ttl_ms": 60_000, "wait_ms": wait_ms}).to_string();
        let (http, address) = (http.clone(), dev.address(0));
        async move { http.send(Method::POST, &address, "/v1/locks/queue", &[], body).await.expect("a response") }
    };
    let waiting = async || {
        let view = http.get(&dev.address(1), "/v1/locks/queue").await.ok()?;
        (view.status == 200).then(|| view.json()["waiting_count"].as_u64())?
    };
    let first = acquire("first", 0).await.json()["token"].as_u64().expect("a token");
    let gone = tokio::spawn(acquire("gone", 60_000));
    until("one client is waiting", WAIT_LIMIT, async || (waiting().await == Some(1)).then_some(())).await;
    let third = tokio::spawn(acquire("third", 60_000));
    until("both wait", WAIT_LIMIT, async || (waiting().await == Some(2)).then_some(())).await;
    gone.abort();
    until("one has left", WAIT_LIMIT, async || (waiting().await == Some(1)).then_some(())).await;
    let began = Instant::now();
    let path = format!("/v1/locks/queue?token={first}");
    let released = http.send(Method::DELETE, &dev.address(2), &path, &[], "").await.expect("a response");
    assert_eq!(released.status, 204);
    let granted = third.await.expect("the task does not panic");
    assert_eq!((granted.status, granted.json()["owner"].as_str()), (200, Some("third")));
    print_note(format!("the next in the queue had the lock {:.1?} after it was released", began.elapsed()));
}
