//! Reconcile rounds against a simulated API server. Each scenario runs without faults, with a crash after each write,
//! and with API faults.

use annulus_core::map::level::SUPPORTED;
use annulus_crds::{StorageCluster, annotations, labels};
use annulus_fake_kubernetes::{Fault, Rule};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::json;

use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};
use crate::share;

/// A user action or a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    Create,
    Grow,
    Shrink,
    ShrinkAndKeep,
    MoreReplicas,
    Roll,
    GrowVolumes,
    ShrinkVolumes,
    ChangeClass,
    LoseNode,
    LoseVolume,
    DeleteAndKeep,
    Delete,
    Recreate,
    RecreateOlder,
}

const ALL: [Scenario; 15] = [
    Scenario::Create,
    Scenario::Grow,
    Scenario::Shrink,
    Scenario::ShrinkAndKeep,
    Scenario::MoreReplicas,
    Scenario::Roll,
    Scenario::GrowVolumes,
    Scenario::ShrinkVolumes,
    Scenario::ChangeClass,
    Scenario::LoseNode,
    Scenario::LoseVolume,
    Scenario::DeleteAndKeep,
    Scenario::Delete,
    Scenario::Recreate,
    Scenario::RecreateOlder,
];

impl Scenario {
    fn spec(self) -> serde_json::Value {
        let replicas = if matches!(self, Self::Shrink | Self::ShrinkAndKeep | Self::LoseNode) { 5 } else { 3 };
        let scaled = if self == Self::ShrinkAndKeep { "Retain" } else { "Delete" };
        let deleted = if self == Self::Delete { "Delete" } else { "Retain" };
        json!({
            "replicas": replicas, "partitions": 8, "storage": {"size": "1Gi"}, "replacement": {"afterSeconds": 10},
            "volumeRetention": {"whenScaled": scaled, "whenDeleted": deleted},
        })
    }

    /// Sets up the cluster and triggers the scenario.
    async fn begin(self, seed: u64) -> Scene {
        let mut scene = Scene::new(seed, self.spec());
        if self != Self::Create {
            scene.settle(100).await;
        }
        scene.replace_operator();
        match self {
            Self::Create => {}
            Self::Grow => scene.change(json!({"replicas": 5})),
            Self::Shrink | Self::ShrinkAndKeep => scene.change(json!({"replicas": 3})),
            Self::MoreReplicas => scene.change(json!({"replicas": 5, "replicationFactor": 5})),
            Self::Roll => scene.change(json!({"image": "annulus/node:2"})),
            Self::GrowVolumes => scene.change(json!({"storage": {"size": "2Gi"}})),
            Self::ShrinkVolumes => scene.change(json!({"storage": {"size": "512Mi"}})),
            Self::ChangeClass => {
                scene.add_class("fast", true);
                scene.change(json!({"storage": {"storageClassName": "fast"}}));
            }
            Self::LoseNode => {
                let pod = &scene.pods()[0];
                scene.cluster.kill_node(pod.spec.as_ref().unwrap().node_name.as_ref().unwrap());
            }
            Self::LoseVolume => {
                let name = scene.claims()[0].name_any();
                scene.cluster.remove::<Pod>(NAMESPACE, &name).unwrap();
                scene.cluster.remove::<PersistentVolumeClaim>(NAMESPACE, &name).unwrap();
            }
            Self::DeleteAndKeep | Self::Delete => scene.delete(),
            Self::Recreate | Self::RecreateOlder => {
                scene.recreate(|_| {}).await;
                if self == Self::RecreateOlder {
                    forget_store(&scene);
                }
                scene.replace_operator();
            }
        }
        scene
    }

    /// Runs until the scenario is complete. After a node loss, that includes the removal of its pod.
    async fn end(self, scene: &mut Scene) {
        if self == Self::LoseNode {
            let gone = scene.pods()[0].name_any();
            for _ in 0..200 {
                let _ = scene.round().await;
                if scene.is_settled() && scene.pods().iter().all(|pod| pod.name_any() != gone) {
                    return;
                }
            }
        }
        scene.settle(300).await;
        // Run the garbage collector.
        scene.cluster.settle();
    }

