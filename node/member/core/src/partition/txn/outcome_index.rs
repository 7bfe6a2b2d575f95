//! In-memory index of the batches of outcomes. It is rebuilt from their records.

use std::collections::VecDeque;

use annulus_types::tally::Tally;
use annulus_types::txn::Name;
use bytes::{Bytes, BytesMut};
use hashbrown::HashTable;

use crate::partition::txn::outcome_batch::BatchKey;

/// The keys of all batches, an index of their names, and the newest record.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// The oldest first.
    pub(super) batches: VecDeque<BatchKey>,
    /// Number of the oldest batch. The numbers wrap around, and are not replicated.
    pub(super) first: u32,
    /// One slot for each outcome. The code never iterates over it.
    pub(super) index: HashTable<Slot>,
    /// Record of the last batch.
    pub(super) newest: BytesMut,
    /// Length of the prefix of `newest` that the state has.
    pub(super) written: usize,
}

/// A batch that has an outcome of a name with this hash. A collision only costs a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    hash: u32,
    batch: u32,
}

/// A delayed write of a batch or of an open transaction.
pub struct Unwritten {
    pub key: Bytes,
    /// The record that the state has.
    pub old: Option<Bytes>,
    pub new: Bytes,
}

fn hash_of(name: &Name) -> u32 {
    (Tally::of_parts(&[name.bytes()]).hash >> 32) as u32
}

/// Returns the hash for the table, which uses both its lowest and its highest bits.
fn spread(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl Outcomes {
    /// Returns the expiry time of the oldest batch.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.batches.front().map(|key| key.deadline_ms)
    }

    /// Returns the change that the state lacks, and counts it as written.
    pub fn take_unwritten(&mut self) -> Option<Unwritten> {
        let key = self.batches.back().filter(|_| self.written < self.newest.len())?.encode();
        let new = Bytes::copy_from_slice(&self.newest);
        let written = std::mem::replace(&mut self.written, new.len());
        Some(Unwritten { key, old: (written > 0).then(|| new.slice(..written)), new })
    }

    fn number_at(&self, offset: usize) -> u32 {
        self.first.wrapping_add(u32::try_from(offset).expect("the number of batches is limited"))
    }

    /// Adds an outcome of the newest batch to the index.
    pub(super) fn add_to_index(&mut self, name: &Name) {
        let slot = Slot { hash: hash_of(name), batch: self.number_at(self.batches.len() - 1) };
        self.index.insert_unique(spread(slot.hash), slot, |slot| spread(slot.hash));
    }

    /// Removes an outcome of the oldest batch from the index.
    pub(super) fn remove_from_index(&mut self, name: &Name) {
        let slot = Slot { hash: hash_of(name), batch: self.first };
        if let Ok(entry) = self.index.find_entry(spread(slot.hash), |other| *other == slot) {
            entry.remove();
        }
    }

    /// Frees unused memory. A partition that was busy must not keep it.
    pub(super) fn shrink(&mut self) {
        if self.index.capacity() > 64 + 4 * self.index.len() {
            self.index.shrink_to(2 * self.index.len(), |slot| spread(slot.hash));
            self.batches.shrink_to(2 * self.batches.len());
        }
    }

    /// Returns the offsets of the batches that may have this name, in rising order.
    pub(super) fn offsets_of(&self, name: &Name) -> Vec<usize> {
        let hash = hash_of(name);
        let slots = self.index.iter_hash(spread(hash)).filter(|slot| slot.hash == hash);
        let mut offsets: Vec<_> = slots.map(|slot| slot.batch.wrapping_sub(self.first) as usize).collect();
        offsets.sort_unstable();
        offsets.dedup();
        offsets
    }
}
