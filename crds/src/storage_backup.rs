//! `StorageBackup`: one backup of a store.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Location;
use crate::schema;

/// Type of the condition that is True when a backup can be restored.
pub const COMPLETE: &str = "Complete";

/// The store and the destination of the backup.
#[derive(CustomResource, KubeSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "annulus.dev",
    version = "v1alpha1",
    kind = "StorageBackup",
    plural = "storagebackups",
    shortname = "stb",
    namespaced,
    status = "StorageBackupStatus",
    derive = "PartialEq",
    doc = "A backup of all keys of a StorageCluster at one moment. It remains when the store is deleted.",
    printcolumn = r#"{"name": "Cluster", "type": "string", "jsonPath": ".spec.cluster", "description": "The store"}"#,
    printcolumn = r#"{"name": "Status", "type": "string", "jsonPath": ".status.phase", "description": "Pending, Running, Completed, Failed or Deleting"}"#,
    printcolumn = r#"{"name": "Time", "type": "string", "jsonPath": ".status.time", "description": "Time of the state that the backup contains"}"#,
    printcolumn = r#"{"name": "Keys", "type": "integer", "jsonPath": ".status.keys", "description": "Number of keys"}"#,
    printcolumn = r#"{"name": "Size", "type": "string", "jsonPath": ".status.size", "description": "Size of the keys and values"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#,
    printcolumn = r#"{"name": "Message", "type": "string", "jsonPath": ".status.message", "description": "Cause of a wait or a failure, and what to do"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new("self.cluster == oldSelf.cluster").message("cluster can't be changed: create another StorageBackup"),
    validation = Rule::new("has(self.destination.url) ? (has(oldSelf.destination.url) && self.destination.url == oldSelf.destination.url) : (has(self.destination.volume) && has(oldSelf.destination.volume) && self.destination.volume == oldSelf.destination.volume)")
        .message("destination.url and destination.volume can't be changed: create another StorageBackup"),
)]
pub struct StorageBackupSpec {
    /// Name of a StorageCluster in this namespace. It can't be changed later. Example: demo.
    #[schemars(schema_with = "schema::cluster_name")]
    pub cluster: String,
    /// Location to write the backup to. Its url and volume can't be changed later.
    pub destination: Location,
    /// Action for the data when this resource is deleted.
    ///
    /// - Retain: the data stays in the destination.
    /// - Delete: the operator deletes the data, unless the whole namespace is deleted.
    ///
    /// Default: Retain.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// Action for the data when a StorageBackup is deleted.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeletionPolicy {
    /// Keep the data.
    #[default]
    Retain,
    /// Delete the data.
    Delete,
}

/// Progress and result of the backup.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageBackupStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// State of the backup.
    ///
    /// - Pending: the backup can't start or continue yet. It fails after 10 minutes in this state.
    /// - Running: a pod is writing the backup.
    /// - Completed: the backup can be restored.
    /// - Failed: the backup is not repeated. The operator removes its partial data.
    /// - Deleting: the operator is deleting the data.
    pub phase: String,
    /// Cause of a wait or a failure, and what to do.
    pub message: String,
    /// Name of the backup in its destination, for `annulus backup`. Absent until the backup starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_name: Option<String>,
    /// Unique id of the store, as in the status of its StorageCluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Time of the state that the backup contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Time since which the backup is Pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_since: Option<String>,
    /// Time at which the operator started the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// Time at which the backup completed or failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<String>,
    /// Number of keys in the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<i64>,
    /// Size of the keys and values in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The same size with a unit, such as 1.5 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// Size in bytes after compression, including the data that the backup shares with others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<i64>,
    /// Bytes that the destination did not have yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uploaded_bytes: Option<i64>,
    /// Name of the Job that writes or deletes the data. Absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// Image that wrote the backup. It deletes the data if the store no longer exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Secrets with credentials for the registry of that image.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<String>,
    /// Conditions of the backup. Each is True in the following case:
    ///
    /// - Complete: the backup has succeeded.
    /// - DataRemoved: the data of a failed or deleted backup is no longer in the destination.
    /// - Reconciling: the backup has not ended. Absent otherwise.
    /// - Stalled: the backup has failed. Absent otherwise.
    ///
    /// For causes and remedies, see docs/troubleshooting.md
    pub conditions: Vec<Condition>,
}

impl StorageBackupStatus {
    /// Whether the backup has succeeded.
    pub fn is_complete(&self) -> bool {
        self.conditions.iter().any(|condition| condition.type_ == COMPLETE && condition.status == "True")
    }

    /// Whether the backup has ended without success.
    pub fn has_failed(&self) -> bool {
        self.finished_at.is_some() && !self.is_complete()
    }
}
