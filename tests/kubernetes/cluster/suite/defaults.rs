//! A store without security options is closed, its members are spread, and no right passes to a new namespace through its name.

use std::collections::BTreeSet;

use serde_json::json;

use crate::caller::Caller;
use crate::cluster::{WAIT_LIMIT, condition, list, text};
use crate::scenario::Scenario;

const READ: &str = "GET /v1/kv/key";

#[tokio::test]
async fn a_store_without_options_admits_only_its_own_namespace() {
    let Some(mut scenario) = Scenario::begin("defaults").await else { return };
    let other = scenario.add_namespace("other").await;
    let store = scenario.cluster("demo");
    store.create(3, &json!({"security": null})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    assert_eq!(store.until_secured().await["status"]["security"]["clients"], "Authenticated");

    let nodes = scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    let usable = list(&nodes, "/items").iter().filter(|node| list(node, "/spec/taints").is_empty()).count();
    let used: BTreeSet<_> = store.pods_now().await.into_iter().map(|pod| pod.node).collect();
    assert_eq!(used.len(), usable.min(3), "{used:?}");

    let own = Caller::account(&store, &scenario.namespace, "default").await;
    own.until(404, READ).await;
    own.expect(201, "PUT /v1/kv/key", "value").await;
    Caller::anonymous(&store).await.expect(401, READ, "").await;
    Caller::account(&store, &other, "default").await.expect(403, READ, "").await;

    let allow = json!([{"keys": "", "can": ["read"]}]);
    store.grant(&scenario.namespace, "first", json!({"serviceAccount": "reader"}), allow).await;
    own.until(403, READ).await;
    scenario.end().await;
}

#[tokio::test]
async fn a_namespace_that_is_created_again_has_no_rights_until_the_owner_confirms_it() {
    let Some(mut scenario) = Scenario::begin("successor").await else { return };
    let team = scenario.add_namespace("team").await;
    let store = scenario.cluster("demo");
    store.create(1, &json!({"security": null, "access": {"namespaces": [team]}})).await;
    let (key, allow) = (format!("/v1/kv/{team}/key"), json!([{"keys": format!("{team}/"), "can": ["read", "write"]}]));
    let grant = async || store.grant(&team, "own", json!({"serviceAccount": "default"}), allow.clone()).await;
    grant().await;
    store.until_access(&team, "own", "InEffect").await;
    Caller::account(&store, &team, "default").await.expect(201, &format!("PUT {key}"), "secret").await;

    scenario.create_namespace(&team).await;
    grant().await;
    store.until("it reports it", WAIT_LIMIT, |it| condition(it, "SecurityReady").1 == "NamespaceReplaced").await;
    let successor = Caller::account(&store, &team, "default").await;
    successor.expect(403, &format!("GET {key}"), "").await;

    let namespace = scenario.kubernetes.get(&format!("/api/v1/namespaces/{team}")).await.expect("it exists");
    store.annotate(&format!("annulus.dev/confirm-namespaces={}", text(&namespace, "/metadata/uid"))).await;
    assert_eq!(successor.until(200, &format!("GET {key}")).await.text(), "secret");
    scenario.end().await;
}
