//! Disk usage of a group's members, as known to one replica.

use std::collections::BTreeMap;

use annulus_types::id::MemberId;

/// The fill level of a member's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum DiskState {
    /// It has plenty of space. Members that do not report their disk count as this.
    #[default]
    Enough,
    /// It is nearly full.
    Low,
    /// Only its reserve is left.
    Full,
}

impl DiskState {
    /// Encodes the state for heartbeat responses. Older releases ignore positive priorities.
    pub(super) fn to_priority(self) -> i64 {
        self as i64
    }

    pub(super) fn from_priority(priority: i64) -> Self {
        match priority {
            1 => Self::Low,
            2 => Self::Full,
            _ => Self::Enough,
        }
    }
}

/// The disks of a group's members, as far as this replica knows.
#[derive(Debug, Default)]
pub(super) struct Disks {
    pub(super) own: DiskState,
    pub(super) own_free_bytes: u64,
    /// States that the followers have reported in this leader's term.
    pub(super) followers: BTreeMap<MemberId, DiskState>,
}

impl Disks {
    pub(super) fn own(&self) -> DiskState {
        self.own
    }

    /// Records the state that a follower reported.
    pub(super) fn record(&mut self, from: MemberId, disk: DiskState) {
        self.followers.insert(from, disk);
    }

    pub(super) fn forget_followers(&mut self) {
        self.followers.clear();
    }
}
