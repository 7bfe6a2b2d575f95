//! The API server rejects invalid resources and changes, and explains why.

use std::time::Duration;

use annulus_harness::print_note;
use serde_json::{Value, json};

use crate::cluster::{WAIT_LIMIT, merge, small};
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// Time limit for a new admission policy to take effect.
const POLICY_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn invalid_resources_are_rejected_with_a_reason() {
    let Some(scenario) = Scenario::begin("refusals").await else { return };
    invalid_resources(&scenario).await;
    invalid_changes(&scenario).await;
    sizes(&scenario).await;
    protected(&scenario).await;
    scenario.end().await;
}

/// Each case is a patch that makes a new cluster invalid, and a part of the expected error.
async fn invalid_resources(scenario: &Scenario) {
    let rejected: &[(Value, &str)] = &[
        (json!({"spec": {"replicas": 0}}), "spec.replicas"),
        (json!({"spec": {"replicas": -1}}), "spec.replicas"),
        (json!({"spec": {"replicas": 1_000_000}}), "spec.replicas"),
        (json!({"spec": {"replicas": "three"}}), "spec.replicas"),
        (json!({"spec": {"replicationFactor": 5}}), "replicas is below replicationFactor"),
        (json!({"spec": {"replicationFactor": 2}}), "replicationFactor must be odd"),
        (json!({"spec": {"partitions": 100}}), "partitions must be a power of two"),
        (json!({"spec": {"storage": {"size": "1Mi"}}}), "storage.size must be at least 64Mi"),
        (json!({"spec": {"storage": {"size": "much"}}}), "spec.storage.size"),
        (json!({"spec": {"replacement": {"afterSeconds": 1}}}), "spec.replacement.afterSeconds"),
        (json!({"spec": {"colour": "red"}}), "unknown field \"spec.colour\""),
        (json!({"metadata": {"name": "a".repeat(41)}}), "metadata.name must have at most 40 characters"),
        (json!({"metadata": {"name": "1st"}}), "metadata.name must begin with a letter"),
    ];
    for (change, reason) in rejected {
        let mut resource = small("bad", 3);
        merge(&mut resource, change);
        let args = ["create", "--dry-run=server", "--namespace", &scenario.namespace, "-f", "-"];
        let error = scenario.kubernetes.rejected(&args, &resource.to_string()).await;
        assert!(error.contains(reason), "{change}: expected `{reason}`, got {error}");
    }
    print_note(format!("{} invalid resources were rejected", rejected.len()));
}

async fn invalid_changes(scenario: &Scenario) {
    let fixed = scenario.cluster("fixed");
    // Paused, because validation does not involve the operator.
    fixed.create(3, &json!({"paused": true})).await;
    let rejected: &[(Value, &str)] = &[
        (json!({"replicas": 2}), "replicas is below replicationFactor"),
        (json!({"replicationFactor": 5}), "replicas is below replicationFactor"),
        (json!({"partitions": 32}), "partitions can't be changed"),
    ];
    for (change, reason) in rejected {
        let error = fixed.try_change(change).await.err().map(|failed| failed.text);
        let error = error.unwrap_or_else(|| panic!("{change} was not refused"));
        assert!(error.contains(reason), "{change}: expected `{reason}`, got {error}");
    }
    let args = ["scale", "storagecluster/fixed", "--replicas=1", "--namespace", &scenario.namespace];
    let error = scenario.kubernetes.rejected(&args, "").await;
    assert!(error.contains("replicas is below replicationFactor"), "{error}");
    fixed.change(&json!({"storage": {"size": "1Gi", "storageClassName": "another"}})).await;
    fixed.delete().await;
}

/// A size that was too large can be reduced, but not below the minimum.
async fn sizes(scenario: &Scenario) {
    let sized = scenario.cluster("sized");
    sized.create(1, &json!({})).await;
    let resource = sized.until_settled(1, WAIT_LIMIT).await;
    // Paused, so that no volume grows.
    sized.change(&json!({"paused": true, "storage": {"size": "1Ti"}})).await;
    let rejected = sized.try_change(&json!({"storage": {"size": "63Mi"}})).await.expect_err("the size is too small");
    assert!(rejected.text.contains("storage.size must be at least 64Mi"), "{rejected}");
    sized.change(&json!({"paused": false, "storage": {"size": resource["status"]["volumeSize"]}})).await;
    sized.until_settled(1, WAIT_LIMIT).await;
}

/// A protected cluster can't be deleted, and the error explains how to remove the protection.
async fn protected(scenario: &Scenario) {
    let safe = scenario.cluster("safe");
    safe.create(1, &json!({"paused": true, "deletionProtection": true})).await;
    let args = ["delete", "storagecluster", "safe", "--dry-run=server", "--namespace", &scenario.namespace];
    until("a protected cluster can't be deleted", POLICY_TIMEOUT, async || {
        match scenario.kubernetes.try_kubectl(&args, "").await {
            Ok(done) => Err(done),
            Err(failed) => ensure(
                failed.text.contains("is protected from deletion") && failed.text.contains("kubectl patch"),
                || failed.to_string(),
            ),
        }
    })
    .await;
    safe.change(&json!({"deletionProtection": false})).await;
    safe.delete().await;
}
