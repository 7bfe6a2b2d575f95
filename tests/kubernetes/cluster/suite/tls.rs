//! A store goes from plain connections to access rules, and then replaces its certificate and its CA. No request fails.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::caller::Caller;
use crate::cluster::{Cluster, WAIT_LIMIT, list, text};
use crate::load::Load;
use crate::reports::{plugin, shows};
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const KEYS: usize = 10;
/// The operator waits until the kubelets have updated the CA bundles of all applications.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(360);

#[tokio::test]
async fn no_request_fails_while_tls_is_enabled_and_certificates_are_rotated() {
    let Some(scenario) = Scenario::begin("tls").await else { return };
    let store = scenario.cluster("demo");
    store.create(3, &json!({"tls": {"members": "Off"}})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    let pods = store.pods_now().await;

    enable_mutual_tls(&store).await;
    let load = require_identities(&store).await;
    replace_the_certificate(&store, &load).await;
    replace_the_ca(&store, &load).await;
    assert_eq!(store.pods_now().await, pods, "no member was restarted");

    // Connections from before the rotation would hide a bundle that was not reloaded.
    scenario.kubernetes.kubectl(&["delete", "pod", &pods[0].name, "--namespace", &scenario.namespace], "").await;
    Caller::anonymous(&store).await.at(&pods[0].name).until(200, "GET /readyz").await;
    store.until_settled(3, WAIT_LIMIT).await;
    load.assert_undisturbed("a member was restarted with the new CA").await;
    load.end().await;
    scenario.end().await;
}

/// The three steps, of which the second is reverted once.
async fn enable_mutual_tls(store: &Cluster<'_>) {
    let scenario = store.scenario;
    let load = Load::begin(store, KEYS).await;
    for step in ["Accept", "Connect", "Accept", "Connect", "Required"] {
        let began = Instant::now();
        store.change(&json!({"tls": {"members": step}})).await;
        assert_eq!(store.until_secured().await["status"]["security"]["tlsMembers"], step);
        scenario.log_elapsed(&format!("tls.members became {step}"), began);
        let anonymous = Caller::anonymous(store).await;
        let (plain, with_tls) = if step == "Required" { (400, 401) } else { (200, 200) };
        anonymous.without_tls().expect(plain, "GET /admin/v1/status", "").await;
        anonymous.expect(with_tls, "GET /admin/v1/status", "").await;
        let status = plugin(store, &["status"]).await;
        assert!(status.contains("the store is Open") && !status.contains("not checked"), "{status}");
        load.assert_no_failures(step).await;
    }
    load.end().await;
    scenario.kubernetes.kubectl(&["delete", "pod", "load", "--namespace", &scenario.namespace], "").await;
}

/// The documented order: rules, then clients with credentials, then Authenticated.
async fn require_identities<'a>(store: &Cluster<'a>) -> Load<'a> {
    let namespace = &store.scenario.namespace;
    store
        .grant(namespace, "load", json!({"serviceAccount": "default"}), json!([{"keys": "", "can": ["read", "write"]}]))
        .await;
    store.until_access(namespace, "load", "NotEnforced").await;
    // The next load expects that its keys are absent.
    let anonymous = Caller::anonymous(store).await;
    let keys = anonymous.expect(200, "GET /v1/kv?limit=1000", "").await.json();
    for item in list(&keys, "/items") {
        anonymous.expect(204, &format!("DELETE /v1/kv/{}", text(item, "/key")), "").await;
    }
    let load = Load::begin_with_tls(store, KEYS).await;
    store.change(&json!({"security": {"clients": "Authenticated"}, "tls": {"clients": "Required"}})).await;
    store.until_secured().await;
    anonymous.expect(401, "GET /v1/ring", "").await;
    assert!(anonymous.without_tls().expect(400, "GET /v1/ring", "").await.text().contains("https"));
    load.assert_no_failures("clients became Authenticated").await;
    load
}

async fn replace_the_certificate(store: &Cluster<'_>, load: &Load<'_>) {
    let (name, began) = ("store.example.com", Instant::now());
    let by_new_name = Caller::anonymous(store).await.with_host(name);
    assert!(by_new_name.try_send("GET /healthz", "").await.is_err());
    store.change(&json!({"tls": {"extraNames": [name]}})).await;
    for member in store.names().await {
        by_new_name.at(&member).until(200, "GET /healthz").await;
    }
    store.scenario.log_elapsed("all members had a new certificate", began);
    load.assert_no_failures("the certificate was replaced").await;
}

async fn replace_the_ca(store: &Cluster<'_>, load: &Load<'_>) {
    let (with_old_ca, began) = (Caller::anonymous(store).await, Instant::now());
    store.annotate("annulus.dev/rotate-ca=1").await;
    shows(store, &["the CA is being replaced"]).await;
    let members = store.names().await;
    let mut in_turn = members.iter().cycle();
    until("the rotation ends", ROTATION_TIMEOUT, async || {
        let member = in_turn.next().expect("the store has members");
        Caller::anonymous(store).await.at(member).expect(200, "GET /healthz", "").await;
        let security = store.resource().await?["status"]["security"].take();
        ensure(security["caRotation"].is_null(), || security.to_string())
    })
    .await;
    store.until_secured().await;
    store.scenario.log_elapsed("the CA was replaced", began);
    for member in &members {
        let error = with_old_ca.at(member).try_send("GET /healthz", "").await.expect_err("the old CA is not in use");
        assert!(error.contains("UnknownIssuer"), "{error}");
    }
    load.assert_no_failures("the CA was replaced").await;
}