    fn check(self, scene: &Scene) {
        let (pods, claims) = (scene.pods().len(), scene.claims().len());
        let wanted = match self {
            Self::Create
            | Self::Roll
            | Self::GrowVolumes
            | Self::ShrinkVolumes
            | Self::ChangeClass
            | Self::LoseVolume
            | Self::Shrink
            | Self::Recreate
            | Self::RecreateOlder => (3, 3),
            Self::Grow | Self::MoreReplicas | Self::LoseNode => (5, 5),
            Self::ShrinkAndKeep => (3, 5),
            Self::DeleteAndKeep => (0, 3),
            Self::Delete => (0, 0),
        };
        assert_eq!((pods, claims), wanted, "{self:?}");
        match self {
            Self::ShrinkVolumes => assert_eq!(scene.volume_kinds(), ["local 512Mi"; 3]),
            Self::ChangeClass => assert_eq!(scene.volume_kinds(), ["fast 1Gi"; 3]),
            _ => {}
        }
        if self == Self::Roll {
            let images = scene.pods().into_iter().map(|pod| pod.spec.unwrap().containers[0].image.clone().unwrap());
            assert!(images.collect::<Vec<_>>().iter().all(|image| image == "annulus/node:2"));
        }
    }
}

/// Makes claims look as older releases left them.
fn forget_store(scene: &Scene) {
    let older = json!({"metadata": {"annotations": {annotations::STORE: null}, "labels": {labels::RETAINED: null}}});
    for claim in scene.claims() {
        scene.cluster.patch::<PersistentVolumeClaim>(NAMESPACE, &claim.name_any(), &older).unwrap();
    }
}

#[tokio::test]
async fn every_scenario_converges_and_then_writes_nothing() {
    for scenario in ALL {
        let mut scene = scenario.begin(1).await;
        scenario.end(&mut scene).await;
        scenario.check(&scene);
        scene.cluster.take_writes();
        for _ in 0..20 {
            if let Some(ended) = scene.round().await {
                ended.unwrap();
            }
        }
        // The time of the last check is written once per minute.
        let writes = scene.cluster.take_writes();
        assert!(
            writes.len() <= 1 && writes.iter().all(|write| write.subresource == "status"),
            "{scenario:?}: {writes:?}"
        );
    }
}

/// A crash after any write does not change the outcome. Each scenario is a separate test, so that they run in parallel.
mod crash_after_any_write {
    use super::Scenario;
    use crate::share;

    async fn ends_the_same(scenario: Scenario) {
        let mut scene = scenario.begin(1).await;
        scenario.end(&mut scene).await;
        let (writes, outcome) = (scene.session.changes(), scene.outcome());
        assert!(writes > 0, "{scenario:?}");
        for crash in (1..=writes).filter(|crash| share::includes(crash.abs_diff(writes.div_ceil(2)), 16)) {
            let mut scene = scenario.begin(1).await;
            scene.session.cut_after(crash);
            for _ in 0..300 {
                let _ = scene.round().await;
                if scene.session.is_cut() {
                    break;
                }
            }
            assert!(scene.session.is_cut(), "{scenario:?}: there is no write {crash}");
            scene.replace_operator();
            scenario.end(&mut scene).await;
            scenario.check(&scene);
            assert_eq!(scene.outcome(), outcome, "{scenario:?} with a crash after write {crash} of {writes}");
        }
    }

    macro_rules! scenarios {
        ($($name:ident: $scenario:ident,)*) => {
            $(#[tokio::test]
            async fn $name() {
                ends_the_same(Scenario::$scenario).await;
            })*

            #[test]
            fn every_scenario_has_a_test() {
                assert_eq!([$(Scenario::$scenario),*], super::ALL);
            }
        };
    }

    scenarios! {
        creating: Create,
        growing: Grow,
        shrinking: Shrink,
        shrinking_with_retained_volumes: ShrinkAndKeep,
        adding_replicas: MoreReplicas,
        rolling: Roll,
        growing_volumes: GrowVolumes,
        shrinking_volumes: ShrinkVolumes,
        changing_the_class: ChangeClass,
        losing_a_node: LoseNode,
        losing_a_volume: LoseVolume,
        deleting_with_retained_volumes: DeleteAndKeep,
        deleting: Delete,
        creating_again: Recreate,
        creating_again_with_volumes_of_an_older_release: RecreateOlder,
    }
}

