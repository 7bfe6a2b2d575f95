//! `spec.hibernate`: the pods stop, the volumes stay, and nothing reports a failure.

use annulus_crds::{StorageBackupSchedule, StorageCluster};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::backup_jobs::destination;
use crate::backups::with_schedule;
use crate::member_security::Files;
use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};

const DAY_S: i64 = 86_400;

impl Scene {
    pub async fn until_phase(&mut self, phase: &str) {
        self.until(phase, |scene| scene.status().phase == phase).await;
    }

    pub async fn hibernate(&mut self) {
        self.change(json!({"hibernate": true}));
        self.until_phase("Hibernated").await;
        assert!(self.cluster.names::<Pod>(NAMESPACE).is_empty());
    }
}

fn spec() -> Value {
    json!({"partitions": 4, "replacement": {"afterSeconds": 10}, "storage": {"autoGrow": {"maxSize": "20Gi"}}})
}

async fn store() -> Scene {
    let mut scene = Scene::new(1, spec());
    scene.settle(100).await;
    scene
}

async fn wake(scene: &mut Scene) {
    scene.change(json!({"hibernate": false}));
    scene.settle(100).await;
}

fn claims(scene: &Scene) -> Vec<Option<String>> {
    scene.claims().iter().map(ResourceExt::uid).collect()
}

fn condition(scene: &Scene, kind: &str) -> String {
    let found = scene.status().conditions.into_iter().find(|it| it.type_ == kind);
    found.map(|it| format!("{} {}", it.status, it.reason)).unwrap_or_default()
}

fn warnings(scene: &Scene) -> Vec<String> {
    let events = scene.cluster.list::<Event>(Some(NAMESPACE)).into_iter();
    events.filter(|event| event.type_.as_deref() == Some("Warning")).filter_map(|event| event.note).collect()
}

#[tokio::test]
async fn a_hibernated_store_raises_no_alert_and_returns_with_its_members() {
    let mut scene = Scene::secured(spec()).await;
    let (before, id, warned) = (claims(&scene), scene.status().cluster_id, warnings(&scene));
    let certificate = Files::read(&scene.cluster).unwrap().certificate();
    scene.hibernate().await;
    scene.skip(100 * DAY_S).await;
    assert!(Files::read(&scene.cluster).unwrap().certificate().not_after_s > certificate.not_after_s);
    let conditions = ["Available", "Degraded", "SecurityReady", "VolumesCanGrow"];
    for kind in conditions {
        assert_eq!(condition(&scene, kind), "False Hibernated", "{kind}");
        assert!(!scene.metrics.encode().contains(&format!("condition=\"{kind}\"")), "{kind}");
    }
    assert_eq!([condition(&scene, "Ready"), condition(&scene, "Stalled")], ["True Hibernated", ""]);
    let status = scene.status();
    assert!(status.plan.is_none() && status.members.iter().all(|it| it.state == "Hibernated"), "{status:?}");
    let budget: PodDisruptionBudget = scene.cluster.get(NAMESPACE, NAME).unwrap();
    assert_eq!(json!(budget.spec)["minAvailable"], 0);
    scene.cluster.take_writes();
    scene.skip(0).await;
    assert_eq!(scene.cluster.take_writes(), []);

    wake(&mut scene).await;
    scene.until_secure().await;
    assert_eq!((claims(&scene), scene.status().cluster_id, warnings(&scene)), (before, id, warned));
}

#[tokio::test]
async fn crashes_and_stale_caches_lose_no_member() {
    for (crashes, lag) in [(true, 0), (false, 3), (true, 2)] {
        let mut scene = store().await;
        let before = claims(&scene);
        (scene.crashes, scene.lag) = (crashes, lag);
        for (hibernates, pods) in [(true, 0), (false, 3)] {
            scene.change(json!({"hibernate": hibernates}));
            scene.until("the pods follow", |scene| scene.cluster.names::<Pod>(NAMESPACE).len() == pods).await;
            scene.skip(DAY_S).await;
        }
        (scene.crashes, scene.lag) = (false, 0);
        scene.replace_operator();
        scene.settle(100).await;
        assert_eq!(claims(&scene), before);
    }
}

#[tokio::test]
async fn a_store_returns_after_its_status_was_lost() {
    let mut scene = store().await;
    let before = (claims(&scene), scene.status().cluster_id);
    scene.hibernate().await;
    scene.cluster.patch::<StorageCluster>(NAMESPACE, NAME, &json!({"status": null})).unwrap();
    scene.skip(DAY_S).await;
    wake(&mut scene).await;
    assert_eq!((claims(&scene), scene.status().cluster_id), before);
}

