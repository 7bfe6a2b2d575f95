//! A replica's in-memory log. Raft reads from it, and it mirrors the WAL.
//!
//! ```text
//!     start            last
//!       │ entries…       │
//!  ─────┼────────────────┤        start ≤ applied ≤ last; everything up to `start` is in the state
//! ```
//!
//! A leader can also have entries before `start` on its disk: see [`super::stored_log`].

use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, StorageError};

use crate::group::{Configuration, LogPosition};
use crate::replica::node::stored_log::StoredLog;
use crate::replica::write::GroupWrite;

/// Approximate memory of an entry in addition to its payload. Used only for budgets.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// The log of one replica.
#[derive(Debug, Default)]
pub struct Log {
    start: LogPosition,
    entries: VecDeque<Entry>,
    /// Cumulative size up to each entry, including compacted entries.
    ends: VecDeque<usize>,
    /// Cumulative size of the compacted entries.
    dropped: usize,
    hard_state: HardState,
    /// The configuration as of the last applied entry.
    configuration: Configuration,
    applied: LogPosition,
    pub(super) stored: StoredLog,
}

/// A gap in the log, which means that the WAL has lost entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the log ends at index {last}, and the next entry that was read back is {next}")]
pub struct Gap {
    /// The last index before the gap.
    pub last: u64,
    /// The first index after the gap.
    pub next: u64,
}

impl Log {
    /// Returns the position before the first entry that a follower can get.
    pub fn start_with_stored(&self) -> LogPosition {
        self.stored.start().unwrap_or(self.start)
    }

    /// Returns the position before the first entry in memory.
    pub fn start(&self) -> LogPosition {
        self.start
    }

    /// Returns the position of the last entry, or the start if the log is empty.
    pub fn last(&self) -> LogPosition {
        self.entries.back().map_or(self.start, |entry| LogPosition { index: entry.index, term: entry.term })
    }

    /// Returns the position of the last applied entry.
    pub fn applied(&self) -> LogPosition {
        self.applied
    }

    /// Records that the state contains all entries up to `applied`.
    pub fn set_applied(&mut self, applied: LogPosition) {
        self.applied = applied;
    }

    /// Returns the voters and learners as of the last applied entry.
    pub fn conf_state(&self) -> &ConfState {
        &self.configuration.state
    }

    /// Returns the applied configuration, including its epoch.
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// Records the configuration that the last applied entry set.
    pub fn set_configuration(&mut self, configuration: Configuration) {
        self.configuration = configuration;
    }

    /// The persistent part of Raft's state.
    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    /// Sets the term, the vote and the commit index.
    pub fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Empties the log and starts it after `start`.
    pub fn restart(&mut self, start: LogPosition) {
        self.start = start;
        self.entries.clear();
        self.ends.clear();
        self.dropped = 0;
        self.stored.forget();
    }

    /// Resets the log to an installed snapshot.
    pub fn install(&mut self, position: LogPosition, configuration: Configuration) {
        self.restart(position);
        self.applied = position;
        self.configuration = configuration;
    }

    /// Appends entries, first truncating any existing entries from their index on.
    pub fn append(&mut self, entries: impl IntoIterator<Item = Entry>) -> Result<(), Gap> {
        for entry in entries {
            let last = self.last().index;
            if entry.index > last + 1 {
                return Err(Gap { last, next: entry.index });
            }
            while self.entries.back().is_some_and(|back| back.index >= entry.index) {
                self.entries.pop_back();
                self.ends.pop_back();
            }
            if entry.index > self.start.index {
                self.ends.push_back(self.end() + size(&entry));
                self.entries.push_back(entry);
            }
        }
        Ok(())
    }

    /// Memory that all entries take, in bytes.
    pub fn bytes(&self) -> usize {
        self.end() - self.dropped
    }

    fn end(&self) -> usize {
        self.ends.back().copied().unwrap_or(self.dropped)
    }

    /// Memory that the entries after this index take, in bytes.
    pub fn bytes_after(&self, index: u64) -> usize {
        match self.offset(index) {
            Some(offset) => self.end() - self.ends.get(offset).copied().unwrap_or(self.end()),
            None => self.bytes(),
        }
    }

    /// Panics if the size accounting is wrong.
    pub fn check(&self) {
        assert_eq!(self.entries.len(), self.ends.len(), "each entry has a size");
        assert_eq!(self.bytes(), self.entries.iter().map(size).sum::<usize>(), "all bytes are counted");
    }

