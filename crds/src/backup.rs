//! The location of backups, and the fields of a StorageCluster that restore a store or back it up before its deletion.

use std::collections::BTreeMap;

#[cfg(feature = "kubernetes")]
use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements};
#[cfg(feature = "kubernetes")]
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[cfg(not(feature = "kubernetes"))]
use crate::objects::{EnvVar, ResourceRequirements};
use crate::schema;

/// Key of the encryption key in its Secret.
pub const ENCRYPTION_KEY: &str = "key";
/// Label on a StorageBackup: the name of the schedule whose retention applies to it.
pub const SCHEDULE_LABEL: &str = "annulus.dev/schedule";
/// Finalizer on a StorageBackup whose data must be deleted with it.
pub const FINALIZER: &str = "annulus.dev/backup";

/// Object storage or a volume that contains backups, and the access to it.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("has(self.url) != has(self.volume)").message("set either url or volume, but not both"),
    validation = Rule::new("!has(self.url) || self.url.matches('^(s3|gs|az)://[^/@]+(/.*)?$')")
        .message("url must be s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH; for a folder, set volume"),
))]
pub struct Location {
    /// Bucket and path in S3 (s3://), Google Cloud Storage (gs://) or Azure (az://). Use one path for each store.
    /// Example: s3://backups/demo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub url: Option<String>,
    /// Folder on a volume, instead of url.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<Folder>,
    /// Name of a Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID. Without it, the pods use
    /// their own identity. For the variables, see docs/backups.md
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::object_name")]
    pub credentials_secret: Option<String>,
    /// Additional environment variables of the pods that access the backups, such as AZURE_STORAGE_ACCOUNT_NAME. They
    /// replace those of credentialsSecret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub env: Vec<EnvVar>,
    /// Certificates of the private CAs that have signed the certificate of the storage. Default: only public CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_bundle: Option<CaBundle>,
    /// Name of a Secret whose key `key` has at least 32 random bytes. They encrypt the backups. Keep a copy outside
    /// Kubernetes, because a restore needs it. Default: no encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::object_name")]
    pub encryption_secret: Option<String>,
    /// ServiceAccount of the pods that access the backups, for a cloud identity. A StorageAccess must grant it the
    /// right admin. Default: the store's ServiceAccount NAME-admin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::object_name")]
    pub service_account_name: Option<String>,
    /// Additional labels of these pods. Example: {"azure.workload.identity/use": "true"}.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_labels: BTreeMap<String, String>,
    /// Additional annotations of these pods. Example: {"sidecar.istio.io/inject": "false"}.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_annotations: BTreeMap<String, String>,
    /// CPU and memory of these pods, as in a container. Default: requests of 50m and 64Mi, and no limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// User and groups of these pods, for a shared volume that ignores fsGroup. Default: those of the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_context: Option<PodUser>,
}

impl Location {
    /// Returns the URL, or `CLAIM/PATH` of a folder.
    pub fn name(&self) -> String {
        match &self.volume {
            Some(folder) => format!("{}/{}", folder.claim_name, folder.path.as_deref().unwrap_or("annulus")),
            None => self.url.as_deref().unwrap_or_default().trim_end_matches('/').to_owned(),
        }
    }
}

/// Certificates in PEM, in a ConfigMap or a Secret of this namespace.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("has(self.configMap) != has(self.secret)").message("set either configMap or secret, but not both"),
))]
pub struct CaBundle {
    /// Name of a ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::object_name")]
    pub config_map: Option<String>,
    /// Name of a Secret, instead of configMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::object_name")]
    pub secret: Option<String>,
    /// Key with the certificates. Default: ca.crt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(r"^[-A-Za-z0-9._]+$"))]
    pub key: Option<String>,
}

impl CaBundle {
    /// Returns the key, or its default.
    pub fn key(&self) -> &str {
        self.key.as_deref().unwrap_or(crate::security::CA_KEY)
    }
}

/// User and groups of a pod.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PodUser {
    /// Id of the user. Range: 1 to 2147483647.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub run_as_user: Option<i64>,
    /// Id of the primary group. Range: 0 to 2147483647.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub run_as_group: Option<i64>,
    /// Ids of additional groups. Example: `[2000]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub supplemental_groups: Vec<i64>,
}

/// A folder on a volume.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("!has(self.path) || self.path.matches('^[A-Za-z0-9_][-A-Za-z0-9._]*(/[A-Za-z0-9_][-A-Za-z0-9._]*)*$')")
        .message("path must be relative, such as stores/demo, and its parts must not begin with a dot"),
))]
pub struct Folder {
    /// Name of a PersistentVolumeClaim in this namespace.
    #[schemars(schema_with = "schema::object_name")]
    pub claim_name: String,
    /// Path within the volume. Default: annulus. Example: stores/demo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub path: Option<String>,
}

/// The backup that fills a new store.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("has(self.backup) != has(self.source)").message("set either backup or source, but not both"),
    validation = Rule::new("has(self.source) || (!has(self.name) && !has(self.time))").message("name and time need source"),
    validation = Rule::new("!has(self.name) || !has(self.time)").message("set either name or time, but not both"),
    validation = Rule::new("!has(self.store) || (has(self.source) && !has(self.name))").message("store needs source, and no name"),
))]
pub struct Restore {
    /// Name of a StorageBackup in this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::object_name")]
    pub backup: Option<String>,
    /// Location of the backups, instead of backup. Without name and time, the newest state there is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Location>,
    /// Name of a backup in source, as in status.backupName of a StorageBackup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(r"^[-A-Za-z0-9._]+$"))]
    pub name: Option<String>,
    /// Restores the last state in source that is not newer than this time. Example: 2026-12-01T10:00:00Z.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub time: Option<String>,
    /// Start of the id of the store whose backups count, if source has several. The id is in status.clusterId of a
    /// StorageBackup. Default: all stores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 36), pattern(r"^[-0-9a-f]+$"))]
    pub store: Option<String>,
}

/// A backup before the deletion of a store.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FinalBackup {
    /// Location to write the backup to.
    pub destination: Location,
}

/// Progress of a restore, or of the backup before a deletion.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    /// Pending, Running, Failed (the operator retries), Completed or Skipped.
    pub phase: String,
    /// Cause of the phase in one word. See docs/troubleshooting.md#backups
    pub reason: String,
    /// Explanation of the phase, and what to do.
    pub message: String,
    /// Name of the backup in its location.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_name: Option<String>,
    /// Time of the state that the backup contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Number of keys in the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<i64>,
    /// Size of the keys and values in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// Ways in which the restored state may differ from the requested one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Progress {
    /// Whether nothing remains to be done.
    pub fn is_finished(&self) -> bool {
        self.phase == phases::COMPLETED || self.phase == phases::SKIPPED
    }
}

/// Phases of backups and restores.
pub mod phases {
    /// The work has not started, or can't continue.
    pub const PENDING: &str = "Pending";
    /// A pod is doing the work.
    pub const RUNNING: &str = "Running";
    /// The work has succeeded.
    pub const COMPLETED: &str = "Completed";
    /// The work has failed.
    pub const FAILED: &str = "Failed";
    /// The store has data of its own, so nothing is restored.
    pub const SKIPPED: &str = "Skipped";
    /// The StorageBackup is being deleted.
    pub const DELETING: &str = "Deleting";
}
