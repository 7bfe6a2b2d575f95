//! Watches while members fail, and while keyspaces and credentials are removed.

use annulus_etcd::messages::WatchCreateRequest;
use annulus_harness::Etcd;
use annulus_tls::{Connector, Options, Pem};
use serde_json::json;

use super::clients::{Lines, Watches, all_keys, connect, one_key};
use crate::keyspaces::access::tenants;
use crate::keyspaces::scene::{assert_rejected, etcd, open_store, put, shell};

#[tokio::test]
async fn watches_get_each_revision_once_while_members_are_killed_in_turn() {
    // One of the members has no replica of the keyspace.
    let mut store = open_store(4).await;
    let mut watches = Vec::new();
    for index in 0..4 {
        watches.push((Watches::open(&store, index, all_keys(0)).await, 2));
    }
    for victim in 0..4 {
        let (writer, mut last) = (etcd(&store, (victim + 1) % 4), 0);
        for turn in 0..40 {
            if turn == 20 {
                store.kill(victim);
            }
            last = put(&writer, "key", "value").await;
        }
        for (_, (watch, next)) in watches.iter_mut().enumerate().filter(|(index, _)| *index != victim) {
            *next = watch.expect_revisions(*next, last).await;
        }
        store.start(victim);
        store.until_ready(victim).await;
        let (watch, next) = &mut watches[victim];
        *watch = Watches::open(&store, victim, all_keys(*next)).await;
        *next = watch.expect_revisions(*next, last).await;
    }
}

#[tokio::test]
async fn progress_at_any_member_includes_every_acknowledged_write() {
    let store = open_store(4).await;
    let (writer, mut revision) = (etcd(&store, 0), 0);
    for index in 0..4 {
        let mut watch = Watches::open(&store, index, one_key("quiet")).await;
        for _ in 0..20 {
            revision = put(&writer, "busy", "").await.cast_signed();
            watch.request_progress().await;
            let progress = watch.next().await.unwrap();
            assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, revision));
        }
    }
    let mut watch = Watches::open(&store, 1, WatchCreateRequest { progress_notify: true, ..one_key("quiet") }).await;
    let progress = watch.next().await.unwrap();
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (0, revision));
}

#[tokio::test]
async fn streams_end_as_unavailable_at_shutdown_and_without_a_majority() {
    let mut store = open_store(3).await;
    let mut patient = Watches::open(&store, 0, all_keys(0)).await;
    let mut strict = Watches::open_with(&store, 0, all_keys(0), true).await;
    let mut stopped = Watches::open(&store, 1, all_keys(0)).await;
    assert!(store.end(1).await.success());
    assert_rejected(stopped.next().await, "14 etcdserver: server stopped");
    store.kill(2);
    assert_rejected(strict.next().await, "14 etcdserver: no leader");
    assert_rejected(patient.next().await, "14 this member can't reach a leader");
}

#[tokio::test]
async fn deleting_a_keyspace_cancels_its_watches_as_compacted() {
    let store = open_store(1).await;
    let mut watch = Watches::open(&store, 0, all_keys(0)).await;
    shell(&store, 0).run("keyspaces delete default --yes", 0);
    let revision = put(&etcd(&store, 0), "in the new keyspace", "").await;
    assert!(revision > 2, "the revisions of a name never repeat");
    let response = watch.next().await.unwrap();
    assert!(response.canceled && response.compact_revision > 0 && response.events.is_empty(), "{response:?}");
    assert_rejected(watch.next().await, "14 the keyspace was deleted or restored");
    Watches::open(&store, 0, all_keys(revision)).await.expect_revisions(revision, revision).await;
}

#[tokio::test]
async fn a_watch_sees_only_its_keyspace_until_its_token_is_revoked() {
    let (dev, [alice, bob, _]) = tenants().await;
    let tls = Connector::new(Options { ca: dev.credentials().ca.map(Pem::File), ..Options::default() }).unwrap();
    let socket = tls.connect("127.0.0.1", connect(&dev.address(0)).await).await.unwrap();
    let token = std::fs::read_to_string(dev.shell().folder.join("carol.token")).unwrap();
    let request = json!({"create_request": {"key": Etcd::encode("key")}});
    let mut watch = Lines::over(socket, Some(token.trim()), "watch", request).await;
    assert_eq!(watch.next().await.unwrap()["created"], true);
    put(&bob, "key", "bank").await;
    put(&alice, "key", "shop").await;
    assert_eq!(Etcd::decode(&watch.next().await.unwrap()["events"][0]["kv"]["value"]), "shop");
    dev.shell().run("access token revoke carol", 0);
    put(&alice, "key", "secret").await;
    assert_rejected(watch.next().await, "invalid auth token");
}
