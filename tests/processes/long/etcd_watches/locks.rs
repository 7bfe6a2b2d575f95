//! Locks and elections with competing, cancelled and interrupted calls.

use annulus_harness::{Etcd, Store, until};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::clients::{Lines, until_metric};
use crate::keyspaces::scene::{WAIT_LIMIT, assert_rejected, etcd, open_store, put};

fn candidacy(lease: usize) -> Value {
    json!({"name": Etcd::encode("job"), "lease": lease, "value": Etcd::encode(&lease.to_string())})
}

async fn grant(etcd: &Etcd, lease: usize) {
    etcd.call("lease/grant", json!({"ID": lease, "TTL": 600})).await.unwrap();
}

async fn until_queued(etcd: &Etcd, lease: usize, is_queued: bool) {
    let key = format!("job/{lease:x}");
    until("the queue has changed", WAIT_LIMIT, async || (etcd.get(&key).await.is_some() == is_queued).then_some(()))
        .await;
}

/// Starts a call with a new lease, and waits until it has its key.
async fn enter(store: &Store, index: usize, path: &'static str, lease: usize) -> JoinHandle<Result<Value, String>> {
    let client = etcd(store, index);
    grant(&client, lease).await;
    let call = tokio::spawn(async move { client.call(path, candidacy(lease)).await });
    until_queued(&etcd(store, index), lease, true).await;
    call
}

#[tokio::test]
async fn a_lock_protects_a_counter_across_members() {
    let store = open_store(3).await;
    put(&etcd(&store, 0), "counter", "0").await;
    let count = async |lease: usize| {
        let client = etcd(&store, lease % 3);
        grant(&client, lease).await;
        for _ in 0..10 {
            let held = client.until_served("lock/lock", candidacy(lease)).await;
            let counter: u32 = client.get("counter").await.unwrap().parse().unwrap();
            put(&client, "counter", &(counter + 1).to_string()).await;
            client.until_served("lock/unlock", json!({"key": held["key"]})).await;
        }
    };
    join_all((1..=6).map(count)).await;
    assert_eq!(etcd(&store, 0).get("counter").await.unwrap(), "60");
}

#[tokio::test]
async fn waiters_that_end_early_leave_the_queue_and_let_no_later_one_pass() {
    let mut store = open_store(3).await;
    let client = etcd(&store, 0);
    let held = enter(&store, 0, "lock/lock", 10).await.await.unwrap().unwrap();
    let cancelled = enter(&store, 0, "lock/lock", 11).await;
    let expired = enter(&store, 0, "lock/lock", 12).await;
    let stopped = enter(&store, 1, "lock/lock", 13).await;
    let last = enter(&store, 0, "lock/lock", 14).await;
    assert!(store.end(1).await.success());
    assert_rejected(stopped.await.unwrap(), "server stopped");
    assert_eq!(client.get("job/d").await, None);
    cancelled.abort();
    until_queued(&client, 11, false).await;
    client.call("lease/revoke", json!({"ID": 12})).await.unwrap();
    assert_rejected(expired.await.unwrap(), "session is expired");
    let released = client.call("lock/unlock", json!({"key": held["key"]})).await.unwrap();
    let won = last.await.unwrap().unwrap();
    assert_eq!((&*Etcd::decode(&won["key"]), &won["header"]["revision"]), ("job/e", &released["header"]["revision"]));
    until_metric(&store, "annulus_http_lock_waits", 0).await;
}

#[tokio::test]
async fn a_candidate_keeps_its_place_when_its_member_is_killed() {
    let mut store = open_store(3).await;
    let client = etcd(&store, 0);
    let mut observer = Lines::open(&store, 2, "election/observe", json!({"name": Etcd::encode("job")})).await;
    let mut observed = async || Etcd::decode(&observer.next().await.unwrap()["kv"]["value"]);
    let first = enter(&store, 0, "election/campaign", 1).await.await.unwrap().unwrap();
    assert_eq!(observed().await, "1");
    let second = enter(&store, 1, "election/campaign", 2).await;
    let third = enter(&store, 2, "election/campaign", 3).await;
    let proclamation = json!({"leader": first["leader"], "value": Etcd::encode("new")});
    client.call("election/proclaim", proclamation.clone()).await.unwrap();
    assert_eq!(observed().await, "new");
    store.kill(1);
    second.await.unwrap().unwrap_err();
    client.until_served("election/resign", json!({"leader": first["leader"]})).await;
    assert_eq!(observed().await, "2");
    assert_rejected(client.call("election/proclaim", proclamation).await, "not leader");
    client.until_served("election/campaign", candidacy(2)).await;
    assert!(!third.is_finished());
    client.call("lease/revoke", json!({"ID": 2})).await.unwrap();
    assert_eq!(third.await.unwrap().unwrap()["leader"]["lease"], "3");
    assert_eq!(observed().await, "3");
}
