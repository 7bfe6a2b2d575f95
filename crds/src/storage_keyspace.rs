//! `StorageKeyspace`: an etcd for one application, in a shared store.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;
use crate::storage_backup::DeletionPolicy;

/// Finalizer on a StorageKeyspace whose data must be deleted with it.
pub const DATA_FINALIZER: &str = "annulus.dev/keyspace";
/// Finalizer on a StorageKeyspace that may have a Job in the store's namespace.
pub const RESTORE_FINALIZER: &str = "annulus.dev/keyspace-restore";
/// Key of the store's addresses in the Secret.
pub const ENDPOINTS_KEY: &str = "endpoints";
/// Maximum length of the name of a resource. It is the value of a label.
pub const MAX_NAME_BYTES: usize = 63;
/// Quota of a resource that sets none.
pub const DEFAULT_QUOTA: &str = "1Gi";
/// History of a resource that sets none.
pub const DEFAULT_HISTORY: &str = "1h";

/// The store and the settings of the keyspace.
#[derive(CustomResource, KubeSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "annulus.dev",
    version = "v1alpha1",
    kind = "StorageKeyspace",
    plural = "storagekeyspaces",
    shortname = "stk",
    namespaced,
    status = "StorageKeyspaceStatus",
    derive = "PartialEq",
    doc = "An etcd for one application, in a StorageCluster. The Secret NAME-etcd has its address and its certificate.",
    printcolumn = r#"{"name": "Cluster", "type": "string", "jsonPath": ".spec.cluster", "description": "The store"}"#,
    printcolumn = r#"{"name": "Status", "type": "string", "jsonPath": ".status.phase", "description": "Ready, Pending, Restoring, Failed, Rejected or Deleting"}"#,
    printcolumn = r#"{"name": "Keys", "type": "integer", "jsonPath": ".status.keys", "description": "Number of keys"}"#,
    printcolumn = r#"{"name": "Size", "type": "string", "jsonPath": ".status.size", "description": "Size that counts for the quota"}"#,
    printcolumn = r#"{"name": "Quota", "type": "string", "jsonPath": ".status.quota", "description": "Quota in effect"}"#,
    printcolumn = r#"{"name": "Revision", "type": "integer", "jsonPath": ".status.revision", "description": "Current revision", "priority": 1}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#,
    printcolumn = r#"{"name": "Message", "type": "string", "jsonPath": ".status.message", "description": "Cause of a wait or a failure, and what to do"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("self.cluster == oldSelf.cluster").message("cluster can't be changed: create another StorageKeyspace"))]
pub struct StorageKeyspaceSpec {
    /// Name of the StorageCluster. For a store in another namespace, write NAME.NAMESPACE. That store must list this
    /// namespace in spec.access.namespaces. It can't be changed later. Example: demo.
    #[schemars(length(max = 104), pattern(r"^[a-z]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)?$"))]
    pub cluster: String,
    /// Limit on the size of the current keys and values. A quota below that size deletes no keys. Default: 1Gi. Range: 1Mi to
    /// 64Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub quota: Option<String>,
    /// Age at which revisions are compacted. Default: 1h. Range: 10s to 3650d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration")]
    pub history: Option<String>,
    /// Limit on the size of a request, like --max-request-bytes of etcd. Default: 1536Ki. Range: 1536Ki to 32Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub max_request_size: Option<String>,
    /// Limit on the operations of a transaction, like --max-txn-ops of etcd. Default: 128. Range: 128 to 10000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 128, max = 10000))]
    pub max_txn_ops: Option<u16>,
    /// ServiceAccounts of this namespace whose pods can use the keyspace through a sidecar. An empty list allows none. Default:
    /// all. Example: ["patroni"].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), inner(length(max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$")))]
    pub service_accounts: Option<Vec<String>>,
    /// Action for the data when this resource is deleted, also with its namespace.
    ///
    /// - Retain: the data stays in the store, and counts for the limits of this namespace. A resource with the same name finds
    ///   it again.
    /// - Delete: the operator deletes the data.
    ///
    /// Default: Retain.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Fills the keyspace from a backup of the store. Each change of this field starts one restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<KeyspaceRestore>,
}

/// The state to restore.
#[derive(KubeSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("!has(self.backup) || (!has(self.schedule) && !has(self.time))").message("backup can't be combined with schedule or time"))]
pub struct KeyspaceRestore {
    /// Name of the StorageKeyspace of this namespace whose data is restored. That resource no longer has to exist. Default: this
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub keyspace: Option<String>,
    /// Restores the last state that is not newer than this time. Default: the newest state. Example: 2026-12-01T10:00:00Z.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub time: Option<String>,
    /// Name of a StorageBackupSchedule in the store's namespace. Default: the store's only schedule, or its only continuous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::object_name")]
    pub schedule: Option<String>,
    /// Name of a StorageBackup in the store's namespace, instead of schedule and time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::object_name")]
    pub backup: Option<String>,
    /// If true, the restore replaces the current data, and later writes are lost. A new resource never replaces the data that it
    /// finds. Default: false.
    #[serde(default)]
    pub replace: bool,
}

/// The state and the size of the keyspace.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageKeyspaceStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// Ready, Pending, Restoring, Failed, Rejected or Deleting.
    pub phase: String,
    /// Cause of a wait or a failure, and what to do.
    pub message: String,
    /// Name of the keyspace in the store, for `kubectl annulus keyspaces`: NAMESPACE.NAME. Absent until it is accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// Name of the Secret with the keys endpoints, ca.crt, tls.crt and tls.key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// Time at which the certificate in the Secret expires. It is renewed after two thirds of its lifetime.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires: Option<String>,
    /// Number of keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<i64>,
    /// Size that counts for the quota, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The same size with a unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// Quota in effect, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<i64>,
    /// The same quota with a unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<String>,
    /// Current revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// Time of the last change of keys, size or revision in this status. They are updated about twice a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measured_at: Option<String>,
    /// Progress of spec.restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<KeyspaceRestoreStatus>,
    /// Conditions of this resource. Each is True in the following case:
    ///
    /// - Accepted: the spec is valid and within the limits of this namespace.
    /// - Ready: the spec is in effect, and clients can use the keyspace.
    /// - NearlyFull: the size is at least 80 % of the quota.
    ///
    /// For causes and remedies, see docs/troubleshooting.md#keyspaces
    pub conditions: Vec<Condition>,
}

/// Progress of the restore of a keyspace.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct KeyspaceRestoreStatus {
    /// Pending, Running, Failed, Completed or Skipped.
    pub phase: String,
    /// Cause of the phase in one word. See docs/troubleshooting.md#keyspaces
    pub reason: String,
    /// Explanation of the phase, and what to do.
    pub message: String,
    /// Digest of the spec.restore that this status describes.
    pub request: String,
    /// Time at which the operator accepted this spec.restore. A replacement fails unless it is running 10 minutes later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_at: Option<String>,
    /// Id of the keyspace that the restore replaces. No later keyspace is replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_id: Option<String>,
    /// Time of the restored state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
}

/// Returns the name in the store of the keyspace of a resource. A namespace has no dot, so it is unique.
pub fn keyspace_name(namespace: &str, name: &str) -> String {
    format!("{namespace}.{name}")
}

/// Returns the name of the Secret of a resource.
pub fn secret_name(name: &str) -> String {
    format!("{name}-etcd")
}
