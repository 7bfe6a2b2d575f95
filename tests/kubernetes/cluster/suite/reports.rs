//! `kubectl annulus status` and the events name the cause of a fault within a minute.

use std::process::Stdio;
use std::time::{Duration, Instant};

use annulus_harness::{annulus, skip};
use serde_json::{Value, json};

use crate::cluster::{Cluster, IMAGE, WAIT_LIMIT, condition, list, text};
use crate::kubernetes::{SYSTEM, schedulable_nodes};
use crate::nodes::{Fault, Nodes, local_volume};
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const EXPLAINED_WITHIN: Duration = Duration::from_secs(60);
/// Time limit for an inactive operator to take over after the active operator's node is lost.
const TAKEOVER: Duration = Duration::from_secs(15);
/// Time limit for a node to return.
const NODE_TIMEOUT: Duration = Duration::from_secs(240);

#[tokio::test]
async fn status_and_events_name_the_cause() {
    let Some(scenario) = Scenario::begin("reports").await else { return };
    let store = scenario.cluster("store");
    store.create(3, &json!({})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    shows(&store, &["3 of 3 members are ready"]).await;

    store.change(&json!({"image": "registry.invalid/annulus/node:none", "imagePullPolicy": "IfNotPresent"})).await;
    explains(&store, "a wrong image", &["can't pull its image", "registry.invalid/annulus/node:none"]).await;
    store.change(&json!({"image": IMAGE, "imagePullPolicy": "Never"})).await;
    store.until_settled(3, WAIT_LIMIT).await;

    store.change(&json!({"settings": {"logLevel": "info,,=loud"}})).await;
    explains(&store, "an invalid log level", &["`info,,=loud` is not a level", "correct spec.settings"]).await;
    store.change(&json!({"settings": {"logLevel": null}})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    store.delete().await;

    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "small"},
        "spec": {"hard": {"persistentvolumeclaims": "1"}},
    });
    scenario.create(&quota).await;
    let poor = scenario.cluster("poor");
    poor.create(3, &json!({})).await;
    explains(&poor, "a quota that is too small", &["exceeded quota: small"]).await;
    scenario.kubernetes.kubectl(&["delete", "resourcequota", "small", "--namespace", &scenario.namespace], "").await;
    poor.until_settled(3, WAIT_LIMIT).await;
    poor.delete().await;

    fill_a_volume(&scenario).await;
    scenario.end().await;
}

