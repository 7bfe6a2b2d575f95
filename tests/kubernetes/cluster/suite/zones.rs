//! A zone is not available while a store is created. The status reports uneven zones afterwards, and the operator can correct them.

use std::collections::BTreeSet;

use annulus_harness::skip;
use serde_json::{Value, json};

use crate::cluster::{WAIT_LIMIT, condition, list, text};
use crate::kubernetes::schedulable_nodes;
use crate::reports::shows;
use crate::scenario::Scenario;

const ZONE: &str = "/metadata/labels/topology.kubernetes.io~1zone";

#[tokio::test]
async fn a_member_moves_to_a_zone_that_has_returned() {
    let Some(scenario) = Scenario::begin("zones").await else { return };
    let nodes = schedulable_nodes(&scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed"));
    if distinct(&nodes, ZONE) != 3 {
        skip("the nodes are not in three zones");
        return scenario.end().await;
    }
    let selector = format!("--selector=topology.kubernetes.io/zone={}", text(&nodes[0], ZONE));
    scenario.kubernetes.kubectl(&["cordon", &selector], "").await;
    let store = scenario.cluster("store");
    store.create(3, &json!({})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    scenario.kubernetes.kubectl(&["uncordon", &selector], "").await;
    store.put("key", "kept").await;
    shows(&store, &["zones are uneven", "spec.topology.rebalance"]).await;

    let before = store.names().await;
    store.change(&json!({"topology": {"rebalance": true}})).await;
    store.until("the zones are even", WAIT_LIMIT, |resource| condition(resource, "ZonesBalanced").0 == "True").await;
    let resource = store.until_settled(3, WAIT_LIMIT).await;
    assert_eq!(distinct(list(&resource, "/status/members"), "/zone"), 3);
    assert_eq!(store.names().await.intersection(&before).count(), 2, "only one member has moved");
    assert_eq!(store.value("key").await.as_deref(), Some("kept"));
    scenario.end().await;
}

fn distinct(objects: &[Value], pointer: &str) -> usize {
    objects.iter().map(|object| text(object, pointer)).collect::<BTreeSet<_>>().len()
}