    /// Removes applied entries from the front until the log fits into `budget_bytes`. Returns those after the index
    /// `needed_after`, and the position before them.
    pub fn compact(&mut self, budget_bytes: usize, needed_after: u64) -> (LogPosition, Vec<Entry>) {
        let (mut after, mut needed) = (self.start, Vec::new());
        while self.bytes() > budget_bytes
            && let Some(entry) = self.entries.pop_front_if(|front| front.index <= self.applied.index)
        {
            self.start = LogPosition { index: entry.index, term: entry.term };
            self.dropped = self.ends.pop_front().expect("there is one for each entry");
            if entry.index > needed_after { needed.push(entry) } else { after = self.start }
        }
        (after, needed)
    }

    /// Fills in the start of a new WAL segment: the hard state and all unapplied entries.
    pub fn base(&self, write: &mut GroupWrite) {
        write.log_start = Some(self.applied);
        write.hard_state = Some(self.hard_state.clone());
        write.entries = self.unapplied().cloned().collect();
    }

    /// Entries that are not in the state yet.
    pub fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.index > self.applied.index)
    }

    /// Whether this position is in the log, or is its start.
    pub fn holds(&self, position: LogPosition) -> bool {
        self.start == position || self.at(position.index).is_some_and(|entry| entry.term == position.term)
    }

    /// Returns the entry at `index`, unless it is compacted.
    pub fn at(&self, index: u64) -> Option<&Entry> {
        self.entries.get(self.offset(index)?)
    }

    /// Returns the offset of `index` in `entries`, or `None` if it is compacted.
    fn offset(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.start.index + 1)?).ok()
    }
}

fn size(entry: &Entry) -> usize {
    ENTRY_OVERHEAD_BYTES + entry.data.len()
}

impl raft::Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.configuration.state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.start_with_stored().index {
            return Err(StorageError::Compacted.into());
        }
        if low <= self.start.index {
            // Without a loaded batch, Raft sends an empty append, whose response shows whether an earlier one was lost.
            return Ok(self.stored.loaded.iter().filter(|entry| (low..high).contains(&entry.index)).cloned().collect());
        }
        let budget = max_size.into().unwrap_or(u64::MAX);
        let (mut entries, mut bytes) = (Vec::new(), 0u64);
        for index in low..high {
            let entry = self.at(index).ok_or(StorageError::Unavailable)?;
            bytes += size(entry) as u64;
            if bytes > budget && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.start.index {
            return Ok(self.start.term);
        }
        if index < self.start.index {
            return self.stored.term(index).ok_or_else(|| StorageError::Compacted.into());
        }
        self.at(index).map(|entry| entry.term).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start_with_stored().index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        // The last entry is rarely in the CPU cache.
        Ok(self.start.index + self.entries.len() as u64)
    }

    /// Returns only the metadata. The records follow in chunks (see `stream`).
    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<Snapshot> {
        if self.applied.index < request_index {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.applied.index;
        metadata.term = self.applied.term;
        metadata.set_conf_state(self.configuration.state.clone());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, bytes: usize) -> Entry {
        Entry { index, term: 1, data: vec![b'x'; bytes].into(), ..Entry::default() }
    }

    #[test]
    fn size_is_tracked_through_truncation_and_compaction() {
        let mut log = Log::default();
        let each = ENTRY_OVERHEAD_BYTES;
        log.append((1..=4).map(|index| entry(index, index as usize))).unwrap();
        assert_eq!(log.bytes(), 4 * each + 10);
        assert_eq!([0, 1, 3, 4, 9].map(|index| log.bytes_after(index)), [4 * each + 10, 3 * each + 9, each + 4, 0, 0]);
        // An entry of another leader replaces two entries.
        log.append([entry(3, 30)]).unwrap();
        assert_eq!(log.bytes(), 3 * each + 33);
        // Only applied entries are compacted.
        log.set_applied(LogPosition { index: 2, term: 1 });
        assert_eq!(log.compact(0, 1), (LogPosition { index: 1, term: 1 }, vec![entry(2, 2)]));
        assert_eq!((log.start().index, log.bytes()), (2, each + 30));
        assert_eq!([0, 2, 3].map(|index| log.bytes_after(index)), [each + 30, each + 30, 0]);
        log.restart(LogPosition { index: 9, term: 2 });
        assert_eq!(log.bytes(), 0);
        log.append([entry(10, 5)]).unwrap();
        assert_eq!((log.bytes(), log.bytes_after(9), log.bytes_after(10)), (each + 5, each + 5, 0));
    }
}
