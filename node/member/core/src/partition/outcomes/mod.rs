//! A bounded queue of the outcomes of writes or transactions. Only retries read them, so several share one record, and
//! expire together.
//!
//! ```text
//!  expiry, eviction ◀── batch ── batch ── batch ── newest batch ◀── outcomes
//!                       └──── in the state ────┘   in memory, until it is complete or written back
//! ```
//!
//! # Invariants
//!
//! - An outcome is kept for at least [`Queued::KEPT_MS`], unless its batch is the oldest of a queue with [`Queued::MAX_COUNT`] outcomes.
//! - The batches depend only on the log, not on the times at which a replica writes back or restarts.
//! - The state has a prefix of the newest batch, or no record for it.

mod batch;

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::ControlFlow;

use bytes::Bytes;
use hashbrown::HashTable;

use crate::codec::Codec;
use crate::partition::context::{Context, Pending, Unwritten};
use crate::partition::outcomes::batch::{BatchKey, FULL_BYTES};
use crate::partition::table::{Error, Table};

/// Time for which a batch takes outcomes. Its first outcome is kept this much longer than needed. This constant and
/// the next one are rules of the format: replicas of all releases must store the same records.
const COLLECTS_FOR_MS: u64 = 5000;
/// Maximum number of batches that one `Expire` entry removes.
const MAX_EXPIRED_BATCHES: usize = 32;
/// A full batch has at least this number of outcomes.
const MIN_FULL_COUNT: usize = 16;

/// A type of outcome that has a queue. Its constants are rules of the format.
pub(super) trait Queued: Codec<Self> + Sized {
    /// First byte of the keys of its batches.
    const KIND: u8;
    const KEPT_MS: u64;
    /// Before a new batch begins, the queue removes its oldest batches until it has fewer outcomes than this.
    const MAX_COUNT: u64;

    /// Returns the hash of the name by which a retry finds the outcome. It is not stored.
    fn hash(&self) -> u32;
}

/// The keys of all batches, an index of their names, and the newest record.
#[derive(Debug)]
pub(super) struct Outcomes<T> {
    /// The oldest first.
    batches: VecDeque<BatchKey>,
    /// Number of the oldest batch. The numbers wrap around, and are not replicated.
    first: u32,
    /// One slot for each outcome. The code never iterates over it.
    index: HashTable<Slot>,
    /// Record of the last batch.
    newest: Vec<u8>,
    /// Length of the prefix of `newest` that the state has.
    written: usize,
    outcome: PhantomData<T>,
}

impl<T> Default for Outcomes<T> {
    fn default() -> Self {
        let (batches, index, newest) = Default::default();
        Self { batches, first: 0, index, newest, written: 0, outcome: PhantomData }
    }
}

/// A batch that has an outcome of a name with this hash. A collision only costs a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Slot {
    hash: u32,
    batch: u32,
}

