//! The Kubernetes API of Annulus, `annulus.dev/v1alpha1`: the types of its custom resources, and the names of everything else
//! that people and programs may rely on.
//!
//! The types are the source. What stands in `storagecluster.yaml` beside this crate, and in the chart `annulus-crds`, is made of
//! them (`cargo run -p annulus-crds`), and a test holds the two together. Rules that span fields are CEL in the schema, so that
//! the API server refuses what could never work; the operator asks them once more, because a schema can be old.
//!
//! Without the default feature `kubernetes` there are only the names and the plain types, for programs that read a
//! StorageCluster and never talk to an API server. They then build without k8s-openapi and kube.

mod convert;
pub mod inject;
#[cfg(feature = "kubernetes")]
mod manifests;
#[cfg(not(feature = "kubernetes"))]
pub mod objects;
pub mod quantity;
mod schema;
pub mod security;
pub mod storage_access;
pub mod storage_cluster;

#[cfg(feature = "kubernetes")]
pub use manifests::{chart_templates, manifests};
#[cfg(feature = "kubernetes")]
pub use storage_access::StorageAccess;
pub use storage_access::{StorageAccessSpec, StorageAccessStatus};
#[cfg(feature = "kubernetes")]
pub use storage_cluster::StorageCluster;
pub use storage_cluster::{StorageClusterSpec, StorageClusterStatus};

/// The API group.
pub const GROUP: &str = "annulus.dev";

/// Labels that the operator puts on what it makes.
pub mod labels {
    /// The application: always [`APP`].
    pub const NAME: &str = "app.kubernetes.io/name";
    /// The name of the cluster.
    pub const INSTANCE: &str = "app.kubernetes.io/instance";
    /// Who made it: always [`MANAGER`].
    pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
    /// What it is for in the cluster.
    pub const COMPONENT: &str = "app.kubernetes.io/component";
    /// The name of the member that it belongs to.
    pub const MEMBER: &str = "annulus.dev/member";
    /// On a volume that no member uses: why the operator kept it, [`KEPT_AFTER_DELETION`] or [`KEPT_AFTER_SCALING`].
    pub const RETAINED: &str = "annulus.dev/retained";
    /// The value of [`RETAINED`] after the StorageCluster was deleted.
    pub const KEPT_AFTER_DELETION: &str = "cluster-deleted";
    /// The value of [`RETAINED`] after the member left the store.
    pub const KEPT_AFTER_SCALING: &str = "member-left";
    /// The value of [`NAME`].
    pub const APP: &str = "annulus";
    /// The value of [`MANAGED_BY`].
    pub const MANAGER: &str = "annulus-operator";
}

/// Annotations.
pub mod annotations {
    /// On a cluster: names of members, separated by commas, whose replicas are to move away while they stay members.
    pub const DRAIN: &str = "annulus.dev/drain";
    /// On a cluster: names of members, separated by commas, that leave first when it shrinks.
    pub const REMOVE: &str = "annulus.dev/remove";
    /// On a volume that was kept after a deletion: the image of its member.
    pub const IMAGE: &str = "annulus.dev/image";
    /// On a cluster: any text; another text rolls all members, one after the other.
    pub const RESTARTED_AT: &str = "annulus.dev/restarted-at";
    /// On a cluster: any text. Another text replaces the store's CA, with an overlap in which both are trusted.
    pub const ROTATE_CA: &str = "annulus.dev/rotate-ca";
    /// On the Secrets, ConfigMaps and the ServiceAccount of a store: its StorageCluster, as `NAME.NAMESPACE`.
    pub const CLUSTER: &str = "annulus.dev/cluster";
    /// On the members' Secret: a digest of its content. The operator copies it to pods, so that their kubelets update the files at once.
    pub const CERTIFICATES: &str = "annulus.dev/certificates";
    /// On a pod: a digest of all in the cluster's spec that a pod is made of.
    pub const TEMPLATE: &str = "annulus.dev/template";
    /// On a volume: its member has left, and it is only kept.
    pub const RETIRED: &str = "annulus.dev/retired";
    /// On a volume: the identity of the member of the store that it belongs to, or last belonged to. It tells such a volume from
    /// one that never held anything, also when the cluster's status is lost.
    pub const MEMBER_ID: &str = "annulus.dev/member-id";
    /// On a volume: the identity of the store that it belongs to. A StorageCluster of the same name finds its volumes by it.
    pub const STORE: &str = "annulus.dev/store";
    /// On a volume: the time at which the operator requested another size, in seconds since 1970.
    pub const RESIZED_AT: &str = "annulus.dev/resized-at";
    /// On a volume: the zone that its member was created for. Its pods run only there.
    pub const ZONE: &str = "annulus.dev/zone";
    /// On the operator's Lease: the highest generation that a holder of it had. It never goes down.
    pub const GENERATION: &str = "annulus.dev/generation";
    /// On a volume and a pod: which of the cluster's members it is, counted from 1 and never used twice.
    pub const ORDINAL: &str = "annulus.dev/ordinal";
}

/// The finalizer on a cluster.
pub const FINALIZER: &str = "annulus.dev/cluster";
