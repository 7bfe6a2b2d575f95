//! `kube backup`, `kube backups` and `kube restore`.

use std::sync::{Arc, Mutex};

use http::Method;
use serde_json::{Value, json};

use super::Fake;

fn resource(name: &str, spec: &Value, status: &Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec, "status": status})
}

/// Serves the store `demo` with a schedule and a backup, and a backup of a deleted store. A new resource has `status`.
/// Returns the resource that the command created.
async fn start(status: Value) -> (Fake, Arc<Mutex<Value>>) {
    let created = Arc::new(Mutex::new(Value::Null));
    let kept = Arc::clone(&created);
    let fake = Fake::start(move |method, path, body| {
        let path = path.split('?').next().unwrap().split_once("/shop/").map_or("", |(_, rest)| rest);
        let complete = json!({"phase": "Completed", "keys": 7, "size": "1.0 KiB", "time": "2026-12-01T03:00:00Z"});
        let spec = |cluster| json!({"cluster": cluster, "destination": {"url": "s3://b/demo"}});
        let backups = [resource("first", &spec("demo"), &complete), resource("old", &spec("gone"), &complete)];
        let schedule = resource("nightly", &spec("demo"), &json!({}));
        let mut created = kept.lock().unwrap();
        if method == Method::POST {
            *created = body.clone();
        }
        let reply = match path {
            _ if method == Method::POST || path.ends_with("/new") => resource("new", &created["spec"], &status),
            "storageclusters/demo" => resource("demo", &json!({"replicationFactor": 3, "paused": true}), &json!({})),
            "storagebackups" => json!({"metadata": {}, "items": backups}),
            "storagebackups/old" => backups[1].clone(),
            "storagebackupschedules" => json!({"metadata": {}, "items": [schedule]}),
            "storagebackupschedules/nightly" => schedule,
            _ => return (404, json!({"status": "Failure", "reason": "NotFound", "code": 404, "message": "not found"})),
        };
        (200, reply)
    });
    (fake.await, created)
}

#[tokio::test]
async fn a_backup_uses_the_destination_of_the_schedule() {
    let (fake, created) = start(json!({"phase": "Completed", "keys": 7})).await;
    let (code, out, errors) = fake.run(&["backup", "demo"]).await;
    assert!(code == 0 && out == "new\n" && errors.contains("7 keys"), "{out}{errors}");
    assert_eq!(created.lock().unwrap()["spec"], json!({"cluster": "demo", "destination": {"url": "s3://b/demo"}}));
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
    let (fake, created) = start(json!({"restore": {"phase": "Completed"}, "conditions": [condition]})).await;
    let time = "2026-12-01T10:00:00Z";
    let (code, _, errors) =
        fake.run(&["restore", "new", "--schedule", "nightly", "--time", time, "--replicas", "2"]).await;
    assert_eq!(code, 0, "{errors}");
    let restore = json!({"source": {"url": "s3://b/demo"}, "time": time});
    let spec =
        json!({"replicas": 2, "replicationFactor": 1, "restore": restore, "volumeRetention": {"adopt": "Never"}});
    assert_eq!(created.lock().unwrap()["spec"], spec);

    assert_eq!(fake.run(&["restore", "new", "--backup", "old"]).await.0, 0);
    assert_eq!(created.lock().unwrap()["spec"]["security"]["clients"], "Authenticated");
    assert_eq!(fake.run(&["restore", "new", "--backup", "unknown"]).await.0, 1);
    assert_eq!(fake.run(&["restore", "new", "--backup", "old", "--time", time]).await.0, 2);
}
