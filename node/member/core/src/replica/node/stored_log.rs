//! The applied entries that a leader has moved from memory to its state, because a follower still needs them.
//!
//! ```text
//!   start                    the log's start            last
//!     │ batch │ batch │ batch │ entries in memory…       │
//! ```
//!
//! A batch is one record in [`TableId::log_of`]. Only the positions and the terms stay in memory. A restart deletes the table.

use std::collections::VecDeque;

use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::Entry;

use crate::codec::{self, Reader, Writer};
use crate::fetch::Background;
use crate::group::LogPosition;
use crate::state::{State, TableId};

/// A batch is full at this size.
const BATCH_BYTES: usize = 256 * 1024;
/// Size of the term and of the length of an entry.
const ENTRY_BYTES: usize = 12;

/// The index of the stored entries of one group.
#[derive(Debug, Default)]
pub(super) struct StoredLog {
    /// The position before the first entry, if there is one.
    start: Option<LogPosition>,
    batches: VecDeque<Batch>,
    /// The first index of each term, with that term.
    terms: Vec<LogPosition>,
    bytes: u64,
    /// Whether the table must be cleared when it is no longer needed.
    has_table: bool,
    /// The batch that Raft may read now.
    pub(super) loaded: Vec<Entry>,
}

#[derive(Debug)]
struct Batch {
    first: u64,
    last: LogPosition,
    bytes: u64,
}

impl StoredLog {
    pub(super) fn start(&self) -> Option<LogPosition> {
        self.start
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn has_table(&self) -> bool {
        self.has_table
    }

    /// Returns the term of the start, or of a stored entry.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        let start = self.start.filter(|start| start.index <= index)?;
        Some(self.terms.iter().rev().find(|first| first.index <= index).unwrap_or(&start).term)
    }

    /// Returns the size of the batches with entries after `after` and before `before`.
    pub(super) fn bytes_between(&self, after: u64, before: u64) -> u64 {
        let batches = self.batches.range(self.batches.partition_point(|batch| batch.last.index <= after)..);
        batches.take_while(|batch| batch.first < before).map(|batch| batch.bytes).sum()
    }

    /// Stores entries that follow `after`, which must be the last stored position if there is one.
    pub(super) fn append(&mut self, state: &mut dyn State, group: GroupId, after: LogPosition, mut entries: &[Entry]) {
        assert!(self.batches.back().is_none_or(|batch| batch.last == after), "the stored log has no gap");
        while let Some(first) = entries.first() {
            let mut bytes = 0;
            let is_full = |entry: &Entry| {
                bytes += ENTRY_BYTES + entry.data.len();
                bytes >= BATCH_BYTES
            };
            let batch;
            (batch, entries) = entries.split_at(entries.iter().position(is_full).map_or(entries.len(), |at| at + 1));
            let mut writer = Writer::with_capacity(4 + bytes);
            writer.list(batch, |writer, entry| {
                writer.u64(entry.term);
                writer.bytes(&entry.data);
            });
            state.put(TableId::log_of(group), key(first.index), writer.finish());
            let mut last = after;
            for entry in batch {
                last = LogPosition { index: entry.index, term: entry.term };
                if self.terms.last().is_none_or(|known| known.term != last.term) {
                    self.terms.push(last);
                }
            }
            self.batches.push_back(Batch { first: first.index, last, bytes: bytes as u64 });
            (self.start, self.bytes, self.has_table) = (self.start.or(Some(after)), self.bytes + bytes as u64, true);
        }
    }

    /// Reads the batch with this entry. Returns `false` if the batch is missing or can't be read, and `None` while it is fetched.
    pub(super) fn load(
        &mut self,
        state: &dyn State,
        pages: &mut Background,
        group: GroupId,
        index: u64,
    ) -> Option<bool> {
        let Some(batch) = self.batches.get(self.batches.partition_point(|batch| batch.last.index < index)) else {
            return Some(false);
        };
        let record =
            pages.attempt(state, || state.get(TableId::log_of(group), &key(batch.first))).transpose()?.ok().flatten();
        self.loaded = record.and_then(|record| decode(record, batch.first).ok()).unwrap_or_default();
        Some(self.loaded.last().is_some_and(|entry| (entry.index, entry.term) == (batch.last.index, batch.last.term)))
    }

    /// Deletes the batches that have no entry after `index`.
    pub(super) fn delete_until(&mut self, state: &mut dyn State, group: GroupId, index: u64) {
        if self.batches.back().is_none_or(|batch| batch.last.index <= index) {
            return self.delete_all(state, group);
        }
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.last.index <= index) {
            state.delete(TableId::log_of(group), key(batch.first));
            (self.start, self.bytes) = (Some(batch.last), self.bytes - batch.bytes);
        }
    }

    pub(super) fn delete_all(&mut self, state: &mut dyn State, group: GroupId) {
        if std::mem::take(self).has_table {
            state.clear(TableId::log_of(group));
        }
    }

    /// Makes all entries unavailable. A later deletion removes their table.
    pub(super) fn forget(&mut self) {
        *self = Self { has_table: self.has_table, ..Self::default() };
    }
}

fn key(first: u64) -> Bytes {
    Bytes::copy_from_slice(&first.to_be_bytes())
}

fn decode(record: Bytes, first: u64) -> codec::Result<Vec<Entry>> {
    let mut reader = Reader::new(record, "stored log entries");
    let entries = reader.list(|reader| Ok((reader.u64()?, reader.bytes()?)))?;
    reader.end()?;
    let entry = |((term, data), index)| Entry { index, term, data, ..Entry::default() };
    Ok(entries.into_iter().zip(first..).map(entry).collect())
}
