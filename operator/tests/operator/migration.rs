//! Changes of the storage class and of the size that need new volumes.

use annulus_crds::annotations;
use annulus_fake_kubernetes::ClassOptions;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::nodes::{NAMESPACE, Usage};
use crate::scene::Scene;
use crate::world::World;

const GIB: u64 = 1 << 30;

impl Scene {
    pub fn add_class(&self, name: &str, can_grow: bool) {
        self.cluster.add_storage_class(name, &ClassOptions { is_default: false, can_grow, by_zone: false });
    }

    /// Returns the class and the requested size of each claim, sorted.
    pub fn volume_kinds(&self) -> Vec<String> {
        let mut kinds = Vec::from_iter(self.claims().iter().map(|claim| {
            let spec = json!(claim.spec);
            format!("{} {}", spec["storageClassName"], spec["resources"]["requests"]["storage"]).replace('"', "")
        }));
        kinds.sort();
        kinds
    }
}

async fn store(more: Value) -> Scene {
    let mut spec = json!({"partitions": 4, "storage": {"size": "10Gi"}, "replacement": {"afterSeconds": 10}});
    json_patch::merge(&mut spec, &more);
    let mut scene = Scene::new(1, spec);
    scene.add_class("fast", true);
    scene.settle(100).await;
    scene
}

fn names(scene: &Scene) -> Vec<String> {
    scene.claims().iter().map(ResourceExt::name_any).collect()
}

fn patch_claims(scene: &Scene, patch: &Value) {
    for name in names(scene) {
        scene.cluster.patch::<PersistentVolumeClaim>(NAMESPACE, &name, patch).unwrap();
    }
}

fn set_data(scene: &Scene, gib: u64) {
    scene.nodes.set_usage(Usage { data_bytes: Some(gib * GIB), ..Usage::default() });
}

async fn change(scene: &mut Scene, storage: Value) {
    scene.change(json!({"storage": storage}));
    scene.settle(300).await;
}

/// Returns the message.
async fn until_gate(scene: &mut Scene, gate: &str) -> String {
    scene.until(gate, |scene| scene.status().plan.is_some_and(|plan| plan.gate == gate)).await;
    scene.status().plan.unwrap().message
}

async fn assert_no_replacement(scene: &mut Scene) {
    let before = names(scene);
    for _ in 0..10 {
        scene.round().await.unwrap().unwrap();
        assert_eq!(names(scene), before);
    }
}

#[test]
fn members_move_one_at_a_time_and_keep_their_replicas_and_zones() {
    for (replicas, factor) in [(1, 1), (3, 3), (4, 3)] {
        let mut world = World::new(json!({"partitions": 4, "replicas": replicas, "replicationFactor": factor}));
        world.settle(60);
        let before = world.names();
        world.spec.storage.storage_class_name = "other".to_owned();
        let mut has_migrated = false;
        for round in 0.. {
            assert!(round < 300, "{}", world.log.join("\n"));
            world.rounds(1);
            assert_eq!(world.condition("Available").0, "True");
            assert_eq!(world.condition("QuorumAtRisk").0, "False");
            assert!(world.map().assignments.iter().all(|it| it.replicas.len() >= factor));
            assert!(world.observe().members.values().filter(|it| it.pod.is_some()).count() <= replicas + 1);
            has_migrated |= world.status.phase == "Migrating";
            if world.status.phase == "Running" {
                break;
            }
        }
        let (now, zones) = (world.names(), world.condition("ZonesBalanced").0);
        assert!(has_migrated && zones == "True" && now.iter().all(|name| !before.contains(name)), "{now:?}");
        assert_eq!((now.len(), world.status.last_ordinal), (replicas, 2 * replicas as i64));
        assert!(world.rounds(5).is_empty());
    }
}

