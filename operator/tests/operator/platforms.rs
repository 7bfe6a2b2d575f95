//! Platforms with their own rules, and the phases of a store that needs attention.

use annulus_crds::StorageCluster;
use annulus_crds::annotations::KEPT_BY_ARGO;
use annulus_fake_kubernetes::{Fault, Rule};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::ResourceExt;
use serde_json::json;

use crate::backup_jobs::destination;
use crate::nodes::NAMESPACE;
use crate::scene::{OPERATOR_NAMESPACE, Scene};

#[tokio::test]
async fn no_pod_names_a_user_if_the_platform_assigns_one() {
    let mut scene = Scene::with_security(json!({"restore": {"source": destination()}}));
    scene.omits_user = true;
    let (job, _) = scene.job("restore").await;
    let objects = json!([job, scene.pods()]).to_string();
    assert!(objects.contains("runAsNonRoot") && !objects.contains("65532"), "{objects}");
}

#[tokio::test]
async fn objects_without_an_owner_are_protected_from_argo_also_after_an_upgrade() {
    let mut scene = Scene::secured(json!({})).await;
    let secrets = |scene: &Scene| scene.cluster.list::<Secret>(Some(OPERATOR_NAMESPACE));
    let are_protected = |scene: &Scene| {
        let mut all =
            scene.claims().into_iter().map(|it| it.metadata).chain(secrets(scene).into_iter().map(|it| it.metadata));
        all.all(|it| it.annotations.unwrap_or_default().contains_key(KEPT_BY_ARGO[0].0))
    };
    assert!(are_protected(&scene) && secrets(&scene).len() == 1);
    let removal = json!({"metadata": {"annotations": {KEPT_BY_ARGO[0].0: null}}});
    scene.cluster.patch::<PersistentVolumeClaim>(NAMESPACE, &scene.claims()[0].name_any(), &removal).unwrap();
    scene.cluster.patch::<Secret>(OPERATOR_NAMESPACE, &secrets(&scene)[0].name_any(), &removal).unwrap();
    scene.replace_operator();
    scene.until("they are protected", are_protected).await;
}

#[tokio::test]
async fn tokens_of_the_previous_issuer_stay_valid() {
    let mut scene = Scene::secured(json!({})).await;
    let mut versions = Vec::new();
    // During an upgrade, the API servers report different issuers.
    for issuer in ["https://new", "https://kubernetes.default.svc", "https://new"] {
        scene.cluster.set_issuer(issuer);
        scene.skip(60).await;
        let policy = scene.nodes.security().policy();
        assert_eq!(policy.policy.service_accounts.issuers, ["https://new", "https://kubernetes.default.svc"]);
        versions.push(policy.version);
    }
    assert_eq!(versions, [versions[0]; 3]);
}

#[tokio::test]
async fn a_rollout_waits_for_a_ready_member_that_is_catching_up() {
    let mut scene = Scene::secured(json!({})).await;
    let (pods, before) = (scene.pods(), scene.pod_uids());
    for pod in &pods[..2] {
        scene.nodes.set_unsettled(Some(&pod.name_any()));
        scene.skip(0).await;
        assert!(scene.is_settled(), "an election does not change the status");
    }
    scene.change(json!({"image": "annulus/node:2"}));
    scene
        .until("it waits", |scene| scene.status().plan.is_some_and(|plan| plan.message.contains("is catching up")))
        .await;
    scene.skip(30).await;
    let replaced = pods.iter().zip(before).filter(|(_, uid)| !scene.pod_uids().contains(uid));
    assert!(replaced.into_iter().all(|(pod, _)| pod.name_any() == pods[1].name_any()), "no other member restarts");
    scene.nodes.set_unsettled(None);
    scene.settle(100).await;
}

#[tokio::test]
async fn a_dead_node_has_its_own_phase_and_a_time_for_the_replacement() {
    let mut scene = Scene::secured(json!({})).await;
    let pod = scene.pods().remove(0);
    scene.cluster.kill_node(pod.spec.as_ref().unwrap().node_name.as_ref().unwrap());
    scene
        .until("it is reported", |scene| {
            let status = scene.status();
            status.phase == "NodeDown"
                && status.members.iter().filter(|member| member.replace_at.is_some()).count() == 1
        })
        .await;
    scene.change(json!({"paused": true}));
    scene.until("a pause has no time", |scene| scene.status().members.iter().all(|it| it.replace_at.is_none())).await;
}

#[tokio::test]
async fn a_routine_restart_has_its_own_phase() {
    let mut scene = Scene::secured(json!({})).await;
    scene.cluster.set_stop_steps(5);
    scene.cluster.delete::<k8s_openapi::api::core::v1::Pod>(NAMESPACE, &scene.pods()[0].name_any()).unwrap();
    scene.until("it is reported", |scene| scene.status().phase == "Restarting").await;
}

#[tokio::test]
async fn a_conflict_with_another_writer_is_no_failure() {
    let mut scene = Scene::new(1, json!({"partitions": 2}));
    scene.cluster.inject(Rule::new(Fault::conflict()).of::<StorageCluster>().writes().times(2));
    scene
        .until("it runs", |scene| {
            assert_ne!(scene.status().phase, "Failing");
            scene.is_settled()
        })
        .await;
}
