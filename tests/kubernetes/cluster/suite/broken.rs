//! The operator reports missing images, nodes and storage classes, and continues once they are fixed. It ignores
//! foreign objects.

use std::time::Instant;

use serde_json::{Value, json};

use crate::cluster::{Cluster, IMAGE, WAIT_LIMIT, condition, text};
use crate::scenario::Scenario;
use crate::wait::until;

/// A label that no node has.
const NOWHERE: &str = "annulus.dev/nowhere";
/// A storage class that does not exist until the test creates it.
const MISSING_CLASS: &str = "annulus-e2e-missing";

#[tokio::test]
async fn missing_dependencies_are_reported_until_they_are_fixed() {
    let Some(scenario) = Scenario::begin("broken").await else { return };
    let args = ["delete", "storageclass", MISSING_CLASS, "--ignore-not-found"];
    scenario.kubernetes.kubectl(&args, "").await;
    let began = Instant::now();
    let (image, unschedulable, class) =
        (scenario.cluster("image"), scenario.cluster("place"), scenario.cluster("class"));
    let unknown = json!({"image": "registry.invalid/annulus/node:none", "imagePullPolicy": "IfNotPresent"});
    image.create(1, &unknown).await;
    unschedulable.create(1, &json!({"podTemplate": {"nodeSelector": {NOWHERE: "true"}}})).await;
    class.create(1, &json!({"storage": {"storageClassName": MISSING_CLASS}})).await;

    until_reported(&image, "ImageUnavailable", &["can't pull its image", "correct spec.image"]).await;
    until_reported(&unschedulable, "Unschedulable", &["cannot be scheduled"]).await;
    until_reported(&class, "VolumeNotBound", &[&format!("storage class {MISSING_CLASS}, which does not exist")]).await;

    image.change(&json!({"image": IMAGE})).await;
    unschedulable.change(&json!({"podTemplate": {"nodeSelector": {NOWHERE: null}}})).await;
    create_class(&scenario, MISSING_CLASS).await;
    for cluster in [&image, &unschedulable, &class] {
        cluster.until_settled(1, WAIT_LIMIT).await;
        cluster.delete().await;
    }
    scenario.kubernetes.kubectl(&args, "").await;
    scenario.log_elapsed("a missing image, node and storage class were reported and fixed", began);
    scenario.end().await;
}

/// Waits for a condition with this reason whose message contains all `parts`. Checks that it names the member.
async fn until_reported(cluster: &Cluster<'_>, reason: &str, parts: &[&str]) {
    let find_message = |resource: &Value| {
        let messages = ["Degraded", "Progressing"].map(|kind| condition(resource, kind).2.to_owned());
        messages.into_iter().find(|message| parts.iter().all(|part| message.contains(part)))
    };
    let what = format!("a condition contains {parts:?}");
    let is_reported =
        |resource: &Value| find_message(resource).is_some() && condition(resource, "Degraded").1 == reason;
    let resource = cluster.until(&what, WAIT_LIMIT, is_reported).await;
    let message = find_message(&resource).unwrap_or_default();
    let member = text(&resource, "/status/members/0/name");
    assert!(!member.is_empty() && message.contains(member), "{message} names {member}");
    let (progressing, reason, why) = condition(&resource, "Progressing");
    assert!(progressing == "False" && !reason.is_empty() && !why.is_empty(), "{progressing} {reason}: {why}");
    assert_eq!(condition(&resource, "Available").0, "False");
}

/// Creates a storage class as a copy of the default class.
pub(crate) async fn create_class(scenario: &Scenario, name: &str) {
    let classes = scenario.kubernetes.get("/apis/storage.k8s.io/v1/storageclasses").await.expect("classes are listed");
    let is_default = |class: &&Value| {
        let name = "/metadata/annotations/storageclass.kubernetes.io~1is-default-class";
        text(class, name) == "true"
    };
    let mut class = classes["items"].as_array().and_then(|all| all.iter().find(is_default)).cloned();
    let class = class.as_mut().expect("the cluster has a default storage class");
    class["metadata"] = json!({"name": name});
    (class["apiVersion"], class["kind"]) = (json!("storage.k8s.io/v1"), json!("StorageClass"));
    scenario.create(class).await;
}

#[tokio::test]
async fn other_clusters_and_lookalike_objects_are_not_touched() {
    let Some(scenario) = Scenario::begin("neighbours").await else { return };
    let (one, two) = (scenario.cluster("one"), scenario.cluster("two"));
    let lookalikes = lookalikes(&scenario).await;
    one.create(1, &json!({})).await;
    two.create(1, &json!({})).await;
    one.until_settled(1, WAIT_LIMIT).await;
    two.until_settled(1, WAIT_LIMIT).await;

    one.put("neighbour", "one").await;
    assert_eq!(two.value("neighbour").await, None, "two clusters are two stores");
    assert_eq!(one.value("neighbour").await.as_deref(), Some("one"));
    one.delete().await;
    two.until_settled(1, WAIT_LIMIT).await;
    for (what, uid) in &lookalikes {
        let now = scenario.get(what).await.unwrap_or_else(|why| panic!("{why}"));
        assert_eq!(text(&now, "/metadata/uid"), uid, "{what} is the same as before");
        assert!(now["metadata"]["deletionTimestamp"].is_null(), "{what} must not be deleted");
        assert!(now["metadata"]["ownerReferences"].is_null(), "{what} must not be adopted");
    }
    // The pod can't be scheduled, and the claim waits for it.
    let args = ["delete", "pod,persistentvolumeclaim", "one-zzzzz", "--namespace", &scenario.namespace];
    scenario.kubernetes.kubectl(&args, "").await;
    scenario.end().await;
}

/// Creates a pod and a claim that have the operator's labels but no owner. Returns their paths and UIDs.
async fn lookalikes(scenario: &Scenario) -> Vec<(String, String)> {
    let name = "one-zzzzz";
    let metadata = json!({"name": name, "annotations": {"annulus.dev/ordinal": "1"}, "labels": {
        "app.kubernetes.io/name": "annulus", "app.kubernetes.io/instance": "one", "app.kubernetes.io/component": "member",
        "app.kubernetes.io/managed-by": "annulus-operator", "annulus.dev/member": name,
    }});
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}}},
    });
    scenario.create(&claim).await;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
        "spec": {
            "nodeSelector": {NOWHERE: "true"},
            "securityContext": {"runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "stranger", "image": IMAGE, "imagePullPolicy": "Never",
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    });
    scenario.create(&pod).await;
    let mut lookalikes = Vec::new();
    for what in [format!("pods/{name}"), format!("persistentvolumeclaims/{name}")] {
        let object = until("the object exists", WAIT_LIMIT, async || scenario.get(&what).await).await;
        lookalikes.push((what, text(&object, "/metadata/uid").to_owned()));
    }
    lookalikes
}
