//! The result of checking a StorageAccess.

use std::sync::Arc;

use annulus_access::{Can, Grant, LimitRule, Rule};
use annulus_crds::{StorageAccess, StorageClusterSpec};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rejection {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

pub(super) struct Verdict {
    pub(super) access: Arc<StorageAccess>,
    /// Name of the rule: `NAMESPACE/NAME`.
    pub(super) name: String,
    pub(super) rule: Result<Rule, Rejection>,
    /// `None` if the resource has no limits, or is rejected.
    pub(super) limits: Option<LimitRule>,
}

impl Verdict {
    pub(super) fn namespace(&self) -> &str {
        self.access.metadata.namespace.as_deref().unwrap_or_default()
    }
}

/// Returns the rights that a listed namespace can grant.
pub(super) fn grantable(spec: &StorageClusterSpec, namespace: &str) -> Vec<Grant> {
    let prefix = format!("{namespace}/");
    match spec.access.limits.get(namespace) {
        Some(limits) => limits.iter().map(Grant::from).collect(),
        None => vec![Grant::keys(&prefix, &[Can::Read, Can::Write]), Grant::locks(&prefix, &[Can::Hold, Can::Inspect])],
    }
}
