//! The status of StorageAccess resources.

use annulus_access::{Clients, Policy};
use annulus_crds::{StorageAccess, StorageAccessStatus};
use futures_util::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::blocker::{Blocker, Reason};
use super::objects::CONCURRENCY;
use super::verdict::Verdict;
use crate::kubernetes::absence::is_absent;
use crate::text::{chain, shortened};

const MAX_MESSAGE_BYTES: usize = 1024;

pub(super) struct Finding {
    phase: &'static str,
    is_accepted: bool,
    is_ready: bool,
    reason: String,
    message: String,
}

impl Finding {
    /// For a resource whose store does not exist.
    pub(super) fn without_store(cluster: &str, namespace: &str) -> Self {
        if cluster.is_empty() {
            return Self::new(
                "Rejected",
                "Invalid",
                "the operator can't read this resource: correct it, or update the operator",
            );
        }
        let message = format!(
            "the operator finds no StorageCluster {cluster} in namespace {namespace}: create it, or correct \
             spec.cluster"
        );
        Self::new("Pending", "ClusterNotFound", &message)
    }

    /// `stored` is the store's policy, and `delay` the reason why it may be outdated. `None`: the last status still applies.
    pub(super) fn of(verdict: &Verdict, stored: Option<&Policy>, delay: Option<&Blocker>) -> Option<Self> {
        let rule = match &verdict.rule {
            Ok(rule) => rule,
            Err(rejection) => return Some(Self::new("Rejected", rejection.reason, &rejection.message)),
        };
        let clients =
            stored.filter(|policy| policy.rules.get(&verdict.name) == Some(rule)).map(|policy| policy.clients);
        let finding = match clients {
            Some(Clients::Authenticated) => Self::new("InEffect", "InEffect", ""),
            Some(Clients::Open) => {
                let message = "the store is Open, so all clients have all rights: see its spec.security.clients";
                Self::new("NotEnforced", "StoreIsOpen", message)
            }
            None if stored.is_none() && is_confirmed(verdict) => return None,
            None => Self::new("Pending", &delay?.reason.name(), &delay?.message),
        };
        Some(Self { is_accepted: true, is_ready: clients.is_some(), ..finding })
    }

    /// Adds the state of the limits to a resource whose rights the store has. `delay` is the reason why the store may lack the
    /// limits, and `ceilings` describes the lower ones. `None`: the last status still applies.
    pub(super) fn with_limits(
        self,
        verdict: &Verdict,
        delay: Option<&Blocker>,
        ceilings: Option<String>,
    ) -> Option<Self> {
        let (phase, is_ready, reason, message) = match delay {
            _ if !self.is_ready => return Some(self),
            Some(delay) if delay.reason.is_temporary() && is_confirmed(verdict) => return None,
            Some(delay) => (
                "Pending",
                false,
                delay.reason.name(),
                format!("the store has the rights, but not their limits: {}", delay.message),
            ),
            None if self.message.is_empty() => (self.phase, true, self.reason, ceilings.unwrap_or_default()),
            None => (self.phase, true, self.reason, format!("{}. Quotas apply also in an open store", self.message)),
        };
        Some(Self { is_accepted: true, is_ready, ..Self::new(phase, &reason, &message) })
    }

    /// Reports that the rights on all keyspaces are not written. `None`: the last status still applies.
    pub(super) fn without_all_keyspaces(self, verdict: &Verdict, delay: &Blocker) -> Option<Self> {
        let grants = verdict.access.spec.allow.iter().any(|grant| grant.keyspace.is_some());
        // A changed spec may have lost such a right. An older release never had one.
        let may_revoke = !is_confirmed(verdict) && delay.reason != Reason::ImageTooOld;
        if !self.is_ready || !(grants || may_revoke) {
            return Some(self);
        }
        if delay.reason.is_temporary() && is_confirmed(verdict) {
            return None;
        }
        let message = format!("the rights on all keyspaces are not updated, but the others are: {}", delay.message);
        Some(Self { is_accepted: true, ..Self::new("Pending", &delay.reason.name(), &message) })
    }

    fn new(phase: &'static str, reason: &str, message: &str) -> Self {
        Self {
            phase,
            is_accepted: false,
            is_ready: false,
            reason: reason.to_owned(),
            message: shortened(message, MAX_MESSAGE_BYTES),
        }
    }

    fn status(self, access: &StorageAccess, now: Timestamp) -> StorageAccessStatus {
        // A resource that can't be read has no known status. With a constant time, writing it again starts no further round.
        let now = access.creation_timestamp().filter(|_| access.status.is_none()).map_or(now, |created| created.0);
        let condition = |kind: &str, holds: bool, reason: &str, message: &str| {
            let status = if holds { "True" } else { "False" };
            let known =
                access.status.iter().flat_map(|it| &it.conditions).find(|it| it.type_ == kind && it.status == status);
            Condition {
                type_: kind.to_owned(),
                status: status.to_owned(),
                reason: reason.to_owned(),
                message: message.to_owned(),
                observed_generation: access.metadata.generation,
                last_transition_time: known.map_or(Time(now), |known| known.last_transition_time.clone()),
            }
        };
        let (reason, message) = if self.is_accepted { ("Accepted", "") } else { (&*self.reason, &*self.message) };
        StorageAccessStatus {
            conditions: vec![
                condition("Accepted", self.is_accepted, reason, message),
                condition("Ready", self.is_ready, &self.reason, &self.message),
            ],
            observed_generation: access.metadata.generation.unwrap_or_default(),
            phase: self.phase.to_owned(),
            message: self.message,
        }
    }
}

/// Whether the status reports that the store has this generation of the resource.
fn is_confirmed(verdict: &Verdict) -> bool {
    verdict.access.status.as_ref().is_some_and(|status| {
        Some(status.observed_generation) == verdict.access.metadata.generation
            && status.conditions.iter().any(|it| it.type_ == "Ready" && it.status == "True")
    })
}

/// Writes the first statuses that have changed. Each write starts another round, which updates the policy before it continues here.
pub(super) async fn publish(client: &Client, findings: Vec<(&StorageAccess, Finding)>, now: Timestamp) {
    let statuses = findings.into_iter().map(|(access, finding)| (access, finding.status(access, now)));
    let changed = statuses.filter(|(access, status)| access.status.as_ref() != Some(status));
    join_all(changed.take(CONCURRENCY).map(|(access, status)| write(client, access, status))).await;
}

async fn write(client: &Client, access: &StorageAccess, status: StorageAccessStatus) {
    let (namespace, name) = (access.namespace().unwrap_or_default(), access.name_any());
    let patch = Patch::Merge(json!({"metadata": {"resourceVersion": access.resource_version()}, "status": status}));
    match Api::<StorageAccess>::namespaced(client.clone(), &namespace)
        .patch_status(&name, &PatchParams::default(), &patch)
        .await
    {
        Ok(_) => {}
        Err(kube::Error::Api(status)) if is_absent(&status) || status.is_conflict() => {}
        Err(error) => {
            tracing::warn!(namespace, name, error = chain(&error), "could not write the status of a StorageAccess")
        }
    }
}
