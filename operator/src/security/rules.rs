//! Decides which StorageAccess resources become rules of a store. Pure.
//!
//! A resource is accepted or rejected as a whole. The result never depends on the resources of another namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_access::{Can, MAX_POLICY_BYTES, Rights, Rule};
use annulus_crds::{StorageAccess, StorageClusterSpec};
use kube::ResourceExt;

use super::limits::{Ceilings, Used};
use super::verdict::{Rejection, Verdict, grantable};

/// Space for the rules of the store's namespace, and again for those of all listed namespaces. The rest is for tokens and keys.
const SHARE_BYTES: usize = MAX_POLICY_BYTES / 32 * 15;

/// Checks the resources that refer to one store. If a namespace has too many rules, its oldest resources win.
pub(super) fn check_all(
    spec: &StorageClusterSpec,
    store_namespace: &str,
    ceilings: &Ceilings<'_>,
    mut all: Vec<Arc<StorageAccess>>,
) -> Vec<Verdict> {
    all.sort_by_cached_key(|access| (access.creation_timestamp(), access.name_any()));
    let mut used = BTreeMap::<String, (usize, Used)>::new();
    let have_rates = ceilings.have_rates();
    let verdicts = all.into_iter().map(|access| {
        let namespace = access.namespace().unwrap_or_default();
        let name = format!("{namespace}/{}", access.name_any());
        let checked = check(spec, store_namespace, &namespace, &access).and_then(|rule| {
            let limits = ceilings.check(&namespace, &rule, access.spec.limits.as_ref())?;
            let max_bytes = SHARE_BYTES / if namespace == store_namespace { 1 } else { spec.access.namespaces.len() };
            let bytes = json_bytes(&(&name, &rule))
                + access.spec.all_keyspaces(&namespace).map_or(0, |rule| json_bytes(&(&name, rule)))
                + limits.as_ref().map_or(0, |limits| json_bytes(&(&name, limits)))
                + if have_rates { json_bytes(&rule.subjects) } else { 0 };
            let (used_bytes, used) = used.entry(namespace.clone()).or_default();
            if *used_bytes + bytes > max_bytes {
                let message = format!(
                    "the rules of namespace {namespace} would exceed {max_bytes} bytes: use fewer or shorter prefixes"
                );
                return Err(Rejection { reason: "TooLarge", message });
            }
            ceilings.reserve(&namespace, &rule, limits.as_ref(), used)?;
            *used_bytes += bytes;
            Ok((rule, limits))
        });
        let (rule, limits) =
            checked.map_or_else(|rejection| (Err(rejection), None), |(rule, limits)| (Ok(rule), limits));
        Verdict { access, name, rule, limits }
    });
    verdicts.collect()
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).expect("a rule is plain data").len()
}

fn check(
    spec: &StorageClusterSpec,
    store_namespace: &str,
    namespace: &str,
    access: &StorageAccess,
) -> Result<Rule, Rejection> {
    let rule =
        access.spec.rule(namespace).map_err(|error| Rejection { reason: "Invalid", message: error.to_string() })?;
    if let Some(index) = access.spec.allow.iter().position(|grant| grant.keyspace.is_some())
        && namespace != store_namespace
    {
        let message =
            format!("spec.allow[{index}]: only a StorageAccess in namespace {store_namespace} can grant all keyspaces");
        return Err(Rejection { reason: "BeyondLimits", message });
    }
    check_rule(spec, store_namespace, namespace, &rule)?;
    Ok(rule)
}

