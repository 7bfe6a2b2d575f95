//! Adoption of retained volumes by a recreated StorageCluster.

use annulus_crds::storage_cluster::Adopt;
use annulus_crds::{annotations, labels};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Service};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};

fn spec() -> Value {
    json!({"replicas": 3, "partitions": 8, "storage": {"size": "1Gi"}, "replacement": {"afterSeconds": 10}})
}

async fn settled() -> Scene {
    let mut scene = Scene::new(1, spec());
    scene.settle(100).await;
    scene
}

async fn rounds(scene: &mut Scene, count: usize) {
    for _ in 0..count {
        let _ = scene.round().await;
    }
}

fn names(scene: &Scene) -> Vec<String> {
    scene.claims().iter().map(ResourceExt::name_any).collect()
}

fn notes(scene: &Scene, reason: &str) -> Vec<String> {
    let events = scene.cluster.list::<Event>(Some(NAMESPACE)).into_iter();
    events.filter(|event| event.reason.as_deref() == Some(reason)).filter_map(|event| event.note).collect()
}

fn plan(scene: &Scene) -> (String, String) {
    scene.status().plan.map(|plan| (plan.gate, plan.message)).unwrap_or_default()
}

#[tokio::test]
async fn recreated_cluster_adopts_its_store() {
    let mut scene = settled().await;
    let (before, store) = (names(&scene), scene.status().cluster_id);
    scene.recreate(|_| {}).await;
    for claim in scene.claims() {
        assert_eq!(claim.labels()[labels::RETAINED], labels::KEPT_AFTER_DELETION);
    }
    assert_eq!(notes(&scene, "VolumeKept").len(), 3);
    scene.settle(100).await;
    assert_eq!(names(&scene), before);
    assert_eq!(scene.status().cluster_id, store);
    assert_ne!(scene.resource().unwrap().uid(), store, "the resource has a new UID");
    assert_eq!(notes(&scene, "StoreUnreachable"), Vec::<String>::new(), "no volume is missing");
    let reused = notes(&scene, "VolumesReused");
    assert!(reused.len() == 1 && reused[0].contains("reusing the 3 volumes"), "{reused:?}");
    assert!(scene.claims().iter().all(|claim| !claim.labels().contains_key(labels::RETAINED)));
    // It stays the same store if its status is lost, and after another deletion.
    scene.cluster.patch::<annulus_crds::StorageCluster>(NAMESPACE, NAME, &json!({"status": null})).unwrap();
    scene.settle(100).await;
    assert_eq!(scene.status().cluster_id, store);
    scene.recreate(|_| {}).await;
    scene.settle(100).await;
    assert_eq!((names(&scene), scene.status().cluster_id), (before, store));
}

#[tokio::test]
async fn adopt_never_creates_a_new_store_and_keeps_old_volumes() {
    let mut scene = settled().await;
    let before = names(&scene);
    scene.recreate(|cluster| cluster.spec.volume_retention.adopt = Adopt::Never).await;
    scene.nodes.forget_store();
    scene.settle(100).await;
    let now = names(&scene);
    assert!(now.len() == 6 && before.iter().all(|name| now.contains(name)), "{now:?}");
    assert_eq!(scene.status().cluster_id, scene.resource().unwrap().uid());
    // The spec can be changed afterwards: the store is known.
    scene.change(json!({"volumeRetention": {"adopt": "Always"}}));
    rounds(&mut scene, 5).await;
    scene.settle(100).await;
    assert_eq!(scene.pods().len(), 3);
}

#[tokio::test]
async fn volumes_of_several_stores_wait_for_the_user_and_no_pod_runs() {
    let mut scene = settled().await;
    let before = names(&scene);
    scene.recreate(|cluster| cluster.spec.volume_retention.adopt = Adopt::Never).await;
    scene.nodes.forget_store();
    scene.settle(100).await;
    scene.recreate(|_| {}).await;
    rounds(&mut scene, 10).await;
    let (gate, message) = plan(&scene);
    assert_eq!(gate, "SeveralStores");
    assert!(
        message.contains("2 stores") && message.contains(&before[0]) && message.contains("adopt to Never"),
        "{message}"
    );
    assert_eq!((scene.pods().len(), scene.cluster.list::<Service>(Some(NAMESPACE)).len()), (0, 0));
    // The volumes that are left are used at once.
    for name in &before {
        scene.cluster.delete::<PersistentVolumeClaim>(NAMESPACE, name).unwrap();
    }
    scene.settle(100).await;
    assert_eq!(scene.pods().len(), 3);
}

#[tokio::test]
async fn volumes_that_name_no_store_are_identified_without_a_service() {
    let mut scene = settled().await;
    let store = scene.status().cluster_id;
    scene.recreate(|_| {}).await;
    let older = json!({"metadata": {"annotations": {annotations::STORE: null}}});
    for name in names(&scene) {
        scene.cluster.patch::<PersistentVolumeClaim>(NAMESPACE, &name, &older).unwrap();
    }
    rounds(&mut scene, 2).await;
    assert_eq!(plan(&scene).0, "VolumesUnidentified");
    assert!(scene.cluster.list::<Service>(Some(NAMESPACE)).is_empty());
    scene.settle(100).await;
    assert_eq!(scene.status().cluster_id, store);
    let services = scene.cluster.list::<Service>(Some(NAMESPACE));
    assert_eq!(services.len(), 2);
}

#[tokio::test]
async fn missing_majority_of_volumes_is_reported() {
    let mut scene = settled().await;
    scene.recreate(|_| {}).await;
    for name in &names(&scene)[1..] {
        scene.cluster.delete::<PersistentVolumeClaim>(NAMESPACE, name).unwrap();
    }
    rounds(&mut scene, 90).await;
    let (gate, message) = plan(&scene);
    assert_eq!(gate, "StoreUnreachable");
    assert!(message.contains("adopt") && message.contains("1 volume"), "{message}");
    assert_eq!((scene.pods().len(), scene.claims().len()), (1, 1), "no new member is created");
}

#[tokio::test]
async fn adopted_store_keeps_its_image() {
    let mut scene = settled().await;
    scene.change(json!({"image": "annulus/node:earlier"}));
    scene.settle(300).await;
    scene.recreate(|resource| resource.spec.image = None).await;
    scene.settle(100).await;
    assert_eq!(scene.status().image.as_deref(), Some("annulus/node:earlier"));
}
