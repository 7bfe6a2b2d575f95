//! Stores with TLS and access rules. Port forwarding itself is tested on Kubernetes.

use std::sync::{Arc, Mutex};

use annulus_tls::issue::{Authority, Validity};
use serde_json::{Value, json};

use super::{CLUSTERS, Fake, cluster, list, refusal};

const TOKEN: &str = "/api/v1/namespaces/shop/serviceaccounts/demo-admin/token";
const CA: &str = "/api/v1/namespaces/shop/configmaps/demo-ca";

pub(super) fn access(namespace: &str, name: &str, store: &str, phase: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": namespace}, "spec": {"cluster": store},
           "status": {"phase": phase, "message": "it exceeds\u{1b}the limits"}})
}

/// Starts an API server with the store `demo` and this `status.security`. Requests that `allowed` does not handle get
/// 403.
async fn start(
    security: Value,
    allowed: impl Fn(&str, &Value) -> Option<(u16, Value)> + Send + Sync + 'static,
) -> Fake {
    let mut store = cluster("demo", "True");
    store["spec"]["access"] = json!({"namespaces": ["a", "b"]});
    store["spec"]["tls"] = json!({"clients": "Optional"});
    store["status"]["security"] = security;
    Fake::start(move |_, path, body| {
        if path.starts_with(CLUSTERS) {
            return (200, store.clone());
        }
        allowed(path.trim_end_matches('?'), body).unwrap_or_else(|| refusal(403, "user u may not", None))
    })
    .await
}

#[tokio::test]
async fn the_status_warns_about_an_open_store_and_rejected_rules() {
    let security = json!({
        "clients": "Open", "tlsMembers": "Accept", "policyVersion": 4, "membersBehind": ["demo-c"], "waitsFor": "MembersBehind",
        "message": "demo-c does not respond", "certificateExpires": "2027-01-02T03:04:05Z", "caRotation": "DistributingCA",
    });
    let fake = start(security, |path, _| match path.split_once("/storageaccesses")?.0.rsplit('/').next()? {
        "shop" => Some(list(&[access("shop", "valid", "demo", "NotEnforced")])),
        "a" => Some(list(&[access("a", "wide", "demo.shop", "Rejected"), access("a", "other", "demo", "Rejected")])),
        _ => None,
    })
    .await;
    let (code, shown, _) = fake.run(&["status", "demo"]).await;
    assert_eq!((code, shown.matches("is rejected").count()), (0, 1), "{shown}");
    for start in [
        "security: clients Open, tls.clients Optional, tls.members Accept, policy version 4",
        "certificates: valid until 2027-01-02T03:04:05Z, the CA is being replaced (DistributingCA)",
        "warning: the store is Open",
        "warning: the peer and admin ports",
        "security waits for: MembersBehind: demo-c does not respond",
        "members that have not confirmed policy version 4: demo-c",
        "StorageAccess a/wide is rejected: it exceeds the limits",
        "not checked: StorageAccess resources in b: forbidden",
    ] {
        assert!(shown.lines().any(|line| line.starts_with(start)), "{start}\n{shown}");
    }
}

#[tokio::test]
async fn one_token_is_created_and_the_proxy_is_not_used_with_it() {
    let ca = Authority::new("test", Validity::starting(annulus_tls::unix_time(), 3600)).unwrap().0.certificate;
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    let fake = start(json!({"clients": "Authenticated", "tlsMembers": "Required"}), move |path, body| {
        if path == TOKEN || path.contains("/proxy/") {
            seen.lock().unwrap().push(body["spec"].clone());
        }
        match path {
            TOKEN => Some((201, json!({"status": {"token": "hunter2"}}))),
            CA => Some((200, json!({"metadata": {}, "data": {"ca.crt": ca}}))),
            _ => None,
        }
    })
    .await;
    let (_, shown, stderr) = fake.run(&["status", "demo"]).await;
    assert!(shown.contains("permission to get and create pods/portforward in namespace `shop`"), "{shown}");
    assert!(!shown.contains("warning") && !shown.contains("hunter2") && stderr.is_empty(), "{shown}{stderr}");
    assert_eq!(*requests.lock().unwrap(), [json!({"audiences": ["annulus.dev/shop/demo"], "expirationSeconds": 600})]);
}

#[tokio::test]
async fn missing_permissions_are_named_also_if_the_status_is_old() {
    for security in [json!({"tlsMembers": "Required"}), json!({"tlsMembers": "Connect"}), Value::Null] {
        let fake =
            start(security, |path, _| path.contains("/proxy/").then(|| (400, json!({"type": "tls-required"})))).await;
        let (code, _, stderr) = fake.run(&["recover", "demo"]).await;
        let permissions = "get the ConfigMap demo-ca and to create serviceaccounts/token for demo-admin";
        assert!(code == 1 && stderr.contains(permissions) && stderr.contains("Nothing was changed"), "{stderr}");
    }
}

#[tokio::test]
async fn hidden_locks_are_counted_in_the_store_of_another_namespace() {
    let pod = |name: &str, namespace: &str, volume: &str| {
        json!({"metadata": {"name": name, "labels": {"annulus.dev/sidecar": "demo", "annulus.dev/cluster-namespace": namespace}},
               "spec": {"containers": [], "volumes": [{"name": volume}]}, "status": {"phase": "Running"}})
    };
    let pods = [pod("new", "shop", "annulus-credentials"), pod("old", "shop", "cache"), pod("foreign", "b", "cache")];
    let fake = start(json!({"tlsMembers": "Required"}), move |path, _| {
        let locks = json!([{"holders": [{"owner": "new"}, {"owner": "other"}, {"owner_base64": "/w=="}]}]);
        Some(match path.strip_prefix("/api/v1/namespaces/")? {
            "a/pods/new:7071/proxy/sidecar/locks" => (403, json!({"type": "forbidden"})),
            "a/pods/old:7071/proxy/sidecar/locks" => (200, json!({"locks": []})),
            "shop/pods/demo-a:7070/proxy/v1/locks?limit=1000" => (200, json!({"items": locks, "cursor": "c"})),
            "shop/pods/demo-a:7070/proxy/v1/locks?limit=1000&cursor=c" => (200, json!({"items": locks})),
            path if path.starts_with("a/pods?") => list(&pods),
            _ => return None,
        })
    })
    .await;
    let (_, shown, _) = fake.run(&["sidecars", "demo.shop", "-n", "a"]).await;
    let lines: Vec<String> = shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(lines[1..4], ["new - - demo.shop NO 2", "old - - demo.shop NO 0", ""], "{shown}");
    assert!(shown.ends_with("Create their pods again: old\n"), "{shown}");
}
