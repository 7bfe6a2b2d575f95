//! `status.integrity` of a StorageCluster: the checks of the replicas, and the damage that members have found.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Type of the condition that summarizes the damage.
pub const CONDITION: &str = "DataIntact";

/// Checks of the replicas, and the damage that members have found.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct IntegrityStatus {
    /// Time since which all replicas of every partition have been verified, as of lastChecked. Absent before the first
    /// complete check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_complete_check: Option<String>,
    /// Damaged replicas, followed by repaired ones whose damage was found in the last 24 hours. At most 128.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damage: Vec<DamageStatus>,
    /// Partitions whose replicas differ, without a majority that agrees. At most 128.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub disputed: Vec<DisputeStatus>,
    /// Damaged volumes whose files were set aside. An entry remains until its folder is deleted. At most 128.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quarantines: Vec<QuarantineStatus>,
    /// Members that report a loss of acknowledged writes. At most 128.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_writes: Vec<LostWritesStatus>,
}

/// A member whose log has diverged from that of another one.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct LostWritesStatus {
    /// Name of the member.
    pub member: String,
    /// Names the other members and the partitions.
    pub reason: String,
}

/// Damage of one replica.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct DamageStatus {
    /// Name of the member that has the replica.
    pub member: String,
    /// Number of the partition. Absent for the replica of the map.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<i64>,
    /// Description of the damage.
    pub reason: String,
    /// Time at which the member found the damage.
    pub found_at: String,
    /// Whether the replica was copied again.
    pub repaired: bool,
}

/// A partition whose replicas differ.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct DisputeStatus {
    /// Number of the partition.
    pub partition: i64,
    /// Names of the members that report the difference.
    pub members: Vec<String>,
}

/// A damaged volume whose files were set aside.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct QuarantineStatus {
    /// Name of the member that has the volume.
    pub member: String,
    /// Folder on the volume that has the damaged files.
    pub folder: String,
    /// Description of the damage.
    pub reason: String,
    /// Time at which the member found the damage.
    pub found_at: String,
    /// Whether the member has joined the store again.
    pub rejoined: bool,
}
