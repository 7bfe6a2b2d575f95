//! The lines about security in `kube status`.

use annulus_crds::StorageClusterStatus;
use annulus_crds::security::{Clients, SecurityStatus, TlsMembers};

use crate::access::Rejected;

/// Rejected StorageAccess resources that are shown with their reasons.
const MAX_REJECTED: usize = 10;

/// Until a store exists, the fields of the status have their defaults.
fn has_settings(status: &StorageClusterStatus) -> bool {
    status.cluster_id.is_some() || status.security.as_ref().is_some_and(|security| security.policy_version > 0)
}

/// The settings that are in effect.
pub(crate) fn settings(status: &StorageClusterStatus) -> Vec<String> {
    let Some(security) = status.security.as_ref().filter(|_| has_settings(status)) else {
        return Vec::from_iter(
            status.security.iter().map(|_| "security: unknown, because no member has reported it".to_owned()),
        );
    };
    let SecurityStatus { clients, tls_clients, tls_members, policy_version, .. } = security;
    let mut lines = vec![format!(
        "security: clients {clients:?}, tls.clients {tls_clients:?}, tls.members {tls_members:?}, policy version {policy_version}"
    )];
    let certificates = [
        security.certificate_expires.as_ref().map(|time| format!("valid until {time}")),
        security.ca_expires.as_ref().map(|time| format!("CA valid until {time}")),
        security.ca_rotation.as_ref().map(|step| format!("the CA is being replaced ({step})")),
    ];
    let certificates: Vec<String> = certificates.into_iter().flatten().collect();
    if !certificates.is_empty() {
        lines.push(format!("certificates: {}", certificates.join(", ")));
    }
    lines
}

/// Everything that is unprotected, or not in effect.
pub(crate) fn warnings(status: &StorageClusterStatus, rejected: &[Rejected]) -> Vec<String> {
    let Some(security) = &status.security else { return Vec::new() };
    let mut lines = Vec::new();
    if has_settings(status) && security.clients == Clients::Open {
        lines.push(
            "warning: the store is Open: every client that reaches it can read and change all keys and locks. See `kubectl explain \
             storagecluster.spec.security`"
                .to_owned(),
        );
    }
    if has_settings(status) && security.tls_members != TlsMembers::Required {
        lines.push("warning: the peer and admin ports need no credentials until tls.members is Required".to_owned());
    }
    if !security.waits_for.is_empty() {
        lines.push(format!("security waits for: {}: {}", security.waits_for, security.message));
    }
    if !security.members_behind.is_empty() {
        let members = security.members_behind.join(", ");
        lines.push(format!("members that have not confirmed policy version {}: {members}", security.policy_version));
    }
    for Rejected { namespace, name, message } in rejected.iter().take(MAX_REJECTED) {
        lines.push(format!("StorageAccess {namespace}/{name} is rejected: {message}"));
    }
    if rejected.len() > MAX_REJECTED {
        lines.push(format!("`kubectl get storageaccesses -A` lists all {} that are rejected", rejected.len()));
    }
    lines
}