/// Runs `kubectl annulus` and returns its output, ignoring the exit status.
pub(crate) async fn plugin(cluster: &Cluster<'_>, args: &[&str]) -> String {
    let mut command = tokio::process::Command::from(annulus());
    command
        .arg("kube")
        .args(args)
        .args([&cluster.name, "--namespace", &cluster.scenario.namespace])
        .stdin(Stdio::null());
    let output = command.output().await.expect("the command line runs");
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Returns the messages of all events about a cluster.
async fn notes(cluster: &Cluster<'_>) -> Result<Vec<String>, String> {
    let events = cluster.scenario.get("events").await?;
    let is_about = |event: &&Value| text(event, "/involvedObject/name") == cluster.name;
    Ok(list(&events, "/items").iter().filter(is_about).map(|event| text(event, "/message").to_owned()).collect())
}

/// Waits until the status has all parts of an explanation.
pub(crate) async fn shows(cluster: &Cluster<'_>, parts: &[&str]) {
    until(&format!("the status has {parts:?}"), EXPLAINED_WITHIN, async || {
        let screen = plugin(cluster, &["status"]).await;
        ensure(parts.iter().all(|part| screen.contains(part)), || screen.clone())
    })
    .await;
}

/// Waits until one event has all parts of an explanation.
pub(crate) async fn has_event(cluster: &Cluster<'_>, parts: &[&str]) {
    until(&format!("an event has {parts:?}"), EXPLAINED_WITHIN, async || {
        let notes = notes(cluster).await?;
        ensure(notes.iter().any(|note| parts.iter().all(|part| note.contains(part))), || notes.join("\n"))
    })
    .await;
}

/// Waits until both the status and an event have an explanation.
pub(crate) async fn explains(cluster: &Cluster<'_>, what: &str, parts: &[&str]) {
    let began = Instant::now();
    tokio::join!(shows(cluster, parts), has_event(cluster, parts));
    cluster.scenario.log_elapsed(&format!("{what} was explained"), began);
}

/// Fills an 80 MB tmpfs volume that has no storage class.
async fn fill_a_volume(scenario: &Scenario) {
    let list = scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    let Some((nodes, node)) = Nodes::of(&list).zip(schedulable_nodes(&list).first().cloned()) else {
        return skip("nothing can be mounted on these nodes");
    };
    let (node, folder) = (text(&node, "/metadata/name").to_owned(), "/var/lib/annulus-e2e-small");
    nodes.mount(&node, folder, "80m").await;
    let volume = local_volume("annulus-e2e-small", &node, folder, "80M", "");
    let small = scenario.cluster("small");
    let storage = json!({"storage": {"size": "64Mi", "storageClassName": "-"}, "partitions": 1});
    small.create(1, &storage).await;
    explains(&small, "a missing volume", &["no PersistentVolume fits it"]).await;
    scenario.kubernetes.kubectl(&["create", "-f", "-"], &volume.to_string()).await;
    small.until_settled(1, WAIT_LIMIT).await;
    let value = "x".repeat(500_000);
    let (pod, mut key) = (small.pods_now().await.remove(0).name, 0);
    until("the disk is nearly full", WAIT_LIMIT, async || {
        for _ in 0..10 {
            key += 1;
            small.request(http::Method::PUT, &pod, &format!("/v1/kv/{key}"), &value).await?;
        }
        let resource = small.resource().await?;
        ensure(condition(&resource, "DiskPressure").0 == "True", || condition(&resource, "DiskPressure").2.to_owned())
    })
    .await;
    explains(&small, "a disk that is nearly full", &["% full", "raise spec.storage.size or delete keys"]).await;
    small.delete().await;
    scenario.kubernetes.kubectl(&["delete", "persistentvolume", "annulus-e2e-small", "--wait=false"], "").await;
}

#[tokio::test]
async fn an_inactive_operator_takes_over_and_reports_the_lost_node() {
    let Some(scenario) = Scenario::begin("takeover").await else { return };
    let found = scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    let Some(mut nodes) = Nodes::of(&found).filter(|_| schedulable_nodes(&found).len() >= 3) else {
        skip("this test needs three nodes that support fault injection");
        return scenario.end().await;
    };
    // Run two operator pods on the same nodes as the members.
    let on_workers = ["--set", "replicas=2", "--set-json", "nodeSelector={}", "--set-json", "tolerations=[]"];
    scenario.kubernetes.install(&on_workers).await;
    let store = scenario.cluster("store");
    store.create(3, &json!({})).await;
    store.until_settled(3, WAIT_LIMIT).await;

    let (leader, node) = until("an operator leads", WAIT_LIMIT, async || leader(&scenario).await).await;
    let resource = store.resource().await.expect("the resource can be read");
    let members = list(&resource, "/status/members");
    let lost =
        members.iter().find(|member| text(member, "/node") == node).map(|member| text(member, "/name").to_owned());
    let lost = lost.expect("each node has a member");
    nodes.act(Fault::Kill, &node).await;
    let began = Instant::now();
    until("another operator leads", TAKEOVER * 2, async || {
        let now = self::leader(&scenario).await?;
        ensure(now.0 != leader, || format!("{} still leads", now.0))
    })
    .await;
    let took = began.elapsed();
    scenario.log_elapsed("another operator led after its node was lost", began);
    assert!(took <= TAKEOVER, "it took {took:.1?}");
    explains(&store, "a lost node", &[&lost, &format!("check node {node} ")]).await;
    store
        .until("Kubernetes notices it", WAIT_LIMIT, |resource| text(resource, "/status/plan/gate") == "NodeDown")
        .await;
    explains(&store, "a node that is down", &[&lost, &format!("on node {node}, which is down")]).await;
    nodes.act(Fault::Start, &node).await;
    store.until_settled(3, NODE_TIMEOUT).await;
    scenario.kubernetes.install(&[]).await;
    scenario.end().await;
}

/// The operator that holds the lease, and its node.
async fn leader(scenario: &Scenario) -> Result<(String, String), String> {
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/{SYSTEM}/leases/annulus-operator");
    let lease = scenario.kubernetes.get(&path).await?;
    let holder = text(&lease, "/spec/holderIdentity").to_owned();
    let pod = scenario.kubernetes.get(&format!("/api/v1/namespaces/{SYSTEM}/pods/{holder}")).await?;
    Ok((holder, text(&pod, "/spec/nodeName").to_owned()))
}
