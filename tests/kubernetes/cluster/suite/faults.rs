//! Node faults: power loss, freeze, network partition, disk loss and permanent loss.

use std::time::{Duration, Instant};

use annulus_harness::skip;
use serde_json::{Value, json};

use crate::cluster::{Cluster, WAIT_LIMIT, condition, list, text};
use crate::kubernetes::schedulable_nodes;
use crate::load::Load;
use crate::nodes::{Fault, Nodes, PROGRAM};
use crate::reports::has_event;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const KEYS: usize = 2_000;
/// Time limit for a node to return, or for a member to be replaced with all its data.
const NODE_TIMEOUT: Duration = Duration::from_secs(240);

#[tokio::test]
async fn a_store_survives_node_faults() {
    let Some(scenario) = Scenario::begin("faults").await else { return };
    let list = scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    let count = schedulable_nodes(&list).len();
    let nodes = Nodes::of(&list).ok_or(format!("they are not kind nodes, and {PROGRAM} is not set"));
    let nodes = nodes.and_then(|nodes| if count >= 3 { Ok(nodes) } else { Err(format!("there are only {count}")) });
    let mut nodes = match nodes {
        Ok(nodes) => nodes,
        Err(why) => {
            skip(format!("can't inject faults into these nodes: {why}"));
            return scenario.end().await;
        }
    };
    let store = scenario.cluster("tough");
    store.create(3, &json!({})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    let load = Load::begin(&store, KEYS).await;

    let what = "a node lost its power and came back";
    survive_fault(&store, &load, &mut nodes, what, Fault::Kill).await;
    let what = "a node froze for longer than a lease";
    survive_fault(&store, &load, &mut nodes, what, Fault::Freeze).await;
    let what = "a node could not be reached";
    survive_fault(&store, &load, &mut nodes, what, Fault::Cut).await;
    lose_a_disk(&store, &load, &nodes).await;
    lose_a_node(&store, &load, &mut nodes).await;
    load.end().await;
    scenario.end().await;
}

/// Returns the name and node of a member that is not on the safe node.
async fn victim(store: &Cluster<'_>) -> (String, String) {
    let safe = store.scenario.kubernetes.safe_node();
    let pods = store.pods_now().await;
    let victim = pods.iter().find(|pod| pod.node != safe).expect("members are on different nodes");
    (victim.name.clone(), victim.node.clone())
}

fn member<'a>(resource: &'a Value, name: &str) -> &'a Value {
    list(resource, "/status/members").iter().find(|it| text(it, "/name") == name).unwrap_or(&Value::Null)
}

/// Injects a fault and then undoes it. The store must keep serving, and no member may be replaced.
async fn survive_fault(store: &Cluster<'_>, load: &Load<'_>, nodes: &mut Nodes, what: &str, fault: Fault) {
    let began = Instant::now();
    let names = store.names().await;
    let (name, node) = victim(store).await;
    nodes.act(fault, &node).await;
    // The state changes after several seconds without contact, which is longer than any lease.
    let is_unreachable = |resource: &Value| text(member(resource, &name), "/state") == "Unreachable";
    store.until(&format!("{name} is unreachable"), WAIT_LIMIT, is_unreachable).await;
    load.until_progress(100).await;
    nodes.act(fault.opposite(), &node).await;
    store.until_settled(3, NODE_TIMEOUT).await;
    assert_eq!(store.names().await, names, "no member may be replaced");
    store.scenario.log_elapsed(what, began);
    load.phase(what).await;
}

/// Restarts a member with an empty volume. It must rejoin with the same name and a new id.
async fn lose_a_disk(store: &Cluster<'_>, load: &Load<'_>, nodes: &Nodes) {
    let began = Instant::now();
    let (name, node) = victim(store).await;
    let resource = store.resource().await.expect("the resource can be read");
    let id = text(member(&resource, &name), "/id").to_owned();
    let scenario = store.scenario;
    if !empty_volumes(store, nodes, &[(name.clone(), node)]).await {
        return;
    }
    has_event(store, &[&name, "its volume was empty"]).await;
    store
        .until("the member has a new id", NODE_TIMEOUT, |resource| {
            let now = text(member(resource, &name), "/id");
            !now.is_empty() && now != id
        })
        .await;
    store.until_settled(3, NODE_TIMEOUT).await;
    scenario.log_elapsed("a member found its disk empty", began);
    load.phase("a member found its disk empty").await;
}

