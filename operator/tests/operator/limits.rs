//! Tests that limits and audited prefixes reach the store, and that no team escapes its ceiling or limits another team.

use annulus_access::{AuditRules, LimitIndex, LimitRule, Quota};
use annulus_crds::StorageAccess;
use serde_json::{Value, from_value, json};

use crate::access::phase;
use crate::nodes::NAMESPACE;
use crate::scene::Scene;

/// A store for the teams `a` and `b`.
async fn shared(mut access: Value) -> Scene {
    access["namespaces"] = json!(["a", "b"]);
    Scene::secured(json!({"security": {"clients": "Authenticated"}, "access": access})).await
}

fn accounts(names: &[&str]) -> Value {
    names.iter().map(|name| json!({"serviceAccount": name})).collect()
}

fn quota(prefix: &str) -> Value {
    json!({"limits": {"quotas": [{"keys": prefix, "maxKeys": 1}]}})
}

fn index(scene: &Scene) -> LimitIndex {
    LimitIndex::new(&scene.nodes.security().limits)
}

fn rates<const N: usize>(scene: &Scene, accounts: [&str; N]) -> [Option<u32>; N] {
    accounts.map(|account| index(scene).requests_per_second(&format!("system:serviceaccount:{account}")))
}

/// Replaces the resource `NAMESPACE/NAME`, and returns its reason and message. By default, the ServiceAccount `app` can write the
/// keys of its namespace.
async fn apply(scene: &mut Scene, name: &str, fields: Value) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    let allow = json!([{"keys": format!("{namespace}/"), "can": ["write"]}]);
    let mut spec = json!({"cluster": "demo.default", "subjects": accounts(&["app"]), "allow": allow});
    spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    drop(scene.cluster.remove::<StorageAccess>(namespace, name));
    let access = json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec});
    scene.cluster.create::<StorageAccess>(&from_value(access).unwrap()).unwrap();
    scene.round().await;
    let status = scene.cluster.get::<StorageAccess>(namespace, name).unwrap().status.unwrap();
    format!("{}: {}", status.conditions[1].reason, status.message)
}

#[tokio::test]
async fn limits_and_audited_prefixes_follow_the_resources_without_a_restart() {
    let mut scene = shared(json!({})).await;
    let pods = scene.pod_uids();
    let limits = json!({"requestsPerSecond": 5, "quotas": [{"keys": "a/x/", "maxBytes": "1Ki", "maxKeys": 2}]});
    assert_eq!(apply(&mut scene, "a/app", json!({"limits": limits})).await, "InEffect: ");
    assert_eq!(index(&scene).quotas(), [Quota::new("a/x/", Some(1024), Some(2))]);
    assert_eq!(rates(&scene, ["a:app", "b:app"]), [Some(5), None]);
    scene.change(json!({"security": {"auditedPrefixes": {"keys": ["a/"], "keyspaces": {"a.shop": [""]}}}}));
    scene.until_secure().await;
    let audit = AuditRules::new(vec!["a/".into()], [("a.shop".into(), vec![String::new()])].into());
    assert_eq!(scene.nodes.security().audit, audit);

    let state = |scene: &Scene| (scene.security_status().policy_version, scene.nodes.security().full_reads);
    let before = state(&scene);
    scene.skip(60).await;
    assert_eq!(state(&scene), before, "a settled store needs no further requests");

    scene.change(json!({"security": {"auditedPrefixes": {"keyspaces": {"no name": [""]}}}}));
    assert!(scene.until_waiting_for("InvalidSpec").await.contains("auditedPrefixes"));
    assert_eq!(scene.nodes.security().audit, audit);
    scene.change(json!({"security": {"auditedPrefixes": null}}));
    scene.cluster.remove::<StorageAccess>("a", "app").unwrap();
    scene.until_secure().await;
    let security = scene.nodes.security();
    assert!(security.limits.is_empty() && security.audit.is_empty());
    assert_eq!(scene.pod_uids(), pods);
}

