//! Decides what the default NetworkPolicy of a store does with the client port.
//!
//! Policies add up. If a policy of the user already restricts the members, a rule for all clients would remove that restriction.

use annulus_crds::labels;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube::core::{Selector, SelectorExt};

use crate::clusters::model::Cluster;
use crate::kubernetes::caches::Cache;
use crate::resources::{Isolation, member_labels};

pub(super) fn isolation(policies: &Cache<NetworkPolicy>, cluster: &Cluster) -> Isolation {
    let is_foreign = |policy: &NetworkPolicy| {
        policy.metadata.namespace.as_ref() == Some(&cluster.namespace)
            && policy.labels().get(labels::MANAGED_BY).is_none_or(|manager| manager != labels::MANAGER)
            && policy.owner_references().iter().all(|owner| owner.uid != cluster.uid)
    };
    let mut pod_labels = cluster.spec.pod_template.labels.clone();
    pod_labels.extend(member_labels(&cluster.name, ""));
    let restricts_members = |policy: &NetworkPolicy| {
        let spec = policy.spec.clone().unwrap_or_default();
        spec.policy_types.is_none_or(|types| types.iter().any(|it| it == "Ingress"))
            && Selector::try_from(spec.pod_selector.unwrap_or_default()).ok().is_none_or(|it| it.matches(&pod_labels))
    };
    if !policies.is_complete() || policies.find(|it| is_foreign(it) && it.name_any() == cluster.name).is_some() {
        Isolation::None
    } else if policies.find(|it| is_foreign(it) && restricts_members(it)).is_some() {
        Isolation::WithoutClients
    } else {
        Isolation::WithAllClients
    }
}
