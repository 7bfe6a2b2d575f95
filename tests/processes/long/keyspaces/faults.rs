//! Keyspaces during kills, moves, a recovery and a repair.

use std::cell::{Cell, RefCell};
use std::fs;

use annulus_core::partition::keyspace::KEYSPACE_LEVEL;
use annulus_harness::{Etcd, Store, until};
use serde_json::json;

use super::scene::{WAIT_LIMIT, assert_rejected, etcd, json_of, metric, open_store, put, shell};
use crate::damage::scene::{ENVIRONMENT, find, flip_text, state_file};

/// Writes the key `leased` with the lease 7.
async fn put_with_lease(etcd: &Etcd, ttl_s: u64) {
    until("the lease exists", WAIT_LIMIT, async || {
        let granted = etcd.call("lease/grant", json!({"ID": 7, "TTL": ttl_s})).await;
        granted.err().is_none_or(|error| error.contains("already exists")).then_some(())?;
        etcd.call("kv/put", json!({"key": Etcd::encode("leased"), "lease": 7})).await.ok()
    })
    .await;
}

async fn leader(store: &Store) -> usize {
    until("a member reports the keyspace", WAIT_LIMIT, async || {
        for index in 0..3 {
            if metric(store, index, "revision").await.is_some() {
                return Some(index);
            }
        }
        None
    })
    .await
}

#[tokio::test]
async fn acknowledged_writes_and_leases_survive_kills() {
    let mut store = open_store(3).await;
    let clients = [0, 1, 2].map(|index| etcd(&store, index));
    put_with_lease(&clients[0], 600).await;
    let (acknowledged, sent) = (RefCell::new(Vec::new()), Cell::new(0));
    let write = until("the kills have ended", 3 * WAIT_LIMIT, async || {
        let number = sent.replace(sent.get() + 1);
        let revision = clients[number % 3].put(&number.to_string(), "").await.ok()?;
        acknowledged.borrow_mut().push((number.to_string(), revision));
        None
    });
    let progress = async || {
        let target = acknowledged.borrow().len() + 20;
        until("writes succeed", WAIT_LIMIT, async || (acknowledged.borrow().len() >= target).then_some(())).await;
    };
    let kill = async {
        progress().await;
        let leader = leader(&store).await;
        store.kill(leader);
        progress().await;
        (1..3).for_each(|offset| store.kill((leader + offset) % 3));
        (0..3).for_each(|index| store.start(index));
        progress().await;
    };
    tokio::select! { () = write => {}, () = kill => {} }

    let (all, acknowledged) = (clients[0].all().await, acknowledged.take());
    assert!(acknowledged.is_sorted_by(|earlier, later| earlier.1 < later.1), "{acknowledged:?}");
    for (key, revision) in acknowledged {
        let item = all["kvs"].as_array().unwrap().iter().find(|item| Etcd::decode(&item["key"]) == key).expect(&key);
        assert_eq!([&item["mod_revision"], &item["version"]].map(Etcd::number), [revision, 1]);
    }
    let lease = clients[1].until_served("lease/timetolive", json!({"ID": 7, "keys": true})).await;
    assert_eq!(lease["keys"], json!([Etcd::encode("leased")]));
}

#[tokio::test]
async fn a_lease_expires_after_its_leader_was_killed() {
    let mut store = open_store(3).await;
    put_with_lease(&etcd(&store, 0), 3).await;
    let leader = leader(&store).await;
    store.kill(leader);
    let etcd = etcd(&store, (leader + 1) % 3);
    until("the key expires", WAIT_LIMIT, async || etcd.get("leased").await.is_none().then_some(())).await;
}

#[tokio::test]
async fn a_keyspace_moves_with_its_history_leases_and_settings() {
    let mut store = open_store(1).await;
    let old = etcd(&store, 0);
    shell(&store, 0).run("keyspaces change default --quota 5MiB", 0);
    put_with_lease(&old, 600).await;
    let (first, last) = (put(&old, "a", "first").await, put(&old, "a", "second").await);
    let before = (old.all().await["kvs"].take(), json_of(&shell(&store, 0), "keyspaces"));

    let joined = store.add_node("node-2", "").await;
    store.until_settled(store.put(&[joined]).await).await;
    store.kill(0);
    let new = etcd(&store, joined);
    assert_eq!((new.all().await["kvs"].take(), json_of(&shell(&store, joined), "keyspaces")), before);
    let past = new.call("kv/range", json!({"key": Etcd::encode("a"), "revision": first})).await.unwrap();
    assert_eq!(Etcd::decode(&past["kvs"][0]["value"]), "first");
    let revoked = new.call("lease/revoke", json!({"ID": 7})).await.unwrap();
    assert_eq!((Etcd::number(&revoked["header"]["revision"]), new.get("leased").await), (last + 1, None));
}

#[tokio::test]
async fn a_recovery_continues_above_the_lost_revisions_and_terms() {
    let mut store = open_store(3).await;
    let (survivor, lost) = (etcd(&store, 0), etcd(&store, 1));
    // With two members, both have every acknowledged write.
    store.kill(2);
    put(&survivor, "a", "kept").await;
    // The survivor misses an election and a write.
    (0..2).for_each(|index| store.kill(index));
    (1..3).for_each(|index| store.start(index));
    let seen = put(&lost, "a", "lost").await;
    let before = lost.all().await["header"].take();
    (1..3).for_each(|index| store.kill(index));
    store.start(0);
    store.until_known(0).await;

    let shell = shell(&store, 0);
    shell.check("keyspaces", 4, "did not respond: 0, 1, 2, 3, 4, 5, 6, 7");
    shell.run("members recover --give-up node-2,node-3", 0);
    assert_eq!(survivor.get("a").await.unwrap(), "kept");
    let after = survivor.all().await["header"].take();
    let revision = Etcd::number(&after["revision"]);
    assert!(seen < revision && revision < 1 << 53, "{after}");
    assert!(Etcd::number(&after["raft_term"]) >= Etcd::number(&before["raft_term"]), "{before} {after}");
    assert_eq!(after["cluster_id"], before["cluster_id"]);
    assert_rejected(survivor.call("kv/range", json!({"key": Etcd::encode("a"), "revision": seen})).await, "compacted");
    assert_eq!(survivor.put("a", "new").await, Ok(revision + 1));
}

#[tokio::test]
async fn a_check_repairs_a_damaged_value_of_a_keyspace() {
    let store = Store::with(&[""; 3], ENVIRONMENT).await;
    store.until_format_level(KEYSPACE_LEVEL).await;
    let (shell, etcd, file) = (shell(&store, 0), etcd(&store, 1), state_file(&store, 1));
    let value = |number| format!("value {number} {}", "x".repeat(2000));
    for number in 0..60 {
        put(&etcd, &format!("key-{number}"), &value(number)).await;
    }
    store.until_balanced(&[0, 1, 2]).await;
    shell.run("check", 0);
    until("a checkpoint has all values", WAIT_LIMIT, async || {
        find(&fs::read(&file).ok()?, b"value 59 ")?;
        (store.metric(1, "annulus_lane_overlay_bytes").await? == 0.0).then_some(())
    })
    .await;
    flip_text(&file, "value 30 ");
    shell.check("check", 5, "node-2");
    shell.run("check", 0);
    let local = etcd.until_served("kv/range", json!({"key": Etcd::encode("key-30"), "serializable": true})).await;
    assert_eq!(Etcd::decode(&local["kvs"][0]["value"]), value(30));
}
