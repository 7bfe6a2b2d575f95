//! What stays and what goes when a cluster is deleted, and that nothing holds up its namespace.

use serde_json::json;

use crate::cluster::{Cluster, PATIENCE};
use crate::reports::has_event;
use crate::scenario::Scenario;
use crate::wait::{holds, until};

#[tokio::test]
async fn volumes_stay_or_go_as_the_spec_says_and_a_namespace_goes_with_a_store_in_it() {
    let Some(scenario) = Scenario::begin("deletion").await else { return };
    let (kept, gone) = (scenario.cluster("kept"), scenario.cluster("gone"));
    kept.create(1, &json!({"volumeRetention": {"whenDeleted": "Retain"}})).await;
    gone.create(1, &json!({"volumeRetention": {"whenDeleted": "Delete"}})).await;
    kept.until_settled(1, PATIENCE).await;
    gone.until_settled(1, PATIENCE).await;
    kept.put("key", "of the first").await;
    let volumes = volumes_of(&kept, 1).await;

    kept.delete().await;
    gone.delete().await;
    volumes_of(&gone, 0).await;
    assert_eq!(volumes_of(&kept, 1).await, volumes, "its volume stays");
    for cluster in [&kept, &gone] {
        until("no pod is left", PATIENCE, async || {
            let pods = cluster.pods().await?;
            holds(pods.is_empty(), || format!("{pods:?}"))
        })
        .await;
    }

    // Created again, the store continues with its volume.
    kept.create(1, &json!({"volumeRetention": {"whenDeleted": "Retain"}})).await;
    kept.until_settled(1, PATIENCE).await;
    assert_eq!(kept.value("key").await.as_deref(), Some("of the first"));
    has_event(&kept, &["of an earlier StorageCluster of this name continues"]).await;
    assert_eq!(volumes_of(&kept, 1).await, volumes);
    kept.delete().await;

    // Unless the spec asks for a new store. The volume of the first is left alone.
    kept.create(1, &json!({"volumeRetention": {"whenDeleted": "Retain", "adopt": "Never"}})).await;
    kept.until_settled(1, PATIENCE).await;
    assert_eq!(kept.value("key").await, None, "it is a new store");
    assert!(volumes_of(&kept, 2).await.is_superset(&volumes), "the volume of the first is left alone");

    // With a store in it that runs.
    scenario.end().await;
}

/// Waits until there are this many claims; their names.
async fn volumes_of(cluster: &Cluster<'_>, count: usize) -> std::collections::BTreeSet<String> {
    until(&format!("{} has {count} claims", cluster.name), PATIENCE, async || {
        let volumes = cluster.volumes().await?;
        holds(volumes.len() == count, || format!("{volumes:?}"))?;
        Ok(volumes)
    })
    .await
}
