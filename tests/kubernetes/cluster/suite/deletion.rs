//! Volume retention when a cluster is deleted, and deletion of a namespace with a running store.

use serde_json::json;

use crate::cluster::{Cluster, WAIT_LIMIT};
use crate::reports::has_event;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

#[tokio::test]
async fn deletion_follows_volume_retention_and_does_not_block_the_namespace() {
    let Some(scenario) = Scenario::begin("deletion").await else { return };
    let (kept, gone) = (scenario.cluster("kept"), scenario.cluster("gone"));
    kept.create(1, &json!({"volumeRetention": {"whenDeleted": "Retain"}})).await;
    gone.create(1, &json!({"volumeRetention": {"whenDeleted": "Delete"}})).await;
    kept.until_settled(1, WAIT_LIMIT).await;
    gone.until_settled(1, WAIT_LIMIT).await;
    kept.put("key", "of the first").await;
    let volumes = volumes_of(&kept, 1).await;

    kept.delete().await;
    gone.delete().await;
    volumes_of(&gone, 0).await;
    assert_eq!(volumes_of(&kept, 1).await, volumes, "its volume stays");
    for cluster in [&kept, &gone] {
        until("no pod is left", WAIT_LIMIT, async || {
            let pods = cluster.pods().await?;
            ensure(pods.is_empty(), || format!("{pods:?}"))
        })
        .await;
    }

    // A recreated cluster reuses the volume.
    kept.create(1, &json!({"volumeRetention": {"whenDeleted": "Retain"}})).await;
    kept.until_settled(1, WAIT_LIMIT).await;
    assert_eq!(kept.value("key").await.as_deref(), Some("of the first"));
    has_event(&kept, &["left by an earlier StorageCluster with this name"]).await;
    assert_eq!(volumes_of(&kept, 1).await, volumes);
    kept.delete().await;

    // With `adopt: Never`, it gets a new store, and the old volume is kept.
    kept.create(1, &json!({"volumeRetention": {"whenDeleted": "Retain", "adopt": "Never"}})).await;
    kept.until_settled(1, WAIT_LIMIT).await;
    assert_eq!(kept.value("key").await, None, "it is a new store");
    assert!(volumes_of(&kept, 2).await.is_superset(&volumes), "the old volume is kept");

    // Deletes the namespace while a store is running in it.
    scenario.end().await;
}

/// Waits until there are `count` claims, and returns their names.
async fn volumes_of(cluster: &Cluster<'_>, count: usize) -> std::collections::BTreeSet<String> {
    until(&format!("{} has {count} claims", cluster.name), WAIT_LIMIT, async || {
        let volumes = cluster.volumes().await?;
        ensure(volumes.len() == count, || format!("{volumes:?}"))?;
        Ok(volumes)
    })
    .await
}
