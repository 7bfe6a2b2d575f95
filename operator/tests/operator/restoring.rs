//! `spec.restore` and `spec.finalBackup` against the simulated API server.

use annulus_crds::StorageBackup;
use annulus_crds::storage_cluster::Adopt;
use annulus_fake_kubernetes::{Fault, Rule};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{from_value, json};

use crate::backup_jobs::destination;
use crate::nodes::NAMESPACE;
use crate::scene::Scene;

fn reason(scene: &Scene, kind: &str) -> String {
    scene.status().conditions.into_iter().find(|it| it.type_ == kind).map(|it| it.reason).unwrap_or_default()
}

fn members(scene: &Scene) -> Vec<Pod> {
    scene.pods().into_iter().filter(|pod| pod.labels().contains_key("annulus.dev/member")).collect()
}

fn waiting_members(scene: &Scene) -> usize {
    members(scene).iter().filter(|pod| json!(pod).to_string().contains("ANNULUS_AWAIT_RESTORE")).count()
}

#[tokio::test]
async fn a_store_is_available_only_after_its_restore() {
    let mut scene = Scene::with_security(json!({"restore": {"source": destination(), "name": "wrong"}}));
    scene.job("restore").await;
    assert_eq!(
        (&*scene.status().phase, &*reason(&scene, "Available"), waiting_members(&scene)),
        ("Restoring", "Restoring", 3)
    );
    let before = Vec::from_iter(members(&scene).iter().map(ResourceExt::uid));
    scene.create_backup("early", &destination(), "Retain");
    scene.end_job("restore", Some("no such backup")).await;
    assert_eq!([reason(&scene, "Available"), reason(&scene, "Restored")], ["RestoreFailed", "JobFailed"]);
    assert!(scene.backup("early").message.contains("not restored yet"));

    scene.change(json!({"restore": {"name": "right"}}));
    assert!(scene.end_job("restore", None).await.starts_with("restore s3://bucket/demo --name=right "));
    assert_eq!([reason(&scene, "Available"), reason(&scene, "Restored")], ["Serving", "Completed"]);
    scene.change(json!({"replicas": 4}));
    scene.settle(100).await;
    assert!(before.iter().all(|uid| scene.pod_uids().contains(uid)), "no member restarts");
    assert_eq!((waiting_members(&scene), scene.jobs("restore").len()), (3, 0));
}

#[tokio::test]
async fn a_store_with_reused_volumes_is_not_restored() {
    let mut scene = Scene::secured(json!({})).await;
    scene.recreate(|cluster| cluster.spec.restore = from_value(json!({"source": destination()})).unwrap()).await;
    scene.until("it is skipped", |scene| reason(scene, "Restored") == "VolumesReused" && scene.is_settled()).await;
    assert_eq!((waiting_members(&scene), scene.jobs("restore").len()), (0, 0));
}

#[tokio::test]
async fn the_volumes_of_an_unfinished_restore_are_not_reused() {
    let mut scene = Scene::with_security(
        json!({"restore": {"source": destination()}, "finalBackup": {"destination": destination()}}),
    );
    scene.end_job("restore", Some("damaged")).await;
    let first = scene.status().cluster_id;
    scene.recreate(|_| {}).await;
    scene.nodes.forget_store();
    scene.end_job("restore", None).await;
    assert!(
        scene.status().cluster_id != first && reason(&scene, "Restored") == "Completed" && scene.backups().is_empty()
    );
}

async fn deleted() -> Scene {
    let scene = Scene::secured(json!({"finalBackup": {"destination": destination()}})).await;
    scene.delete();
    scene
}

#[tokio::test]
async fn a_deletion_waits_for_a_final_backup_that_restores_the_store() {
    let mut scene = deleted().await;
    scene.end_job("backup", Some("slow down")).await;
    assert_eq!((&*scene.status().plan.unwrap().gate, members(&scene).len()), ("FinalBackup", 3));
    assert!(scene.status().final_backup.unwrap().message.contains("slow down"));
    scene.end_job("delete", None).await;
    scene.end_job("backup", None).await;
    scene.until("the store is deleted", |scene| scene.resource().is_none()).await;
    scene.cluster.settle();
    scene.nodes.forget_store();

    let name = scene.backups().remove(0);
    let mut restored = scene.created.clone();
    restored.spec.restore = from_value(json!({"backup": name})).unwrap();
    restored.spec.volume_retention.adopt = Adopt::Never;
    scene.cluster.create(&restored).unwrap();
    assert!(scene.end_job("restore", None).await.contains(&scene.backup(&name).backup_name.unwrap()));
}

#[tokio::test]
async fn removing_the_final_backup_lets_the_deletion_continue() {
    let mut scene = deleted().await;
    scene.cluster.inject(Rule::new(Fault::Missing).of::<StorageBackup>());
    scene.skip(0).await;
    assert!(scene.status().final_backup.unwrap().message.contains("install both charts"));
    scene.change(json!({"finalBackup": null}));
    scene.until("the store is deleted", |scene| scene.resource().is_none()).await;
}

#[tokio::test]
async fn a_final_backup_does_not_block_the_deletion_of_a_namespace() {
    let mut scene = deleted().await;
    for name in members(&scene).iter().map(ResourceExt::name_any) {
        scene.cluster.remove::<Pod>(NAMESPACE, &name).unwrap();
        scene.cluster.remove::<PersistentVolumeClaim>(NAMESPACE, &name).unwrap();
    }
    scene.until("the store is deleted", |scene| scene.resource().is_none()).await;
}
