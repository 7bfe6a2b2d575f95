//! The data model of a keyspace: keys, revisions and ranges.

use annulus_types::key::after_prefix;
use bytes::Bytes;

/// The id of a lease. A key without a lease has 0.
pub type LeaseId = i64;

/// The place of one change in the history of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position {
    pub revision: u64,
    /// Index among the ranges, puts and deletes that the transaction has run.
    pub operation: u32,
    /// Index among the keys of a delete.
    pub number: u32,
}

impl Position {
    /// Returns the lowest position of a revision.
    pub const fn start_of(revision: u64) -> Self {
        Self { revision, operation: 0, number: 0 }
    }

    /// Returns the lowest position after all changes of a revision.
    pub const fn after(revision: u64) -> Self {
        Self::start_of(revision.saturating_add(1))
    }
}

/// One state of a keyspace. All reads of a view return the same keys, on every replica, until its history is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct View {
    /// The id of the keyspace.
    pub id: u64,
    /// The view has the changes below this position.
    pub before: Position,
}

/// The state of a key after one change, without the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Head {
    /// Position of the change. Its revision is the key's mod revision.
    pub position: Position,
    pub create_revision: u64,
    /// Number of puts since the key was created. After a delete, all fields except `position` are 0.
    pub version: u64,
    pub lease: LeaseId,
    /// Length of the value.
    pub value_bytes: u32,
}

impl Head {
    /// Whether the change was a put.
    pub fn exists(&self) -> bool {
        self.version > 0
    }
}

/// A key with its state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Item {
    pub key: Bytes,
    pub head: Head,
    /// Empty unless the read has asked for values.
    pub value: Bytes,
}

/// A put or a delete of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub item: Item,
    /// The key in the revision before. `None` if it did not exist, if the read has not asked for it, or if it was removed.
    pub previous: Option<Item>,
}

/// Consecutive keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    pub start: Bytes,
    pub end: End,
}

/// The end of a [`KeyRange`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// The range has only its start.
    Single,
    Before(Bytes),
    /// The range has all keys from its start on.
    Open,
}

impl KeyRange {
    /// The range of all keys.
    pub const ALL: Self = Self { start: Bytes::new(), end: End::Open };

    /// Returns the range of one key.
    pub fn single(key: Bytes) -> Self {
        Self { start: key, end: End::Single }
    }

    /// Returns the range of the keys that start with these bytes.
    pub fn with_prefix(prefix: Bytes) -> Self {
        Self { end: after_prefix(&prefix).map_or(End::Open, End::Before), start: prefix }
    }

    /// Whether the key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Single => self.start == key,
            End::Before(end) => self.start <= key && key < end,
            End::Open => self.start <= key,
        }
    }

    /// Returns the size of both bounds.
    pub fn bytes(&self) -> usize {
        self.start.len() + if let End::Before(end) = &self.end { end.len() } else { 0 }
    }
}
