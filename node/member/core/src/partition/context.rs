//! The context in which the parts of a partition apply an entry. It gives no access to another part.
//!
//! # Delayed writes
//!
//! Some records change with almost every entry, and are therefore written to the state only when it needs them: the
//! meta record, the records of open transactions and of keyspaces, and the newest batches of outcomes. An idle replica also writes them.
//! Under load, most transactions end before either happens, and their open record is never written.
//!
//! # Invariants
//!
//! - `Partition::write_back` precedes each checkpoint, snapshot and inspection. They see the same records as if every
//!   entry had written its own. After a crash, the log restores the rest.
//! - The machine knows the record that each write replaces. So `write_back` reads nothing, and can't fail.

use bytes::Bytes;

use crate::changes::{Change, Effect, Name, Position, Space};
use crate::partition::entry::Rules;
use crate::partition::table::Table;
use crate::state::{State, TableId};

/// The properties of an entry that all of its commands share.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntryHeader {
    pub(super) version: u64,
    pub(super) clock_ms: u64,
    pub(super) rules: Rules,
}

/// The work that applied entries leave for the replica.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    /// Changes of the entry that was applied last.
    changes: Vec<(Name, Effect)>,
    /// Nothing expires before this, on the partition's clock.
    next_expiry_ms: u64,
    /// Whether the state lacks records that are in memory.
    has_unwritten: bool,
}

/// A delayed write.
pub(crate) struct Unwritten {
    pub(crate) key: Bytes,
    /// The record that the state has.
    pub(crate) old: Option<Bytes>,
    pub(crate) new: Bytes,
}

/// The entry that is being applied, and write access to the records.
pub(crate) struct Context<'a> {
    state: &'a mut dyn State,
    table: TableId,
    entry: EntryHeader,
    pending: &'a mut Pending,
}

impl Pending {
    pub(super) fn new(next_expiry_ms: u64) -> Self {
        Self { next_expiry_ms, ..Self::default() }
    }

    pub(super) fn next_expiry_ms(&self) -> u64 {
        self.next_expiry_ms
    }

    pub(super) fn has_unwritten(&self) -> bool {
        self.has_unwritten
    }

    pub(super) fn delay_write(&mut self) {
        self.has_unwritten = true;
    }

    /// Returns whether there are delayed writes. The caller must do them.
    pub(super) fn take_unwritten(&mut self) -> bool {
        std::mem::take(&mut self.has_unwritten)
    }

    pub(super) fn clear_changes(&mut self) {
        self.changes.clear();
    }

    /// Removes the changes of the entry that was just applied at `index`.
    pub(super) fn take_changes(&mut self, index: u64) -> impl Iterator<Item = Change> {
        let count = u32::try_from(self.changes.len()).expect("an entry has few changes");
        let positions = (0..count).rev().map(move |left| Position { index, left });
        self.changes.drain(..).zip(positions).map(|((name, effect), position)| Change { position, name, effect })
    }
}

impl<'a> Context<'a> {
    pub(super) fn new(state: &'a mut dyn State, table: TableId, entry: EntryHeader, pending: &'a mut Pending) -> Self {
        Self { state, table, entry, pending }
    }

    /// Returns the same context with a shorter lifetime, so that a struct can hold it.
    pub(super) fn reborrow(&mut self) -> Context<'_> {
        Context::new(self.state, self.table, self.entry, self.pending)
    }

    /// Returns the version of the entry. Commands use it only as the version of a key, as a token or as an id.
    pub(super) fn version(&self) -> u64 {
        self.entry.version
    }

    /// Returns the partition clock, which includes this entry.
    pub(super) fn clock_ms(&self) -> u64 {
        self.entry.clock_ms
    }

    pub(super) fn rules(&self) -> Rules {
        self.entry.rules
    }

    pub(super) fn table(&self) -> Table<'_> {
        Table::new(self.state, self.table)
    }

    pub(super) fn put(&mut self, key: Bytes, value: Bytes) {
        self.state.put(self.table, key, value);
    }

    /// Like [`Self::put`], for a key that has no record.
    pub(super) fn insert(&mut self, key: Bytes, value: Bytes) {
        self.state.insert(self.table, key, value);
    }

    pub(super) fn delete(&mut self, key: Bytes) {
        self.state.delete(self.table, key);
    }

    /// Notes that a record has changed only in memory.
    pub(super) fn delay_write(&mut self) {
        self.pending.delay_write();
    }

    /// Requests an `Expire` entry at this time on the partition clock, or earlier.
    pub(super) fn schedule_expiry(&mut self, at_ms: u64) {
        self.pending.next_expiry_ms = self.pending.next_expiry_ms.min(at_ms);
    }

    /// Replaces all requests for an `Expire` entry. No part may need one before `at_ms`.
    pub(super) fn reset_expiry(&mut self, at_ms: u64) {
        self.pending.next_expiry_ms = at_ms;
    }

    /// Notes a change of the record with this key. The change shares the memory of the record.
    pub(super) fn note_change(&mut self, space: Space, record_key: &Bytes, effect: Effect) {
        self.pending.changes.push((Name { space, bytes: record_key.slice(1..) }, effect));
    }
}

#[cfg(test)]
pub(super) mod fixture {
    use super::*;
    use crate::id::GroupId;
    use crate::state::MemoryState;

    const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };

    /// An empty table for the test of one part.
    pub(crate) struct Fixture {
        state: MemoryState,
        pending: Pending,
    }

    impl Fixture {
        pub(crate) fn new() -> Self {
            Self { state: MemoryState::default(), pending: Pending::new(u64::MAX) }
        }

        pub(crate) fn at(&mut self, clock_ms: u64) -> Context<'_> {
            let entry = EntryHeader { version: 1, clock_ms, rules: Rules::First };
            Context::new(&mut self.state, TABLE, entry, &mut self.pending)
        }

        pub(crate) fn table(&self) -> Table<'_> {
            Table::new(&self.state, TABLE)
        }

        pub(crate) fn pending(&self) -> &Pending {
            &self.pending
        }
    }
}
