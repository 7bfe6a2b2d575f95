//! The writes of one round for one group.

use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::{Entry, HardState};

use crate::group::{Configuration, LogPosition, Tombstone};
use crate::recovery::Plan;

/// What one round writes for one group. Applied in the order of the fields.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupWrite {
    /// The group.
    pub group: GroupId,
    /// The replica is no more; what it had promised is. Nothing else is written along with it.
    pub dropped: Option<Tombstone>,
    /// Records of a snapshot that is being received.
    pub staged: Vec<Staged>,
    /// A received snapshot takes the place of the group's state and log.
    pub installed: Option<Installed>,
    /// A recovery continues the group from this copy. Nothing else is written along with it.
    pub rebased: Option<Box<Rebased>>,
    /// The log begins anew after this point, with nothing in it (a base record, see `docs/storage.md`).
    pub log_start: Option<LogPosition>,
    /// Term, vote and commit index.
    pub hard_state: Option<HardState>,
    /// Log entries; the first takes the place of whatever stood at its index and after.
    pub entries: Vec<Entry>,
}

impl GroupWrite {
    /// Nothing to write for this group yet.
    pub fn new(group: GroupId) -> Self {
        Self {
            group,
            dropped: None,
            staged: Vec::new(),
            installed: None,
            rebased: None,
            log_start: None,
            hard_state: None,
            entries: Vec::new(),
        }
    }
}

/// Some records of a snapshot that is being received, on their way into the group's next generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Staged {
    /// The generation that they are for.
    pub generation: u32,
    /// Whether whatever was staged before is dropped first.
    pub first: bool,
    /// The records, in key order.
    pub records: Vec<(Bytes, Bytes)>,
}

/// A received snapshot as it takes its place.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Installed {
    /// The generation that becomes the current one.
    pub generation: u32,
    /// The last entry that the snapshot holds.
    pub position: LogPosition,
    /// Who votes and who learns, as of that entry.
    pub configuration: Configuration,
}

/// The whole log is applied, and an empty one starts at a higher position.
#[derive(Debug, Clone, PartialEq)]
pub struct Rebased {
    /// Start of the new log.
    pub position: LogPosition,
    /// The new voters.
    pub configuration: Configuration,
    /// Only for the map group, which stores the plan's map.
    pub plan: Option<Plan>,
}
