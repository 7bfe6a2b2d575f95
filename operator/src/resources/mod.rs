//! Builds the Kubernetes objects of a cluster from its spec. The builders are pure and cannot fail, because the spec is
//! validated first (see [`affinity::parse`]).
//!
//! ```text
//!             ┌─ for each member ─▶ Pod, PersistentVolumeClaim      both have the member's name
//!  Facts ─────┤
//!             └─ once ────────────▶ Service {cluster}               clients; members that are ready; also for an alias
//!                                   Service {cluster}-members       the members' own addresses, ready or not
//!                                   PodDisruptionBudget {cluster}
//!                                   NetworkPolicy {cluster}
//! ```
//!
//! Shared objects use server-side apply, so fields that are not set here stay unchanged. All objects except claims have
//! an owner reference.

pub mod affinity;
pub mod budget;
mod name;
pub mod network_policy;
pub mod pod;
pub mod requests;
mod scheduling;
pub mod services;
pub mod template;
#[cfg(test)]
mod tests;
pub mod volume;

use std::collections::{BTreeMap, BTreeSet};

use annulus_client::ClusterId;
use annulus_crds::{StorageCluster, StorageClusterSpec, annotations, labels};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use kube::Resource;

use crate::custom_resources::security_settings::Settings;

pub use name::{MemberName, last_of_names, member_name, new_members, was_made};

/// Port for clients.
pub const CLIENT_PORT: i32 = 7070;
/// Port for the operator and for probes.
pub const ADMIN_PORT: i32 = 7071;
/// Port for other members.
pub const PEER_PORT: i32 = 7072;

/// Field managers. Each concern has its own, so that one apply never removes the fields of another.
pub mod field_managers {
    /// Pods and volumes.
    pub const MEMBERS: &str = "annulus-operator/members";
    /// Services, the disruption budget, and the network policy.
    pub const ACCESS: &str = "annulus-operator/access";
    /// The status of a cluster.
    pub const STATUS: &str = "annulus-operator/status";
    /// Certificates, CA bundles, the admin ServiceAccount, and `status.security`.
    pub const SECURITY: &str = "annulus-operator/security";
    /// Jobs, the status of backups and schedules, and the progress of restores, final backups, standbys and switchovers.
    pub const BACKUPS: &str = "annulus-operator/backups";
    /// The status of keyspaces.
    pub const KEYSPACES: &str = "annulus-operator/keyspaces";
    /// The finalizer on a cluster.
    pub const FINALIZER: &str = "annulus-operator/finalizer";
}

/// Value of the component label on pods and claims.
const MEMBER_COMPONENT: &str = "member";

/// Value of the name label on the pods of backup Jobs.
pub(crate) const JOB_APP: &str = "annulus-backup";

/// Inputs from which the objects of a cluster are built.
#[derive(Clone, Debug, PartialEq)]
pub struct Facts {
    pub namespace: String,
    pub name: String,
    /// UID of the StorageCluster.
    pub uid: String,
    /// Identity of the store.
    pub store: ClusterId,
    pub spec: StorageClusterSpec,
    /// The resolved image, also if the spec does not set one.
    pub image: String,
    /// The value of [`annotations::RESTARTED_AT`].
    pub restarted_at: Option<String>,
    /// Initial security settings of new pods; `None`: they get no certificate.
    pub security: Option<Settings>,
    /// Inputs of the NetworkPolicy.
    pub network: Network,
    /// Whether pods name no user, because the platform assigns one.
    pub omits_user: bool,
    /// Size that `spec.storage.autoGrow` has chosen last. Claims pass it on to those of new members.
    pub grown_bytes: Option<u64>,
    /// `spec.storage.size` without automatic growth. Claims record it.
    pub spec_size: String,
    /// Size of new claims while the data does not fit on volumes of the size in the spec.
    pub kept_bytes: Option<u64>,
    /// Whether pods get default [`requests`]. Claims pass it on in the same way.
    pub has_default_requests: bool,
    /// Members whose pods must not wait for a node without members.
    pub may_share_node: BTreeSet<String>,
    /// Whether new pods reject clients until the store has received a backup.
    pub awaits_data: bool,
    /// Names of the Services for clients that select this store.
    pub service_names: Vec<String>,
}

