//! The latest changes of one replica.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::changes::change::{Change, Effect, Name, Position};

/// Maximum number of changes that one read examines. It limits the time of a round.
const MAX_EXAMINED: usize = 4096;

/// All changes between two positions. The lane limits its size.
#[derive(Debug)]
pub struct History {
    /// Changes up to here are forgotten, or were never applied by this process.
    start: Position,
    /// The oldest first, each with the partition clock at which it was applied.
    changes: VecDeque<(Change, u64)>,
}

/// The parameters of [`History::read`].
#[derive(Debug, Clone, Copy)]
pub struct Read {
    pub after: Position,
    /// The position of the replica.
    pub applied: Position,
    /// The partition clock, for remaining times.
    pub clock_ms: u64,
    pub values: bool,
    /// The read ends with the change that reaches this size.
    pub max_bytes: usize,
}

impl History {
    /// Creates an empty history for a replica that has applied the log up to `index`.
    pub fn new(index: u64) -> Self {
        Self { start: Position::after(index), changes: VecDeque::new() }
    }

    /// Adds the next change, and returns its size.
    pub fn push(&mut self, change: Change, clock_ms: u64) -> usize {
        let bytes = change.bytes();
        self.changes.push_back((change, clock_ms));
        bytes
    }

    /// Removes the changes of all entries up to `index`.
    pub fn forget(&mut self, index: u64) {
        while let Some((change, _)) = self.changes.pop_front_if(|(change, _)| change.position.index <= index) {
            self.start = change.position;
        }
        // A partition that was busy must not keep its share of the memory.
        if self.changes.capacity() > 16 + 4 * self.changes.len() {
            self.changes.shrink_to(2 * self.changes.len());
        }
    }

    /// Returns the next changes whose names are wanted, and the position up to which they are complete. Returns `None` if
    /// some are forgotten.
    pub fn read(&self, read: Read, is_wanted: impl Fn(&Name) -> bool) -> Option<(Vec<Change>, Position)> {
        if read.after < self.start {
            return None;
        }
        if self.changes.back().is_none_or(|(last, _)| last.position <= read.after) {
            // A waiting request usually ends here.
            return Some((Vec::new(), read.applied.max(read.after)));
        }
        let is_read = |(change, _): &(Change, u64)| change.position <= read.after;
        // Usually only the last changes are new, and a binary search would miss the CPU's cache.
        let new = self.changes.iter().rev().take(4).position(is_read);
        let first = new.map_or_else(|| self.changes.partition_point(is_read), |new| self.changes.len() - new);
        let (mut found, mut bytes, mut reached) = (Vec::new(), 0, read.after);
        for (examined, (change, applied_ms)) in self.changes.range(first..).enumerate() {
            if examined > 0 && bytes >= read.max_bytes || examined >= MAX_EXAMINED {
                return Some((found, reached));
            }
            reached = change.position;
            if is_wanted(&change.name) {
                let effect = match &change.effect {
                    Effect::Put { version, value, ttl_ms } => Effect::Put {
                        version: *version,
                        value: if read.values { value.clone() } else { Bytes::new() },
                        ttl_ms: ttl_ms.map(|ttl_ms| ttl_ms.saturating_sub(read.clock_ms.saturating_sub(*applied_ms))),
                    },
                    effect => effect.clone(),
                };
                let change = Change { position: change.position, name: change.name.clone(), effect };
                bytes += change.bytes();
                found.push(change);
            }
        }
        Some((found, read.applied.max(read.after)))
    }

    /// Panics if the changes are out of order, or not applied.
    pub fn check(&self, applied: u64) {
        let last = self.changes.back().map_or(self.start, |(change, _)| change.position);
        let first = self.changes.front().map(|(change, _)| change.position);
        assert!(first.is_none_or(|first| self.start < first && first <= last), "changes follow the start");
        assert!(last.index <= applied, "only applied entries have changes");
    }
}
