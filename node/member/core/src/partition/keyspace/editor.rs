//! Changes one key of a keyspace, and keeps its indexes and counters up to date.

use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec::Fixed;
use crate::partition::context::Context;
use crate::partition::keyspace::model::{Head, LeaseId, Position};
use crate::partition::keyspace::read::{Budget, Records};
use crate::partition::keyspace::read_ahead;
use crate::partition::keyspace::record::{
    Change, Current, attached_key, change_key, has_shortcut, head_key, shortcut_key, size_of_change, tally_of,
};
use crate::partition::keyspace::summary::{Keyspace, Unfinished};
use crate::partition::moment::apply::Moments;
use crate::partition::table::Error;

/// A delete continues in the next entry when it has saved this many bytes for moments.
const SAVED_BYTES: usize = 4 << 20;

/// A keyspace while an entry is applied.
pub(super) struct Editor<'a> {
    pub(super) context: Context<'a>,
    pub(super) keyspace: &'a mut Keyspace,
    pub(super) budget: Budget,
    pub(super) moments: &'a mut Moments,
}

/// Returns the work of writing or removing a record of this size. An entry has room for about 1,000 small ones, or 4 MiB.
pub(super) fn work_of_write(bytes: usize) -> usize {
    64 + bytes / 64
}

impl<'a> Editor<'a> {
    /// Starts to change a keyspace, with the budget of a whole entry.
    pub(super) fn new(context: &'a mut Context<'_>, keyspace: &'a mut Keyspace, moments: &'a mut Moments) -> Self {
        context.delay_write();
        Self { context: context.reborrow(), keyspace, budget: Budget::of_entry(), moments }
    }

    pub(super) fn records(&self) -> Records<'_> {
        Records { table: self.context.table(), id: self.keyspace.id }
    }

    pub(super) fn records_and_budget(&mut self) -> (Records<'_>, &mut Budget) {
        (Records { table: self.context.table(), id: self.keyspace.id }, &mut self.budget)
    }

    /// Starts the next revision, for the revocation of a lease, or with 0 for a transaction.
    pub(super) fn begin(&self, lease: LeaseId) -> Unfinished {
        let next = Position::after(self.keyspace.revision);
        Unfinished { next, from: Bytes::new(), lease, tally_before: self.keyspace.tally }
    }

    /// Deletes keys that exist. `next` is the position of the first change. Returns the first key that remains.
    pub(super) fn delete_keys(&mut self, keys: &[Bytes], next: &mut Position) -> Result<Option<Bytes>, Error> {
        let mut saved_bytes = 0;
        for key in keys {
            if saved_bytes >= SAVED_BYTES {
                return Ok(Some(key.clone()));
            }
            let head = Head { position: *next, ..Head::default() };
            let changed = self.records().current(key).and_then(|current| self.change(key, current, head, &[]));
            let read_ahead = |key: &Bytes| read_ahead::of_key(self.context.table(), self.keyspace, key, false);
            saved_bytes += changed.inspect_err(|_| keys.iter().for_each(read_ahead))?;
            next.number += 1;
        }
        Ok(None)
    }

    /// Replaces the current head of a key. No other change may have the position of `head`. Returns the number of bytes
    /// that were saved for moments.
    pub(super) fn change(&mut self, key: &[u8], current: Current, head: Head, value: &[u8]) -> Result<usize, Error> {
        let saved_bytes = self.save_key(key, &current.head, &head)?;
        self.budget.spend(work_of_write(saved_bytes) - work_of_write(0));
        let Self { context, keyspace, .. } = self;
        let (id, previous) = (keyspace.id, current.head);
        if previous.exists() {
            keyspace.tally -= Tally::new(1, current.hash);
            keyspace.bytes -= size_of_change(key, &previous);
            keyspace.history_bytes += size_of_change(key, &previous);
        }
        let tally = if head.exists() { tally_of(key, &head, value) } else { Tally::default() };
        keyspace.tally += tally;
        let counter = if head.exists() { &mut keyspace.bytes } else { &mut keyspace.history_bytes };
        *counter += size_of_change(key, &head);

        context.put(head_key(id, key), Current { head, hash: tally.hash }.encode());
        context.insert(change_key(id, head.position), Change { head, previous, key, value }.encode());
        if has_shortcut(&head) {
            context.insert(shortcut_key(id, key, head.position), previous.encode());
        }
        if previous.lease != head.lease && previous.lease != 0 {
            context.delete(attached_key(id, previous.lease, key));
        }
        if previous.lease != head.lease && head.lease != 0 {
            context.insert(attached_key(id, head.lease, key), Bytes::new());
        }
        Ok(saved_bytes)
    }
}