/// Returns the hash for the table, which uses both its lowest and its highest bits.
fn spread(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl<T: Queued> Outcomes<T> {
    pub(super) fn count(&self) -> u64 {
        self.index.len() as u64
    }

    /// Returns the time at which the oldest batch began. No outcome that the queue has removed is newer.
    pub(super) fn began_ms(&self) -> Option<u64> {
        self.next_expiry_ms().map(|deadline_ms| deadline_ms.saturating_sub(T::KEPT_MS + COLLECTS_FOR_MS))
    }

    /// Returns the expiry time of the oldest batch.
    pub(super) fn next_expiry_ms(&self) -> Option<u64> {
        self.batches.front().map(|key| key.deadline_ms)
    }

    /// Returns the change that the state lacks, and counts it as written.
    pub(super) fn take_unwritten(&mut self) -> Option<Unwritten> {
        let key = self.batches.back().filter(|_| self.written < self.newest.len())?.encode(T::KIND);
        let new = Bytes::copy_from_slice(&self.newest);
        let written = std::mem::replace(&mut self.written, new.len());
        Some(Unwritten { key, old: (written > 0).then(|| new.slice(..written)), new })
    }

    /// Rebuilds the queue from its records.
    pub(super) fn load(table: Table<'_>) -> Result<Self, Error> {
        let (mut outcomes, mut damaged) = (Self::default(), None);
        table.visit_kind(T::KIND, &mut |key, record| {
            match (BatchKey::decode(key), batch::decode::<T>(Bytes::copy_from_slice(record))) {
                (Ok(key), Ok(stored)) => {
                    outcomes.batches.push_back(key);
                    stored.iter().for_each(|outcome| outcomes.add_to_index(outcome.hash()));
                    (outcomes.newest, outcomes.written) = (record.into(), record.len());
                }
                (Err(source), _) | (_, Err(source)) => damaged = Some(source),
            }
            ControlFlow::Continue(())
        })?;
        damaged.map_or(Ok(outcomes), |source| Err(table.damaged(source)))
    }

    /// Stores an outcome.
    pub(super) fn push(&mut self, context: &mut Context<'_>, outcome: &T) -> Result<(), Error> {
        let kept_until_ms = context.clock_ms().saturating_add(T::KEPT_MS);
        let last = self.batches.back().copied();
        if last.is_none_or(|last| last.deadline_ms < kept_until_ms) || self.newest.len() >= FULL_BYTES {
            while self.count() >= T::MAX_COUNT {
                self.remove_oldest_batch(context)?;
            }
            match self.take_unwritten() {
                Some(Unwritten { key, old: None, new }) => context.insert(key, new),
                Some(Unwritten { key, old: Some(_), new }) => context.put(key, new),
                None => {}
            }
            let deadline_ms = kept_until_ms.saturating_add(COLLECTS_FOR_MS);
            let sequence = last.filter(|last| last.deadline_ms == deadline_ms).map_or(0, |last| last.sequence + 1);
            self.batches.push_back(BatchKey { deadline_ms, sequence });
            self.newest.clear();
            self.written = 0;
            context.schedule_expiry(deadline_ms);
        }
        batch::append(&mut self.newest, outcome);
        self.add_to_index(outcome.hash());
        context.delay_write();
        Ok(())
    }

    /// Returns the outcomes whose names have this hash, the oldest first, each with its expiry time.
    pub(super) fn find(&self, table: Table<'_>, hash: u32) -> Result<Vec<(T, u64)>, Error> {
        let mut found = Vec::new();
        for offset in self.offsets_of(hash) {
            let outcomes = self.read_batch(table, offset)?.into_iter().filter(|outcome| outcome.hash() == hash);
            found.extend(outcomes.map(|outcome| (outcome, self.batches[offset].deadline_ms)));
        }
        Ok(found)
    }

    /// Reads the batches that an expiry at this clock, or this number of new outcomes, will remove or replace.
    pub(super) fn rehearse(&self, table: Table<'_>, added: usize, clock_ms: Option<u64>) -> Result<(), Error> {
        let evicted = if self.count() + added as u64 >= T::MAX_COUNT { 2 * added.div_ceil(MIN_FULL_COUNT) } else { 0 };
        let oldest = self.batches.iter().take(MAX_EXPIRED_BATCHES).enumerate();
        let removed =
            oldest.take_while(|(at, key)| *at < evicted || Some(key.deadline_ms) <= clock_ms).map(|(_, key)| key);
        let replaced = self.batches.back().filter(|_| added > 0 && self.written > 0);
        let mut keys = removed.chain(replaced).map(|key| key.encode(T::KIND));
        let read = keys.try_for_each(|key| table.get(&key).map(drop));
        keys.for_each(|key| table.read_ahead(&key));
        Ok(read?)
    }

    fn read_batch(&self, table: Table<'_>, offset: usize) -> Result<Vec<T>, Error> {
        let record = match offset + 1 == self.batches.len() {
            true => Bytes::copy_from_slice(&self.newest),
            // A missing record is reported as a truncated one.
            false => table.get(&self.batches[offset].encode(T::KIND))?.unwrap_or_default(),
        };
        batch::decode(record).map_err(|source| table.damaged(source))
    }

    /// Removes the next batches that have expired.
    pub(super) fn expire(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        let is_due = |key: &&BatchKey| key.deadline_ms <= context.clock_ms();
        for _ in 0..self.batches.iter().take(MAX_EXPIRED_BATCHES).take_while(is_due).count() {
            self.remove_oldest_batch(context)?;
        }
        self.shrink();
        Ok(())
    }

    fn remove_oldest_batch(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        for outcome in self.read_batch(context.table(), 0)? {
            self.remove_from_index(outcome.hash());
        }
        let key = self.batches.pop_front().expect("the batch was just read");
        self.first = self.first.wrapping_add(1);
        if !self.batches.is_empty() || self.written > 0 {
            context.delete(key.encode(T::KIND));
        }
        if self.batches.is_empty() {
            *self = Self::default();
        }
        Ok(())
    }

    /// Panics if the queue in memory differs from its records.
    pub(super) fn check(&self, table: Table<'_>, pending: &Pending) -> Result<(), Error> {
        let (stored, Outcomes { batches, index, newest, written, .. }) = (Self::load(table)?, self);
        let stored_count = batches.len().saturating_sub(usize::from(*written == 0));
        assert!(stored.batches.iter().eq(batches.iter().take(stored_count)), "the state has all older batches");
        assert!(*written == 0 || stored.newest == newest[..*written], "the state has a prefix of the newest batch");
        assert!(*written == newest.len() || pending.has_unwritten(), "the newest batch will be written back");
        assert!(batches.iter().all(|key| pending.next_expiry_ms() <= key.deadline_ms), "no batch expires unnoticed");
        let mut count = 0;
        for offset in 0..batches.len() {
            for outcome in self.read_batch(table, offset)? {
                assert!(self.offsets_of(outcome.hash()).contains(&offset), "each outcome is in the index");
                count += 1;
            }
        }
        assert_eq!(count, index.len(), "the index has no other outcomes");
        Ok(())
    }

    fn number_at(&self, offset: usize) -> u32 {
        self.first.wrapping_add(u32::try_from(offset).expect("the number of batches is limited"))
    }

    /// Adds an outcome of the newest batch to the index.
    fn add_to_index(&mut self, hash: u32) {
        let slot = Slot { hash, batch: self.number_at(self.batches.len() - 1) };
        self.index.insert_unique(spread(slot.hash), slot, |slot| spread(slot.hash));
    }

    /// Removes an outcome of the oldest batch from the index.
    fn remove_from_index(&mut self, hash: u32) {
        let slot = Slot { hash, batch: self.first };
        if let Ok(entry) = self.index.find_entry(spread(slot.hash), |other| *other == slot) {
            entry.remove();
        }
    }

    /// Frees unused memory. A partition that was busy must not keep it.
    fn shrink(&mut self) {
        if self.index.capacity() > 64 + 4 * self.index.len() {
            self.index.shrink_to(2 * self.index.len(), |slot| spread(slot.hash));
            self.batches.shrink_to(2 * self.batches.len());
        }
    }

    /// Returns the offsets of the batches that have a name with this hash, in rising order.
    fn offsets_of(&self, hash: u32) -> Vec<usize> {
        let slots = self.index.iter_hash(spread(hash)).filter(|slot| slot.hash == hash);
        let mut offsets: Vec<_> = slots.map(|slot| slot.batch.wrapping_sub(self.first) as usize).collect();
        offsets.sort_unstable();
        offsets.dedup();
        offsets
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::context::fixture::Fixture;

    /// A number, with the size of the outcome of a transaction.
    type Numbered = (u32, [u8; 46]);

    fn numbered(number: u32) -> Numbered {
        (number, [0; 46])
    }

    impl Queued for Numbered {
        const KIND: u8 = 200;
        const KEPT_MS: u64 = 60_000;
        const MAX_COUNT: u64 = 128 * 1024;

        fn hash(&self) -> u32 {
            self.0.wrapping_mul(0x9e37_79b9)
        }
    }

    #[test]
    fn a_full_queue_evicts_its_oldest_batch_and_an_empty_one_has_no_memory() {
        let mut fixture = Fixture::new();
        let mut outcomes = Outcomes { first: u32::MAX - 10, ..Outcomes::default() };
        let max = u32::try_from(Numbered::MAX_COUNT).unwrap();
        for number in 0..max + 1000 {
            outcomes.push(&mut fixture.at(0), &numbered(number)).unwrap();
        }
        outcomes.check(fixture.table(), fixture.pending()).unwrap();
        assert!(outcomes.count().abs_diff(Numbered::MAX_COUNT) < 40);
        let found =
            [0, 1007, 1008, max + 999].map(|at| outcomes.find(fixture.table(), numbered(at).hash()).unwrap().len());
        assert_eq!(found, [0, 0, 1, 1]);

        let clock_ms = Numbered::KEPT_MS + COLLECTS_FOR_MS;
        while outcomes.batches.len() > 20 {
            outcomes.expire(&mut fixture.at(clock_ms)).unwrap();
        }
        assert!(outcomes.index.capacity() < 20_000);
        outcomes.expire(&mut fixture.at(clock_ms)).unwrap();
        assert_eq!((outcomes.next_expiry_ms(), outcomes.index.capacity()), (None, 0));
        outcomes.check(fixture.table(), fixture.pending()).unwrap();
    }
}
