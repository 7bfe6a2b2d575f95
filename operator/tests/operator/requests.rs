//! The default requests of members for CPU and memory.

use annulus_crds::annotations;
use annulus_fake_kubernetes::{Fault, Rule, Verb};
use k8s_openapi::api::core::v1::{LimitRange, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::nodes::NAMESPACE;
use crate::scene::Scene;

fn store(resources: &Value) -> Scene {
    Scene::new(1, json!({"partitions": 2, "resources": resources}))
}

fn defaults() -> Value {
    json!({"cpu": "100m", "memory": "128Mi"})
}

/// Returns the requests of each pod, when the store has settled.
async fn requests(scene: &mut Scene) -> Vec<Value> {
    scene.settle(100).await;
    scene.pods().iter().map(|pod| json!(pod.spec)["containers"][0]["resources"]["requests"].clone()).collect()
}

#[tokio::test]
async fn only_a_resource_without_a_request_and_a_limit_gets_its_default() {
    for (resources, expected) in [
        (json!({}), defaults()),
        (json!({"limits": {"cpu": "10m"}}), json!({"memory": "128Mi"})),
        (json!({"requests": {"memory": "0"}}), json!({"cpu": "100m", "memory": "0"})),
    ] {
        let mut scene = store(&resources);
        assert_eq!(requests(&mut scene).await, vec![expected.clone(); 3]);
        scene.change(json!({"replicas": 4}));
        scene.annotate(annotations::RESTARTED_AT, "now");
        assert_eq!(requests(&mut scene).await, vec![expected; 4]);
    }
}

#[tokio::test]
async fn a_limit_range_takes_precedence() {
    let mut scene = store(&json!({}));
    let limits = json!([{"type": "Container", "defaultRequest": {"cpu": "250m"}}]);
    let range = json!({"metadata": {"name": "range", "namespace": NAMESPACE}, "spec": {"limits": limits}});
    scene.cluster.create::<LimitRange>(&serde_json::from_value(range).unwrap()).unwrap();
    assert_eq!(requests(&mut scene).await, vec![json!({"cpu": "250m", "memory": "128Mi"}); 3]);
}

#[tokio::test]
async fn a_pod_that_is_rejected_without_requests_gets_the_defaults() {
    let mut scene = store(&json!({}));
    scene.cluster.inject(Rule::new(Fault::forbidden()).verbs(&[Verb::Create]).of::<Pod>().times(1));
    scene.round().await.unwrap().unwrap();
    assert_eq!(scene.pods().len(), 3);
    assert_eq!(requests(&mut scene).await, vec![defaults(); 3]);
}

#[tokio::test]
async fn a_store_of_an_older_operator_keeps_its_pods_and_gets_no_defaults() {
    let mut scene = store(&json!({}));
    scene.settle(100).await;
    let (pods, patch) = (scene.pod_uids(), json!({"metadata": {"annotations": {annotations::DEFAULT_REQUESTS: null}}}));
    for claim in scene.claims() {
        scene.cluster.patch::<PersistentVolumeClaim>(NAMESPACE, &claim.name_any(), &patch).unwrap();
    }
    scene.skip(1).await;
    assert_eq!(scene.pod_uids(), pods);
    scene.change(json!({"replicas": 4}));
    scene.annotate(annotations::RESTARTED_AT, "now");
    assert_eq!(requests(&mut scene).await, vec![Value::Null; 4]);
}
