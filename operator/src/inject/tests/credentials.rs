//! Sidecars with TLS and a token, and stores of other namespaces.

use annulus_crds::StorageCluster;
use annulus_crds::inject::{CLUSTER_NAMESPACE, CREDENTIALS, INJECT, METRICS_TLS, METRICS_TLS_SECRET, SIDECAR};
use annulus_fake_kubernetes::Cluster;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use serde_json::{Value, json};

use super::super::lookups::Lookups;
use super::super::patch::{Found, Outcome};
use super::{NAMESPACE, outcome, patched, pod, read, rules};

fn annotated(store: &str) -> Value {
    pod(json!({INJECT: store}), json!({}))
}

fn judge(pod: &Value, found: Found) -> Outcome {
    outcome(&rules(), &read(pod), None, found)
}

fn injected(store: &str, found: Found) -> Value {
    patched(&annotated(store), &judge(&annotated(store), found))
}

/// The outcome for a pod that asks for `demo` of this namespace. The store has this spec and no status yet, or it does not exist.
async fn looked_up(namespace: &str, spec: Option<Value>) -> Outcome {
    let cluster = Cluster::new(1);
    cluster.create::<Namespace>(&serde_json::from_value(json!({"metadata": {"name": namespace}})).unwrap()).unwrap();
    if let Some(spec) = spec {
        let store = json!({"metadata": {"name": "demo", "namespace": namespace}, "spec": spec});
        cluster.create::<StorageCluster>(&serde_json::from_value(store).unwrap()).unwrap();
    }
    let pod = read(&annotated(&format!("demo.{namespace}")));
    Lookups::new(cluster.client(), rules()).outcome(NAMESPACE, &pod).await.unwrap()
}

#[test]
fn only_the_sidecar_mounts_the_ca_and_the_token() {
    let pod = injected("demo.stores", Found::WithTls);
    let typed: Pod = serde_json::from_value(pod.clone()).unwrap();
    assert_eq!(serde_json::to_value(&typed).unwrap(), pod, "a field is misspelt");
    assert_eq!(pod["metadata"]["labels"], json!({SIDECAR: "demo", CLUSTER_NAMESPACE: "stores"}));
    assert_eq!(
        pod["spec"]["volumes"][1]["projected"]["sources"],
        json!([
            {"configMap": {"name": "demo.stores-ca", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
            {"serviceAccountToken": {"audience": "annulus.dev/stores/demo", "expirationSeconds": 3600, "path": "token"}},
        ])
    );
    assert_eq!(pod["spec"]["initContainers"][0]["volumeMounts"][1]["name"], CREDENTIALS);
    assert!(pod["spec"]["containers"][0]["volumeMounts"].is_null());
    let flags = typed.spec.unwrap().init_containers.unwrap().remove(0).args.unwrap().join(" ");
    assert!(flags.contains("--endpoint https://demo.stores.svc:7070 "), "{flags}");
    assert!(flags.ends_with("--ca /run/annulus-credentials/ca.crt --token-file /run/annulus-credentials/token"));
}

#[tokio::test]
async fn the_spec_of_a_new_store_decides_about_credentials() {
    for (spec, found) in [
        (json!({}), Found::WithTls),
        (json!({"security": {"clients": "Open"}}), Found::Plain),
        (json!({"security": {"clients": "Open"}, "tls": {"clients": "Off"}}), Found::Plain),
        (json!({"security": {"clients": "Open"}, "tls": {"clients": "Optional"}}), Found::WithTls),
        (json!({"security": {"clients": "Authenticated"}}), Found::WithTls),
    ] {
        assert_eq!(looked_up(NAMESPACE, Some(spec.clone())).await, judge(&annotated("demo"), found), "{spec}");
    }
}

#[tokio::test]
async fn an_unlisted_namespace_does_not_learn_whether_a_store_exists() {
    let listing = |namespace: &str| Some(json!({"access": {"namespaces": [namespace]}}));
    assert!(matches!(looked_up("stores", listing(NAMESPACE)).await, Outcome::Patched(_)));
    let unlisted = looked_up("stores", listing("other")).await;
    assert!(matches!(&unlisted, Outcome::Refused(reason) if reason.0.contains("list shop in spec.access.namespaces")));
    assert_eq!(unlisted, looked_up("stores", None).await);
}

#[test]
fn an_exported_sidecar_is_checked_against_its_store() {
    let mut pod = injected("demo", Found::Plain);
    assert!(matches!(judge(&pod, Found::WithTls), Outcome::Untouched(Some(text)) if text.contains("no credentials")));
    pod["metadata"]["annotations"][INJECT] = json!("demo.stores");
    assert!(matches!(judge(&pod, Found::Plain), Outcome::Refused(reason) if reason.0.contains("namespace `shop`")));
}

#[test]
fn the_name_of_the_volume_is_reserved_only_with_tls() {
    let mut pod = annotated("demo");
    pod["spec"]["volumes"] = json!([{"name": CREDENTIALS, "emptyDir": {}}]);
    assert!(matches!(judge(&pod, Found::Plain), Outcome::Patched(_)));
    assert!(matches!(judge(&pod, Found::WithTls), Outcome::Refused(reason) if reason.0.contains(CREDENTIALS)));
}

#[test]
fn only_the_sidecar_mounts_the_certificate_for_its_metrics() {
    let mut annotated = pod(json!({INJECT: "demo", METRICS_TLS_SECRET: "metrics.shop"}), json!({}));
    let pod = patched(&annotated, &judge(&annotated, Found::WithTls));
    assert_eq!(pod["spec"]["volumes"][2], json!({"name": METRICS_TLS, "secret": {"secretName": "metrics.shop"}}));
    assert_eq!(pod["spec"]["initContainers"][0]["volumeMounts"][2]["name"], METRICS_TLS);
    assert!(pod["spec"]["containers"][0]["volumeMounts"].is_null());
    assert_eq!(judge(&pod, Found::WithTls), Outcome::Untouched(None));

    let mut exported = injected("demo", Found::Plain);
    exported["metadata"]["annotations"][METRICS_TLS_SECRET] = json!("metrics");
    assert!(
        matches!(judge(&exported, Found::Plain), Outcome::Untouched(Some(text)) if text.contains("no certificate"))
    );

    annotated["spec"]["volumes"] = json!([{"name": METRICS_TLS, "emptyDir": {}}]);
    assert!(matches!(judge(&annotated, Found::Plain), Outcome::Refused(reason) if reason.0.contains(METRICS_TLS)));
}