#[tokio::test]
async fn a_limit_from_the_command_line_is_reverted() {
    let mut scene = shared(json!({})).await;
    {
        let mut security = scene.nodes.security();
        security.limits.insert("other".into(), LimitRule::new(Vec::new(), None, vec![Quota::new("", Some(1), None)]));
        let policy = security.policy().policy;
        security.history.push(policy);
    }
    scene.round().await;
    assert!(scene.nodes.security().limits.is_empty());
}

#[tokio::test]
async fn the_service_accounts_of_a_team_share_its_rate() {
    let mut scene = shared(json!({"ceilings": {"a": {"requestsPerSecond": 100}}})).await;
    let all = ["a:app", "a:second", "a:small"];
    assert!(
        apply(&mut scene, "a/one", json!({})).await.ends_with("only 100 requests per second for each ServiceAccount")
    );
    let greedy = json!({"subjects": accounts(&["app", "second"]), "limits": {"requestsPerSecond": 9000}});
    assert!(apply(&mut scene, "a/two", greedy).await.contains("only 50 requests"));
    assert_eq!(rates(&scene, all), [Some(50), Some(50), None]);
    let modest = json!({"subjects": accounts(&["small"]), "limits": {"requestsPerSecond": 10}});
    assert_eq!(apply(&mut scene, "a/three", modest).await, "InEffect: ");
    assert_eq!(rates(&scene, all), [Some(45), Some(45), Some(10)]);

    // A grant from another team neither frees a ServiceAccount from the ceiling, nor takes a share.
    let foreign = json!([{"serviceAccount": "guest", "namespace": "a"}, {"serviceAccount": "app", "namespace": "a"}]);
    assert_eq!(apply(&mut scene, "b/app", json!({"subjects": foreign})).await, "InEffect: ");
    assert_eq!(rates(&scene, ["a:app", "a:guest"]), [Some(45), Some(100)]);

    scene.change(json!({"access": {"ceilings": {"a": {"requestsPerSecond": 3}}}}));
    let result = apply(&mut scene, "a/four", json!({"subjects": accounts(&["fourth"])})).await;
    assert!(result.starts_with("BeyondLimits: the ServiceAccounts of namespace a share 3 requests"), "{result}");
    assert_eq!(rates(&scene, all), [Some(1); 3]);
    assert!(!scene.nodes.security().policy().policy.rules.contains_key("a/four"));
}

