//! The template digest, which shows whether a pod matches the current spec.
//!
//! # Invariants
//!
//! No pod restarts because the operator has another version. The digest covers the spec, not the generated pod. Changes
//! in how a newer operator builds pods apply when a pod is recreated for another reason.

use annulus_crds::StorageClusterSpec;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::Facts;

/// Returns the digest of all user settings that affect a pod. A pod with another digest is restarted.
///
/// To stay stable across releases, the digest ignores the order of fields and fields with their default value.
pub fn digest(facts: &Facts) -> String {
    let mut inputs = inputs(facts);
    inputs.sort_all_objects();
    let digest = Sha256::digest(inputs.to_string());
    digest[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns whether only the operator may set this environment variable.
pub(super) fn is_reserved_variable(name: &str) -> bool {
    name.starts_with("ANNULUS_")
}

fn inputs(facts: &Facts) -> Value {
    let (spec, defaults_of_spec) = (fields(&facts.spec), fields(&default_spec()));
    let mut inputs = Map::new();
    for (field, value) in &spec {
        let value = unless_default(value, defaults_of_spec.get(field));
        inputs.extend(value.map(|value| (field.to_owned(), value)));
    }
    inputs.insert("image".to_owned(), json!(facts.image));
    inputs.extend(facts.restarted_at.iter().map(|text| ("restartedAt".to_owned(), json!(text))));
    Value::Object(inputs)
}

/// Returns the spec fields that affect a pod, without reserved variables and the image. The destructuring forces a
/// decision for each new field.
fn fields(spec: &StorageClusterSpec) -> Map<String, Value> {
    let mut spec = spec.clone();
    spec.pod_template.env.retain(|variable| !is_reserved_variable(&variable.name));
    spec.topology.rebalance = false;
    let StorageClusterSpec {
        image_pull_policy,
        resources,
        topology,
        pod_template,
        settings,
        security,
        tls: _,
        access: _,
        image: _,
        replicas: _,
        replication_factor: _,
        partitions: _,
        storage: _,
        volume_retention: _,
        replacement: _,
        network_policy: _,
        restore: _,
        standby: _,
        hand_over: _,
        alias: _,
        final_backup: _,
        deletion_protection: _,
        paused: _,
        hibernate: _,
    } = &spec;
    let fields = json!({
        "imagePullPolicy": image_pull_policy, "resources": resources, "topology": topology,
        "podTemplate": pod_template, "settings": settings, "audit": security.audit,
    });
    let Value::Object(mut fields) = fields else { unreachable!("the literal is an object") };
    // Omit fields that the spec omits.
    fields.retain(|_, value| !value.is_null());
    fields
}

fn default_spec() -> StorageClusterSpec {
    serde_json::from_value(json!({})).expect("every field of a spec has a default")
}

/// Returns the parts of a value that differ from the default. Recurses only into objects of the default, because empty
/// and absent differ inside Kubernetes types.
fn unless_default(value: &Value, default: Option<&Value>) -> Option<Value> {
    match (value, default) {
        (value, Some(default)) if value == default => None,
        (Value::Object(fields), Some(Value::Object(defaults))) => {
            let differs =
                |(key, value): (&String, &Value)| Some((key.clone(), unless_default(value, defaults.get(key))?));
            let differing: Map<String, Value> = fields.iter().filter_map(differs).collect();
            (!differing.is_empty()).then_some(Value::Object(differing))
        }
        (Value::Object(fields), None) if fields.is_empty() => None,
        _ => Some(value.clone()),
    }
}

#[cfg(test)]
mod tests {
    use annulus_crds::storage_cluster::{Adopt, PullPolicy, Storage, VolumeRetention, WhenDeleted, WhenScaled};
    use annulus_crds::topology::Spread;
    use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements};

    use super::*;
    use crate::resources::tests::{default, full};

    fn changed(change: impl FnOnce(&mut Facts)) -> String {
        let mut facts = full();
        change(&mut facts);
        digest(&facts)
    }

    /// If these digests change, an operator upgrade restarts every member of every cluster.
    #[test]
    fn digest_is_stable_across_releases() {
        assert_eq!(digest(&default()), "a6208ecebda9b935");
        assert_eq!(digest(&full()), "9ad791dcba559f6a");
        assert_eq!(inputs(&default()), json!({ "image": "registry.example/annulus:1.0.0" }));
    }

    #[test]
    fn digest_ignores_fields_that_need_no_restart() {
        let before = digest(&full());
        let changes: [fn(&mut Facts); 21] = [
            |facts| facts.spec.storage.auto_grow = serde_json::from_value(json!({"maxSize": "1Ti"})).unwrap(),
            |facts| facts.spec.security.audited_prefixes = serde_json::from_value(json!({"keys": [""]})).unwrap(),
            |facts| {
                facts.spec.access.ceilings = serde_json::from_value(json!({"a": {"requestsPerSecond": 1}})).unwrap()
            },
            |facts| facts.security = None,
            |facts| facts.spec.security.clients = Some(annulus_crds::security::Clients::Authenticated),
            |facts| facts.spec.tls.extra_names.push("store.example".to_owned()),
            |facts| facts.spec.access.namespaces.push("team-a".to_owned()),
            |facts| facts.spec.replicas = 9,
            |facts| facts.spec.replication_factor = 1,
            |facts| facts.spec.partitions = 4096,
            |facts| {
                facts.spec.storage =
                    Storage { size: "1Ti".to_owned(), storage_class_name: "other".to_owned(), auto_grow: None }
            },
            |facts| {
                facts.spec.volume_retention = VolumeRetention {
                    when_scaled: WhenScaled::Retain,
                    when_deleted: WhenDeleted::Retain,
                    adopt: Adopt::Never,
                };
            },
            |facts| facts.spec.replacement.after_seconds = 10,
            |facts| facts.spec.replacement.max_concurrent = 0,
            |facts| facts.spec.network_policy.enabled = false,
            |facts| facts.spec.deletion_protection = true,
            |facts| facts.spec.paused = true,
            |facts| facts.spec.hibernate = true,
            |facts| facts.spec.topology.rebalance = true,
            // Only the resolved image counts.
            |facts| facts.spec.image = None,
            |facts| {
                let value = Some("another name".to_owned());
                facts.spec.pod_template.env.push(EnvVar { name: "ANNULUS_NAME".to_owned(), value, value_from: None });
            },
        ];
        for (number, change) in changes.into_iter().enumerate() {
            assert_eq!(changed(change), before, "change {number}");
        }
    }

    #[test]
    fn digest_covers_fields_that_affect_pods() {
        let changes: [fn(&mut Facts); 16] = [
            |_| {},
            |facts| facts.spec.security.audit = true,
            |facts| facts.image = "registry.example/annulus:1.0.1".to_owned(),
            |facts| facts.restarted_at = Some("later".to_owned()),
            |facts| facts.restarted_at = None,
            |facts| facts.spec.image_pull_policy = Some(PullPolicy::Never),
            |facts| facts.spec.resources = None,
            |facts| facts.spec.topology.zone_key = "rack".to_owned(),
            |facts| facts.spec.topology.spread = Spread::Preferred,
            |facts| facts.spec.settings.log_level = Some("debug".to_owned()),
            |facts| facts.spec.settings.log_level = None,
            |facts| facts.spec.pod_template.labels.clear(),
            |facts| facts.spec.pod_template.env.reverse(),
            |facts| facts.spec.pod_template.tolerations.clear(),
            |facts| facts.spec.pod_template.affinity = None,
            |facts| facts.spec.pod_template.priority_class_name = None,
        ];
        let digests: std::collections::BTreeSet<String> = changes.into_iter().map(changed).collect();
        assert_eq!(digests.len(), changes.len());
    }

    #[test]
    fn digest_ignores_explicit_defaults() {
        let mut facts = default();
        facts.spec.resources = Some(ResourceRequirements::default());
        facts.spec.pod_template.affinity = Some(json!({}));
        assert_eq!(digest(&facts), digest(&default()));
    }

    /// As if a later release had added `newer`, to an object that has been changed and to one that has not.
    #[test]
    fn digest_ignores_defaults_of_future_fields() {
        let later = json!({ "zoneKey": "zone", "spread": "Preferred", "newer": { "deep": 1 } });
        let same = json!({ "zoneKey": "rack", "spread": "Preferred", "newer": { "deep": 1 } });
        assert_eq!(unless_default(&later, Some(&later)), None);
        assert_eq!(unless_default(&same, Some(&later)), Some(json!({ "zoneKey": "rack" })));
        let used = json!({ "zoneKey": "zone", "spread": "Preferred", "newer": { "deep": 2 } });
        assert_eq!(unless_default(&used, Some(&later)), Some(json!({ "newer": { "deep": 2 } })));
    }
}
