//! A cut link and a frozen file system, while applications keep a lease and a watch: one through the Service, and one with a sidecar.
//!
//! The store has one partition, and each fault affects its leader. So no request can avoid the fault by chance.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annulus_harness::{print_note, skip};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Pod, WAIT_LIMIT, condition, list, number, text};
use crate::command::CommandError;
use crate::keyspaces::Team;
use crate::kubernetes::schedulable_nodes;
use crate::load::Load;
use crate::nodes::{Nodes, local_volume};
use crate::partial_faults::{CutLink, Disk};
use crate::reports::has_event;
use crate::scenario::Scenario;
use crate::wait::until;

/// Name of the storage class, and the prefix of its volumes.
const CLASS: &str = "annulus-e2e-freezing";
/// Three members and a replacement.
const VOLUMES: usize = 4;
const LEASE_SECONDS: u32 = 10;
const REPLACE_AFTER_SECONDS: u32 = 30;
/// Longer than the leases of the applications, and than the time until a replacement.
const FAULT_TIME: Duration = Duration::from_secs(40);
/// Includes two minutes for the pod that can't stop.
const REPLACEMENT_LIMIT: Duration = Duration::from_secs(300);

#[tokio::test]
async fn leases_and_watches_survive_a_cut_link_and_a_frozen_file_system() {
    let Some(mut scenario) = Scenario::begin("slow").await else { return };
    let nodes = scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    if !Nodes::of(&nodes).is_some_and(|nodes| nodes.are_containers()) {
        skip("can't freeze a file system: the nodes are not kind nodes");
        return scenario.end().await;
    }
    remove_volumes(&scenario).await;
    let disks = match create_volumes(&scenario, &schedulable_nodes(&nodes)).await {
        Ok(disks) => disks,
        Err(error) => {
            remove_volumes(&scenario).await;
            skip(format!("can't mount a loop device: {error}"));
            return scenario.end().await;
        }
    };
    let namespaces = [scenario.add_namespace("a").await, scenario.add_namespace("b").await];
    let store = scenario.cluster("demo");
    let replacement = json!({"afterSeconds": REPLACE_AFTER_SECONDS});
    let spec =
        json!({"partitions": 1, "storage": {"storageClassName": CLASS}, "replacement": replacement, "resources": null});
    let teams = Team::start(&store, &namespaces, &spec, LEASE_SECONDS).await;
    let load = Load::begin(&store, 100).await;

    cut_a_link(&store, &teams).await;
    load.phase("a link was cut").await;
    freeze_a_disk(&store, &teams, &disks).await;
    load.phase("a file system was frozen").await;
    load.end().await;

    drop(disks);
    store.delete().await;
    remove_volumes(&scenario).await;
    scenario.end().await;
}

/// Returns the disks by the names of their volumes.
async fn create_volumes(scenario: &Scenario, nodes: &[Value]) -> Result<BTreeMap<String, Disk>, CommandError> {
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": CLASS},
        "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer",
    });
    scenario.create(&class).await;
    let mut disks = BTreeMap::new();
    for (name, node) in volume_names().into_iter().zip(nodes.iter().cycle()) {
        let node = text(node, "/metadata/name");
        let disk = Disk::create(node).await?;
        scenario.create(&local_volume(&name, node, &disk.folder, "128Mi", CLASS)).await;
        disks.insert(name, disk);
    }
    Ok(disks)
}

fn volume_names() -> Vec<String> {
    (0..VOLUMES).map(|number| format!("{CLASS}-{number}")).collect()
}

async fn remove_volumes(scenario: &Scenario) {
    let (mut args, names) =
        (vec!["delete", "--ignore-not-found", "storageclass,persistentvolume", CLASS], volume_names());
    args.extend(names.iter().map(String::as_str));
    scenario.kubernetes.kubectl(&args, "").await;
}

/// Returns the pods of the settled store, with the leader first.
async fn leader_first(store: &Cluster<'_>) -> Vec<Pod> {
    store.until_settled(3, WAIT_LIMIT).await;
    let leader = until("the partition has a leader", WAIT_LIMIT, async || {
        let resource = store.resource().await?;
        let leader = list(&resource, "/status/members").iter().find(|member| number(member, "/leaders") == 1);
        leader.map(|member| text(member, "/name").to_owned()).ok_or_else(|| resource["status"].to_string())
    })
    .await;
    let mut pods = store.pods_now().await;
    pods.sort_by_key(|pod| pod.name != leader);
    pods
}

