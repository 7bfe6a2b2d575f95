//! Members that report damage: the status, events and metrics, and the steps that wait for a repair.

use annulus_crds::annotations;
use annulus_crds::integrity::CONDITION;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};

/// Returns a settled store, and the names of its members.
async fn settled(replicas: u32) -> (Scene, Vec<String>) {
    let mut scene = Scene::new(1, json!({"replicas": replicas, "partitions": 8}));
    scene.settle(100).await;
    let names: Vec<String> = scene.pods().iter().map(ResourceExt::name_any).collect();
    names.iter().for_each(|name| report(&scene, name, &json!({})));
    rounds(&mut scene, 2).await;
    (scene, names)
}

/// Sets the integrity of a member. `fields` replace those of an integrity without findings.
fn report(scene: &Scene, member: &str, fields: &Value) {
    let mut integrity = json!({"checked_ms": 5000, "damaged": 0, "damage": [], "disputed": []});
    integrity.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    scene.nodes.set_integrity(member, integrity);
}

fn damage(partitions: &[u32], found_s: i64, repaired: bool) -> Value {
    let entry = |it| json!({"partition": it, "reason": "bad page", "found_ms": found_s * 1000, "repaired": repaired});
    json!({"damaged": if repaired { 0 } else { partitions.len() }, "damage": Vec::from_iter(partitions.iter().map(entry))})
}

pub async fn rounds(scene: &mut Scene, count: usize) {
    for _ in 0..count {
        scene.round().await.unwrap().unwrap();
    }
}

/// Returns the status and the reason of a condition, and its message.
pub fn condition(scene: &Scene, kind: &str) -> (String, String) {
    let condition = scene.status().conditions.into_iter().find(|it| it.type_ == kind).unwrap();
    (format!("{} {}", condition.status, condition.reason), condition.message)
}

pub fn notes(scene: &Scene, reason: &str) -> Vec<String> {
    let events = scene.cluster.list::<Event>(Some(NAMESPACE)).into_iter();
    events.filter(|event| event.reason.as_deref() == Some(reason)).filter_map(|event| event.note).collect()
}

pub fn gate(scene: &Scene) -> String {
    scene.status().plan.unwrap_or_default().gate
}

