//! The writes of one round for one group.

use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::{Entry, HardState};

use crate::group::{Configuration, LogPosition, Tombstone};
use crate::recovery::Plan;

/// The WAL writes of one round for one group. They are applied in the order of the fields.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupWrite {
    pub group: GroupId,
    /// The replica was removed, leaving this tombstone. No other field is set.
    pub dropped: Option<Tombstone>,
    /// Records of a snapshot that is being received.
    pub staged: Vec<Staged>,
    /// A received snapshot replaces the group's state and log.
    pub installed: Option<Installed>,
    /// A recovery continues the group from this copy. Nothing else is written along with it.
    pub rebased: Option<Box<Rebased>>,
    /// The log restarts empty after this position (a base record, see `docs/storage.md`).
    pub log_start: Option<LogPosition>,
    /// Term, vote and commit index.
    pub hard_state: Option<HardState>,
    /// Log entries. They replace any existing entries from the first index on.
    pub entries: Vec<Entry>,
}

impl GroupWrite {
    /// Whether this write stages or installs a snapshot.
    pub(super) fn has_snapshot(&self) -> bool {
        !self.staged.is_empty() || self.installed.is_some()
    }

    /// Creates an empty write.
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

/// Records of an incoming snapshot, written to the group's next generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Staged {
    pub generation: u32,
    /// Whether to drop earlier staged records first.
    pub first: bool,
    /// The records, in key order.
    pub records: Vec<(Bytes, Bytes)>,
}

/// The installation of a received snapshot.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Installed {
    /// The generation that becomes the current one.
    pub generation: u32,
    /// The last entry that the snapshot holds.
    pub position: LogPosition,
    /// The configuration as of that entry.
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
