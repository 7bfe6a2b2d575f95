//! Topology spread, affinity and tolerations of member pods.

use annulus_crds::topology::Spread;
use k8s_openapi::api::core::v1::{
    Affinity, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm, PodAntiAffinity, Toleration,
    TopologySpreadConstraint, WeightedPodAffinityTerm,
};

use super::{Facts, affinity};

const HOSTNAME: &str = "kubernetes.io/hostname";
/// Taints of a node that is not ready or unreachable.
const NODE_LOST: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Spreads members evenly over zones, and over nodes.
///
/// With `Preferred`, a strict spread over the usable nodes gives each member its own one while there are enough, and still works with a single node. A
/// required anti-affinity would not, and would also keep the replacement of a member from starting.
pub(super) fn topology_spread(facts: &Facts, member: &str) -> Vec<TopologySpreadConstraint> {
    let spread = facts.spec.topology.spread;
    let over = |key: &str| {
        let is_strict = spread == Spread::Required
            || (spread == Spread::Preferred && key == HOSTNAME && !facts.may_share_node.contains(member));
        TopologySpreadConstraint {
            label_selector: Some(facts.label_selector()),
            max_skew: 1,
            topology_key: key.to_owned(),
            when_unsatisfiable: if is_strict { "DoNotSchedule" } else { "ScheduleAnyway" }.to_owned(),
            // Tainted nodes would count as free ones, and block scheduling on the others.
            node_taints_policy: Some("Honor".to_owned()),
            ..TopologySpreadConstraint::default()
        }
    };
    let zone_key = &facts.spec.topology.zone_key;
    // The API server rejects two constraints with the same key.
    [over(zone_key)].into_iter().chain((zone_key != HOSTNAME).then(|| over(HOSTNAME))).collect()
}

/// Returns the user's affinity plus an anti-affinity between members. An even spread alone would let two members share
/// a node once every node has one. An invalid affinity is ignored here; `validate` reports it.
pub(super) fn merged_affinity(facts: &Facts, zone: Option<&str>) -> Affinity {
    let given = facts.spec.pod_template.affinity.as_ref();
    let mut merged = given.and_then(|value| affinity::parse(value).ok()).unwrap_or_default();
    let apart = PodAffinityTerm {
        label_selector: Some(facts.label_selector()),
        topology_key: HOSTNAME.to_owned(),
        ..PodAffinityTerm::default()
    };
    if let Some(zone) = zone {
        keep_in_zone(&mut merged, &facts.spec.topology.zone_key, zone);
    }
    let anti = merged.pod_anti_affinity.get_or_insert_with(PodAntiAffinity::default);
    match facts.spec.topology.spread {
        Spread::Preferred | Spread::Optional => anti
            .preferred_during_scheduling_ignored_during_execution
            .get_or_insert_default()
            .push(WeightedPodAffinityTerm { pod_affinity_term: apart, weight: 100 }),
        Spread::Required => {
            anti.required_during_scheduling_ignored_during_execution.get_or_insert_default().push(apart);
        }
    }
    merged
}

/// Adds the zone to the user's conditions for nodes. Each term is an alternative, so each gets it.
fn keep_in_zone(affinity: &mut Affinity, key: &str, zone: &str) {
    let in_zone =
        NodeSelectorRequirement { key: key.to_owned(), operator: "In".to_owned(), values: Some(vec![zone.to_owned()]) };
    let node = affinity.node_affinity.get_or_insert_default();
    let required = node.required_during_scheduling_ignored_during_execution.get_or_insert_default();
    if required.node_selector_terms.is_empty() {
        required.node_selector_terms.push(NodeSelectorTerm::default());
    }
    for term in &mut required.node_selector_terms {
        term.match_expressions.get_or_insert_default().push(in_zone.clone());
    }
}

/// Returns the user's tolerations, plus unlimited ones for nodes that are not ready or unreachable.
///
/// By default, Kubernetes deletes such a pod after five minutes. That does not help: a dead node never confirms the
/// deletion, and the terminating pod blocks its name. It only stops a working member when the node reconnects. The
/// peers detect lost members more reliably, and the operator replaces them. Pods are still removed from a node that is
/// deleted or marked out of service, so that their volumes can be attached elsewhere.
///
/// A user overrides this with a toleration that has the same key and `tolerationSeconds`.
pub(super) fn tolerations(facts: &Facts) -> Vec<Toleration> {
    let given = &facts.spec.pod_template.tolerations;
    let missing =
        NODE_LOST.into_iter().filter(|key| !given.iter().any(|toleration| toleration.key.as_deref() == Some(key)));
    let staying = missing.map(|key| Toleration {
        key: Some(key.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    });
    given.iter().cloned().chain(staying).collect()
}