#[tokio::test]
async fn api_faults_do_not_change_the_outcome() {
    let faults = [
        Rule::new(Fault::internal_error()).one_in(4),
        Rule::new(Fault::conflict()).writes().one_in(3),
        Rule::new(Fault::LoseRequest).one_in(4),
        Rule::new(Fault::LoseAnswer).writes().one_in(3),
    ];
    for scenario in ALL.into_iter().filter(|scenario| share::includes(*scenario as u64, 4)) {
        let mut baseline = scenario.begin(1).await;
        scenario.end(&mut baseline).await;
        for (seed, fault) in (2..).zip(&faults).filter(|(seed, _)| share::includes(seed + scenario as u64 / 4, 4)) {
            let mut scene = scenario.begin(seed).await;
            let rule = scene.cluster.inject(fault.clone());
            for _ in 0..120 {
                let _ = scene.round().await;
            }
            scene.cluster.lift(rule);
            scenario.end(&mut scene).await;
            scenario.check(&scene);
            assert_eq!(scene.outcome(), baseline.outcome(), "{scenario:?} with {fault:?}");
        }
    }
}

#[tokio::test]
async fn stale_caches_do_not_change_the_outcome() {
    for scenario in ALL.into_iter().filter(|scenario| share::includes(*scenario as u64 + 1, 6)) {
        let mut baseline = scenario.begin(1).await;
        scenario.end(&mut baseline).await;
        let mut scene = scenario.begin(1).await;
        scene.lag = 7;
        for _ in 0..100 {
            let _ = scene.round().await;
        }
        scene.lag = 0;
        scenario.end(&mut scene).await;
        scenario.check(&scene);
        assert_eq!(scene.outcome(), baseline.outcome(), "{scenario:?}");
    }
}

#[tokio::test]
async fn replaced_operator_is_fenced() {
    let mut scene = Scene::new(1, Scenario::Grow.spec());
    scene.settle(100).await;
    let old = scene.session.clone();
    scene.fence = 5;
    scene.change(json!({"replicas": 5}));
    scene.settle(200).await;
    // The old operator resumes, still considers itself the leader, and sees a spec change.
    (scene.session, scene.fence) = (old, 1);
    scene.change(json!({"replicas": 3}));
    let mut fenced = false;
    for _ in 0..10 {
        fenced |= matches!(scene.round().await, Some(Err(error)) if error.is_fenced());
    }
    assert!(fenced);
    assert_eq!(scene.pods().len(), 5);
}

#[tokio::test]
async fn a_step_for_an_older_map_is_planned_again_in_the_same_round() {
    let mut scene = Scene::new(1, Scenario::Grow.spec());
    scene.change(json!({"replicas": 5}));
    scene.settle(200).await;
    scene.change(json!({"replicas": 3}));
    // The first round gives up after ten attempts. The second one succeeds at its sixth.
    scene.nodes.delay_lists(15);
    let mut failed_rounds = 0;
    for _ in 0..10 {
        failed_rounds += u32::from(matches!(scene.round().await, Some(Err(_))));
    }
    assert_eq!(failed_rounds, 1);
    scene.settle(200).await;
    assert_eq!(scene.pods().len(), 3);
}

