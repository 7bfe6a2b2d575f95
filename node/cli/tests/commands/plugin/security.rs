//! Stores with TLS and access rules. Port forwarding itself is tested on Kubernetes.

use annulus_fake_kubernetes::{Cluster, Received, Reply};
use annulus_tls::issue::{Authority, Validity};
use serde_json::{Value, json};

use super::fixture::{CLUSTERS, Fake, add_access, change_demo, rejection, with_stores};

const TOKEN: &str = "/api/v1/namespaces/shop/serviceaccounts/demo-admin/token";
const CA: &str = "/api/v1/namespaces/shop/configmaps/demo-ca";

/// Returns a cluster with the store `demo` and this `status.security`.
fn secured(security: Value) -> Cluster {
    let cluster = with_stores(&["demo"]);
    let spec = json!({"access": {"namespaces": ["a", "b"]}, "tls": {"clients": "Optional"}});
    change_demo(&cluster, &json!({"spec": spec, "status": {"security": security, "observedGeneration": 2}}));
    cluster
}

/// Serves the stores and the paths that end with one of `allowed`. Other requests get the result of `reply`, or 403.
async fn start(
    cluster: &Cluster,
    allowed: &'static [&'static str],
    reply: impl Fn(&Received) -> Option<Reply> + Send + Sync + 'static,
) -> Fake {
    Fake::intercepting(cluster, move |request| {
        let is_allowed = request.path.starts_with(CLUSTERS) || allowed.iter().any(|end| request.path.ends_with(end));
        (!is_allowed).then(|| reply(request).unwrap_or_else(|| rejection(403, "user u may not")))
    })
    .await
}

#[tokio::test]
async fn a_store_that_does_not_exist_yet_is_not_called_open() {
    let cluster =
        secured(json!({"clients": "Open", "tlsMembers": "Off", "waitsFor": "NotMade", "message": "no members"}));
    change_demo(&cluster, &json!({"status": {"clusterId": null}}));
    let (_, shown, _) = start(&cluster, &[], |_| None).await.run(&["status", "demo"]).await;
    assert!(shown.contains("security: unknown") && !shown.contains("Open") && !shown.contains("warning"), "{shown}");
}

#[tokio::test]
async fn the_status_warns_about_an_open_store_and_rejected_rules() {
    let security = json!({
        "clients": "Open", "tlsMembers": "Accept", "policyVersion": 4, "membersBehind": ["demo-c"], "waitsFor": "MembersBehind",
        "message": "demo-c does not respond", "certificateExpires": "2027-01-02T03:04:05Z", "caRotation": "DistributingCA",
    });
    let cluster = secured(security);
    add_access(&cluster, "shop", "valid", "demo", "NotEnforced");
    add_access(&cluster, "a", "wide", "demo.shop", "Rejected");
    add_access(&cluster, "a", "other", "demo", "Rejected");
    let fake = start(&cluster, &["/shop/storageaccesses", "/a/storageaccesses"], |_| None).await;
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
    let cluster = secured(json!({"clients": "Authenticated", "tlsMembers": "Required"}));
    let bundle = json!({"metadata": {"name": "demo-ca", "namespace": "shop"}, "data": {"ca.crt": ca}});
    cluster.create_json("configmaps", bundle).unwrap();
    let token = |request: &Received| (request.path == TOKEN).then(|| (201, json!({"status": {"token": "hunter2"}})));
    let fake = start(&cluster, &[CA], token).await;
    let (_, shown, stderr) = fake.run(&["status", "demo"]).await;
    assert!(shown.contains("permission to get and create pods/portforward in namespace `shop`"), "{shown}");
    assert!(!shown.contains("warning") && !shown.contains("hunter2") && stderr.is_empty(), "{shown}{stderr}");
    let requests = fake.received().into_iter().filter(|it| it.path == TOKEN || it.path.contains("/proxy/"));
    let specs: Vec<Value> = requests.map(|it| it.body["spec"].clone()).collect();
    assert_eq!(specs, [json!({"audiences": ["annulus.dev/shop/demo"], "expirationSeconds": 600})]);
}

#[tokio::test]
async fn missing_permissions_are_named_also_if_the_status_is_old() {
    for security in [json!({"tlsMembers": "Required"}), json!({"tlsMembers": "Connect"}), Value::Null] {
        let reply = |it: &Received| it.path.contains("/proxy/").then(|| (400, json!({"type": "tls-required"})));
        let fake = start(&secured(security), &[], reply).await;
        let (code, _, stderr) = fake.run(&["recover", "demo"]).await;
        let permissions = "get the ConfigMap demo-ca and to create serviceaccounts/token for demo-admin";
        assert!(code == 1 && stderr.contains(permissions) && stderr.contains("Nothing was changed"), "{stderr}");
    }
}

#[tokio::test]
async fn hidden_locks_are_counted_in_the_store_of_another_namespace() {
    let pod = |name: &str, namespace: &str, volume: &str| {
        json!({"metadata": {"name": name, "namespace": "a",
                            "labels": {"annulus.dev/sidecar": "demo", "annulus.dev/cluster-namespace": namespace}},
               "spec": {"containers": [], "volumes": [{"name": volume}]}, "status": {"phase": "Running"}})
    };
    let pods = [pod("new", "shop", "annulus-credentials"), pod("old", "shop", "cache"), pod("foreign", "b", "cache")];
    let cluster = secured(json!({"tlsMembers": "Required"}));
    for pod in pods {
        cluster.create_json("pods", pod).unwrap();
    }
    let fake = start(&cluster, &["/a/pods"], |request| {
        let locks = json!([{"holders": [{"owner": "new"}, {"owner": "other"}, {"owner_base64": "/w=="}]}]);
        Some(match (request.path.strip_prefix("/api/v1/namespaces/")?, &*request.query) {
            ("a/pods/new:7071/proxy/sidecar/locks", "") => (403, json!({"type": "forbidden"})),
            ("a/pods/old:7071/proxy/sidecar/locks", "") => (200, json!({"locks": []})),
            ("shop/pods/demo-a:7070/proxy/v1/locks", "limit=1000") => (200, json!({"items": locks, "cursor": "c"})),
            ("shop/pods/demo-a:7070/proxy/v1/locks", "limit=1000&cursor=c") => (200, json!({"items": locks})),
            _ => return None,
        })
    })
    .await;
    let (_, shown, _) = fake.run(&["sidecars", "demo.shop", "-n", "a"]).await;
    let lines: Vec<String> = shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(lines[1..4], ["new - - demo.shop NO 2", "old - - demo.shop NO 0", ""], "{shown}");
    assert!(shown.ends_with("Create their pods again: old\n"), "{shown}");
}