#[tokio::test]
async fn a_missing_class_waits_until_it_exists_or_the_field_is_set_back() {
    let mut scene = store(json!({})).await;
    let before = names(&scene);
    for is_created in [false, true] {
        scene.change(json!({"storage": {"storageClassName": "later"}}));
        let message = until_gate(&mut scene, "VolumeNotBound").await;
        assert!(message.contains("class later does not exist") && message.contains("spec.storage back"), "{message}");
        assert_eq!((names(&scene), &*scene.status().phase), (before.clone(), "Waiting"));
        if !is_created {
            change(&mut scene, json!({"storageClassName": ""})).await;
        }
    }
    scene.add_class("later", true);
    scene.settle(300).await;
    assert_eq!(scene.volume_kinds(), ["later 10Gi"; 3]);
}

#[tokio::test]
async fn a_successor_without_a_volume_is_reported_and_follows_the_field() {
    for (class, expected) in [("", "local 10Gi"), ("fast", "fast 10Gi")] {
        let mut scene = store(json!({})).await;
        let (before, cordon) = (names(&scene), |scene: &Scene, is_on| {
            (1..=6).for_each(|number| scene.cluster.cordon(&format!("node-{number}"), is_on).unwrap());
        });
        // The simulated cluster provisions a volume when it schedules the pod.
        cordon(&scene, true);
        scene.add_class("broken", true);
        scene.change(json!({"storage": {"storageClassName": "broken"}}));
        until_gate(&mut scene, "PodNotReady").await;
        let passed = json!({"volume.kubernetes.io/storage-provisioner": "disk.example"});
        patch_claims(&scene, &json!({"metadata": {"annotations": passed}}));
        scene.skip(120).await;
        let message = until_gate(&mut scene, "VolumeNotBound").await;
        assert!(message.contains("disk.example has created no") && message.contains("spec.storage back"), "{message}");
        scene.change(json!({"storage": {"storageClassName": class}}));
        scene.until("it is deleted", |scene| !scene.volume_kinds().contains(&"broken 10Gi".to_owned())).await;
        cordon(&scene, false);
        scene.settle(300).await;
        assert_eq!(scene.volume_kinds(), [expected; 3]);
        assert_eq!(names(&scene) == before, class.is_empty());
    }
}

#[tokio::test]
async fn a_new_store_follows_a_corrected_class() {
    let mut scene = Scene::new(1, json!({"partitions": 4, "storage": {"storageClassName": "typo"}}));
    until_gate(&mut scene, "VolumeNotBound").await;
    change(&mut scene, json!({"storageClassName": "local"})).await;
    assert_eq!(scene.volume_kinds(), ["local 10Gi"; 3]);
}

#[tokio::test]
async fn a_change_that_is_set_back_halfway_is_undone() {
    for (there, back, can_grow) in [
        (json!({"storageClassName": "fast"}), json!({"storageClassName": ""}), true),
        (json!({"size": "5Gi"}), json!({"size": "10Gi"}), true),
        (json!({"size": "5Gi"}), json!({"size": "10Gi"}), false),
    ] {
        let mut scene = store(json!({})).await;
        scene.cluster.patch::<StorageClass>("", "local", &json!({"allowVolumeExpansion": can_grow})).unwrap();
        let before = names(&scene);
        let kept = |scene: &Scene| names(scene).iter().filter(|name| before.contains(name)).count();
        scene.change(json!({"storage": there}));
        scene.until("one member is replaced", |scene| kept(scene) == 2).await;
        change(&mut scene, back).await;
        // A successor that was still starting has not confirmed that its volume is empty, so its claim is retained.
        if let Some(claim) = scene.claims().iter().find(|it| it.annotations().contains_key(annotations::RETIRED)) {
            scene.cluster.delete::<PersistentVolumeClaim>(NAMESPACE, &claim.name_any()).unwrap();
        }
        assert_eq!(scene.volume_kinds(), ["local 10Gi"; 3], "{there}");
        assert_eq!(kept(&scene), 2, "{there}");
    }
}

