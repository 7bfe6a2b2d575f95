//! Backups, archives and restores of keyspaces.

use std::time::Duration;

use annulus_client::admin::Admin;
use annulus_client::backup::{LoadMode, RecordsRequest};
use annulus_client::keyspaces::Settings;
use annulus_client::record::Record;
use annulus_client::{Error, Tally};
use annulus_core::partition::Key;
use annulus_harness::{Dev, Etcd, Http, problem};
use annulus_test_s3::Faults;
use serde_json::{Value, json};

use super::archive::next_point;
use super::faults::run_until_request;
use super::scene::{Storage, client, content, files, fill, store};

async fn connect(dev: &Dev) -> (Etcd, Admin) {
    let etcd = Etcd::at(&dev.address(0));
    etcd.all().await;
    (etcd, client(dev).admin().await.unwrap())
}

async fn put(etcd: &Etcd, key: &str, value: &str, lease: i64) {
    etcd.until_served("kv/put", json!({"key": Etcd::encode(key), "value": Etcd::encode(value), "lease": lease})).await;
}

async fn keys(etcd: &Etcd) -> Value {
    etcd.all().await["kvs"].take()
}

async fn names(admin: &Admin) -> Vec<String> {
    admin.keyspaces().await.unwrap().keyspaces.into_iter().map(|it| it.name).collect()
}

/// Checks that `default` has restarted above a revision. Returns its new one.
async fn restarted_above(etcd: &Etcd, seen: u64) -> u64 {
    let revision = Etcd::number(&etcd.all().await["header"]["revision"]);
    assert!(seen < revision && revision < 1 << 53, "{revision} after {seen}");
    let past = etcd.call("kv/range", json!({"key": Etcd::encode("a"), "revision": revision - 1})).await;
    assert!(past.unwrap_err().contains("compacted"));
    revision
}

#[tokio::test]
async fn a_store_with_other_partitions_gets_all_keyspaces() {
    let (storage, dev) = (Storage::start(), store(3, 4).await);
    let (etcd, admin) = connect(&dev).await;
    admin.create_keyspace("empty", Settings::default().quota_bytes(5 << 20)).await.unwrap();
    etcd.call("lease/grant", json!({"ID": 7, "TTL": 3600})).await.unwrap();
    put(&etcd, "leased", "", 7).await;
    // A page ends before the longest key.
    put(&etcd, "m", &"v".repeat(1_500_000), 0).await;
    put(&etcd, &"n".repeat(32 * 1024), "long", 0).await;
    fill(&client(&dev), 20, 20).await;
    let created = storage.check(Some(&dev), "create URL --key-file key", 0, "23 keys (including those of 2 keyspaces)");
    assert!(!created.contains("takes over"), "{created}");
    put(&etcd, "leased", "changed", 7).await;
    storage.check(Some(&dev), "create URL --key-file key --upload-here", 0, "23 keys");
    let before = (keys(&etcd).await, content(&dev).await);
    let seen = etcd.put("later", "").await.unwrap();
    drop(dev);

    storage.check(None, "verify URL --key-file key", 0, "no damage");
    storage.check(None, "restore URL --key-file key --dry-run", 0, "keyspace `default`: 3 keys");
    let dev = store(1, 2).await;
    let (etcd, admin) = connect(&dev).await;
    put(&etcd, "a", "", 0).await;
    storage.check(Some(&dev), "restore URL --key-file key", 1, "store-not-empty");
    etcd.until_served("kv/deleterange", json!({"key": Etcd::encode("a")})).await;
    storage.check(Some(&dev), "restore URL --key-file key", 0, "restored");
    assert!((keys(&etcd).await, content(&dev).await) == before);
    let revision = restarted_above(&etcd, seen).await;
    assert_eq!(admin.keyspace("empty").await.unwrap().quota_bytes, 5 << 20);
    assert_eq!(etcd.until_served("lease/timetolive", json!({"ID": 7})).await["grantedTTL"], "3600");
    etcd.call("lease/revoke", json!({"ID": 7})).await.unwrap();
    assert_eq!((etcd.get("leased").await, etcd.put("a", "").await), (None, Ok(revision + 2)));
    assert_eq!(storage.json(Some(&dev), "restore URL --key-file key --prefix d --into x")["keys"], 20);
}

