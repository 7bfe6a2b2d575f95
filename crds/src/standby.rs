//! The fields of a StorageCluster that make it a standby, promote it, or hand it over to its standby.

#[cfg(feature = "kubernetes")]
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Location;
use crate::schema;

/// The archive that a standby follows, and its promotion.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Standby {
    /// Location of the primary's archive: the destination of its continuous StorageBackupSchedule.
    pub from: Location,
    /// Start of the id of the primary, if the archive has backups of several stores. The id is in its
    /// status.clusterId. Default: the only store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 36), pattern(r"^[-0-9a-f]+$"))]
    pub store: Option<String>,
    /// Keeps the standby behind by this time, so that you can promote it before a mistake arrives. It does not apply
    /// with promote: Planned. Default: no delay. Example: 4h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration")]
    pub delay: Option<String>,
    // The schema of an optional enum has the description of its type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promote: Option<Promote>,
    /// Lets a store follow although it has writes that the archive lacks, and deletes them. status.standby.message
    /// names the number. It is valid until the store's next promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub discard_writes: Option<i64>,
}

/// Makes the standby a primary. Afterwards, you can remove spec.standby.
///
/// - Planned: waits until the primary has handed over, and loses no write. See spec.handOver.
/// - Forced: starts from status.role.lastPoint. All later writes are lost, and the old primary stops. The store must
///   first have followed without this value.
/// - Separate: starts from status.role.lastPoint as a copy, for example for a drill. The primary continues.
///
/// Default: the store stays a standby.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promote {
    /// After the primary has handed over.
    Planned,
    /// At the last point, instead of the primary.
    Forced,
    /// At the last point, beside the primary.
    Separate,
}

/// A planned switchover to the standby.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HandOver {
    /// Name of this store's continuous StorageBackupSchedule that the standby follows.
    #[schemars(schema_with = "schema::object_name")]
    pub schedule: String,
}

/// Whether a store accepts writes.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It accepts writes.
    #[default]
    Primary,
    /// It has the data of another store.
    Standby,
    /// It has stopped its writes for a switchover.
    HandingOver,
    /// Its standby was promoted with all writes.
    HandedOver,
    /// Its standby was promoted without the last writes.
    Replaced,
}

/// The role that the store reports.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct RoleStatus {
    /// Only a primary accepts writes.
    ///
    /// - Primary: the usual role.
    /// - Standby: the store has the data of another store.
    /// - HandingOver: the store has stopped its writes for a switchover.
    /// - HandedOver: its standby was promoted with all writes.
    /// - Replaced: its standby was promoted without the last writes.
    pub name: Role,
    /// Id of the store that a standby has its data from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// Time of the state that a standby has. Absent until its first copy is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_point: Option<String>,
    /// Age of lastPoint at the time lastChecked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
    /// Version at which the store's latest promotion has started. Absent if it was never promoted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promoted_version: Option<i64>,
    /// The archive of the primary, if promote: Separate makes or has made the store a copy. A copy takes no applications from
    /// another store, and its schedules do not write to that archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<String>,
}

/// Progress of spec.standby.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct StandbyStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// Pending, Following, Promoting, Promoted or Failed (the operator retries).
    pub phase: String,
    /// Cause of the phase in one word. See docs/troubleshooting.md#following
    pub reason: String,
    /// Explanation of the phase, and what to do.
    pub message: String,
    /// Whether the store has been a standby without promote: Forced. Only then does that value apply.
    pub has_followed: bool,
}

/// Progress of spec.handOver, or of its cancellation.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct HandOverStatus {
    /// Pending, Running, Waiting (for the promotion), Completed, Cancelling or Failed (the operator retries).
    pub phase: String,
    /// Cause of the phase in one word. See docs/troubleshooting.md#handover
    pub reason: String,
    /// Explanation of the phase, and what to do.
    pub message: String,
    /// Name of the StorageBackupSchedule whose archive has the switchover. Absent until it has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
}

/// Phases of standbys and switchovers, in addition to those of [backups](crate::backup::phases).
pub mod phases {
    /// The standby applies each new point.
    pub const FOLLOWING: &str = "Following";
    /// A pod promotes the standby, or waits for the primary.
    pub const PROMOTING: &str = "Promoting";
    /// The store is a primary.
    pub const PROMOTED: &str = "Promoted";
    /// The archive has the last point of the primary.
    pub const WAITING: &str = "Waiting";
    /// A pod opens the primary again.
    pub const CANCELLING: &str = "Cancelling";
}
