//! Zones in which members can run.

use std::collections::BTreeSet;

use annulus_crds::StorageClusterSpec;
use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, Taint};
use kube::ResourceExt;

use crate::kubernetes::caches::Cache;
use crate::kubernetes::nodes::is_up;
use crate::resources::affinity;

/// Returns the zones of nodes that would accept a member of this cluster. Ignores free CPU and memory.
pub(super) fn usable(nodes: &Cache<Node>, spec: &StorageClusterSpec) -> BTreeSet<String> {
    let nodes = nodes.state();
    let affinity = spec.pod_template.affinity.as_ref().and_then(|value| affinity::parse(value).ok());
    let required =
        affinity.and_then(|affinity| affinity.node_affinity?.required_during_scheduling_ignored_during_execution);
    let usable = nodes
        .iter()
        .filter(|node| accepts(node, spec) && required.as_ref().is_none_or(|required| selects(required, node)));
    usable.filter_map(|node| node.labels().get(&spec.topology.zone_key).cloned()).collect()
}

fn accepts(node: &Node, spec: &StorageClusterSpec) -> bool {
    let node_spec = node.spec.clone().unwrap_or_default();
    let mut wanted = spec.pod_template.node_selector.iter();
    is_up(node)
        && node_spec.unschedulable != Some(true)
        && wanted.all(|(key, value)| node.labels().get(key) == Some(value))
        && node_spec.taints.iter().flatten().all(|taint| taint.effect == "PreferNoSchedule" || tolerates(spec, taint))
}

fn tolerates(spec: &StorageClusterSpec, taint: &Taint) -> bool {
    spec.pod_template.tolerations.iter().any(|toleration| {
        let is_effect = toleration.effect.as_ref().is_none_or(|effect| effect.is_empty() || *effect == taint.effect);
        let is_key = toleration.key.as_ref().is_none_or(|key| key.is_empty() || *key == taint.key);
        let exists = toleration.operator.as_deref() == Some("Exists");
        let is_value = toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default();
        is_effect && is_key && (exists || is_value)
    })
}

/// Whether the node meets all requirements of one term. The only field that a term can name is the node's name.
fn selects(selector: &NodeSelector, node: &Node) -> bool {
    selector.node_selector_terms.iter().any(|term| {
        term.match_expressions.iter().flatten().all(|wanted| meets(node.labels().get(&wanted.key), wanted))
            && term.match_fields.iter().flatten().all(|wanted| meets(node.metadata.name.as_ref(), wanted))
    })
}

fn meets(value: Option<&String>, wanted: &NodeSelectorRequirement) -> bool {
    let values = wanted.values.as_deref().unwrap_or_default();
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = number(value).zip(number(values.first()));
    match wanted.operator.as_str() {
        "In" => value.is_some_and(|value| values.contains(value)),
        "NotIn" => value.is_none_or(|value| !values.contains(value)),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers.is_some_and(|(value, limit)| value > limit),
        "Lt" => numbers.is_some_and(|(value, limit)| value < limit),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn node_affinity_selects_as_the_scheduler_does() {
        let node = from_value(json!({"metadata": {"labels": {"zone": "a", "cores": "8"}}})).unwrap();
        for (key, operator, value, expected) in [
            ("zone", "In", "a", true),
            ("zone", "In", "b", false),
            ("zone", "NotIn", "a", false),
            ("rack", "NotIn", "a", true),
            ("rack", "Exists", "", false),
            ("rack", "DoesNotExist", "", true),
            ("cores", "Gt", "16", false),
            ("cores", "Lt", "16", true),
        ] {
            let term = json!({"matchExpressions": [{"key": key, "operator": operator, "values": [value]}]});
            assert_eq!(selects(&from_value(json!({"nodeSelectorTerms": [term]})).unwrap(), &node), expected, "{term}");
        }
    }
}
