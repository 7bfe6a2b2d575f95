//! `kube status` and `kube plan` when the status of the StorageCluster is stale.

use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};

use annulus_fake_kubernetes::Cluster;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use super::fixture::{Fake, TIMEOUT, ago, change_demo, rejection, remove_pods, with_stores};

/// A store of four members in which `demo-b` has no pod. Its status still reports it as healthy.
fn broken(renewed: String, last_checked: Option<String>) -> Cluster {
    let cluster = with_stores(&["demo"]);
    cluster.advance(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed() - cluster.now_seconds());
    let lease = json!({"spec": {"leaseDurationSeconds": 15, "renewTime": renewed}});
    cluster.patch_json("leases", "ops", "annulus", &lease).unwrap();
    change_demo(&cluster, &json!({"status": {"lastChecked": last_checked}}));
    remove_pods(&cluster, &["demo-b"]);
    cluster
}

/// Serves a cluster in which `demo-c` is behind, and all other members are ready.
async fn start(cluster: &Cluster) -> Fake {
    Fake::intercepting(cluster, |request| {
        let status = if request.path.strip_suffix(":7071/proxy/admin/v1/status")?.ends_with("/demo-c") {
            json!({"ready": false, "not_ready": ["3 partitions are behind"]})
        } else {
            json!({"ready": true, "disk_bytes_free": 38, "disk_bytes_total": 100})
        };
        Some((200, status))
    })
    .await
}

#[tokio::test]
async fn without_an_operator_the_members_themselves_are_shown_first() {
    let fake = start(&broken(ago(1000), None)).await;
    let (code, shown, stderr) = fake.run(&["status"]).await;
    assert_eq!((code, stderr.as_str()), (0, ""), "{shown}");
    let lines: Vec<&str> = shown.lines().collect();
    assert_eq!(lines[0], "shop/demo: 2 of 4 members are ready");
    assert_eq!(lines[1..3], ["demo-b is not ready: it has no pod", "demo-c is not ready: 3 partitions are behind"]);
    assert!(lines[3].starts_with("no operator has been working since 20"), "{shown}");
    assert!(lines[3].ends_with("(16 min ago): its Lease ops/annulus is no longer renewed"), "{shown}");
    assert!(lines[4].contains("kubectl --namespace ops describe pods"), "{shown}");
    assert!(lines[6].starts_with("The status below is stale."), "{shown}");
    assert_eq!(lines[7], "status: Running");
    assert_eq!(shown.matches("members are ready").count(), 1, "{shown}");
    let row = |name: &str| lines.iter().skip(8).find(|line| line.starts_with(name)).unwrap().to_string();
    assert!(row("demo-a").contains("yes") && row("demo-a").contains("62 %"), "{shown}");
    assert!(row("demo-b").contains("NO") && row("demo-c").contains("NO"), "{shown}");

    let (_, json, _) = fake.run(&["status", "-o", "json"]).await;
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!((&json["status"]["phase"], &json["checks"]["statusIsOld"]), (&json!("Running"), &json!(true)));
    assert_eq!(json["checks"]["operator"]["state"], "stopped");
    assert_eq!(json["checks"]["members"]["demo-b"], json!({"ready": false, "reason": "it has no pod"}));

    let (_, plan, _) = fake.run(&["plan"]).await;
    assert!(plan.contains("no operator has been working"), "{plan}");
}

#[tokio::test]
async fn a_working_operator_that_has_not_noticed_a_change_is_not_reported() {
    let fake = start(&broken(ago(3), Some(ago(40)))).await;
    let (code, shown, _) = fake.run(&["status"]).await;
    assert!(code == 0 && shown.starts_with("shop/demo: 2 of 4 members are ready\ndemo-b is not ready"), "{shown}");
    assert!(shown.contains("has not noticed") && !shown.contains("no operator"), "{shown}");
    // It holds its Lease, but it no longer checks this store.
    let fake = start(&broken(ago(3), Some(ago(650)))).await;
    let (_, shown, _) = fake.run(&["status"]).await;
    assert!(shown.contains("The operator last checked the store at ") && shown.contains("(10 min ago)"), "{shown}");
    assert!(shown.contains("The operator is working, but does not check this store"), "{shown}");
}

#[tokio::test]
async fn a_store_without_ready_members_is_unavailable_despite_its_status() {
    let cluster = broken(ago(1000), None);
    remove_pods(&cluster, &["demo-a", "demo-c", "demo-d"]);
    let fake = start(&cluster).await;
    let (code, shown, stderr) = fake.run(&["status"]).await;
    assert!(code == 4 && stderr.contains("no member is ready"), "{code} {stderr}");
    assert!(shown.starts_with("shop/demo: 0 of 4 members are ready"), "{shown}");
}