#[tokio::test]
async fn smaller_volumes_wait_until_the_data_fits() {
    let mut scene = store(json!({})).await;
    set_data(&scene, 5);
    scene.change(json!({"storage": {"size": "6Gi"}}));
    let message = until_gate(&mut scene, "DiskSpace").await;
    assert!(message.contains("80 %") && message.contains("spec.storage.size to at least 6656Mi"), "{message}");
    assert_no_replacement(&mut scene).await;
    // The successor of a lost member needs room for the data too.
    let lost = names(&scene).remove(0);
    scene.cluster.remove::<Pod>(NAMESPACE, &lost).unwrap();
    scene.cluster.remove::<PersistentVolumeClaim>(NAMESPACE, &lost).unwrap();
    scene.until("it is replaced", |scene| scene.status().members.iter().all(|it| it.name != lost)).await;
    until_gate(&mut scene, "DiskSpace").await;
    assert_eq!(scene.volume_kinds(), ["local 10Gi"; 3]);
    set_data(&scene, 4);
    scene.settle(300).await;
    assert_eq!(scene.volume_kinds(), ["local 6Gi"; 3]);
}

#[tokio::test]
async fn grown_volumes_keep_their_size_until_the_size_is_lowered() {
    let mut scene = store(json!({"storage": {"autoGrow": {"step": "10Gi", "maxSize": "20Gi"}}})).await;
    scene.nodes.set_usage(Usage { disks: [(String::new(), (10 * GIB, GIB))].into(), data_bytes: None });
    scene.until("they have grown", |scene| scene.volume_kinds() == ["local 20Gi"; 3]).await;
    set_data(&scene, 6);
    assert_no_replacement(&mut scene).await;
    change(&mut scene, json!({"storageClassName": "fast"})).await;
    assert_eq!(scene.volume_kinds(), ["fast 20Gi"; 3]);
    assert_no_replacement(&mut scene).await;
    // These volumes would grow again at once.
    scene.change(json!({"storage": {"size": "8Gi"}}));
    assert!(until_gate(&mut scene, "DiskSpace").await.contains("70 %"));
    change(&mut scene, json!({"size": "9Gi"})).await;
    assert_eq!(scene.volume_kinds(), ["fast 9Gi"; 3]);
    assert_no_replacement(&mut scene).await;
}

#[tokio::test]
async fn claims_that_differ_without_a_change_of_the_spec_are_kept() {
    let mut scene = store(json!({})).await;
    let default = json!({"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "false"}}});
    scene.cluster.patch::<StorageClass>("", "local", &default).unwrap();
    scene.cluster.add_storage_class("newer", &ClassOptions { is_default: true, can_grow: true, by_zone: false });
    assert_no_replacement(&mut scene).await;
    scene.change(json!({"storage": {"storageClassName": "local"}}));
    assert_no_replacement(&mut scene).await;
    patch_claims(&scene, &json!({"spec": {"resources": {"requests": {"storage": "30Gi"}}}}));
    assert_no_replacement(&mut scene).await;
    assert_eq!(scene.status().phase, "Invalid");
    change(&mut scene, json!({"size": "30Gi"})).await;
    change(&mut scene, json!({"size": "10Gi"})).await;
    assert_eq!(scene.volume_kinds(), ["local 10Gi"; 3]);
}

#[tokio::test]
async fn an_upgrade_of_the_operator_replaces_no_claim() {
    let mut scene = store(json!({})).await;
    let older = json!({annotations::SPEC_CLASS: null, annotations::SPEC_SIZE: null});
    patch_claims(&scene, &json!({"metadata": {"annotations": older}}));
    // An older release has adopted the volumes for this spec.
    scene.change(json!({"storage": {"storageClassName": "fast", "size": "5Gi"}}));
    assert_no_replacement(&mut scene).await;
    let message = scene.status().members.remove(0).message;
    assert!(message.contains("to move to fast, set that field to local, and then back"), "{message}");
    change(&mut scene, json!({"storageClassName": "local", "size": "10Gi"})).await;
    change(&mut scene, json!({"storageClassName": "fast"})).await;
    assert_eq!(scene.volume_kinds(), ["fast 10Gi"; 3]);
}

#[tokio::test]
async fn adopted_volumes_move_to_the_class_of_the_new_resource() {
    let mut scene = store(json!({})).await;
    let id = scene.status().cluster_id;
    scene.recreate(|resource| resource.spec.storage.storage_class_name = "fast".to_owned()).await;
    scene.settle(300).await;
    assert_eq!(scene.volume_kinds(), ["fast 10Gi"; 3]);
    assert_eq!(scene.status().cluster_id, id);
}