async fn cut_a_link(store: &Cluster<'_>, teams: &[Team<'_>]) {
    let (pods, volumes) = (leader_first(store).await, store.volumes().await.expect("claims are listed"));
    let ip = async |pod: &Pod| {
        let pod = store.scenario.get(&format!("pods/{}", pod.name)).await.expect("the pod can be read");
        assert_eq!(text(&pod, "/status/qosClass"), "Burstable", "a new store has default requests");
        text(&pod, "/status/podIP").to_owned()
    };
    let link = CutLink::create(&pods[0].node, [ip(&pods[0]).await, ip(&pods[1]).await]).await.expect("the link is cut");
    tokio::join!(until_reported(store, "LinkDown", &pods[..2]), keep_working(teams, "a cut link"));
    assert_eq!(store.volumes().await, Ok(volumes), "no replacement may start");
    drop(link);
    store.until_settled(3, WAIT_LIMIT).await;
    assert_not_restarted(store, &pods).await;
}

async fn freeze_a_disk(store: &Cluster<'_>, teams: &[Team<'_>], disks: &BTreeMap<String, Disk>) {
    let pods = leader_first(store).await;
    let (name, began) = (&pods[0].name, Instant::now());
    let claim = store.scenario.get(&format!("persistentvolumeclaims/{name}")).await.expect("the claim can be read");
    disks[text(&claim, "/spec/volumeName")].freeze().await.expect("the file system is frozen");
    tokio::join!(until_reported(store, "HungDisk", &pods[..1]), keep_working(teams, "a frozen file system"));
    let is_gone = |resource: &Value| list(resource, "/status/members").iter().all(|it| text(it, "/name") != name);
    store.until(&format!("{name} is replaced"), REPLACEMENT_LIMIT, is_gone).await;
    store.until_settled(3, WAIT_LIMIT).await;
    store.scenario.log_elapsed("the member with the frozen file system was replaced", began);
    assert_not_restarted(store, &pods[1..]).await;
    assert_working(teams, "the replacement").await;
}

/// Waits until the status, a condition and an event name a fault and its members.
async fn until_reported(store: &Cluster<'_>, reason: &str, pods: &[Pod]) {
    let message = |resource: &Value| {
        let faults = list(resource, "/status/members").iter().flat_map(|member| list(member, "/faults"));
        let mut messages = faults.filter(|fault| text(fault, "/reason") == reason).map(|fault| text(fault, "/message"));
        let message = messages.find(|message| pods.iter().all(|pod| message.contains(&pod.name)))?;
        condition(resource, "Degraded").2.contains(message).then(|| message.to_owned())
    };
    let resource = store.until(&format!("it reports {reason}"), WAIT_LIMIT, |it| message(it).is_some()).await;
    has_event(store, &[&message(&resource).expect("it was found above")]).await;
}

async fn keep_working(teams: &[Team<'_>], fault: &str) {
    let began = Instant::now();
    while began.elapsed() < FAULT_TIME {
        assert_working(teams, fault).await;
    }
    print_note(format!("during {fault}: {}", json!(assert_working(teams, fault).await)));
}

/// Checks that the watches get new events without a gap, and that no lease was lost. Returns the counts of the applications.
async fn assert_working(teams: &[Team<'_>], after: &str) -> Vec<Value> {
    let mut counts = Vec::new();
    for team in teams {
        let seen = team.until_working(after).await;
        assert_eq!([&seen["lost_leases"], &seen["compactions"]], [0, 0], "after {after}: {seen}");
        counts.push(seen);
    }
    counts
}

async fn assert_not_restarted(store: &Cluster<'_>, pods: &[Pod]) {
    let now = store.pods_now().await;
    for pod in pods {
        assert!(
            now.iter().any(|it| it.uid == pod.uid && it.restarts == pod.restarts),
            "{} has restarted: {now:?}",
            pod.name
        );
    }
}