/// Removes a node permanently. Its member must be replaced.
async fn lose_a_node(store: &Cluster<'_>, load: &Load<'_>, nodes: &mut Nodes) {
    let began = Instant::now();
    let (name, node) = victim(store).await;
    let kubernetes = &store.scenario.kubernetes;
    let path = format!("/api/v1/nodes/{node}");
    let before = kubernetes.get(&path).await.expect("the node can be read");
    store.change(&json!({"replacement": {"afterSeconds": 10}})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    nodes.act(Fault::Kill, &node).await;
    kubernetes.kubectl(&["delete", "node", &node, "--wait=false"], "").await;
    until("the member is replaced", NODE_TIMEOUT, async || {
        let resource = store.resource().await?;
        let members = list(&resource, "/status/members");
        let is_listed = members.iter().any(|it| text(it, "/name") == name);
        ensure(!is_listed && members.len() == 3, || format!("{members:#?}"))
    })
    .await;
    store.until_settled(3, NODE_TIMEOUT).await;
    store.scenario.log_elapsed("a member whose node is gone was replaced", began);
    load.phase("a member whose node is gone was replaced").await;

    // Later tests need the node. If it registered itself, it would get another range for its pods than its network plugin uses.
    let spec = &before["spec"];
    let restored = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": node, "labels": before["metadata"]["labels"]},
        "spec": {"podCIDR": spec["podCIDR"], "podCIDRs": spec["podCIDRs"], "providerID": spec["providerID"]},
    });
    kubernetes.kubectl(&["create", "-f", "-"], &restored.to_string()).await;
    nodes.act(Fault::Start, &node).await;
    until("the node is back", NODE_TIMEOUT, async || {
        let now = kubernetes.get(&path).await?;
        ensure(condition(&now, "Ready").0 == "True", || now["status"].to_string())
    })
    .await;
}

/// Restarts these members, each given with its node, with empty volumes. Returns false if this cluster does not allow it.
pub(crate) async fn empty_volumes(cluster: &Cluster<'_>, nodes: &Nodes, members: &[(String, String)]) -> bool {
    let scenario = cluster.scenario;
    let mut folders = Vec::new();
    for (name, _) in members {
        let claim = scenario.get(&format!("persistentvolumeclaims/{name}")).await.expect("the claim can be read");
        let volume = format!("/api/v1/persistentvolumes/{}", text(&claim, "/spec/volumeName"));
        let volume = scenario.kubernetes.get(&volume).await.expect("the volume can be read");
        folders.push([text(&volume, "/spec/hostPath/path"), text(&volume, "/spec/local/path")].concat());
    }
    if folders.iter().any(String::is_empty) {
        skip("can't empty volumes of this storage class, because they are not directories on a node");
        return false;
    }
    // No pod may write to a volume while it is emptied.
    cluster.change(&json!({"paused": true})).await;
    cluster.until("it is paused", WAIT_LIMIT, |resource| text(resource, "/status/phase") == "Paused").await;
    for ((name, node), folder) in members.iter().zip(folders) {
        let args = ["delete", "pod", name, "--wait=false", "--namespace", &scenario.namespace];
        scenario.kubernetes.kubectl(&args, "").await;
        let path = format!("/api/v1/namespaces/{}/pods/{name}", scenario.namespace);
        until("the pod is deleted", WAIT_LIMIT, async || scenario.kubernetes.is_gone(&path).await).await;
        nodes.empty(node, &folder).await;
    }
    cluster.change(&json!({"paused": false})).await;
    true
}
