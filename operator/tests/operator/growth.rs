//! Tests of `spec.storage.autoGrow`. The members report disks that have the size of their volumes.

use std::collections::BTreeMap;

use annulus_crds::quantity;
use annulus_fake_kubernetes::{Fault, Rule, Verb};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::nodes::{NAMESPACE, Usage};
use crate::scene::Scene;

const GIB: u64 = 1 << 30;

/// A store whose volumes grow from 10Gi over 20Gi and 30Gi to 35Gi.
async fn store() -> Scene {
    let storage = json!({"size": "10Gi", "autoGrow": {"step": "10Gi", "maxSize": "35Gi"}});
    let spec = json!({"partitions": 4, "storage": storage, "replacement": {"afterSeconds": 10}});
    let mut scene = Scene::new(1, spec);
    scene.settle(100).await;
    scene
}

fn bytes(claim: &PersistentVolumeClaim, pointer: &str) -> u64 {
    json!(claim).pointer(pointer).and_then(Value::as_str).and_then(quantity::bytes).unwrap_or_default()
}

fn requested_gib(scene: &Scene) -> Vec<u64> {
    scene.claims().iter().map(|claim| bytes(claim, "/spec/resources/requests/storage") / GIB).collect()
}

/// Runs rounds in which the last member has `used_gib` of data, and the others have none. Checks that no claim requests the next
/// size before all volumes have the last one.
async fn run(scene: &mut Scene, used_gib: u64, rounds: usize) {
    for _ in 0..rounds {
        let claims = scene.claims();
        let sizes = Vec::from_iter(claims.iter().map(|claim| bytes(claim, "/status/capacity/storage")));
        let mut disks =
            BTreeMap::from_iter(claims.iter().zip(&sizes).map(|(it, size)| (it.name_any(), (*size, *size))));
        let (total, free) = disks.values_mut().next_back().unwrap();
        *free = total.saturating_sub(used_gib * GIB);
        scene.nodes.set_usage(Usage { disks, data_bytes: None });
        let before = requested_gib(scene);
        scene.round().await;
        let (largest, smallest) = (before.iter().max().copied(), before.iter().min().copied());
        assert!(requested_gib(scene).into_iter().max() <= largest || largest == smallest, "{before:?}");
    }
}

/// Returns the status, reason and message of the condition.
fn state(scene: &Scene) -> String {
    let condition = scene.status().conditions.into_iter().find(|it| it.type_ == "VolumesCanGrow");
    condition.map(|it| format!("{} {}: {}", it.status, it.reason, it.message)).unwrap_or_default()
}

#[track_caller]
fn assert_state(scene: &Scene, start: &str, gib: &[u64]) {
    assert!(state(scene).starts_with(start), "{}", state(scene));
    assert_eq!(requested_gib(scene), gib);
}

fn events(scene: &Scene, reason: &str) -> usize {
    scene.cluster.list::<Event>(Some(NAMESPACE)).iter().filter(|it| it.reason.as_deref() == Some(reason)).count()
}

async fn assert_settled(scene: &mut Scene) {
    assert!(!scene.round().await.unwrap().unwrap().acted && scene.is_settled(), "{:#?}", scene.status());
    scene.cluster.take_writes();
    scene.round().await;
    assert!(scene.cluster.take_writes().is_empty());
}

