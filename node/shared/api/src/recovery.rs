//! Bodies of `/admin/v1/recovery`.

use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::id::Id;
use crate::names::names;

/// The members and copies that a store has left.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RecoveryPreview {
    /// Members are paused for an earlier recovery.
    pub interrupted: bool,
    pub members: Vec<RecoveryMember>,
    /// A partition or the member list has no quorum, or a recovery was interrupted.
    pub needed: bool,
    pub partitions: Vec<PartitionRemains>,
    /// An earlier recovery has changed the store. `partitions` does not include its losses.
    pub recovered_before: bool,
    pub replication_factor: u32,
}

/// A member of the newest map that is left.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct RecoveryMember {
    pub id: Id<MemberId>,
    /// Reason why the member counts as lost. Null if it responds and has its data.
    pub lost: Option<String>,
    pub name: String,
}

names! {
    /// Acknowledged writes that may be missing after the recovery.
    #[cfg_attr(test, schemars(inline))]
    Loss {
        Nothing = "nothing",
        LatestWrites = "latest-writes",
        Everything = "everything",
    }
}

/// The part of a partition that is left.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PartitionRemains {
    /// The surviving copies. The partition is recovered from the first one.
    pub copies: Vec<PartitionCopy>,
    pub has_quorum: bool,
    pub loss: Loss,
    pub partition: u32,
}

/// One member's copy of a partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct PartitionCopy {
    /// Time since the last contact with a leader. Null if there was none since the member started.
    pub age_ms: Option<u64>,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub bytes: u64,
    /// The copy has no write with a higher version.
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub last_version: u64,
    pub member: Id<MemberId>,
}

/// Permission to continue without the lost members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RecoveryConfirmation {
    pub give_up: Vec<Id<MemberId>>,
}

/// A completed recovery.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Recovered {
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub epoch: u64,
    pub partitions: Vec<PartitionRemains>,
    /// The replication factor after the recovery, at most the number of surviving members.
    pub replication_factor: u32,
}
