//! Decides whether a Job can use a store, and how it connects. Pure.

use annulus_crds::StorageCluster;
use annulus_crds::security::TlsMembers;
use annulus_crds::storage_cluster::{PodTemplate, PullPolicy};
use kube::ResourceExt;

use super::report::Cause;
use crate::custom_resources::backups::awaits_restore;
use crate::custom_resources::hibernation::{HIBERNATED, has_not_returned, hibernates};
use crate::security::blocker::Reason;

/// The properties of a store that its Jobs need.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Store {
    pub(super) name: String,
    pub(super) alias: Option<String>,
    pub(super) id: String,
    pub(super) image: String,
    pub(super) pull_policy: Option<PullPolicy>,
    pub(super) template: PodTemplate,
    /// Whether the admin port needs TLS and an identity.
    pub(super) needs_token: bool,
}

impl Store {
    /// Returns a store that exists and has its access rules.
    pub(crate) fn of(resource: &StorageCluster) -> Result<Self, Cause> {
        let name = resource.name_any();
        let not_ready = || {
            let command =
                format!("kubectl annulus status {name} --namespace {}", resource.namespace().unwrap_or_default());
            Cause::new("ClusterNotReady", format!("the store is not ready; see `{command}`"))
        };
        let status = resource.status.as_ref().ok_or_else(not_ready)?;
        let (Some(id), Some(image), Some(security)) = (&status.cluster_id, &status.image, &status.security) else {
            return Err(not_ready());
        };
        // The store writes version 1 itself, without the rule for the admin ServiceAccount.
        let unwritten = [Reason::NotMade, Reason::StoreUnreachable, Reason::StepWaits];
        if security.policy_version <= 1 && unwritten.iter().any(|reason| reason.name() == security.waits_for) {
            return Err(not_ready());
        }
        Ok(Self {
            name,
            alias: resource.spec.alias.clone(),
            id: id.clone(),
            image: image.clone(),
            pull_policy: resource.spec.image_pull_policy,
            template: resource.spec.pod_template.clone(),
            needs_token: security.tls_members == TlsMembers::Required,
        })
    }

    /// Like [`Self::of`], but rejects a store that hibernates or waits for its restore.
    pub(crate) fn with_data(name: &str, resource: Option<&StorageCluster>) -> Result<Self, Cause> {
        let Some(resource) = resource else {
            return Err(Cause::new("ClusterMissing", format!("there is no StorageCluster {name} in this namespace")));
        };
        if hibernates(resource) {
            return Err(Cause::new(
                HIBERNATED,
                format!("the store {name} is stopped until its spec.hibernate is false"),
            ));
        }
        if resource.status.as_ref().is_some_and(has_not_returned) {
            return Err(Cause::new("ClusterNotReady", format!("the store {name} is starting after a hibernation")));
        }
        if awaits_restore(resource) {
            return Err(Cause::new("ClusterNotReady", format!("the store {name} is not restored yet")));
        }
        Self::of(resource)
    }
}