#[tokio::test]
async fn one_full_disk_grows_all_volumes_up_to_the_maximum() {
    let mut scene = store().await;
    let (pods, spec) = (scene.pod_uids(), scene.resource().unwrap().spec);
    for (used_gib, start, gib) in [
        (6, "True BelowThreshold", 10),
        (7, "True BelowThreshold", 20),
        (0, "True BelowThreshold", 20),
        (34, "False MaximumReached", 35),
    ] {
        run(&mut scene, used_gib, 15).await;
        assert_state(&scene, start, &[gib; 3]);
        assert_eq!(scene.status().volume_size, Some(format!("{gib}Gi")));
        assert_settled(&mut scene).await;
    }
    assert_eq!(["Growing", "MaximumReached", "InvalidSpec"].map(|reason| events(&scene, reason)), [3, 1, 0]);
    assert_eq!((scene.pod_uids(), scene.resource().unwrap().spec), (pods, spec));
    assert!(scene.metrics.encode().contains(r#"condition="VolumesCanGrow"} 0"#));
    scene.change(json!({"storage": {"autoGrow": {"maxSize": "60Gi"}}}));
    run(&mut scene, 30, 15).await;
    assert_state(&scene, "True BelowThreshold", &[45; 3]);
}

#[tokio::test]
async fn crashes_and_stale_caches_do_not_change_the_result() {
    for (crashes, lag) in [(true, 0), (false, 3), (true, 2)] {
        let mut scene = store().await;
        (scene.crashes, scene.lag) = (crashes, lag);
        run(&mut scene, 15, 60).await;
        (scene.crashes, scene.lag) = (false, 0);
        scene.replace_operator();
        run(&mut scene, 15, 3).await;
        assert_state(&scene, "True BelowThreshold", &[30; 3]);
        assert_settled(&mut scene).await;
    }
}

#[tokio::test]
async fn the_next_growth_waits_for_a_slow_volume() {
    let mut scene = store().await;
    scene.cluster.hold_resizes(&[&scene.claims()[0].name_any()]);
    run(&mut scene, 19, 10).await;
    assert_state(&scene, "True Growing: the volumes are growing to 20Gi", &[20; 3]);
    scene.skip(60).await;
    assert_state(&scene, "False ResizeStuck", &[20; 3]);
    assert!(state(&scene).contains("external-resizer") && events(&scene, "ResizeStuck") == 1);
    scene.cluster.hold_resizes(&[]);
    run(&mut scene, 19, 10).await;
    assert_state(&scene, "True BelowThreshold", &[30; 3]);
}

/// A store whose claims request 100Gi, and whose volumes stay at 10Gi.
async fn store_with_stuck_resize() -> Scene {
    let mut scene = Scene::new(1, json!({"partitions": 4, "storage": {"size": "10Gi"}}));
    scene.settle(100).await;
    let names = scene.cluster.names::<PersistentVolumeClaim>(NAMESPACE);
    scene.cluster.hold_resizes(&Vec::from_iter(names.iter().map(String::as_str)));
    scene.change(json!({"storage": {"size": "100Gi"}}));
    scene.until("the larger requests", |scene| requested_gib(scene) == [100; 3]).await;
    scene
}

#[tokio::test]
async fn a_lower_size_cancels_a_resize() {
    let mut scene = store_with_stuck_resize().await;
    let pods = scene.pod_uids();
    scene.change(json!({"storage": {"size": "11Gi"}}));
    scene.until("the lower requests", |scene| requested_gib(scene) == [11; 3]).await;
    scene.cluster.hold_resizes(&[]);
    scene.settle(100).await;
    assert_eq!((requested_gib(&scene), scene.pod_uids()), (vec![11; 3], pods));
}

#[tokio::test]
async fn an_older_kubernetes_cancels_no_resize_and_the_remedy_works() {
    let mut scene = store_with_stuck_resize().await;
    scene.cluster.reject_lower_requests();
    scene.change(json!({"storage": {"size": "11Gi"}}));
    scene.until("the explanation", |scene| json!(scene.status()).to_string().contains("needs Kubernetes 1.32")).await;
    assert_eq!(requested_gib(&scene), [100; 3]);
    scene.change(json!({"storage": {"size": "100Gi"}}));
    scene.settle(100).await;
    scene.add_class("other", true);
    scene.change(json!({"storage": {"size": "11Gi", "storageClassName": "other"}}));
    scene.settle(500).await;
    assert_eq!(requested_gib(&scene), [11; 3]);
}

#[tokio::test]
async fn a_hibernation_frees_the_volumes_for_an_offline_resize() {
    let mut scene = store_with_stuck_resize().await;
    scene.hibernate().await;
    scene.cluster.hold_resizes(&[]);
    scene.change(json!({"hibernate": false}));
    scene.settle(100).await;
    let sizes = Vec::from_iter(scene.claims().iter().map(|claim| bytes(claim, "/status/capacity/storage") / GIB));
    assert_eq!(sizes, [100; 3]);
}

#[tokio::test]
async fn a_disk_that_does_not_follow_its_volume_grows_only_once() {
    let mut scene = store().await;
    scene.nodes.set_usage(Usage { disks: [(String::new(), (500 * GIB, GIB))].into(), data_bytes: None });
    for _ in 0..4 {
        scene.skip(60).await;
    }
    assert_state(&scene, "False ResizeStuck", &[20; 3]);
    assert!(state(&scene).contains("its file system has not"));
    assert_settled(&mut scene).await;
}

#[tokio::test]
async fn new_members_get_the_grown_size_also_after_growth_is_turned_off() {
    let mut scene = store().await;
    run(&mut scene, 8, 10).await;
    scene.change(json!({"replicas": 4}));
    scene.round().await;
    assert_eq!(requested_gib(&scene), [20; 4]);
    scene.settle(100).await;
    scene.change(json!({"storage": {"autoGrow": null}}));
    let lost = scene.pods().remove(0);
    scene.cluster.kill_node(lost.spec.as_ref().unwrap().node_name.as_ref().unwrap());
    scene
        .until("a replacement", |scene| {
            assert!(requested_gib(scene).iter().all(|gib| *gib == 20));
            scene.is_settled() && scene.pods().iter().all(|pod| pod.name_any() != lost.name_any())
        })
        .await;
    assert_eq!((state(&scene), events(&scene, "InvalidSpec")), (String::new(), 0));
    assert!(!scene.metrics.encode().contains("VolumesCanGrow"));
    scene.change(json!({"storage": {"size": "25Gi"}}));
    run(&mut scene, 0, 10).await;
    assert!(requested_gib(&scene).iter().all(|gib| *gib == 25));
}

#[tokio::test]
async fn a_recreated_resource_keeps_the_grown_volumes() {
    let mut scene = store().await;
    run(&mut scene, 8, 10).await;
    scene.recreate(|resource| resource.spec.storage.auto_grow = None).await;
    scene.settle(100).await;
    assert_eq!(requested_gib(&scene), [20; 3]);
}

#[tokio::test]
async fn obstacles_are_reported_and_growth_continues_after_them() {
    let mut scene = store().await;
    let allow = |scene: &Scene, is_allowed: bool| {
        scene.cluster.patch::<StorageClass>("", "local", &json!({"allowVolumeExpansion": is_allowed})).unwrap();
    };
    allow(&scene, false);
    for used_gib in [0, 8] {
        run(&mut scene, used_gib, 3).await;
        assert_state(&scene, "False NotExpandable", &[10; 3]);
        assert_settled(&mut scene).await;
    }
    assert_eq!(events(&scene, "NotExpandable"), 1);
    allow(&scene, true);
    scene.change(json!({"paused": true}));
    run(&mut scene, 8, 3).await;
    assert_state(&scene, "False Paused", &[10; 3]);
    let rejection =
        scene.cluster.inject(Rule::new(Fault::forbidden()).verbs(&[Verb::Patch]).of::<PersistentVolumeClaim>());
    scene.change(json!({"paused": false}));
    run(&mut scene, 8, 3).await;
    assert_state(&scene, "False ResizeStuck", &[10; 3]);
    scene.cluster.lift(rejection);
    run(&mut scene, 8, 10).await;
    assert_state(&scene, "True BelowThreshold", &[20; 3]);
}
