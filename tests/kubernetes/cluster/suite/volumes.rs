//! `spec.storage.autoGrow` enlarges a volume that fills up.
//!
//! kind has no storage driver that resizes volumes. So the volume is a tmpfs, and the test does the work of that driver.

use annulus_harness::skip;
use serde_json::json;

use crate::cluster::{Cluster, WAIT_LIMIT, condition, text};
use crate::kubernetes::schedulable_nodes;
use crate::nodes::{Nodes, local_volume};
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// Name of the storage class and of the volume.
const NAME: &str = "annulus-e2e-growing";
const FOLDER: &str = "/var/lib/annulus-e2e-growing";

#[tokio::test]
async fn a_volume_that_fills_up_grows_in_steps_up_to_its_maximum() {
    let Some(scenario) = Scenario::begin("volumes").await else { return };
    let kubernetes = &scenario.kubernetes;
    let list = kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    let Some((nodes, node)) = Nodes::of(&list).zip(schedulable_nodes(&list).first().cloned()) else {
        skip("nothing can be mounted on these nodes");
        return scenario.end().await;
    };
    let node = text(&node, "/metadata/name");
    let remove = ["delete", "storageclass,persistentvolume", NAME, "--ignore-not-found"];
    kubernetes.kubectl(&remove, "").await;
    nodes.mount(node, FOLDER, "128m").await;
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": NAME},
        "provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": true,
    });
    scenario.create(&class).await;
    scenario.create(&local_volume(NAME, node, FOLDER, "128Mi", NAME)).await;
    let store = scenario.cluster("demo");
    let growth = json!({"thresholdPercent": 10, "step": "50%", "maxSize": "200Mi"});
    store.create(1, &json!({"storage": {"storageClassName": NAME, "autoGrow": growth}, "partitions": 1})).await;
    let settled = store.until_settled(1, WAIT_LIMIT).await;
    assert_eq!(condition(&settled, "VolumesCanGrow").1, "BelowThreshold");
    let pod = store.pods_now().await.remove(0);

    // These values are above the threshold of each size, so only the maximum ends the growth.
    let value = "x".repeat(250_000);
    for key in 0..90 {
        store.put(&key.to_string(), &value).await;
    }
    for size_mib in [192, 200] {
        let size = format!("{size_mib}Mi");
        until_requested(&scenario, &pod.name, &size).await;
        until_reason(&store, "Growing").await;
        nodes.resize(node, FOLDER, &format!("{size_mib}m")).await;
        report_capacity(&scenario, &pod.name, &size).await;
    }
    until_reason(&store, "MaximumReached").await;
    let settled = store.until_settled(1, WAIT_LIMIT).await;
    assert_eq!([text(&settled, "/spec/storage/size"), text(&settled, "/status/volumeSize")], ["128Mi", "200Mi"]);
    assert_eq!(store.pods_now().await[0].uid, pod.uid, "a growth replaces no pod");
    assert_eq!(store.value("0").await, Some(value));

    store.delete().await;
    kubernetes.kubectl(&remove, "").await;
    scenario.end().await;
}

async fn until_requested(scenario: &Scenario, claim: &str, size: &str) {
    until(&format!("the claim requests {size}"), WAIT_LIMIT, async || {
        let claim = scenario.get(&format!("persistentvolumeclaims/{claim}")).await?;
        let requested = text(&claim, "/spec/resources/requests/storage");
        ensure(requested == size, || format!("it requests {requested}"))
    })
    .await;
}

async fn until_reason(store: &Cluster<'_>, reason: &str) {
    let what = format!("VolumesCanGrow has the reason {reason}");
    store.until(&what, WAIT_LIMIT, |resource| condition(resource, "VolumesCanGrow").1 == reason).await;
}

/// Writes the new size into the claim and the volume, as a storage driver does after a resize.
async fn report_capacity(scenario: &Scenario, claim: &str, size: &str) {
    for (object, field) in [(&["pvc", claim, "--subresource=status"][..], "status"), (&["pv", NAME], "spec")] {
        let patch = json!({field: {"capacity": {"storage": size}}}).to_string();
        let command = ["patch", "--namespace", &scenario.namespace, "--type=merge", "--patch", &patch];
        scenario.kubernetes.kubectl(&[&command, object].concat(), "").await;
    }
}
