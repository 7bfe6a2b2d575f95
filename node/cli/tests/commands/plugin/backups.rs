//! `kube backup` with its `get` and `scan`, `kube backups` and `kube restore`.

use annulus_fake_kubernetes::Cluster;
use http::Method;
use serde_json::{Value, json};

use super::fixture::{Fake, rejection, with_stores};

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

#[tokio::test]
async fn the_cluster_gets_a_local_or_relative_time_in_utc() {
    let (fake, _cluster) = start_reader(json!({"running": {}})).await;
    let berlin = [("TZ", "Europe/Berlin")];
    let (_, _, errors) = fake.run_in(&berlin, &["backup", "get", "a", "--time", "2026-12-01 11:00"]).await;
    assert!(errors.contains("`2026-12-01 11:00` in Europe/Berlin is 2026-12-01T10:00:00Z"), "{errors}");
    let exec = fake.received().into_iter().find(|it| it.path.ends_with("/exec")).unwrap();
    assert!(exec.query.contains("2026-12-01T10%3A00%3A00Z"), "{}", exec.query);

    let restore = |time| ["restore", "new", "--schedule", "nightly", "--dry-run", "--time", time];
    let (_, out, errors) = fake.run(&restore("90m ago")).await;
    let manifest: Value = serde_json::from_str(&out).unwrap();
    let time = manifest["spec"]["restore"]["time"].as_str().unwrap();
    assert_eq!(errors, format!("annulus: `90m ago` is {time}\n"));
    assert_eq!(jiff::Timestamp::now().duration_since(time.parse().unwrap()).as_mins(), 90);

    let (code, _, errors) = fake.run_in(&berlin, &restore("2026-10-25 02:30")).await;
    assert!(code == 2 && errors.contains("occurs twice in Europe/Berlin"), "{errors}");
    let (code, _, errors) = fake.run_in(&[("TZ", "Europe/Nowhere")], &restore("2026-12-01 11:00")).await;
    assert!(code == 2 && errors.contains("time zone of this machine is unknown"), "{errors}");
}

/// Serves a schedule and a backup of a deleted store. The container of each new pod gets `state`.
async fn start_reader(state: Value) -> (Fake, Cluster) {
    let cluster = with_stores(&[]);
    let destination = json!({
        "url": "s3://b/demo", "credentialsSecret": "credentials", "encryptionSecret": "key", "serviceAccountName": "backups",
        "caBundle": {"configMap": "company"}, "podLabels": {"team": "a"},
    });
    let status =
        json!({"phase": "Completed", "backupName": "old-1", "image": "annulus:7", "imagePullSecrets": ["pull"]});
    for (plural, name, destination, status) in [
        ("storagebackupschedules", "nightly", destination, json!({})),
        ("storagebackups", "old", json!({"volume": {"claimName": "disk"}}), status),
    ] {
        let (metadata, spec) =
            (json!({"name": name, "namespace": "shop"}), json!({"cluster": "gone", "destination": destination}));
        cluster.create_json(plural, json!({"metadata": metadata, "spec": spec, "status": status})).unwrap();
    }
    let operated = cluster.clone();
    let fake = Fake::intercepting(&cluster, move |request| {
        for pod in operated.list_json("pods", Some("shop")) {
            let status = json!({"status": {"containerStatuses": [{"name": "backup", "state": state}]}});
            operated.patch_json("pods", "shop", pod["metadata"]["name"].as_str().unwrap(), &status).unwrap();
        }
        request.path.ends_with("/exec").then(|| rejection(403, "exec is forbidden"))
    });
    (fake.await, cluster)
}