/// The inputs of the NetworkPolicy that are not in the spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// Namespace of the operator's pods.
    pub operator_namespace: String,
    /// The policy without `spec.networkPolicy.enabled`.
    pub isolation: Isolation,
}

/// The default policy of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// There is none.
    #[default]
    None,
    /// It leaves the client port to the user's policies.
    WithoutClients,
    /// It allows the client port to all sources.
    WithAllClients,
}

/// Returns the labels that select exactly the pods and claims of a cluster's members.
fn selector(cluster: &str) -> BTreeMap<String, String> {
    owned([(labels::NAME, labels::APP), (labels::INSTANCE, cluster), (labels::COMPONENT, MEMBER_COMPONENT)])
}

/// Returns the member selector as text, for list requests and the scale subresource.
pub fn selector_text(cluster: &str) -> String {
    let pairs: Vec<String> = selector(cluster).iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(",")
}

/// The labels of every object of a cluster.
pub fn cluster_labels(cluster: &str) -> BTreeMap<String, String> {
    owned([(labels::NAME, labels::APP), (labels::INSTANCE, cluster), (labels::MANAGED_BY, labels::MANAGER)])
}

/// The labels of a member's pod and volume.
pub fn member_labels(cluster: &str, member: &str) -> BTreeMap<String, String> {
    let mut all = cluster_labels(cluster);
    all.extend(owned([(labels::COMPONENT, MEMBER_COMPONENT), (labels::MEMBER, member)]));
    all
}

/// Returns the labels that select the pods of a store's Jobs.
pub fn job_pod_selector(cluster: &str) -> BTreeMap<String, String> {
    owned([(labels::NAME, JOB_APP), (labels::INSTANCE, cluster)])
}

/// Returns a member's DNS name and port. The address stays the same when the pod moves.
pub fn member_address(cluster: &str, namespace: &str, member: &str, port: i32) -> String {
    format!("{member}.{cluster}-members.{namespace}.svc:{port}")
}

impl Facts {
    /// The name of the Service that gives each member its own address.
    pub fn members_service(&self) -> String {
        format!("{}-members", self.name)
    }

    /// Returns the stable address of a member's port.
    pub fn address(&self, member: &str, port: i32) -> String {
        member_address(&self.name, &self.namespace, member, port)
    }

    /// The labels of every object of this cluster.
    pub fn labels(&self) -> BTreeMap<String, String> {
        cluster_labels(&self.name)
    }

    /// The labels of a member's pod and volume.
    pub fn member_labels(&self, member: &str) -> BTreeMap<String, String> {
        member_labels(&self.name, member)
    }

    /// Returns the labels that select exactly the pods and claims of this cluster's members.
    pub fn selector(&self) -> BTreeMap<String, String> {
        selector(&self.name)
    }

    /// Returns the owner reference that makes Kubernetes delete an object with its cluster.
    pub fn owner(&self) -> OwnerReference {
        OwnerReference {
            api_version: StorageCluster::api_version(&()).into_owned(),
            kind: StorageCluster::kind(&()).into_owned(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            controller: Some(true),
            block_owner_deletion: Some(true),
        }
    }

    fn label_selector(&self) -> LabelSelector {
        LabelSelector { match_labels: Some(self.selector()), match_expressions: None }
    }

    /// Returns the metadata of a shared object.
    fn metadata(&self, name: String) -> ObjectMeta {
        ObjectMeta {
            name: Some(name),
            namespace: Some(self.namespace.clone()),
            labels: Some(self.labels()),
            owner_references: Some(vec![self.owner()]),
            ..ObjectMeta::default()
        }
    }

    /// The metadata of a member's pod or volume, without an owner.
    fn member_metadata(&self, member: &MemberName) -> ObjectMeta {
        ObjectMeta {
            name: Some(member.name.clone()),
            namespace: Some(self.namespace.clone()),
            labels: Some(self.member_labels(&member.name)),
            annotations: Some(BTreeMap::from([(annotations::ORDINAL.to_owned(), member.ordinal.to_string())])),
            ..ObjectMeta::default()
        }
    }
}

pub(crate) fn owned<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Converts an empty list to `None`, as Kubernetes omits empty lists.
fn unless_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    if list.is_empty() { None } else { Some(list) }
}
