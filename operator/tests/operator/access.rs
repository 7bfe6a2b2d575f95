//! Tests that access rules, tokens and the API server's keys reach the store, and tests of the NetworkPolicy.

use annulus_access::{Can, Grant, Policy, PrefixRule, PrefixRules, Subject, Token};
use annulus_crds::StorageAccess;
use annulus_fake_kubernetes::{Cluster, Fault, Rule};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::{Value, from_value, json};

use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};

/// Creates the StorageAccess `app` in a namespace.
pub fn grant(cluster: &Cluster, namespace: &str, prefix: &str) {
    let spec = json!({"cluster": "demo.default", "subjects": [{"serviceAccount": "app"}], "allow": [{"keys": prefix, "can": ["read"]}]});
    let access = json!({"metadata": {"name": "app", "namespace": namespace}, "spec": spec});
    cluster.create::<StorageAccess>(&from_value(access).unwrap()).unwrap();
}

/// Returns the phase and reason of the StorageAccess `app`.
pub fn phase(cluster: &Cluster, namespace: &str) -> String {
    let status = cluster.get::<StorageAccess>(namespace, "app").unwrap().status.unwrap();
    format!("{} {}", status.phase, status.conditions[1].reason)
}

/// Replaces a Secret.
pub fn put_secret(cluster: &Cluster, metadata: &Value, data: &[(&str, &str)]) {
    drop(cluster.remove::<Secret>(NAMESPACE, metadata["name"].as_str().unwrap()));
    let data = data.iter().map(|(key, text)| ((*key).to_owned(), ByteString(text.as_bytes().to_vec()))).collect();
    cluster
        .create(&Secret { metadata: from_value(metadata.clone()).unwrap(), data: Some(data), ..Secret::default() })
        .unwrap();
}

fn policy(scene: &Scene) -> Policy {
    scene.nodes.security().policy().policy
}

#[tokio::test]
async fn the_right_on_all_keyspaces_waits_for_the_format_level_and_ends_with_its_entry() {
    let mut scene = Scene::secured(json!({"security": {"clients": "Authenticated"}})).await;
    let allow = json!([{"can": ["metrics"]}, {"keyspace": "*", "can": ["read"]}]);
    let spec = json!({"cluster": "demo", "subjects": [{"serviceAccount": "app"}], "allow": allow});
    let access = json!({"metadata": {"name": "app", "namespace": NAMESPACE}, "spec": spec});
    scene.cluster.create::<StorageAccess>(&from_value(access).unwrap()).unwrap();
    scene.until_secure().await;
    scene.round().await;
    assert_eq!(phase(&scene.cluster, NAMESPACE), "Pending ImageTooOld");
    assert_eq!(policy(&scene).rules["default/app"].allow, [Grant::store(&[Can::Metrics])]);

    let rule = |subject| PrefixRule::new(vec![subject], "*", vec![Grant::keys("", &[Can::Read])]);
    let foreign = PrefixRules::from([("by-hand".to_owned(), rule(Subject::user("alice")))]);
    scene.nodes.security().prefix_rules = Some(foreign.clone());
    scene.until("the right", |scene| phase(&scene.cluster, NAMESPACE) == "InEffect InEffect").await;
    let mut expected = foreign.clone();
    expected.insert("default/app".to_owned(), rule(Subject::service_account(NAMESPACE, "app")));
    assert_eq!(scene.nodes.security().prefix_rules, Some(expected));

    scene.nodes.security().keeps_prefix_rules = true;
    drop(scene.cluster.remove::<StorageAccess>(NAMESPACE, "app"));
    grant(&scene.cluster, NAMESPACE, "");
    scene.until("the delay", |scene| phase(&scene.cluster, NAMESPACE).starts_with("Pending")).await;
    scene.nodes.security().keeps_prefix_rules = false;
    scene.until("the revocation", |scene| scene.nodes.security().prefix_rules.as_ref() == Some(&foreign)).await;
}

#[tokio::test]
async fn a_new_store_has_its_rules_when_it_is_available() {
    let mut scene = Scene::with_security(json!({"security": {"clients": "Authenticated"}}));
    grant(&scene.cluster, NAMESPACE, "");
    scene
        .until("Available", |scene| {
            scene.status().conditions.iter().any(|it| it.type_ == "Available" && it.status == "True")
        })
        .await;
    let policy = policy(&scene);
    assert_eq!(policy.rules["default/app"].subjects, [Subject::service_account(NAMESPACE, "app")]);
    assert_eq!(policy.rules["kubectl-annulus"].subjects, [Subject::service_account(NAMESPACE, "demo-admin")]);
    assert_eq!(policy.service_accounts.audiences[0], "annulus.dev/default/demo");
    assert_eq!(phase(&scene.cluster, NAMESPACE), "InEffect InEffect");
    scene.until_secure().await;
    scene.cluster.take_requests();
    scene.skip(60).await;
    let requests: Vec<_> = scene.cluster.take_requests().into_iter().filter(|(what, _)| what != "Get openid").collect();
    assert_eq!(requests.iter().map(|(_, count)| count).sum::<u64>(), 3, "two Secrets and the status: {requests:?}");
}

