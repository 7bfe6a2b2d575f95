//! A store whose owner sets no option is closed and spread, and no right passes to a new namespace through its name.

use std::collections::BTreeSet;

use annulus_crds::security::Clients;
use annulus_crds::{StorageAccess, annotations};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::ResourceExt;
use serde_json::{Value, from_value, json};

use crate::access::{grant, phase};
use crate::nodes::NAMESPACE;
use crate::scene::Scene;

fn unset() -> Value {
    json!({"security": {"clients": null}})
}

fn open_namespaces(scene: &Scene) -> Vec<String> {
    scene.nodes.security().policy().policy.open_namespaces().into_iter().collect()
}

#[tokio::test]
async fn a_new_store_serves_its_own_namespace_until_the_first_rule() {
    let mut scene = Scene::secured(unset()).await;
    assert_eq!(scene.security_status().clients, Clients::Authenticated);
    grant(&scene.cluster, "stranger", "");
    scene.skip(1).await;
    assert_eq!(open_namespaces(&scene), [NAMESPACE]);

    grant(&scene.cluster, NAMESPACE, "a/");
    scene.until("the end of the default", |scene| open_namespaces(scene).is_empty()).await;
    drop(scene.cluster.remove::<StorageAccess>(NAMESPACE, "app"));
    scene.replace_operator();
    scene.skip(1).await;
    assert_eq!((open_namespaces(&scene).len(), scene.security_status().clients), (0, Clients::Authenticated));
}

#[tokio::test]
async fn an_existing_or_adopted_store_stays_as_it_is() {
    for clients in [Clients::Open, Clients::Authenticated] {
        let mut scene = Scene::secured(json!({"security": {"clients": clients}})).await;
        scene.change(unset());
        scene.until_secure().await;
        assert_eq!(scene.security_status().clients, clients);
        scene.recreate(|resource| resource.spec.security.clients = None).await;
        scene.until_secure().await;
        assert_eq!((open_namespaces(&scene).len(), scene.security_status().clients), (0, clients));
    }
}

#[tokio::test]
async fn a_new_store_without_tls_must_be_opened_explicitly() {
    let mut scene = Scene::with_security(json!({"security": {"clients": null}, "tls": {"members": "Off"}}));
    scene.skip(1).await;
    assert!(scene.pods().is_empty() && json!(scene.status().plan)["gate"] == "SecurityUnsupported");
    scene.change(json!({"security": {"clients": "Open"}}));
    scene.until_secure().await;
}

#[tokio::test]
async fn a_namespace_that_is_created_again_needs_a_confirmation() {
    let mut scene =
        Scene::with_security(json!({"security": {"clients": "Authenticated"}, "access": {"namespaces": ["a"]}}));
    let create = |scene: &Scene| {
        drop(scene.cluster.remove::<Namespace>("", "a"));
        let namespace: Namespace = from_value(json!({"metadata": {"name": "a"}})).unwrap();
        scene.cluster.create(&namespace).unwrap().uid().unwrap()
    };
    create(&scene);
    grant(&scene.cluster, "a", "a/");
    scene.until_secure().await;
    let has_rule = |scene: &Scene| scene.nodes.security().policy().policy.rules.contains_key("a/app");
    assert!(has_rule(&scene));

    scene.change(json!({"access": {"namespaces": []}}));
    scene.until_secure().await;
    let uid = create(&scene);
    scene.change(json!({"access": {"namespaces": ["a"]}}));
    assert!(scene.until_waiting_for("NamespaceReplaced").await.contains(&uid));
    assert!(!has_rule(&scene) && phase(&scene.cluster, "a") == "Rejected NamespaceNotListed");

    scene.annotate(annotations::CONFIRM_NAMESPACES, &uid);
    scene.until_secure().await;
    assert!(has_rule(&scene));
}

fn used_nodes(scene: &Scene) -> usize {
    scene.pods().into_iter().map(|pod| pod.spec.unwrap().node_name).collect::<BTreeSet<_>>().len()
}

#[tokio::test]
async fn a_new_member_does_not_take_the_node_of_one_that_restarts() {
    let mut scene = Scene::new(1, json!({"partitions": 2}));
    scene.settle(100).await;
    scene.change(json!({"replicas": 4}));
    scene.annotate(annotations::RESTARTED_AT, "now");
    scene.settle(100).await;
    assert_eq!(used_nodes(&scene), 4);
}

#[tokio::test]
async fn a_member_returns_to_its_volume_if_another_has_taken_its_node() {
    let mut counts = BTreeSet::new();
    for absent in 0..3 {
        let mut scene = Scene::new(1, json!({"partitions": 2}));
        scene.settle(100).await;
        scene.cluster.remove::<Pod>(NAMESPACE, &scene.pods()[absent].name_any()).unwrap();
        scene.change(json!({"replicas": 4}));
        scene.settle(100).await;
        counts.insert(used_nodes(&scene));
    }
    assert!(counts.contains(&3), "no member has lost its node");
}
