//! The certificates and the policy version that each member reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_access::MemberSecurity;
use annulus_client::Fault;
use annulus_crds::annotations;
use futures_util::stream::{FuturesUnordered, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::blocker::{Blocker, Reason, listed};
use super::certificates::Installed;
use super::objects::{Objects, annotation};
use crate::kubernetes::caches::Cache;
use crate::resources::{ADMIN_PORT, CLIENT_PORT, pod};
use crate::stores::{NodeAddress, Stores, address};

const RESPONSE_LIMIT: Duration = Duration::from_secs(2);
/// Time that a round waits for the next response. It is short, because a lost member must not delay access rules.
const STRAGGLER_LIMIT: Duration = Duration::from_millis(400);

/// The members that have a pod, by name.
#[derive(Default)]
pub(super) struct Members(BTreeMap<String, Member>);

struct Member {
    pod: Arc<Pod>,
    /// The last response of this pod, possibly from an earlier round.
    report: Option<Report>,
}

struct Report {
    store: Option<String>,
    /// `None`: its release has no TLS.
    security: Option<MemberSecurity>,
}

impl Members {
    /// Reloads the pods from the cache. Returns whether any is new.
    pub(super) fn update(&mut self, objects: &Objects<'_>, pods: &Cache<Pod>) -> bool {
        let is_member = |pod: &Arc<Pod>| {
            pod.metadata.namespace.as_deref() == Some(objects.namespace)
                && pod.owner_references().iter().any(|owner| Some(&owner.uid) == objects.resource.metadata.uid.as_ref())
        };
        let (mut before, mut has_new) = (std::mem::take(&mut self.0), false);
        for pod in pods.state().into_iter().filter(is_member) {
            let known = before.remove(&pod.name_any()).filter(|known| known.pod.uid() == pod.uid());
            has_new |= known.is_none();
            self.0.insert(pod.name_any(), Member { pod, report: known.and_then(|known| known.report) });
        }
        has_new
    }

    /// Requests the status of all members. Returns those of `store` that have responded, the healthiest first.
    pub(super) async fn probe(&mut self, stores: &dyn Stores, store: Option<&str>) -> Vec<NodeAddress> {
        let requests = self.0.values_mut().filter_map(|member| {
            let ip = member.ip()?;
            let at = NodeAddress { client: address(ip, CLIENT_PORT), admin: address(ip, ADMIN_PORT) };
            Some(async move { (stores.status(at.admin.clone()).await, member, at) })
        });
        let mut requests: FuturesUnordered<_> = requests.collect();
        let (mut deadline, mut responding) = (Instant::now() + RESPONSE_LIMIT, Vec::new());
        while let Ok(Some((response, member, at))) = timeout_at(deadline, requests.next()).await {
            let Some(status) = response.ok().filter(|status| status.name == member.pod.name_any()) else { continue };
            let report = Report { store: status.cluster.map(|id| id.to_string()), security: status.security() };
            if store.is_some() && report.store.as_deref() == store && report.security.is_some() {
                let faults = Vec::from_iter(status.faults().into_iter().filter(|fault| fault.affects(status.id)));
                responding.push(((faults.iter().any(Fault::is_hung_disk), !member.is_ready(), !faults.is_empty()), at));
                deadline = Instant::now() + STRAGGLER_LIMIT;
            }
            member.report = Some(report);
        }
        responding.sort_by_key(|(rank, _)| *rank);
        responding.into_iter().map(|(_, at)| at).collect()
    }

    /// The reports of the members of `store`, or of all pods while it is not known.
    pub(super) fn reports(&self, store: Option<&str>) -> impl Iterator<Item = MemberSecurity> {
        let reports = self.0.values().filter_map(|member| member.report.as_ref());
        reports
            .filter(move |report| store.is_none() || report.store.as_deref() == store)
            .filter_map(|report| report.security.clone())
    }

    fn names(&self, is_listed: impl Fn(&Member) -> bool) -> Vec<String> {
        self.0.iter().filter(|(_, member)| is_listed(member)).map(|(name, _)| name.clone()).collect()
    }

    /// Members that have not reported this version of the policy.
    pub(super) fn behind(&self, version: u64) -> Vec<String> {
        self.names(|member| member.security().map_or(0, |security| security.policy_version) < version)
    }

    /// Members that may still use other certificates.
    pub(super) fn unconfirmed(&self, installed: &Installed) -> Vec<String> {
        self.names(|member| member.is_unconfirmed(installed))
    }

    /// Reports members whose image does not support a policy.
    pub(super) fn old_images(&self) -> Option<Blocker> {
        let names = self.names(Member::is_old);
        let message = format!(
            "the image of {} has no TLS and no access rules: set spec.image to a newer release",
            listed(&names)
        );
        (!names.is_empty()).then(|| Reason::ImageTooOld.because(message))
    }

    /// Reports pods that do not mount the certificate, and so block TLS.
    pub(super) fn missing_mounts(&self, objects: &Objects<'_>) -> Option<Blocker> {
        let names = self.names(|member| !pod::mounts_certificate(&member.pod));
        let message = format!(
            "the pods {} were created without a certificate. To restart them one after the other, run `kubectl annotate --overwrite \
             storagecluster {} --namespace {} {}=\"$(date)\"`",
            listed(&names),
            objects.name,
            objects.namespace,
            annotations::RESTARTED_AT
        );
        (!names.is_empty()).then(|| Reason::RestartNeeded.because(message))
    }

    /// The first problem that a member has with its certificate.
    pub(super) fn problem(&self) -> Option<Blocker> {
        let message = self
            .0
            .iter()
            .find_map(|(name, member)| Some(format!("{name}: {}", member.security()?.problem.as_ref()?)))?;
        Some(Reason::CertificateInvalid.because(message))
    }

    /// A kubelet updates the files of a Secret about once per minute, and at once when the pod changes.
    pub(super) async fn request_reload(&self, objects: &Objects<'_>, installed: &Installed) {
        let (pods, digest) = (objects.api::<Pod>(objects.namespace), installed.digest());
        for (name, member) in &self.0 {
            let has_started = member.report.is_some() || member.is_ready();
            if has_started
                && member.is_unconfirmed(installed)
                && annotation(&*member.pod, annotations::CERTIFICATES) != digest
            {
                let patch =
                    json!({"metadata": {"uid": member.pod.uid(), "annotations": {annotations::CERTIFICATES: digest}}});
                if let Err(error) = pods.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await {
                    tracing::debug!(name, %error, "could not annotate the pod; it gets its certificate with the kubelet's next sync");
                }
            }
        }
    }
}

impl Member {
    fn ip(&self) -> Option<&str> {
        self.pod.status.as_ref()?.pod_ip.as_deref().filter(|ip| !ip.is_empty())
    }

    fn is_ready(&self) -> bool {
        let mut conditions = self.pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        self.pod.metadata.deletion_timestamp.is_none()
            && conditions.any(|it| it.type_ == "Ready" && it.status == "True")
    }

    fn security(&self) -> Option<&MemberSecurity> {
        self.report.as_ref()?.security.as_ref()
    }

    fn is_old(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.security.is_none())
    }

    /// A pod without a node will start with the current Secret.
    fn is_unconfirmed(&self, installed: &Installed) -> bool {
        let is_scheduled = self.pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
        let uses_files = is_scheduled && pod::mounts_certificate(&self.pod) && !self.is_old();
        uses_files && !self.security().is_some_and(|security| installed.is_used_by(security))
    }
}
