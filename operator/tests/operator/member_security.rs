//! The policy of the simulated store, and the certificate files of its members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_access::{
    AuditRules, KeyspaceRules, LimitRules, MemberSecurity, MemberTlsStep, Policy, PrefixRules, Tls, VersionedPolicy,
};
use annulus_fake_kubernetes::Cluster;
use annulus_operator::resources::pod::mounts_certificate;
use annulus_operator::stores::{Credentials, Error};
use annulus_tls::Certificate;
use annulus_tls::issue::Pair;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use serde_json::Value;

use crate::nodes::NAMESPACE;

/// A release without TLS.
pub const OLD_IMAGE: &str = "annulus/node:0";

#[derive(Default)]
pub struct Security {
    /// All versions of the policy.
    pub history: Vec<Policy>,
    pub keyspace_rules: KeyspaceRules,
    pub limits: LimitRules,
    pub audit: AuditRules,
    /// Whether the format level is too low for limits and audited prefixes.
    pub lacks_limits: bool,
    /// `None` if the format level is too low for them.
    pub prefix_rules: Option<PrefixRules>,
    /// Whether the store rejects a change of `prefix_rules`.
    pub keeps_prefix_rules: bool,
    /// Number of requests for all parts of the policy.
    pub full_reads: u64,
    /// Members that do not respond, and get no new files.
    pub frozen: BTreeSet<String>,
    /// The files of each member.
    pub files: BTreeMap<String, Files>,
    /// The last credentials of the operator.
    pub credentials: Credentials,
    pods: BTreeMap<String, Pod>,
    /// The objects that `pods` was parsed from.
    listed: Vec<Arc<Value>>,
    /// The content of the Secret whose key was last checked.
    matching: Option<Files>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Files {
    pub pair: Pair,
    pub bundle: String,
}

impl Files {
    /// The content of the members' Secret.
    pub fn read(cluster: &Cluster) -> Option<Self> {
        let data = cluster.get::<Secret>(NAMESPACE, "demo-tls")?.data?;
        let text = |key: &str| String::from_utf8(data.get(key)?.0.clone()).ok();
        Some(Self { pair: Pair { certificate: text("tls.crt")?, key: text("tls.key")? }, bundle: text("ca.crt")? })
    }

    pub fn certificate(&self) -> Certificate {
        Certificate::all_in(self.pair.certificate.as_bytes()).remove(0)
    }

    pub fn is_trusted_by(&self, bundle: &str) -> bool {
        bundle.split_inclusive("-----END CERTIFICATE-----\n").any(|ca| self.pair.is_signed_by(ca))
    }
}

/// The settings in the environment of a pod.
pub fn initial(pod: &Pod) -> Policy {
    let variables = pod.spec.as_ref().unwrap().containers[0].env.as_deref().unwrap_or_default();
    let value =
        |name: &str| variables.iter().find(|it| it.name == name).and_then(|it| it.value.clone()).unwrap_or_default();
    let tls = Tls {
        clients: value("ANNULUS_TLS_CLIENTS").parse().unwrap_or_default(),
        members: value("ANNULUS_TLS_MEMBERS").parse().unwrap_or_default(),
    };
    Policy { clients: value("ANNULUS_CLIENTS").parse().unwrap_or_default(), tls, ..Policy::default() }
}

impl Security {
    /// New pods get the Secret. One other pod gets its new content, so members differ for a while.
    pub fn update(&mut self, cluster: &Cluster) {
        let listed = cluster.list_json("pods", Some(NAMESPACE));
        if !listed.iter().map(Arc::as_ptr).eq(self.listed.iter().map(Arc::as_ptr)) {
            self.pods = cluster.list::<Pod>(Some(NAMESPACE)).into_iter().map(|pod| (pod.name_any(), pod)).collect();
            self.listed = listed;
        }
        self.files.retain(|name, _| self.pods.get(name).is_some_and(mounts_certificate));
        self.matching = Files::read(cluster).filter(|it| Some(it) == self.matching.as_ref() || it.pair.is_matching());
        let Some(current) = self.matching.clone() else { return };
        for (name, _) in self.pods.iter().filter(|(_, pod)| mounts_certificate(pod)) {
            self.files.entry(name.clone()).or_insert_with(|| current.clone());
        }
        if let Some((_, files)) =
            self.files.iter_mut().find(|(name, files)| **files != current && !self.frozen.contains(*name))
        {
            *files = current;
        }
    }

    /// A store that starts with TLS writes its initial settings itself.
    pub fn bootstrap(&mut self) {
        self.history =
            self.pods.values().take(1).map(initial).filter(|it| it.tls.members == MemberTlsStep::Required).collect();
    }

    pub fn policy(&self) -> VersionedPolicy {
        let policy = self.history.last().cloned().or_else(|| self.pods.values().next().map(initial));
        VersionedPolicy { version: self.history.len() as u64, policy: policy.unwrap_or_default() }
    }

    pub fn put(&mut self, new: VersionedPolicy, members: usize) -> Result<u64, Error> {
        let current = self.policy();
        assert_eq!(new.version, current.version);
        new.policy.validate_after(current.policy.tls.members).unwrap();
        let reject = |reason: &str| Err(Error::Refused { reason: reason.to_owned(), message: reason.to_owned() });
        if self.pods.keys().any(|name| self.report(name).is_none()) {
            return reject("update-unfinished");
        }
        if new.policy.tls.members > current.policy.tls.members
            && (self.files.len() < members || !self.frozen.is_empty())
        {
            return reject("tls-step-waits");
        }
        self.history.push(new.policy);
        Ok(current.version + 1)
    }

    pub fn report(&self, name: &str) -> Option<MemberSecurity> {
        let pod = self
            .pods
            .get(name)
            .filter(|pod| pod.spec.as_ref().unwrap().containers[0].image.as_deref() != Some(OLD_IMAGE))?;
        let (policy, files) = (self.history.last().cloned().unwrap_or_else(|| initial(pod)), self.files.get(name));
        Some(MemberSecurity {
            policy_version: self.history.len() as u64,
            clients: policy.clients,
            tls: policy.tls,
            certificate: files.map(|files| files.certificate().fingerprint),
            expires_at: files.map(|files| files.certificate().not_after_s),
            authorities: files
                .iter()
                .flat_map(|it| Certificate::all_in(it.bundle.as_bytes()))
                .map(|ca| ca.fingerprint)
                .collect(),
            ..MemberSecurity::default()
        })
    }
}
