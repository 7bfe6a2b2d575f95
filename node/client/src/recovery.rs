//! Results of [`Admin::preview_recovery`](crate::admin::Admin::preview_recovery) and [`Admin::recover`](crate::admin::Admin::recover).

use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::wire;

/// The members and copies that a store has left.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Preview {
    /// A partition or the member list has no quorum, or a recovery was interrupted.
    pub needed: bool,
    /// Members are paused for an earlier recovery.
    pub interrupted: bool,
    /// An earlier recovery has changed the store. `partitions` does not include its losses.
    pub recovered_before: bool,
    /// Number of replicas of each key before the recovery.
    pub replication_factor: u32,
    /// All members, including lost ones.
    pub members: Vec<Member>,
    /// All partitions, including those with a quorum.
    pub partitions: Vec<Partition>,
}

/// A member of the newest map that is left.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Member {
    /// Identity of its volume.
    #[serde(with = "wire::text")]
    pub id: MemberId,
    pub name: String,
    /// Reason why it counts as lost; `None` if it responds and has its data.
    pub lost: Option<String>,
}

/// The part of a partition that is left.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Partition {
    pub partition: u32,
    /// Whether it can continue without a recovery.
    pub has_quorum: bool,
    /// Acknowledged writes that may be missing after the recovery.
    pub loss: Loss,
    /// The surviving copies. The recovery uses the first one.
    pub copies: Vec<PartitionCopy>,
}

/// Acknowledged writes that a partition may lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    Nothing,
    /// Writes that only the lost members had.
    LatestWrites,
    /// All: no copy is left.
    Everything,
}

/// One member's copy of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct PartitionCopy {
    #[serde(with = "wire::text")]
    pub member: MemberId,
    /// The copy has no write with a higher version.
    pub last_version: u64,
    /// Time since its last contact with a leader; `None` if there was none since the member started.
    pub age_ms: Option<u64>,
    /// Approximate size of its keys and values.
    pub bytes: u64,
}

/// Permission to continue without the lost members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Confirmation {
    /// Exactly the members that are lost.
    #[serde(with = "wire::list")]
    pub give_up: Vec<MemberId>,
}

/// A completed recovery.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Recovered {
    /// Epoch of the new map.
    pub epoch: u64,
    /// Number of replicas of each key: at most the number of members that are left.
    pub replication_factor: u32,
    /// The partitions when the store paused.
    pub partitions: Vec<Partition>,
}