#[tokio::test]
async fn a_fault_that_the_operator_has_not_noticed_is_shown_once() {
    let fault = json!({"member": "0000000000000002", "name": "demo-b", "cause": "slow_disk", "message": "demo-b syncs in 0.4 s"});
    let status = json!({"ready": true, "faults": [fault]});
    let fake = Fake::intercepting(&with_stores(&["demo"]), move |request| {
        request.path.ends_with("/admin/v1/status").then(|| (200, status.clone()))
    })
    .await;
    let (code, shown, _) = fake.run(&["status"]).await;
    assert_eq!((code, shown.matches("\nslow_disk: demo-b syncs in 0.4 s\n").count()), (0, 1), "{shown}");
    let (_, json, _) = fake.run(&["status", "-o", "json"]).await;
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["checks"]["faults"], json!([fault]));
}

/// Serves ready members that give this reply to a request for the store's health.
async fn with_health(cluster: &Cluster, reply: (u16, Value)) -> Fake {
    Fake::intercepting(cluster, move |request| match request.path.rsplit_once("/proxy")?.1 {
        "/admin/v1/status" => Some((200, json!({"ready": true}))),
        "/v1/health" => Some(reply.clone()),
        _ => None,
    })
    .await
}

#[tokio::test]
async fn the_summary_of_the_store_does_not_contradict_a_condition() {
    let cluster = with_stores(&["demo"]);
    let health = json!({"verdict": "healthy", "summary": "All is well.", "findings": [], "unchecked": []});
    let fake = with_health(&cluster, (200, health)).await;
    let (_, shown, _) = fake.run(&["status"]).await;
    assert!(shown.contains("\nAll is well.\n"), "{shown}");
    let condition = json!({"type": "Degraded", "status": "True", "reason": "R", "message": "a pod is pending",
                           "lastTransitionTime": ago(5)});
    change_demo(&cluster, &json!({"status": {"conditions": [condition]}}));
    let (_, shown, _) = fake.run(&["status"]).await;
    assert!(shown.contains("degraded: a pod is pending") && !shown.contains("All is well."), "{shown}");
}

#[tokio::test]
async fn a_health_that_no_member_reports_is_not_checked() {
    let fake = with_health(&with_stores(&["demo"]), rejection(503, "no route to the pod")).await;
    let (code, shown, _) = fake.run(&["status"]).await;
    assert!(code == 0 && shown.contains("\nnot checked: the store's health: "), "{shown}");
}

#[tokio::test]
async fn a_check_that_is_forbidden_is_one_line() {
    let fake = Fake::intercepting(&with_stores(&["demo"]), |request| {
        (!request.path.starts_with("/apis/annulus.dev/")).then(|| rejection(403, "user u cannot list it"))
    })
    .await;
    let (code, shown, _) = fake.run(&["status"]).await;
    assert!(code == 0 && shown.starts_with("shop/demo: Running, 4 of 4 members are ready\n"), "{shown}");
    let unchecked: Vec<&str> = shown.lines().filter(|line| line.starts_with("not checked: ")).collect();
    assert_eq!(unchecked.len(), 3, "{shown}");
    assert!(unchecked[0].contains("whether an operator is working: forbidden: user u cannot list it"), "{shown}");
}

#[tokio::test]
async fn a_watch_without_a_terminal_writes_changes_and_not_every_check() {
    let (cluster, polls) = (with_stores(&["demo"]), AtomicUsize::new(0));
    let operated = cluster.clone();
    let fake = Fake::intercepting(&cluster, move |request| {
        if request.path.ends_with("/demo") {
            let phase = if polls.fetch_add(1, Ordering::Relaxed) < 3 { "Running" } else { "Scaling" };
            change_demo(&operated, &json!({"status": {"lastChecked": ago(0), "phase": phase}}));
        }
        None
    })
    .await;
    let mut command = fake.command(env!("CARGO_BIN_EXE_annulus").into(), &[]);
    command.args(["kube", "status", "demo", "--watch", "-o", "json"]).stdout(Stdio::piped());
    let mut watch = command.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    for phase in ["Running", "Scaling"] {
        let line = timeout(TIMEOUT, lines.next_line()).await.expect("timed out").unwrap().unwrap();
        let json: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(json["status"]["phase"], phase);
    }
}
