//! The Kubernetes API of Annulus, `annulus.dev/v1alpha1`: custom resource types, and stable names of labels and
//! annotations.
//!
//! `cargo run -p annulus-crds` generates the manifests in this crate's directory, the templates of the chart
//! `annulus-crds` and `docs/resources.md` from the types. Tests check that these files are up to date.
//!
//! Rules that involve several fields are written in CEL, so that the API server rejects invalid resources. The operator
//! checks them again, because the installed schema may be outdated.
//!
//! Without the feature `kubernetes`, these sources are the crate `annulus-crds-plain`, which has only the names and plain types.
//! Programs that read a StorageCluster from a file use it, and build without k8s-openapi and kube.

pub mod auto_grow;
pub mod backup;
mod convert;
pub mod inject;
pub mod integrity;
pub mod limits;
#[cfg(feature = "kubernetes")]
mod manifests;
#[cfg(not(feature = "kubernetes"))]
pub mod objects;
pub mod quantity;
#[cfg(feature = "kubernetes")]
mod reference;
mod schema;
pub mod security;
pub mod standby;
pub mod storage_access;
#[cfg(feature = "kubernetes")]
pub mod storage_backup;
#[cfg(feature = "kubernetes")]
pub mod storage_backup_schedule;
pub mod storage_cluster;
#[cfg(feature = "kubernetes")]
pub mod storage_keyspace;
pub mod topology;

#[cfg(feature = "kubernetes")]
pub use manifests::{chart_templates, manifests};
#[cfg(feature = "kubernetes")]
pub use reference::reference_page;
#[cfg(feature = "kubernetes")]
pub use storage_access::StorageAccess;
pub use storage_access::{StorageAccessSpec, StorageAccessStatus};
#[cfg(feature = "kubernetes")]
pub use storage_backup::{StorageBackup, StorageBackupSpec, StorageBackupStatus};
#[cfg(feature = "kubernetes")]
pub use storage_backup_schedule::{StorageBackupSchedule, StorageBackupScheduleSpec, StorageBackupScheduleStatus};
#[cfg(feature = "kubernetes")]
pub use storage_cluster::StorageCluster;
pub use storage_cluster::{StorageClusterSpec, StorageClusterStatus};
#[cfg(feature = "kubernetes")]
pub use storage_keyspace::{StorageKeyspace, StorageKeyspaceSpec, StorageKeyspaceStatus};

/// API group of all custom resources.
pub const GROUP: &str = "annulus.dev";

/// Labels on the objects that the operator creates.
pub mod labels {
    /// Name of the application. The value is always [`APP`].
    pub const NAME: &str = "app.kubernetes.io/name";
    /// Name of the StorageCluster that the object belongs to.
    pub const INSTANCE: &str = "app.kubernetes.io/instance";
    /// Tool that manages the object. The value is always [`MANAGER`].
    pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
    /// Role of the object within the store.
    pub const COMPONENT: &str = "app.kubernetes.io/component";
    /// Name of the member that the object belongs to.
    pub const MEMBER: &str = "annulus.dev/member";
    /// On an unused volume: the reason for keeping it, [`KEPT_AFTER_DELETION`] or [`KEPT_AFTER_SCALING`].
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

/// Annotations that the operator reads or writes.
pub mod annotations {
    /// On objects without an owner. Argo CD takes such an object for a leftover of an application with the store's name,
    /// and would prune it.
    pub const KEPT_BY_ARGO: [(&str, &str); 2] = [
        ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
        ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ];
    /// On a cluster: comma-separated names of members to drain. Their replicas move away, but they remain members.
    pub const DRAIN: &str = "annulus.dev/drain";
    /// On a cluster: comma-separated names of the members to remove first when scaling down.
    pub const REMOVE: &str = "annulus.dev/remove";
    /// On a volume that was kept after a deletion: the image of its member.
    pub const IMAGE: &str = "annulus.dev/image";
    /// On a cluster: changing the value restarts all members, one at a time.
    pub const RESTARTED_AT: &str = "annulus.dev/restarted-at";
    /// On a cluster: changing the value rotates the store's CA. Both CAs are trusted during the rotation.
    pub const ROTATE_CA: &str = "annulus.dev/rotate-ca";
    /// On the Secrets, ConfigMaps and the ServiceAccount of a store: its StorageCluster, as `NAME.NAMESPACE`.
    pub const CLUSTER: &str = "annulus.dev/cluster";
    /// On the members' Secret: a digest of its content. The operator copies it to pods, so that their kubelets update the files at once.
    pub const CERTIFICATES: &str = "annulus.dev/certificates";
    /// On a pod: a digest of the spec fields from which the pod was created.
    pub const TEMPLATE: &str = "annulus.dev/template";
    /// On a volume: marks it as retained after its member has left.
    pub const RETIRED: &str = "annulus.dev/retired";
    /// On a volume: the id of its current or last member. It distinguishes used volumes from empty ones, even if the
    /// cluster's status is lost.
    pub const MEMBER_ID: &str = "annulus.dev/member-id";
    /// On a volume: the id of its store. A recreated StorageCluster uses it to find its volumes.
    pub const STORE: &str = "annulus.dev/store";
    /// On a volume: the time at which the operator requested another size, in seconds since 1970.
    pub const RESIZED_AT: &str = "annulus.dev/resized-at";
    /// On a volume: the size that `spec.storage.autoGrow` has chosen for all volumes.
    pub const GROWN_SIZE: &str = "annulus.dev/grown-size";
    /// On a volume: the last value of `spec.storage.storageClassName` that it has satisfied. Absent if that was empty.
    pub const SPEC_CLASS: &str = "annulus.dev/spec-storage-class";
    /// On a volume: the last value of `spec.storage.size` that it has satisfied.
    pub const SPEC_SIZE: &str = "annulus.dev/spec-size";
    /// On a volume: the bytes of its file system before its last resize. Only with `spec.storage.autoGrow`.
    pub const DISK_BYTES_BEFORE: &str = "annulus.dev/disk-bytes-before";
    /// On a volume: its store was created with default requests for CPU and memory.
    pub const DEFAULT_REQUESTS: &str = "annulus.dev/default-requests";
    /// On a volume: the number of recoveries of its store in which its member has remained. Absent for none.
    pub const RECOVERIES: &str = "annulus.dev/recoveries";
    /// On a volume: it has data with lost writes that its member has set aside.
    pub const LOST_WRITES: &str = "annulus.dev/lost-writes";
    /// On a StorageCluster: the UIDs of namespaces that were created again and may use the data of their predecessors, separated by commas.
    pub const CONFIRM_NAMESPACES: &str = "annulus.dev/confirm-namespaces";
    /// On a volume: the zone that its member was created for. Its pods run only there.
    pub const ZONE: &str = "annulus.dev/zone";
    /// On the operator's Lease: the highest generation of any holder so far. It never decreases.
    pub const GENERATION: &str = "annulus.dev/generation";
    /// On a volume and a pod: the ordinal of the member. Ordinals start at 1 and are never reused.
    pub const ORDINAL: &str = "annulus.dev/ordinal";
}

/// Finalizer that the operator adds to every StorageCluster.
pub const FINALIZER: &str = "annulus.dev/cluster";
