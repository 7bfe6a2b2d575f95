//! Two of three volumes are lost. The store waits until a user recovers it, and the operator then replaces the members.

use std::time::Instant;

use annulus_harness::skip;
use serde_json::json;

use crate::cluster::{WAIT_LIMIT, list, number};
use crate::faults::empty_volumes;
use crate::nodes::Nodes;
use crate::reports::{explains, plugin, shows};
use crate::scenario::Scenario;

#[tokio::test]
async fn a_store_continues_from_its_last_volume() {
    let Some(scenario) = Scenario::begin("recovery").await else { return };
    let found = scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    let Some(nodes) = Nodes::of(&found) else {
        skip("no volume can be emptied on these nodes");
        return scenario.end().await;
    };
    let store = scenario.cluster("store");
    store.create(3, &json!({"partitions": 8})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    store.until_secured().await;
    store.put("key", "kept").await;
    let lost: Vec<_> = store.pods_now().await.into_iter().take(2).map(|pod| (pod.name, pod.node)).collect();
    if !empty_volumes(&store, &nodes, &lost).await {
        return scenario.end().await;
    }
    explains(&store, "an emptied volume", &[&lost[0].0, "its volume was empty"]).await;
    shows(&store, &["started without data", "kubectl annulus recover"]).await;

    let names = format!("{},{}", lost[0].0, lost[1].0);
    let preview = plugin(&store, &["recover"]).await;
    assert!(preview.contains("8 that may lack") && preview.contains(&format!("--give-up {names}")), "{preview}");
    let began = Instant::now();
    let recovered = plugin(&store, &["recover", "--give-up", &names]).await;
    assert!(recovered.contains("The store is recovered"), "{recovered}");
    let resource = store.until_settled(3, WAIT_LIMIT).await;
    scenario.log_elapsed("a recovered store had three members again", began);
    assert!(list(&resource, "/status/members").iter().all(|member| number(member, "/replicas") == 8), "{resource:#}");
    let volumes = store.volumes().await.expect("claims are listed");
    assert!(lost.iter().all(|(name, _)| volumes.contains(name)), "the volumes that were given up stay: {volumes:?}");
    assert_eq!(store.value("key").await.as_deref(), Some("kept"));
    scenario.end().await;
}