#[tokio::test]
async fn foreign_pods_and_volumes_are_left_alone() {
    let mut scene = Scene::new(1, Scenario::Create.spec());
    let labels = json!({
        "app.kubernetes.io/name": "annulus", "app.kubernetes.io/instance": NAME,
        "app.kubernetes.io/component": "member", "app.kubernetes.io/managed-by": "annulus-operator",
    });
    let claim = json!({
        "metadata": {"name": "demo-other", "labels": labels, "annotations": {"annulus.dev/ordinal": "1"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    scene.cluster.create::<PersistentVolumeClaim>(&serde_json::from_value(claim).unwrap()).unwrap();
    let pod = json!({
        "metadata": {"name": "demo-stranger", "labels": labels, "annotations": {"annulus.dev/ordinal": "2"}},
        "spec": {"containers": [{"name": "a", "image": "b"}]},
    });
    scene.cluster.create::<Pod>(&serde_json::from_value(pod).unwrap()).unwrap();
    scene.settle(100).await;
    scene.delete();
    scene.settle(100).await;
    assert!(scene.resource().is_none());
    assert!(scene.cluster.get::<Pod>(NAMESPACE, "demo-stranger").is_some());
    assert!(scene.cluster.get::<PersistentVolumeClaim>(NAMESPACE, "demo-other").is_some());
}

/// Returns the message of a condition if it is True.
fn true_condition(scene: &Scene, kind: &str) -> String {
    let conditions = scene.status().conditions;
    let found = conditions.into_iter().find(|it| it.type_ == kind && it.status == "True");
    found.map(|it| it.message).unwrap_or_default()
}

#[tokio::test]
async fn missing_image_is_reported_until_it_is_corrected() {
    let mut scene = Scene::new(1, Scenario::Create.spec());
    scene.settle(100).await;
    scene.cluster.set_image("annulus/node:none", false);
    scene.change(json!({"image": "annulus/node:none"}));
    for _ in 0..30 {
        let _ = scene.round().await;
    }
    let message = true_condition(&scene, "Degraded");
    assert!(message.contains("can't pull its image") && message.contains("spec.image"), "{message}");
    assert_eq!(
        scene
            .pods()
            .iter()
            .filter(|pod| pod.spec.as_ref().unwrap().containers[0].image.as_deref() == Some("annulus/node:none"))
            .count(),
        1
    );
    let wait = scene.status().plan.unwrap();
    assert_eq!(wait.gate, "MemberNotReady");
    scene.change(json!({"image": "annulus/node:1"}));
    scene.settle(100).await;
}

#[tokio::test]
async fn unschedulable_pod_is_reported_and_blocks_no_other() {
    let mut scene = Scene::new(1, Scenario::Create.spec());
    scene.settle(100).await;
    let known: Vec<String> = scene.pods().iter().map(ResourceExt::name_any).collect();
    for number in 1..=6 {
        scene.cluster.cordon(&format!("node-{number}"), true).unwrap();
    }
    scene.change(json!({"replicas": 5}));
    for _ in 0..20 {
        scene.round().await.unwrap().unwrap();
    }
    let message = true_condition(&scene, "Degraded");
    assert!(message.contains("cannot be scheduled") && message.contains("nodes are available"), "{message}");
    assert!(known.iter().all(|name| scene.nodes.is_ready(name)));
    for number in 1..=6 {
        scene.cluster.cordon(&format!("node-{number}"), false).unwrap();
    }
    scene.settle(200).await;
}

#[tokio::test]
async fn invalid_spec_is_reported_and_blocks_nothing() {
    let mut scene = Scene::new(1, Scenario::Create.spec());
    scene.settle(100).await;
    scene.change(json!({"replicas": 2, "partitions": 64, "storage": {"size": "much"}}));
    let name = scene.pods()[0].name_any();
    scene.cluster.remove::<Pod>(NAMESPACE, &name).unwrap();
    for _ in 0..20 {
        scene.round().await.unwrap().unwrap();
    }
    let message = true_condition(&scene, "ScaleDownBlocked");
    assert!(message.contains("replicationFactor"), "{message}");
    assert_eq!((scene.status().phase.as_str(), scene.status().ready_replicas), ("Invalid", 3));
    assert_eq!(scene.status().format_level, Some(i32::from(SUPPORTED)));
    assert_eq!(scene.pods().len(), 3, "the pod was still recreated");
    scene.change(json!({"replicas": 3, "partitions": 8, "storage": {"size": "1Gi"}}));
    scene.settle(50).await;
}

#[tokio::test]
async fn deleted_and_edited_services_are_repaired() {
    let mut scene = Scene::new(1, Scenario::Create.spec());
    scene.settle(100).await;
    scene.cluster.remove::<k8s_openapi::api::core::v1::Service>(NAMESPACE, NAME).unwrap();
    let selector = json!({"spec": {"selector": {"app.kubernetes.io/instance": "other"}}});
    scene.cluster.patch::<k8s_openapi::api::core::v1::Service>(NAMESPACE, "demo-members", &selector).unwrap();
    for _ in 0..3 {
        scene.round().await.unwrap().unwrap();
    }
    let services = scene.cluster.list::<k8s_openapi::api::core::v1::Service>(Some(NAMESPACE));
    assert_eq!(services.len(), 2);
    assert!(
        services
            .iter()
            .all(|it| it.spec.as_ref().unwrap().selector.as_ref().unwrap()["app.kubernetes.io/instance"] == NAME)
    );
    let resource: StorageCluster = scene.resource().unwrap();
    assert_eq!(resource.status.unwrap().replicas, 3);
}