/// Checks that `namespace` may grant this rule.
pub(super) fn check_rule(
    spec: &StorageClusterSpec,
    store_namespace: &str,
    namespace: &str,
    rule: &Rule,
) -> Result<(), Rejection> {
    let mut namespaces =
        [namespace].into_iter().chain(rule.subjects.iter().filter_map(|subject| subject.namespace.as_deref()));
    if let Some(unlisted) = namespaces.find(|namespace| !spec.admits_namespace(store_namespace, namespace)) {
        let message = format!(
            "namespace {unlisted} is not in spec.access.namespaces of the StorageCluster, or was created again: its owner has to add or confirm it"
        );
        return Err(Rejection { reason: "NamespaceNotListed", message });
    }
    if namespace == store_namespace {
        return Ok(());
    }
    let limits = grantable(spec, namespace);
    let rights = Rights::of(&limits);
    for (index, grant) in rule.allow.iter().enumerate() {
        let message = if grant.can.contains(&Can::Admin) {
            format!("spec.allow[{index}]: only a StorageAccess in namespace {store_namespace} can grant admin")
        } else if !rights.covers(grant) {
            format!(
                "spec.allow[{index}] exceeds the limits of namespace {namespace}, {}: narrow it, or have the store's owner change \
                 spec.access.limits",
                serde_json::to_string(&limits).expect("grants are plain data")
            )
        } else {
            continue;
        };
        return Err(Rejection { reason: "BeyondLimits", message });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn access(namespace: &str, subject: &Value, allow: &Value) -> Arc<StorageAccess> {
        let spec = json!({"cluster": "demo.stores", "subjects": [subject], "allow": allow});
        Arc::new(
            serde_json::from_value(json!({"metadata": {"name": "rule", "namespace": namespace}, "spec": spec}))
                .unwrap(),
        )
    }

    fn reasons(all: Vec<Arc<StorageAccess>>) -> Vec<&'static str> {
        let limits = json!({"b": [{"keys": "shared/", "can": ["read"]}, {"can": ["admin"]}], "c": []});
        let spec =
            serde_json::from_value(json!({"access": {"namespaces": ["a", "b", "c"], "limits": limits}})).unwrap();
        check_all(&spec, "stores", &Ceilings::of(&spec, "stores"), all)
            .into_iter()
            .map(|verdict| verdict.rule.err().map_or("", |it| it.reason))
            .collect()
    }

    #[test]
    fn a_namespace_grants_only_within_its_limits() {
        for (namespace, grant, reason) in [
            ("stores", json!({"can": ["admin"]}), ""),
            ("stores", json!({"can": ["read"]}), "Invalid"),
            ("a", json!({"keys": "a/orders/", "can": ["read", "write"]}), ""),
            ("a", json!({"locks": "a/", "can": ["hold"]}), ""),
            ("a", json!({"keys": "a", "can": ["read"]}), "BeyondLimits"),
            ("a", json!({"locks": "", "can": ["inspect"]}), "BeyondLimits"),
            ("a", json!({"can": ["metrics"]}), "BeyondLimits"),
            ("b", json!({"keys": "shared/", "can": ["read"]}), ""),
            ("b", json!({"keys": "shared/", "can": ["read", "write"]}), "BeyondLimits"),
            ("b", json!({"can": ["admin"]}), "BeyondLimits"),
            ("c", json!({"keys": "c/", "can": ["read"]}), "BeyondLimits"),
            ("d", json!({"keys": "d/", "can": ["read"]}), "NamespaceNotListed"),
        ] {
            assert_eq!(
                reasons(vec![access(namespace, &json!({"user": "alice"}), &json!([grant]))]),
                [reason],
                "{namespace} {grant}"
            );
        }
    }

    #[test]
    fn only_the_namespace_of_the_store_grants_all_keyspaces() {
        let (all, other) = (json!({"keyspace": "*", "can": ["read"]}), json!({"keys": "a/", "can": ["read"]}));
        for (namespace, allow, reason) in [
            ("stores", json!([all, other]), ""),
            ("a", json!([all, other]), "BeyondLimits"),
            ("stores", json!([all]), "Invalid"),
            ("stores", json!([{"keyspace": "shop", "can": ["read"]}, other]), "Invalid"),
            ("stores", json!([{"keyspace": "*", "keys": "", "can": ["read"]}, other]), "Invalid"),
            ("stores", json!([{"keyspace": "*", "can": ["read", "admin"]}, other]), "Invalid"),
        ] {
            assert_eq!(
                reasons(vec![access(namespace, &json!({"user": "alice"}), &allow)]),
                [reason],
                "{namespace} {allow}"
            );
        }
    }

    #[test]
    fn subjects_of_unlisted_namespaces_are_rejected() {
        let subjects = [
            json!({"serviceAccount": "app", "namespace": "b"}),
            json!({"serviceAccount": "app", "namespace": "d"}),
            json!({"user": "system:serviceaccount:d:app"}),
        ];
        let all = subjects.map(|subject| access("a", &subject, &json!([{"keys": "a/", "can": ["read"]}])));
        assert_eq!(reasons(all.into()), ["", "NamespaceNotListed", "Invalid"]);
    }

    #[test]
    fn large_rules_use_only_the_space_of_their_namespace() {
        let large = |(namespace, prefix): (&str, &str)| {
            let grant = json!({"keys": format!("{prefix:x<1000}"), "can": ["read"]});
            access(namespace, &json!({"user": "alice"}), &json!(vec![grant; 256]))
        };
        let all = [("a", "a/"), ("a", "a/"), ("a", "a/"), ("b", "shared/"), ("stores", "")].map(large);
        assert_eq!(reasons(all.into()), ["", "", "TooLarge", "", ""]);
    }
}
