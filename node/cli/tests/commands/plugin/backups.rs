//! `kube backup`, `kube backups` and `kube restore`.

use annulus_fake_kubernetes::Cluster;
use http::Method;
use serde_json::{Value, json};

use super::fixture::{Fake, with_stores};

/// Serves the store `demo` with a schedule and a backup, and a backup of a deleted store. A new resource gets `status`.
async fn start(status: Value) -> (Fake, Cluster) {
    let cluster = with_stores(&[]);
    let complete = json!({"phase": "Completed", "keys": 7, "size": "1.0 KiB", "time": "2026-12-01T03:00:00Z"});
    let spec = |cluster| json!({"cluster": cluster, "destination": {"url": "s3://b/demo"}});
    for (plural, name, spec, status) in [
        ("storageclusters", "demo", json!({"replicationFactor": 3, "paused": true}), &json!({})),
        ("storagebackups", "first", spec("demo"), &complete),
        ("storagebackups", "old", spec("gone"), &complete),
        ("storagebackupschedules", "nightly", spec("demo"), &json!({})),
    ] {
        let resource = json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec, "status": status});
        cluster.create_json(plural, resource).unwrap();
    }
    let operated = cluster.clone();
    let fake = Fake::intercepting(&cluster, move |_| {
        for plural in ["storageclusters", "storagebackups"] {
            for new in operated.list_json(plural, Some("shop")).iter().filter(|it| it["status"].is_null()) {
                let name = new["metadata"]["name"].as_str().unwrap();
                operated.patch_json(plural, "shop", name, &json!({"status": status})).unwrap();
            }
        }
        None
    });
    (fake.await, cluster)
}

/// Returns the resource that the last command created.
fn created(fake: &Fake) -> Value {
    fake.bodies(&Method::POST).pop().unwrap().1
}

#[tokio::test]
async fn a_backup_uses_the_destination_of_the_schedule() {
    let (fake, cluster) = start(json!({"phase": "Completed", "keys": 7})).await;
    let (code, out, errors) = fake.run(&["backup", "demo"]).await;
    let name = cluster.take_writes().pop().expect("a backup is created").name;
    assert!(code == 0 && out == format!("{name}\n") && errors.contains("7 keys"), "{out}{errors}");
    assert_eq!(created(&fake)["spec"], json!({"cluster": "demo", "destination": {"url": "s3://b/demo"}}));
    let (code, _, errors) = fake.run(&["backup", "demo", "--schedule", "weekly"]).await;
    assert!(code == 2 && errors.contains("no StorageBackupSchedule `weekly`"), "{errors}");
}

#[tokio::test]
async fn a_failed_backup_exits_with_its_error() {
    let (fake, _) = start(json!({"phase": "Failed", "message": "access denied"})).await;
    let (code, _, errors) = fake.run(&["backup", "demo", "--to", "s3://b/other"]).await;
    assert!(code == 1 && errors.contains("access denied"), "{errors}");
}

#[tokio::test]
async fn the_list_includes_the_backups_of_a_deleted_store() {
    let (fake, _) = start(json!({})).await;
    let (code, out, errors) = fake.run(&["backups"]).await;
    assert!(code == 0 && ["first", "old", "1.0 KiB", "nightly"].iter().all(|it| out.contains(it)), "{out}{errors}");
    assert!(!fake.run(&["backups", "gone"]).await.1.contains("first"));
}

#[tokio::test]
async fn a_restored_store_has_the_original_spec_or_needs_authentication() {
    let condition = json!({"type": "Available", "status": "True"});
    let (fake, cluster) = start(json!({"restore": {"phase": "Completed"}, "conditions": [condition]})).await;
    let time = "2026-12-01T10:00:00Z";
    let (code, _, errors) =
        fake.run(&["restore", "new", "--schedule", "nightly", "--time", time, "--replicas", "2"]).await;
    assert_eq!(code, 0, "{errors}");
    let restore = json!({"source": {"url": "s3://b/demo"}, "time": time});
    let spec =
        json!({"replicas": 2, "replicationFactor": 1, "restore": restore, "volumeRetention": {"adopt": "Never"}});
    assert_eq!(created(&fake)["spec"], spec);

    cluster.remove_json("storageclusters", "shop", "new").unwrap();
    assert_eq!(fake.run(&["restore", "new", "--backup", "old"]).await.0, 0);
    assert_eq!(created(&fake)["spec"]["security"]["clients"], "Authenticated");
    cluster.remove_json("storageclusters", "shop", "new").unwrap();
    assert_eq!(fake.run(&["restore", "new", "--backup", "unknown"]).await.0, 1);
    assert_eq!(fake.run(&["restore", "new", "--backup", "old", "--time", time]).await.0, 2);
}
