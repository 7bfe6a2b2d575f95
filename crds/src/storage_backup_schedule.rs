//! `StorageBackupSchedule`: regular backups of a store, their retention, and the archiving of changes.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Location;
use crate::schema;

/// The store, the destination, the times and the retention of the backups.
#[derive(CustomResource, KubeSchema, Deserialize, Serialize, Clone, Debug, PartialEq)]
#[kube(
    group = "annulus.dev",
    version = "v1alpha1",
    kind = "StorageBackupSchedule",
    plural = "storagebackupschedules",
    shortname = "stbs",
    namespaced,
    status = "StorageBackupScheduleStatus",
    derive = "PartialEq",
    doc = "Creates StorageBackups at regular times, and deletes old ones. Its backups remain when it is deleted.",
    printcolumn = r#"{"name": "Cluster", "type": "string", "jsonPath": ".spec.cluster", "description": "The store"}"#,
    printcolumn = r#"{"name": "Schedule", "type": "string", "jsonPath": ".spec.schedule", "description": "Times of the backups"}"#,
    printcolumn = r#"{"name": "Last success", "type": "date", "jsonPath": ".status.lastSuccessAt", "description": "Age of the newest complete backup"}"#,
    printcolumn = r#"{"name": "Next", "type": "string", "jsonPath": ".status.nextBackupAt", "description": "Time of the next backup"}"#,
    printcolumn = r#"{"name": "Archiving", "type": "string", "jsonPath": ".status.conditions[?(@.type==\"Archiving\")].status", "description": "Whether changes are being archived"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#,
    printcolumn = r#"{"name": "Message", "type": "string", "jsonPath": ".status.message", "description": "Current problem, and what to do"}"#,
    validation = Rule::new("self.metadata.name.size() <= 63").message("metadata.name must have at most 63 characters, because it is a label of the backups")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new("self.cluster == oldSelf.cluster").message("cluster can't be changed: create another StorageBackupSchedule"),
    validation = Rule::new("self.schedule.matches('^(@(hourly|daily|weekly|monthly|yearly|annually|midnight)|[^ ]+( +[^ ]+){4})$')")
        .message("schedule must have five fields (minute, hour, day, month, day of the week), such as '0 3 * * *', or be @hourly, @daily, @weekly, @monthly or @yearly"),
)]
pub struct StorageBackupScheduleSpec {
    /// Name of a StorageCluster in this namespace. It can't be changed later. Example: demo.
    #[schemars(schema_with = "schema::cluster_name")]
    pub cluster: String,
    /// Location to write the backups to.
    pub destination: Location,
    /// Times of the backups in cron format: minute, hour, day, month and day of the week. Backups never overlap. After
    /// missed times, the operator makes one backup. Example: 0 3 * * *.
    #[schemars(length(max = 256))]
    pub schedule: String,
    /// Times at which a pod reads all backups and checks them, in the format of schedule. Default: never. Example:
    /// 0 5 * * 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub verify_schedule: Option<String>,
    /// Time zone of schedule and verifySchedule. Default: UTC. Example: Europe/Berlin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// Limits for old backups. The operator deletes a backup and its data if it exceeds one of them. It never deletes
    /// the newest complete backup of a store.
    pub retention: Retention,
    /// If true, the first backup does not wait for a time of schedule. Default: true.
    #[serde(default = "yes")]
    pub immediate: bool,
    /// If true, a pod also archives all changes every 10 seconds. A restore can then use any time within
    /// retention.maxAge, or within 7 days if that is not set. Default: false.
    #[serde(default)]
    pub continuous: bool,
    /// If true, the operator starts no backups, deletes none, and stops archiving changes. Default: false.
    #[serde(default)]
    pub suspend: bool,
}

/// Limits for old backups.
#[derive(KubeSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new("has(self.count) || has(self.maxAge)").message("retention needs count, maxAge or both"))]
pub struct Retention {
    /// Number of complete backups to keep. Default: no limit. Range: 1 to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub count: Option<i32>,
    /// Age at which a backup is deleted, in hours (h) or days (d). Default: no limit. Example: 30d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(r"^[1-9][0-9]{0,4}(h|d)$"))]
    pub max_age: Option<String>,
}

/// The latest results, and the time of the next backup.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageBackupScheduleStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// Current problem, and what to do. Empty if there is none.
    pub message: String,
    /// Time of spec.schedule for which the last backup was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_scheduled_at: Option<String>,
    /// Next time of spec.schedule. Absent if the schedule is suspended or invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_backup_at: Option<String>,
    /// Name of the newest complete StorageBackup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<String>,
    /// Time of the state that this backup contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success_at: Option<String>,
    /// Name and error of the last StorageBackup that failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// Time at which that backup failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure_at: Option<String>,
    /// Number of times of spec.schedule that got no backup of their own.
    pub skipped_runs: i64,
    /// Time of the backup that followed the last skipped time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_skipped_at: Option<String>,
    /// Time at which the last check of spec.verifySchedule ended. The condition Verified has its result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_verified_at: Option<String>,
    /// The newest periods that can be restored to any time, as the archiving pod has last reported them. It is updated
    /// about once per minute.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub periods: Vec<Period>,
    /// Conditions of the schedule. Each is True in the following case:
    ///
    /// - Ready: the next backup can start and the last one has not failed, or the schedule is suspended.
    /// - Stalled: the spec is invalid. Absent otherwise.
    /// - Verified: the last check has found no damage. Only with spec.verifySchedule.
    /// - Archiving: the archive has a state that is less than a minute old. Only with spec.continuous.
    ///
    /// For causes and remedies, see docs/troubleshooting.md
    pub conditions: Vec<Condition>,
}

/// A period in which all changes of a store are archived.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct Period {
    /// Unique id of the store.
    pub store: String,
    /// Time of the first state.
    pub from: String,
    /// Time of the last state.
    pub to: String,
}

fn yes() -> bool {
    true
}