#[tokio::test]
async fn damage_and_its_repair_are_reported_once_and_forgotten_after_a_day() {
    let (mut scene, names) = settled(3).await;
    assert_eq!(condition(&scene, CONDITION).0, "True NoDamage");
    assert_eq!(scene.status().integrity.unwrap().last_complete_check.unwrap(), "1970-01-01T00:00:05Z");
    let (found_s, place) = (scene.cluster.now_seconds(), format!("{} in partitions 3, 5", names[1]));
    report(&scene, &names[1], &damage(&[5, 3], found_s, false));
    rounds(&mut scene, 5).await;
    let (state, message) = condition(&scene, CONDITION);
    assert!(state == "False Damaged" && message.contains(&place) && message.contains("1970-01-01T"), "{message}");
    assert_eq!(condition(&scene, "QuorumAtRisk").0, "True NoneToSpare");
    let series = format!(r#"member="{}",partition="3",repaired="false"}} {found_s}"#, names[1]);
    assert!(scene.metrics.encode().contains(&series), "{}", scene.metrics.encode());

    report(&scene, &names[1], &damage(&[5, 3], found_s, true));
    rounds(&mut scene, 5).await;
    let (state, message) = condition(&scene, CONDITION);
    assert!(state == "True Repaired" && message.contains(&place), "{message}");
    assert!(!scene.metrics.encode().contains(&series) && scene.is_settled());
    for reason in ["DamageFound", "DamageRepaired"] {
        let notes = notes(&scene, reason);
        assert!(notes.len() == 1 && notes[0].contains(&place), "{reason}: {notes:?}");
    }
    scene.skip(24 * 3600).await;
    assert_eq!(condition(&scene, CONDITION).0, "True NoDamage");
    assert!(!scene.metrics.encode().contains("repaired=\""));
}

#[tokio::test]
async fn disputes_and_quarantines_are_reported_once_although_a_member_restarts() {
    let (mut scene, names) = settled(3).await;
    let found_ms = scene.cluster.now_seconds() * 1000;
    let quarantine =
        json!({"folder": "/data/quarantine-1", "reason": "bad WAL", "found_ms": found_ms, "rejoins": false});
    report(&scene, &names[0], &json!({"disputed": [6], "quarantine": quarantine}));
    rounds(&mut scene, 2).await;
    scene.cluster.remove::<k8s_openapi::api::core::v1::Pod>(NAMESPACE, &names[0]).unwrap();
    for _ in 0..10 {
        rounds(&mut scene, 1).await;
        let (state, message) = condition(&scene, CONDITION);
        assert!(state == "False Disputed" && message.contains(&format!("partition 6 on {}", names[0])), "{message}");
    }
    for (reason, expected) in [("PartitionDisputed", "partition 6"), ("VolumeQuarantined", "/data/quarantine-1")] {
        let notes = notes(&scene, reason);
        assert!(notes.len() == 1 && notes[0].contains(expected) && notes[0].contains(&names[0]), "{notes:?}");
    }
}

#[tokio::test]
async fn lost_writes_are_reported_until_the_user_ends_the_report() {
    let (mut scene, names) = settled(3).await;
    report(&scene, &names[0], &json!({"lost_writes": {"reason": "p3 has diverged", "folder": "/q", "yields": false}}));
    rounds(&mut scene, 5).await;
    let (state, message) = condition(&scene, CONDITION);
    assert!(state == "False WritesLost" && message.contains("were lost: p3 has diverged"), "{state}: {message}");
    assert_eq!(notes(&scene, "WritesLost").len(), 1);
    report(&scene, &names[0], &json!({}));
    rounds(&mut scene, 2).await;
    assert_eq!(condition(&scene, CONDITION).0, "True NoDamage");
}

#[tokio::test]
async fn neither_lasting_damage_nor_new_checks_cause_a_write_in_every_round() {
    let (mut scene, names) = settled(3).await;
    let mut damaged = damage(&[1], scene.cluster.now_seconds(), false);
    report(&scene, &names[0], &damaged);
    rounds(&mut scene, 3).await;
    scene.cluster.take_writes();
    for time_s in 10..30 {
        damaged["checked_ms"] = json!(time_s * 1000);
        report(&scene, &names[0], &damaged);
        names[1..].iter().for_each(|name| report(&scene, name, &json!({"checked_ms": 99_000})));
        rounds(&mut scene, 1).await;
    }
    assert_eq!(Vec::from_iter(scene.cluster.take_writes().iter().map(ToString::to_string)), [""; 0]);
    scene.skip(60).await;
    assert_eq!(scene.status().integrity.unwrap().last_complete_check.unwrap(), "1970-01-01T00:00:29Z");
}

#[tokio::test]
async fn no_other_member_restarts_or_is_evicted_until_the_repair() {
    let (mut scene, names) = settled(3).await;
    let found_s = scene.cluster.now_seconds();
    report(&scene, &names[2], &damage(&[1], found_s, false));
    rounds(&mut scene, 2).await;
    let budget = scene.cluster.get::<PodDisruptionBudget>(NAMESPACE, NAME).unwrap();
    assert_eq!(json!(budget.spec)["minAvailable"], 3);
    let before = scene.pod_uids();
    scene.change(json!({"settings": {"checkInterval": "7d", "checkRate": "16Mi"}}));
    rounds(&mut scene, 30).await;
    assert_eq!((&scene.pod_uids()[..2], gate(&scene).as_str()), (&before[..2], "ReplicaDamaged"));

    // The member is ready and has contact with the others, but the operator gets no status.
    scene.nodes.set_integrity(&names[2], json!("no response"));
    rounds(&mut scene, 5).await;
    assert_eq!(scene.pod_uids()[..2], before[..2]);

    report(&scene, &names[2], &damage(&[1], found_s, true));
    scene.settle(100).await;
    assert!(scene.pod_uids().iter().all(|uid| !before.contains(uid)));
    let variables = json!(scene.pods()[0].spec)["containers"][0]["env"].clone();
    assert!(variables.as_array().unwrap().contains(&json!({"name": "ANNULUS_CHECK_INTERVAL", "value": "7d"})));
}

#[tokio::test]
async fn only_the_damaged_member_is_removed_or_drained_before_the_repair() {
    let (mut scene, names) = settled(5).await;
    let damaged = scene.status().members.iter().find(|member| member.name == names[0]).unwrap().id.clone();
    let holds = |replicas: &[annulus_client::MemberId]| replicas.iter().any(|id| id.to_string() == damaged);
    let map = scene.nodes.with_store(|store| store.map.clone()).unwrap();
    let (partition, assignment) = (0..).zip(map.assignments.iter()).find(|(_, it)| holds(&it.replicas)).unwrap();
    let other = assignment.replicas.iter().find(|id| id.to_string() != damaged).unwrap();
    let other = map.member(*other).unwrap().name.clone();
    report(&scene, &names[0], &damage(&[partition], scene.cluster.now_seconds(), false));

    for (annotation, spec) in [
        (annotations::DRAIN, json!({})),
        (annotations::REMOVE, json!({"replicas": 4})),
        (annotations::REMOVE, json!({"replicas": 5, "replicationFactor": 1})),
    ] {
        scene.annotate(annotation, &other);
        scene.change(spec);
        rounds(&mut scene, 10).await;
        assert_eq!(scene.nodes.with_store(|store| store.map.epoch), Some(map.epoch), "{annotation}");
        assert_eq!(gate(&scene), "ReplicaDamaged");
        scene.annotate(annotation, "");
    }
    scene.annotate(annotations::REMOVE, &names[0]);
    scene.change(json!({"replicas": 4, "replicationFactor": 3}));
    scene.settle(200).await;
    assert!(scene.pods().iter().all(|pod| pod.name_any() != names[0]));
    assert_eq!(condition(&scene, CONDITION).0, "True NoDamage");
}

#[tokio::test]
async fn a_partition_with_a_damaged_majority_is_not_available() {
    let (mut scene, names) = settled(3).await;
    names[..2].iter().for_each(|name| report(&scene, name, &damage(&[4], scene.cluster.now_seconds(), false)));
    rounds(&mut scene, 2).await;
    assert_eq!(condition(&scene, "Available"), ("False QuorumLost".to_owned(), "1 partition has no quorum".to_owned()));
}
