//! Hung disks, slow members and links that are down: the status and events, replacements, and restarts.

use annulus_client::MemberId;
use annulus_crds::annotations;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::damage::{condition, gate, notes, rounds};
use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};

const AFTER_SECONDS: usize = 20;

/// Returns a settled store, and the names of its members.
async fn settled(replicas: u32) -> (Scene, Vec<String>) {
    let spec = json!({"replicas": replicas, "partitions": 4, "replacement": {"afterSeconds": AFTER_SECONDS}});
    let mut scene = Scene::new(1, spec);
    scene.settle(100).await;
    rounds(&mut scene, 2).await;
    let names = claims(&scene);
    (scene, names)
}

fn claims(scene: &Scene) -> Vec<String> {
    scene.claims().iter().map(ResourceExt::name_any).collect()
}

fn id(scene: &Scene, name: &str) -> MemberId {
    scene.nodes.process(name).unwrap().0
}

fn fault(scene: &Scene, name: &str, cause: &str) -> Value {
    json!({"member": id(scene, name).to_string(), "name": name, "cause": cause, "message": format!("{name} has {cause}")})
}

fn hang(scene: &Scene, name: &str) {
    let id = id(scene, name);
    scene.nodes.add_fault(fault(scene, name, "hung_disk"));
    scene.nodes.with_store(|store| store.hung.insert(id));
}

fn cut(scene: &Scene, one: &str, other: &str) {
    let mut link = fault(scene, one, "link_down");
    link["other_member"] = json!(id(scene, other).to_string());
    link["message"] = json!(format!("no link between {one} and {other}"));
    scene.nodes.add_fault(link);
}

fn lose_reports(scene: &Scene, name: &str) {
    let id = id(scene, name);
    scene.nodes.with_store(|store| store.unheard.insert(id));
}

fn close_admin_port(scene: &Scene, name: &str) {
    scene.nodes.set_integrity(name, json!("no response"));
}

/// Like the liveness probe. No new process can open the disk.
fn kill_hung(scene: &Scene, name: &str) {
    let id = id(scene, name);
    scene.nodes.end_faults();
    scene.nodes.with_store(|store| store.hung.insert(id));
    lose_reports(scene, name);
    close_admin_port(scene, name);
}

fn budget(scene: &Scene) -> Value {
    json!(scene.cluster.get::<PodDisruptionBudget>(NAMESPACE, NAME).unwrap().spec)
}

#[tokio::test]
async fn a_slow_member_is_reported_once_and_is_not_replaced() {
    let (mut scene, names) = settled(3).await;
    let (pods, healthy_budget) = (scene.pod_uids(), budget(&scene));
    for (cause, reason) in
        [("slow_disk", "SlowDisk"), ("slow_reads", "SlowReads"), ("slow_rounds", "SlowRounds"), ("newer", "OtherFault")]
    {
        scene.nodes.add_fault(fault(&scene, &names[1], cause));
        rounds(&mut scene, 2).await;
        let (state, message) = condition(&scene, "Degraded");
        assert_eq!(state, format!("True {reason}"));
        assert!(message.starts_with(&format!("{} has {cause} for 1 s", names[1])), "{message}");
        scene.cluster.take_writes();
        rounds(&mut scene, AFTER_SECONDS + 5).await;
        assert_eq!(scene.cluster.take_writes().len(), 0, "a new measurement changes nothing");
        assert_eq!(notes(&scene, reason), [message]);
        assert_eq!((&scene.pod_uids(), &budget(&scene)), (&pods, &healthy_budget));
        scene.nodes.end_faults();
    }
    let mut probation = fault(&scene, &names[1], "hung_disk");
    probation["probation_ms"] = json!(60_000);
    scene.nodes.add_fault(probation);
    rounds(&mut scene, AFTER_SECONDS + 5).await;
    assert_eq!((&*condition(&scene, "Degraded").0, scene.pod_uids()), ("False AllWell", pods));
    assert_eq!((notes(&scene, "FaultEnded").len(), notes(&scene, "MemberInTrouble").len()), (4, 0));
}

#[tokio::test]
async fn a_member_that_is_not_ready_because_of_pauses_is_neither_restarted_nor_replaced() {
    let (mut scene, names) = settled(3).await;
    let pods = scene.pod_uids();
    scene.nodes.add_fault(fault(&scene, &names[1], "pauses"));
    rounds(&mut scene, 3 * AFTER_SECONDS).await;
    let (state, message) = condition(&scene, "Degraded");
    assert!(state == "True Pauses" && message.contains(&format!("not ready: {}", names[1])), "{state}: {message}");
    assert_eq!((scene.pod_uids(), claims(&scene)), (pods, names));
}