#[tokio::test]
async fn a_keyspace_returns_to_any_archived_point() {
    let (storage, dev) = (Storage::start(), store(1, 2).await);
    let archiver = storage.spawn(Some(&dev), "create URL --key-file key --continuous --interval 200ms");
    let restore = |time: &str, options: &str, code, expected: &str| {
        storage.check(
            Some(&dev),
            &format!("restore URL --key-file key --time {time} --keyspace default {options}"),
            code,
            expected,
        );
    };
    let (without, mut points) = (next_point(&storage).await, Vec::new());
    let (etcd, admin) = connect(&dev).await;
    for key in ["a", "b", "c"] {
        put(&etcd, key, "first", 0).await;
    }
    points.push((keys(&etcd).await, next_point(&storage).await));
    put(&etcd, "a", "second", 0).await;
    etcd.until_served("kv/deleterange", json!({"key": Etcd::encode("b")})).await;
    points.push((keys(&etcd).await, next_point(&storage).await));
    admin.delete_keyspace("default").await.unwrap();
    let deleted = next_point(&storage).await;
    put(&etcd, "d", "created again", 0).await;
    points.push((keys(&etcd).await, next_point(&storage).await));

    for time in [without, deleted] {
        restore(&time, "--replace", 2, "no keyspace `default`");
    }
    restore(&points[0].1, "", 1, "pass `--replace`");
    restore(&points[0].1, "--replace --dry-run", 0, "would restore");
    restore(&points[0].1, "--as copy", 0, "`copy` with 3 keys");
    assert_eq!((keys(&etcd).await, admin.keyspace("copy").await.unwrap().keys), (points[2].0.clone(), 3));
    let once = format!("--replace --if-id {} --quota 5MiB", admin.keyspace("default").await.unwrap().id.unwrap());
    restore(&points[1].1, &once, 0, "with 2 keys");
    restore(&points[0].1, &once, 1, "has another id");
    assert_eq!(admin.keyspace("default").await.unwrap().quota_bytes, 5 << 20);
    put(&etcd, "e", "after a restore", 0).await;
    points.push((keys(&etcd).await, next_point(&storage).await));
    drop(archiver);
    assert_eq!(storage.json(None, "verify URL --key-file key")["backups"], 1);

    let mut seen = 0;
    for (expected, time) in &points {
        seen = etcd.put("lost", "").await.unwrap();
        restore(time, "--replace", 0, "restored");
        assert_eq!(keys(&etcd).await, *expected);
        seen = restarted_above(&etcd, seen).await;
    }
    let dev = store(1, 4).await;
    storage.check(Some(&dev), "restore URL --key-file key", 0, "restored");
    let (etcd, admin) = connect(&dev).await;
    assert_eq!(names(&admin).await, ["copy", "default"]);
    assert_eq!(keys(&etcd).await, points[3].0);
    restarted_above(&etcd, seen).await;
}

#[tokio::test]
async fn a_killed_restore_of_keyspaces_is_resumed_or_cancelled() {
    let (storage, dev, mut unfinished) = (Storage::start(), store(1, 1).await, 0);
    let (etcd, admin) = connect(&dev).await;
    put(&etcd, "a", "value", 0).await;
    let before = keys(&etcd).await;
    storage.check(Some(&dev), "create URL", 0, "1 key");
    for request in 1.. {
        admin.delete_keyspace("default").await.unwrap();
        let Some(child) = run_until_request(&storage, &dev, "restore URL", request).await else { break };
        drop(child);
        storage.server.set_faults(Faults::default());
        if problem(&Http::default().get(&dev.address(0), "/v1/kv/a").await.unwrap()) == "restoring" {
            unfinished += 1;
            if unfinished % 3 == 0 {
                storage.check(Some(&dev), "cancel-restore", 0, "is cancelled");
                assert_eq!((keys(&etcd).await, admin.restore().await.unwrap().bytes), (Value::Null, 0));
            }
        }
        storage.check(Some(&dev), "restore URL", 0, "restored");
        assert_eq!(keys(&etcd).await, before, "request {request}");
    }
    assert!(unfinished >= 5, "only {unfinished} kills came after the start");
}

#[tokio::test]
async fn incomplete_copies_of_a_keyspace_are_rejected() {
    let (storage, dev) = (Storage::start(), store(1, 1).await);
    let (etcd, admin) = connect(&dev).await;
    let as_older_release = async || {
        let moment = admin.create_moment(Duration::from_secs(60)).await.unwrap().id;
        admin.records(RecordsRequest { moment, since: None, partition: 0, from: String::new() }).await
    };
    assert_eq!(etcd.get("a").await, None);
    assert!(as_older_release().await.is_ok(), "a read adds nothing that a backup could omit");
    put(&etcd, "a", "old", 0).await;
    assert!(matches!(as_older_release().await, Err(Error::Conflict(problem)) if problem.detail.contains("would omit")));

    storage.check(Some(&dev), "create backups", 0, "1 key");
    put(&etcd, "a", "new", 0).await;
    let packs = files(storage.folder.path()).into_iter().filter(|path| path.extension().is_some_and(|it| it == "pack"));
    packs.for_each(|pack| std::fs::remove_file(pack).unwrap());
    storage.check(Some(&dev), "restore backups --keyspace default --replace", 1, ".pack is damaged");

    let begin =
        |quota_bytes| admin.begin_keyspace_load("default", 1, LoadMode::Replace, quota_bytes, Duration::from_secs(60));
    assert!(begin(1).await.unwrap_err().to_string().contains("quota_bytes"));
    let (id, rows) = (begin(1 << 20).await.unwrap().id, [Record { key: Key::new("a".into()).unwrap(), content: None }]);
    assert!(
        admin.load_keyspace_rows("default", id, 0, &rows).await.unwrap_err().to_string().contains("not a valid key")
    );
    assert!(
        admin
            .finish_keyspace_load("default", id, Tally::new(1, 1), 0)
            .await
            .unwrap_err()
            .to_string()
            .contains("differ")
    );
    assert_eq!(etcd.get("a").await.unwrap(), "new");
}
