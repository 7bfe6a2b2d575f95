//! The PodDisruptionBudget of a cluster.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::Facts;

/// Builds a budget that allows `allowed` evictions among `members` existing pods.
///
/// Uses `minAvailable`, because `maxUnavailable` is relative to `spec.replicas`. While a cluster shrinks from 5 to 3,
/// `maxUnavailable: 0` would allow evicting two members that still hold data.
///
/// A pod that is not ready can be evicted only while enough others are ready, because a quorum may need its votes.
pub fn budget(facts: &Facts, members: u32, allowed: u32) -> PodDisruptionBudget {
    let stay = i32::try_from(members.saturating_sub(allowed)).unwrap_or(i32::MAX);
    PodDisruptionBudget {
        metadata: facts.metadata(facts.name.clone()),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(stay)),
            selector: Some(facts.label_selector()),
            unhealthy_pod_eviction_policy: Some("IfHealthyBudget".to_owned()),
            max_unavailable: None,
        }),
        status: None,
    }
}