#[tokio::test]
async fn a_member_whose_disk_stays_hung_is_replaced_although_its_pod_never_stops() {
    for responds in [true, false] {
        let (mut scene, names) = settled(3).await;
        let pods = scene.pod_uids();
        hang(&scene, &names[0]);
        scene.cluster.hold_pod(&names[0], true);
        if !responds {
            close_admin_port(&scene, &names[0]);
        }
        rounds(&mut scene, AFTER_SECONDS - 1).await;
        let (state, message) = condition(&scene, "Degraded");
        assert!(state == "True HungDisk" && message.contains(&names[0]), "{state}: {message}");
        assert_eq!((&*gate(&scene), &*condition(&scene, "QuorumAtRisk").0), ("HungDisk", "True NoneToSpare"));
        assert!(scene.status().members[0].replace_at.is_some());
        assert_eq!((claims(&scene), notes(&scene, "HungDisk").len()), (names.clone(), 1));
        scene.until("the pod is deleted", |scene| gate(scene) == "PodsStopping").await;
        scene.skip(50).await;
        assert_eq!(gate(&scene), "PodsStopping", "the pod gets its grace period");
        scene.skip(70).await;
        scene.settle(20).await;
        assert!(claims(&scene).len() == 3 && !claims(&scene).contains(&names[0]));
        assert!(pods[1..].iter().all(|uid| scene.pod_uids().contains(uid)), "a healthy member has restarted");
    }
}

#[tokio::test]
async fn the_disk_of_a_killed_member_counts_as_hung_until_the_member_is_back() {
    let (mut scene, names) = settled(3).await;
    hang(&scene, &names[0]);
    rounds(&mut scene, 3).await;
    kill_hung(&scene, &names[0]);
    rounds(&mut scene, AFTER_SECONDS / 2).await;
    assert_eq!((&*condition(&scene, "Degraded").0, notes(&scene, "FaultEnded").len()), ("True HungDisk", 0));
    scene.nodes.end_faults();
    rounds(&mut scene, 2 * AFTER_SECONDS).await;
    assert_eq!((claims(&scene), notes(&scene, "FaultEnded").len()), (names, 1));
}

#[tokio::test]
async fn an_earlier_hung_disk_is_forgotten_if_the_pod_has_another_error() {
    let (mut scene, names) = settled(3).await;
    hang(&scene, &names[0]);
    rounds(&mut scene, 3).await;
    kill_hung(&scene, &names[0]);
    rounds(&mut scene, 2).await;
    assert_eq!(scene.status().members[0].faults.len(), 1);
    scene.cluster.set_image("missing:1", false);
    let mut containers = scene.cluster.get::<Pod>(NAMESPACE, &names[0]).unwrap().spec.unwrap().containers;
    containers[0].image = Some("missing:1".to_owned());
    scene.cluster.patch::<Pod>(NAMESPACE, &names[0], &json!({"spec": {"containers": containers}})).unwrap();
    rounds(&mut scene, 2).await;
    assert_eq!(scene.status().members[0].faults.len(), 0);
}

#[tokio::test]
async fn a_disk_that_works_between_two_rounds_is_not_replaced() {
    let (mut scene, names) = settled(3).await;
    for _ in 0..2 {
        hang(&scene, &names[0]);
        rounds(&mut scene, AFTER_SECONDS - 2).await;
        scene.nodes.end_faults();
    }
    assert_eq!(claims(&scene), names);
}

#[tokio::test]
async fn no_member_is_replaced_if_most_disks_hang_or_replacements_are_off() {
    for (hung, has_leader, expected) in
        [(1, true, "ReplacementBudget"), (2, true, "MassFailure"), (3, false, "HungDisk")]
    {
        let (mut scene, names) = settled(3).await;
        scene.change(json!({"replacement": {"maxConcurrent": hung - 1}}));
        names[..hung].iter().for_each(|name| hang(&scene, name));
        if has_leader {
            scene.nodes.with_store(|store| store.hung.clear());
        }
        rounds(&mut scene, AFTER_SECONDS + 5).await;
        assert_eq!((&*gate(&scene), claims(&scene)), (expected, names));
        assert_eq!(condition(&scene, "Available").0.starts_with("True"), hung == 1);
        assert!(scene.status().members.iter().all(|member| member.replace_at.is_none()));
    }
}

#[tokio::test]
async fn a_member_without_a_link_to_the_map_leader_is_not_replaced() {
    let (mut scene, names) = settled(3).await;
    // Members of older releases report no faults.
    lose_reports(&scene, &names[0]);
    rounds(&mut scene, AFTER_SECONDS + 5).await;
    assert_eq!(claims(&scene), names);
    scene.cluster.delete::<Pod>(NAMESPACE, &names[0]).unwrap();
    rounds(&mut scene, AFTER_SECONDS).await;
    assert_eq!(scene.status().last_ordinal, 3, "its restart has started a replacement");
    cut(&scene, &names[1], &names[0]);
    close_admin_port(&scene, &names[0]);
    rounds(&mut scene, AFTER_SECONDS + 5).await;
    let (state, message) = condition(&scene, "Degraded");
    assert!(state == "True LinkDown" && message.contains(&names[0]) && message.contains(&names[1]), "{message}");
    assert_eq!(scene.status().members[0].faults[0].other_member, names[1]);
    assert_eq!((claims(&scene), notes(&scene, "LinkDown")), (names, vec![message]));
}

