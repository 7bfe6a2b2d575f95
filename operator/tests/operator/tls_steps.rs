//! Migration of an existing store from plain connections to TLS and access rules.

use std::sync::Arc;

use annulus_access::Clients;
use annulus_access::MemberTlsStep::{self, Accept, Connect, Off, Required};
use annulus_crds::annotations;
use annulus_operator::resources::pod::mounts_certificate;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use serde_json::json;

use crate::access::{grant, phase, put_secret};
use crate::member_security::{OLD_IMAGE, initial};
use crate::nodes::NAMESPACE;
use crate::scene::Scene;

/// Returns a store created by an operator without TLS and now managed by a new operator.
async fn existing(image: &str) -> Scene {
    let mut scene = Scene::new(1, json!({"partitions": 2, "image": image}));
    scene.settle(100).await;
    for pod in scene.pods() {
        let without_tls = |pod: &mut Pod| {
            let spec = pod.spec.as_mut().unwrap();
            spec.volumes.as_mut().unwrap().truncate(1);
            spec.containers[0].env = None;
        };
        scene.cluster.edit(NAMESPACE, &pod.name_any(), without_tls).unwrap();
    }
    scene.nodes.security().history.clear();
    scene.security = Some(Arc::default());
    scene
}

fn steps(scene: &Scene) -> Vec<MemberTlsStep> {
    let mut steps: Vec<_> = scene.nodes.security().history.iter().map(|policy| policy.tls.members).collect();
    steps.dedup();
    steps
}

#[tokio::test]
async fn an_old_image_is_reported_and_a_new_one_takes_all_steps() {
    let mut scene = existing(OLD_IMAGE).await;
    let pods = scene.pod_uids();
    scene.until_waiting_for("ImageTooOld").await;
    assert_eq!(scene.status().phase, "Running");
    scene.change(json!({"security": {"clients": "Authenticated"}}));
    scene.skip(0).await;
    assert!(scene.security_status().message.starts_with("the store is still Open"));
    assert_eq!((&*scene.status().phase, scene.pod_uids()), ("Invalid", pods));
    scene.change(json!({"image": "annulus/node:2"}));
    scene.until_secure().await;
    assert_eq!(steps(&scene), [Off, Accept, Connect, Required]);
    assert!(scene.pods().iter().all(|pod| initial(pod).tls.members == Off), "they had to reach old members");
    scene.change(json!({"replicas": 4}));
    scene.until_secure().await;
    assert!(
        scene.pods().iter().map(initial).any(|it| (it.clients, it.tls.members) == (Clients::Authenticated, Required))
    );
}

#[tokio::test]
async fn pods_without_a_certificate_restart_only_on_request() {
    let mut scene = existing("annulus/node:1").await;
    let pods = scene.pod_uids();
    assert!(scene.until_waiting_for("RestartNeeded").await.contains(annotations::RESTARTED_AT));
    scene.skip(600).await;
    assert_eq!(scene.pod_uids(), pods);
    scene.annotate(annotations::RESTARTED_AT, "now");
    scene.until_secure().await;
}

#[tokio::test]
async fn a_foreign_secret_stays_and_a_plain_store_runs_without_it() {
    let mut scene = existing(OLD_IMAGE).await;
    put_secret(&scene.cluster, &json!({"name": "demo-tls"}), &[("tls.crt", "of an Ingress")]);
    let foreign = scene.cluster.get::<Secret>(NAMESPACE, "demo-tls");
    scene.change(json!({"image": "annulus/node:2"}));
    assert!(scene.until_waiting_for("NameTaken").await.contains("Secret demo-tls"));
    scene.settle(100).await;
    assert!(!scene.pods().iter().any(mounts_certificate));
    scene.recreate(|_| {}).await;
    assert_eq!(scene.cluster.get::<Secret>(NAMESPACE, "demo-tls"), foreign);
}

#[tokio::test]
async fn no_authenticated_store_is_created_with_an_old_image() {
    let mut scene = Scene::with_security(json!({"image": OLD_IMAGE, "security": {"clients": "Authenticated"}}));
    scene.until("the gate", |scene| scene.status().plan.is_some_and(|plan| plan.gate == "SecurityUnsupported")).await;
    scene.skip(60).await;
    assert_eq!(scene.status().cluster_id, None);
    scene.change(json!({"image": "annulus/node:2"}));
    scene.until_secure().await;
    assert!(scene.pods().iter().all(|pod| initial(pod).clients == Clients::Authenticated));
}

#[tokio::test]
async fn all_steps_except_the_last_can_be_reverted() {
    let mut scene = Scene::secured(json!({"tls": {"members": "Connect", "clients": "Required"}})).await;
    for target in [Off, Required] {
        scene.change(json!({"tls": {"members": target, "clients": null}}));
        scene.until_secure().await;
    }
    scene.change(json!({"tls": {"members": "Off"}}));
    assert!(scene.until_waiting_for("InvalidSpec").await.contains("can't be reverted"));
    assert_eq!(steps(&scene), [Connect, Accept, Off, Accept, Connect, Required]);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_waits_delays_no_rule() {
    let mut scene = Scene::secured(json!({"tls": {"members": "Accept"}})).await;
    scene.nodes.security().frozen.insert(scene.pods()[0].name_any());
    scene.change(json!({"tls": {"members": "Required"}}));
    grant(&scene.cluster, NAMESPACE, "");
    scene.round().await;
    assert_eq!(phase(&scene.cluster, NAMESPACE), "NotEnforced StoreIsOpen");
    assert_eq!((&*scene.security_status().waits_for, steps(&scene)), ("StepWaits", vec![Accept]));
}