#[tokio::test]
async fn a_team_writes_only_under_the_quotas_of_its_ceiling() {
    let rights = json!([{"keys": "a/", "can": ["read", "write"]}, {"keys": "other/", "can": ["read", "write"]}]);
    let ceiling = json!({"quotas": [{"keys": "a/", "maxBytes": "1Mi"}]});
    let mut scene = shared(json!({"limits": {"a": rights}, "ceilings": {"a": ceiling}})).await;
    let expected = [Quota::new("a/", Some(1 << 20), None)];
    assert_eq!(index(&scene).quotas(), expected);
    let greedy = json!({"limits": {"quotas": [{"keys": "a/", "maxBytes": "1Gi"}]}});
    let result = apply(&mut scene, "a/app", greedy).await;
    assert_eq!(result, r#"InEffect: the store's spec.access.ceilings allows only 1Mi bytes under "a/""#);
    assert_eq!(index(&scene).quotas(), expected);
    for (can, reason) in [("read", "InEffect"), ("write", "BeyondLimits: spec.allow[0]")] {
        let result = apply(&mut scene, "a/app", json!({"allow": [{"keys": "other/", "can": [can]}]})).await;
        assert!(result.starts_with(reason), "{result}");
    }
    scene.change(json!({"access": {"ceilings": {"typo": {"requestsPerSecond": 1}}}}));
    assert!(scene.until_waiting_for("InvalidSpec").await.contains("spec.access.ceilings.typo has no effect"));
}

#[tokio::test]
async fn a_team_cannot_limit_another_team() {
    let write = |prefixes: &[&str]| Value::from_iter(prefixes.iter().map(|it| json!({"keys": it, "can": ["write"]})));
    let rights = json!({"a": write(&["a/", "shared/", "b/lent/"]), "b": write(&["b/", "shared/"])});
    let mut scene = shared(json!({"limits": rights})).await;
    let rate = |subject: Value| json!({"subjects": [subject], "limits": {"requestsPerSecond": 1}});
    let of_b = json!({"serviceAccount": "app", "namespace": "b"});
    for (name, fields, expected) in [
        ("a/app", quota("a/x"), "InEffect"),
        ("a/app", quota("b/lent/"), "InEffect"),
        ("a/app", quota(""), "BeyondLimits: spec.limits.quotas[0]: namespace a can't grant write"),
        ("a/app", quota("b/"), "BeyondLimits: spec.limits.quotas[0]: namespace a can't grant write"),
        ("a/app", quota("shared/a/"), "BeyondLimits: spec.limits.quotas[0]: namespace b can also write"),
        ("b/app", quota("b/"), "BeyondLimits: spec.limits.quotas[0]: namespace a can also write"),
        ("b/app", quota("b/lent/x"), "BeyondLimits: spec.limits.quotas[0]: namespace a can also write"),
        ("a/app", rate(of_b.clone()), "BeyondLimits: spec.subjects[0]"),
        ("a/app", rate(json!({"user": "alice"})), "BeyondLimits: spec.subjects[0]"),
        ("a/app", json!({"limits": {"quotas": [{"keys": "a/"}]}}), "Invalid: spec.limits: quotas[0]"),
        ("default/app", quota(""), "InEffect"),
        ("default/app", rate(of_b), "InEffect"),
    ] {
        let result = apply(&mut scene, name, fields.clone()).await;
        assert!(result.starts_with(expected), "{name} {fields}: {result}");
        assert_eq!(scene.nodes.security().limits.contains_key(name), expected == "InEffect", "{name} {fields}");
    }
}

#[tokio::test]
async fn a_team_cannot_use_the_prefixes_with_quotas_that_others_need() {
    for (count, length, accepted) in [(64, 8, 4), (2, 1024, 4)] {
        let mut scene = shared(json!({})).await;
        for number in 0..=accepted {
            let prefixes = (0..count).map(|index| format!("{:x<length$}", format!("a/{number}/{index}")));
            let quotas = Value::from_iter(prefixes.map(|prefix| json!({"keys": prefix, "maxKeys": 1})));
            let result = apply(&mut scene, &format!("a/n{number}"), json!({"limits": {"quotas": quotas}})).await;
            assert!(result.starts_with(if number < accepted { "InEffect" } else { "TooLarge" }), "{number}: {result}");
        }
        assert_eq!(apply(&mut scene, "b/app", quota("b/")).await, "InEffect: ");
    }
}

#[tokio::test]
async fn members_of_an_older_release_get_the_rights_and_later_the_limits() {
    let mut scene = Scene::with_security(json!({"security": {"clients": "Authenticated"}}));
    scene.nodes.security().lacks_limits = true;
    scene.until_secure().await;
    let result = apply(&mut scene, "default/app", quota("")).await;
    assert!(result.starts_with("ImageTooOld: the store has the rights, but not their limits"), "{result}");
    assert!(scene.nodes.security().policy().policy.rules.contains_key("default/app"));
    scene.until_secure().await;
    scene.change(json!({"security": {"auditedPrefixes": {"keys": [""]}}}));
    assert!(scene.until_waiting_for("ImageTooOld").await.contains("format level 15"));
    scene.nodes.security().lacks_limits = false;
    scene.until_secure().await;
    assert_eq!(phase(&scene.cluster, NAMESPACE), "InEffect InEffect");
    assert_eq!(index(&scene).quotas().len(), 1);
}
