//! One change of a key or lock, and its position in its partition.

use std::cmp::Ordering;

use annulus_types::lock::Mode;
use bytes::Bytes;

/// Approximate memory of a change in addition to its name and content.
const OVERHEAD_BYTES: usize = 192;

/// A point in the changes of one partition. The default is before all changes, and also means "unknown".
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    /// Index of a log entry.
    pub index: u64,
    /// Number of changes of that entry after this point. A transaction or an expiry has several.
    pub left: u32,
}

impl Position {
    /// The point after all changes of the entry at `index`.
    pub fn after(index: u64) -> Self {
        Self { index, left: 0 }
    }
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> Ordering {
        self.index.cmp(&other.index).then(other.left.cmp(&self.left))
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Keys and locks have separate names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    Keys,
    Locks,
}

/// A key or the name of a lock. All keys sort before all locks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub space: Space,
    pub bytes: Bytes,
}

/// A change that a partition has applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The point right after this change.
    pub position: Position,
    pub name: Name,
    pub effect: Effect,
}

/// The new state of a key or lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Put {
        version: u64,
        /// Empty if values were not requested.
        value: Bytes,
        /// Remaining time, if the key expires.
        ttl_ms: Option<u64>,
    },
    Delete {
        /// Higher than the key's last version, and lower than its next one.
        version: u64,
        is_expired: bool,
    },
    /// The holders of a lock. A free lock has none.
    Holders(Vec<Holder>),
}

/// A client that holds a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub token: u64,
    pub owner: Bytes,
    pub description: Bytes,
    pub mode: Mode,
}

impl Change {
    /// Returns the approximate memory that the change takes.
    pub fn bytes(&self) -> usize {
        let content = match &self.effect {
            Effect::Put { value, .. } => value.len(),
            Effect::Delete { .. } => 0,
            Effect::Holders(holders) => {
                holders.iter().map(|holder| size_of::<Holder>() + holder.owner.len() + holder.description.len()).sum()
            }
        };
        OVERHEAD_BYTES + self.name.bytes.len() + content
    }
}
