//! The fill level of a disk, as members report it to each other.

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