#[tokio::test]
async fn a_read_runs_in_a_pod_with_the_secrets_of_the_destination() {
    let (fake, cluster) = start_reader(json!({"running": {}})).await;
    let (code, out, errors) = fake.run(&["backup", "get", "a/b", "--time", "2026-12-01T10:00:00Z"]).await;
    assert!(code == 1 && out.is_empty() && errors.contains("pods/exec"), "{errors}");
    let pod = created(&fake);
    let (spec, container) = (&pod["spec"], &pod["spec"]["containers"][0]);
    assert_eq!([&container["image"], &spec["imagePullSecrets"][0]["name"]], ["annulus:7", "pull"]);
    assert_eq!(
        [&container["envFrom"][0]["secretRef"]["name"], &spec["serviceAccountName"]],
        ["credentials", "backups"]
    );
    assert_eq!(spec["volumes"][1]["secret"]["secretName"], "key");
    assert_eq!(spec["volumes"][2]["projected"]["sources"][0]["configMap"]["name"], "company");
    assert_eq!([&pod["metadata"]["labels"]["team"], &pod["metadata"]["ownerReferences"][0]["name"]], ["a", "nightly"]);
    let exec = fake.received().into_iter().find(|it| it.path.ends_with("/exec")).unwrap();
    assert!(exec.query.contains("command=a%2Fb") && exec.query.contains("2026-12-01T10"), "{}", exec.query);
    assert!(fake.received().iter().all(|it| !it.path.contains("secrets")));

    fake.run(&["backup", "scan", "--backup", "old", "--image", "annulus:8"]).await;
    let container = &created(&fake)["spec"]["containers"][0];
    assert_eq!(container["volumeMounts"][1], json!({"name": "backups", "mountPath": "/backups", "readOnly": true}));
    assert_eq!(container["image"], "annulus:8");
    assert!(cluster.list_json("pods", Some("shop")).is_empty(), "a pod remains");
}

#[tokio::test]
async fn a_pod_that_cannot_start_is_explained_and_deleted() {
    let missing = json!({"reason": "CreateContainerConfigError", "message": "secret \"credentials\" not found"});
    for (state, expected_code, expected) in [
        (json!({"terminated": {"exitCode": 2}}), 1, "annulus:7 can't read keys of a backup"),
        (json!({"waiting": missing}), 1, "secret \"credentials\" not found"),
        (json!({"waiting": {"reason": "ContainerCreating"}}), 4, "raise --timeout"),
    ] {
        let (fake, cluster) = start_reader(state).await;
        let timeout = if expected_code == 4 { "1s" } else { "1m" };
        let (code, _, errors) = fake.run(&["backup", "scan", "--timeout", timeout]).await;
        assert!(code == expected_code && errors.contains(expected), "{errors}");
        assert!(cluster.list_json("pods", Some("shop")).is_empty(), "a pod remains");
    }
}

#[tokio::test]
async fn an_ambiguous_read_creates_nothing() {
    let (fake, cluster) = start(json!({"phase": "Completed"})).await;
    let store = json!({"metadata": {"name": "scan", "namespace": "shop"}, "spec": {}, "status": {}});
    cluster.create_json("storageclusters", store).unwrap();
    for (arguments, expected) in [
        (&["backup", "get", "k", "--cluster", "gone"][..], "--backup"),
        (&["backup", "get", "k"], "--image"),
        (&["backup", "get", "k", "--backup", "first", "--time", "2026-12-01T10:00:00Z"], "cannot be used with"),
        (&["backup", "--schedule", "weekly", "get", "k"], "write the options after it"),
        (&["backup", "scan"], "`backup -- scan`"),
    ] {
        let (code, _, errors) = fake.run(arguments).await;
        assert!(code == 2 && errors.contains(expected), "{arguments:?}: {errors}");
    }
    assert!(fake.bodies(&Method::POST).is_empty());
    assert_eq!(fake.run(&["backup", "--to", "s3://b/p", "--", "scan"]).await.0, 0);
    assert_eq!(created(&fake)["spec"]["cluster"], "scan");
    let (_, _, errors) = fake.run(&["backup", "-n", "shop", "get", "k"]).await;
    assert!(errors.contains("--image"), "a global option may precede the subcommand: {errors}");
}
