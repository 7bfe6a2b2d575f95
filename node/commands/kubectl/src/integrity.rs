//! The lines about checks and damage in `kube status`.
//!
//! They come from the members. The status of the StorageCluster adds what the operator knows about members that don't respond.

use annulus_command::exit::Failure;
use annulus_command::integrity::{Findings, Platform};
use annulus_crds::integrity::CONDITION;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::cluster::Cluster;

/// Returns the platform whose remedies name this store.
pub(crate) fn platform(cluster: &Cluster) -> Platform {
    Platform::Kubernetes { selection: format!("{} --namespace {}", cluster.name, cluster.namespace) }
}

/// Describes the time of the last complete check.
pub(crate) fn last_check(cluster: &Cluster, findings: &Findings) -> Option<String> {
    findings.last_check().or_else(|| {
        let time = cluster.status.as_ref()?.integrity.as_ref()?.last_complete_check.as_deref();
        Some(format!("last complete check: {}", time.unwrap_or("none yet")))
    })
}

/// Describes damage, disputes and lost volumes, with their remedies.
pub(crate) fn notes(cluster: &Cluster, findings: &Findings) -> Vec<String> {
    let mut notes = findings.paragraphs(&platform(cluster));
    let condition = condition(cluster, findings).filter(|it| it.status == "False" || it.reason == "Repaired");
    notes.extend(condition.map(|condition| format!("damage: {}", condition.message)));
    notes
}

/// Fails if damage is not repaired, or if a partition is disputed.
pub(crate) fn result(cluster: &Cluster, findings: &Findings) -> Result<(), Failure> {
    let known = || condition(cluster, findings).filter(|it| it.status == "False").map(|it| it.message.clone());
    findings.problem().or_else(known).map_or(Ok(()), |problem| Err(Failure::Damaged(problem).see(CONDITION)))
}

/// Returns the operator's condition, unless all members have reported their own state.
fn condition<'a>(cluster: &'a Cluster, findings: &Findings) -> Option<&'a Condition> {
    let is_known = !findings.0.is_empty() && findings.0.iter().all(|report| report.integrity.is_some());
    cluster.status.as_ref()?.conditions.iter().find(|condition| condition.type_ == CONDITION && !is_known)
}