#[tokio::test]
async fn a_missing_member_gets_its_whole_time_after_the_hibernation() {
    let mut scene = store().await;
    let (before, node) = (claims(&scene), scene.pods().remove(0).spec.unwrap().node_name.unwrap());
    scene.change(json!({"replacement": {"afterSeconds": 600}}));
    scene.cluster.kill_node(&node);
    scene.until_phase("NodeDown").await;
    scene.change(json!({"hibernate": true}));
    scene.skip(DAY_S).await;
    scene.until("the gate", |scene| scene.status().plan.is_some_and(|plan| plan.gate == "NodeDown")).await;
    assert_eq!((&*scene.status().phase, &*condition(&scene, "Ready")), ("Hibernating", "False NotAvailable"));
    scene.change(json!({"hibernate": false}));
    scene.until_phase("NodeDown").await;
    scene.skip(500).await;
    assert_eq!(claims(&scene), before);
    scene.skip(100).await;
    scene.settle(200).await;
    assert_ne!(claims(&scene), before);
}

#[tokio::test]
async fn a_member_whose_claim_is_deleted_is_replaced_first() {
    let mut scene = store().await;
    let name = scene.claims()[0].name_any();
    scene.cluster.delete::<PersistentVolumeClaim>(NAMESPACE, &name).unwrap();
    scene.hibernate().await;
    assert!(scene.claims().len() == 3 && scene.status().members.iter().filter(|it| it.state != "Left").count() == 3);
    wake(&mut scene).await;
}

#[tokio::test]
async fn a_pause_keeps_the_pods_as_they_are() {
    let mut scene = store().await;
    scene.change(json!({"paused": true, "hibernate": true}));
    scene.skip(0).await;
    assert_eq!((scene.pods().len(), &*condition(&scene, "Available")), (3, "True Serving"));
    scene.change(json!({"paused": false}));
    scene.hibernate().await;
    scene.change(json!({"paused": true, "hibernate": false}));
    scene.skip(0).await;
    assert_eq!((scene.pods().len(), &*condition(&scene, "Available")), (0, "False Hibernated"));
    scene.change(json!({"paused": false}));
    scene.settle(100).await;
}

#[tokio::test]
async fn a_new_store_is_created_when_the_field_is_false() {
    let mut scene = Scene::new(1, json!({"partitions": 4, "hibernate": true}));
    scene.hibernate().await;
    assert!(scene.claims().is_empty());
    wake(&mut scene).await;
}

#[tokio::test]
async fn a_schedule_stops_with_its_store_and_catches_up_once() {
    let mut scene = with_schedule(json!({"continuous": true})).await;
    scene.end_job("backup", None).await;
    scene.job("archive").await;
    scene.hibernate().await;
    scene.skip(DAY_S).await;
    assert_eq!((scene.backups().len(), scene.jobs("archive").len()), (1, 0));
    let schedule: StorageBackupSchedule = scene.cluster.get(NAMESPACE, "hourly").unwrap();
    let conditions = schedule.status.unwrap().conditions;
    assert!(matches!(&conditions[..], [it] if it.status == "True" && it.reason == "Hibernated"), "{conditions:?}");
    let metrics = scene.metrics.encode();
    assert!(!schedule.spec.suspend && !metrics.contains("due_timestamp_seconds{") && !metrics.contains("archiving{"));
    scene.change(json!({"hibernate": false}));
    scene.job("backup").await;
    assert_ne!(scene.status().phase, "Waking");
    scene.job("archive").await;
    assert_eq!(scene.backups().len(), 2);
}

#[tokio::test]
async fn a_deletion_starts_the_members_only_for_a_final_backup() {
    for final_backup in [Value::Null, json!({"destination": destination()})] {
        let mut scene = Scene::secured(json!({"finalBackup": final_backup})).await;
        scene.hibernate().await;
        scene.delete();
        if !final_backup.is_null() {
            scene.job("backup").await;
            assert_eq!(scene.status().ready_replicas, 3);
            scene.end_job("backup", None).await;
        }
        scene.until("it is gone", |scene| scene.resource().is_none()).await;
        assert_eq!((scene.claims().len(), scene.backups().len()), (3, usize::from(!final_backup.is_null())));
    }
}