#[tokio::test]
async fn the_member_between_the_ends_of_a_cut_link_is_neither_restarted_nor_evicted() {
    let (mut scene, names) = settled(3).await;
    let (pods, healthy_budget) = (scene.pod_uids(), budget(&scene));
    cut(&scene, &names[1], &names[2]);
    rounds(&mut scene, 2).await;
    assert_ne!(budget(&scene), healthy_budget);
    scene.annotate(annotations::RESTARTED_AT, "now");
    rounds(&mut scene, 40).await;
    let kept = Vec::from_iter(pods.iter().map(|uid| scene.pod_uids().contains(uid)));
    assert_eq!((&*gate(&scene), kept), ("LinkDown", vec![true, false, false]));
    scene.nodes.end_faults();
    scene.settle(40).await;
    assert!(!scene.pod_uids().contains(&pods[0]));
}

#[tokio::test]
async fn a_rollout_starts_with_a_slow_member_and_waits_for_the_replacement_of_a_hung_one() {
    for (hung, is_killed) in [(0, false), (2, false), (2, true)] {
        let (mut scene, names) = settled(3).await;
        let old = scene.pod_uids();
        scene.nodes.add_fault(fault(&scene, &names[2], "slow_disk"));
        scene.annotate(annotations::RESTARTED_AT, "now");
        let has_restarted = |scene: &Scene| {
            scene.pods().len() == 3 && scene.pod_uids()[2] != old[2] && scene.nodes.process(&names[2]).is_some()
        };
        // The next member must not restart before the disk hangs.
        scene.nodes.set_unsettled(Some(&names[2]));
        scene.until("the slow member has restarted", has_restarted).await;
        let pods = scene.pod_uids();
        assert_eq!(pods[..2], old[..2]);
        scene.nodes.set_unsettled(None);
        hang(&scene, &names[hung]);
        rounds(&mut scene, 3).await;
        if is_killed {
            kill_hung(&scene, &names[hung]);
        }
        rounds(&mut scene, AFTER_SECONDS - 4).await;
        assert_eq!((&*gate(&scene), scene.pod_uids()), ("HungDisk", pods));
        scene.settle(150).await;
        assert!(!claims(&scene).contains(&names[hung]));
    }
}

#[tokio::test]
async fn a_step_goes_to_healthy_members_first_and_its_failure_is_an_event() {
    let (mut scene, names) = settled(5).await;
    hang(&scene, &names[0]);
    lose_reports(&scene, &names[1]);
    scene.nodes.add_fault(fault(&scene, &names[2], "slow_reads"));
    scene.nodes.lose_lists(true);
    scene.until("the step fails", |scene| scene.status().phase == "Failing").await;
    scene.skip(1).await;
    let address = |place: usize| {
        let pod = scene.cluster.get::<Pod>(NAMESPACE, &names[place]).unwrap();
        format!("{}:7071", pod.status.unwrap().pod_ip.unwrap())
    };
    assert_eq!(
        Vec::from_iter(scene.nodes.list_addresses().into_iter().map(|it| it.admin)),
        [3, 4, 2, 1, 0].map(address)
    );
    let notes = notes(&scene, "StepFailed");
    assert!(notes.len() == 1 && notes[0].contains("no response") && notes[0].contains(&names[0]), "{notes:?}");
}

#[tokio::test]
async fn the_phase_is_degraded_only_together_with_the_condition() {
    let (mut scene, names) = settled(3).await;
    // A new pod would count as restarting.
    scene.skip(120).await;
    scene.nodes.set_unsettled(Some(&names[0]));
    lose_reports(&scene, &names[0]);
    for _ in 0..AFTER_SECONDS {
        rounds(&mut scene, 1).await;
        let is_degraded = condition(&scene, "Degraded").0.starts_with("True");
        assert!(is_degraded || scene.status().phase != "Degraded", "{:?}", scene.status());
    }
    let (degraded, message) = condition(&scene, "Degraded");
    assert_eq!((&*scene.status().phase, &*degraded), ("Degraded", "True MemberNotReady"), "{message}");
}

#[tokio::test]
async fn the_condition_healthy_repeats_the_findings_and_follows_their_figures_once_per_minute() {
    let (mut scene, _) = settled(3).await;
    assert_eq!(condition(&scene, "Healthy").0, "Unknown Unknown");
    let report = |scene: &Scene, message: &str| {
        let finding = json!({"kind": "keyspace-quota", "severity": "warning", "message": message});
        let health = json!({"verdict": "warning", "summary": message, "findings": [finding], "unchecked": []});
        scene.nodes.set_health(Some(serde_json::from_value(health).unwrap()));
    };
    for (reported, count, shown) in
        [("a 80 %", 1, "a 80 %"), ("a 81 %", 2, "a 80 %"), ("a 82 %", 60, "a 82 %"), ("b 82 %", 1, "b 82 %")]
    {
        report(&scene, reported);
        rounds(&mut scene, count).await;
        assert_eq!(condition(&scene, "Healthy"), ("False KeyspaceQuota".to_owned(), shown.to_owned()));
    }
    assert_eq!(scene.status().phase, "Running");
}