#[tokio::test]
async fn rules_are_rejected_individually_and_revoked_with_their_namespace() {
    let mut scene = Scene::secured(json!({"access": {"namespaces": ["a", "b"]}})).await;
    for namespace in ["a", "b", "c"] {
        grant(&scene.cluster, namespace, "a/");
    }
    scene.round().await;
    let phases = ["a", "b", "c"].map(|namespace| phase(&scene.cluster, namespace));
    assert_eq!(phases, ["NotEnforced StoreIsOpen", "Rejected BeyondLimits", "Rejected NamespaceNotListed"]);
    assert_eq!(Vec::from_iter(policy(&scene).rules.keys()), ["a/app", "kubectl-annulus"]);
    assert_eq!(scene.cluster.names::<ConfigMap>("a"), ["demo.default-ca"]);
    scene.change(json!({"paused": true, "access": {"namespaces": ["b"]}}));
    scene.round().await;
    assert_eq!(Vec::from_iter(policy(&scene).rules.keys()), ["kubectl-annulus"]);
    assert!(scene.cluster.names::<ConfigMap>("a").is_empty());
}

#[tokio::test]
async fn tokens_follow_their_secrets_and_survive_failed_reads() {
    let (old, new) = ("0123456789abcdef-old", "0123456789abcdef-new\n");
    let mut scene = Scene::secured(json!({})).await;
    let pods = scene.pod_uids();
    scene.change(json!({"security": {"tokens": [{"user": "alice", "secretName": "alice"}, {"user": "bob", "secretName": "bob"}]}}));
    assert!(scene.until_waiting_for("SecretMissing").await.contains("Secret alice does not exist"));
    put_secret(&scene.cluster, &json!({"name": "alice"}), &[("token", new), ("previous", old)]);
    put_secret(&scene.cluster, &json!({"name": "bob"}), &[("token", "hunter2")]);
    assert!(!scene.until_waiting_for("TokenInvalid").await.contains("hunter2"));
    assert_eq!(policy(&scene).tokens.len(), 2);

    scene.cluster.inject(Rule::new(Fault::internal_error()).of::<Secret>());
    scene.replace_operator();
    scene.until_waiting_for("RequestFailed").await;
    assert_eq!(policy(&scene).tokens.len(), 2);
    assert!(scene.nodes.security().credentials.requires_tls);
    scene.cluster.lift_all();

    put_secret(&scene.cluster, &json!({"name": "bob"}), &[("token", old)]);
    assert!(scene.until_waiting_for("TokenInvalid").await.contains("same token"));
    assert_eq!(policy(&scene).tokens, [Token::new("alice", new.as_bytes())]);
    scene.cluster.remove::<Secret>(NAMESPACE, "alice").unwrap();
    scene.skip(60).await;
    assert_eq!(policy(&scene).tokens, [Token::new("bob", old.as_bytes())]);
    assert_eq!(scene.pod_uids(), pods);
}

#[tokio::test]
async fn keys_follow_the_api_server_and_survive_failed_reads() {
    let mut scene = Scene::secured(json!({})).await;
    for ids in [&["third", "second"][..], &[]] {
        scene.cluster.set_signing_keys(ids);
        scene.round().await;
        assert_eq!(
            Vec::from_iter(policy(&scene).service_accounts.keys.iter().map(|key| &key.kid)),
            ["second", "third"]
        );
    }
    scene.until_waiting_for("KeysUnknown").await;
}

#[tokio::test]
async fn a_foreign_service_account_gets_no_admin_rights() {
    let mut scene = Scene::with_security(json!({}));
    scene.cluster.create::<ServiceAccount>(&from_value(json!({"metadata": {"name": "demo-admin"}})).unwrap()).unwrap();
    scene.until("a policy", |scene| scene.security_status().policy_version > 1).await;
    assert!(scene.until_waiting_for("NameTaken").await.contains("ServiceAccount demo-admin"));
    assert!(policy(&scene).rules.is_empty());
}

#[tokio::test]
async fn the_network_policy_never_opens_a_client_port_that_the_user_has_closed() {
    let mut scene = Scene::secured(json!({"access": {"namespaces": ["a"]}})).await;
    let client_sources = async |scene: &mut Scene| {
        scene.round().await;
        let rules = scene.cluster.get::<NetworkPolicy>(NAMESPACE, NAME).unwrap().spec.unwrap().ingress.unwrap();
        rules
            .into_iter()
            .find(|rule| json!(rule.ports) == json!([{"port": "client", "protocol": "TCP"}]))
            .map(|rule| json!(rule.from))
    };
    scene.change(json!({"networkPolicy": {"enabled": true}}));
    let listed =
        json!([{"podSelector": {}}, {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "a"}}}]);
    assert_eq!(client_sources(&mut scene).await, Some(listed));
    scene.change(json!({"networkPolicy": {"enabled": false}}));
    for (name, selector, sources) in
        [("web", json!({"matchLabels": {"app": "web"}}), Some(Value::Null)), ("deny", json!({}), None)]
    {
        let own = json!({"metadata": {"name": name}, "spec": {"podSelector": selector, "policyTypes": ["Ingress"]}});
        scene.cluster.create::<NetworkPolicy>(&from_value(own).unwrap()).unwrap();
        assert_eq!(client_sources(&mut scene).await, sources, "{name}");
    }
}
