//! A bounded queue of the outcomes of attempts with generated names. They are rarely read, so several share one record, and
//! expire together.
//!
//! ```text
//!  expiry, eviction ◀── batch ── batch ── batch ── newest batch ◀── outcomes
//!                       └──── in the state ────┘   in memory, until it is complete or written back
//! ```
//!
//! # Invariants
//!
//! - An outcome is kept for at least [`MADE_UP_KEPT_MS`], unless its batch is the oldest of a queue with [`MAX_FINISHED`] outcomes.
//! - The batches depend only on the log, not on the times at which a replica writes back or restarts.
//! - The state has a prefix of the newest batch, or no record for it.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use annulus_types::txn::Name;
use bytes::Bytes;
use hashbrown::HashTable;

use crate::bugs::{Bug, planted};
use crate::partition::context::{Context, Pending, Unwritten};
use crate::partition::table::{Error, Table};
use crate::partition::txn::command::{Decision, Id, MADE_UP_KEPT_MS, MAX_FINISHED};
use crate::partition::txn::deadlines::UNKNOWN_DIGEST;
use crate::partition::txn::outcome_batch::{self, BatchKey, FULL_BYTES, OUTCOMES};
use crate::partition::txn::record::FinishedRecord;

/// Time for which a batch takes outcomes. Its first outcome is kept this much longer than needed. This constant and
/// the next one are rules of the format: replicas of all releases must store the same records.
const COLLECTS_FOR_MS: u64 = 5000;
/// Maximum number of batches that one `Expire` entry removes.
const MAX_EXPIRED_BATCHES: usize = 32;

/// The keys of all batches, an index of their names, and the newest record.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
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
}

/// A batch that has an outcome of a name with this hash. A collision only costs a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Slot {
    hash: u32,
    batch: u32,
}

fn hash_of(name: &Name) -> u32 {
    crc32fast::hash(name.bytes())
}

/// Returns the hash for the table, which uses both its lowest and its highest bits.
fn spread(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl Outcomes {
    /// Returns the expiry time of the oldest batch.
    pub(super) fn next_expiry_ms(&self) -> Option<u64> {
        self.batches.front().map(|key| key.deadline_ms)
    }

    /// Returns the change that the state lacks, and counts it as written.
    pub(super) fn take_unwritten(&mut self) -> Option<Unwritten> {
        let key = self.batches.back().filter(|_| self.written < self.newest.len())?.encode();
        let new = Bytes::copy_from_slice(&self.newest);
        let written = std::mem::replace(&mut self.written, new.len());
        Some(Unwritten { key, old: (written > 0).then(|| new.slice(..written)), new })
    }

    /// Rebuilds the queue from its records.
    pub(super) fn load(table: Table<'_>) -> Result<Self, Error> {
        let (mut outcomes, mut damaged) = (Self::default(), None);
        table.visit_kind(OUTCOMES, &mut |key, record| {
            match (BatchKey::decode(key), outcome_batch::decode(Bytes::copy_from_slice(record))) {
                (Ok(key), Ok(attempts)) => {
                    outcomes.batches.push_back(key);
                    attempts.iter().for_each(|(id, _)| outcomes.add_to_index(&id.name));
                    (outcomes.newest, outcomes.written) = (record.into(), record.len());
                }
                (Err(source), _) | (_, Err(source)) => damaged = Some(source),
            }
            ControlFlow::Continue(())
        })?;
        damaged.map_or(Ok(outcomes), |source| Err(table.damaged(source)))
    }

    /// Stores the outcome of an attempt that has none yet.
    pub(super) fn push(&mut self, context: &mut Context<'_>, id: &Id, decision: Decision) -> Result<(), Error> {
        let kept_until_ms = context.clock_ms().saturating_add(MADE_UP_KEPT_MS);
        let last = self.batches.back().copied();
        if last.is_none_or(|last| last.deadline_ms < kept_until_ms) || self.newest.len() >= FULL_BYTES {
            while self.index.len() as u64 >= MAX_FINISHED {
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
        outcome_batch::append(&mut self.newest, id, decision);
        self.add_to_index(&id.name);
        context.delay_write();
        Ok(())
    }

    /// Returns the attempts of a transaction that are in batches. They have no digest, because a generated name is never reused.
    pub(super) fn attempts_at(&self, table: Table<'_>, name: &Name) -> Result<Vec<(Id, FinishedRecord)>, Error> {
        let mut found = Vec::new();
        for offset in self.offsets_of(name).into_iter().filter(|_| !planted(Bug::BatchedOutcomeIgnored)) {
            let (deadline_ms, digest) = (self.batches[offset].deadline_ms, UNKNOWN_DIGEST);
            for (id, decision) in self.read_batch(table, offset)?.into_iter().filter(|(id, _)| id.name == *name) {
                found.push((id, FinishedRecord { decision, digest, results: None, deadline_ms }));
            }
        }
        Ok(found)
    }

    /// Reads the batches that an expiry at this clock, or this number of new outcomes, will remove or replace.
    pub(super) fn rehearse(&self, table: Table<'_>, added: usize, clock_ms: Option<u64>) -> Result<(), Error> {
        let evicted = if (self.index.len() + added) as u64 >= MAX_FINISHED { 2 * added } else { 0 };
        let oldest = self.batches.iter().take(MAX_EXPIRED_BATCHES).enumerate();
        let removed =
            oldest.take_while(|(at, key)| *at < evicted || Some(key.deadline_ms) <= clock_ms).map(|(_, key)| key);
        let replaced = self.batches.back().filter(|_| added > 0 && self.written > 0);
        let mut keys = removed.chain(replaced).map(|key| key.encode());
        let read = keys.try_for_each(|key| table.get(&key).map(drop));
        keys.for_each(|key| table.read_ahead(&key));
        Ok(read?)
    }

    fn read_batch(&self, table: Table<'_>, offset: usize) -> Result<Vec<(Id, Decision)>, Error> {
        let record = match offset + 1 == self.batches.len() {
            true => Bytes::copy_from_slice(&self.newest),
            // A missing record is reported as a truncated one.
            false => table.get(&self.batches[offset].encode())?.unwrap_or_default(),
        };
        outcome_batch::decode(record).map_err(|source| table.damaged(source))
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
        for (id, _) in self.read_batch(context.table(), 0)? {
            self.remove_from_index(&id.name);
        }
        let key = self.batches.pop_front().expect("the batch was just read");
        self.first = self.first.wrapping_add(1);
        if !self.batches.is_empty() || self.written > 0 {
            context.delete(key.encode());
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
            for (id, _) in self.read_batch(table, offset)? {
                assert!(self.offsets_of(&id.name).contains(&offset), "each outcome is in the index");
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
    fn add_to_index(&mut self, name: &Name) {
        let slot = Slot { hash: hash_of(name), batch: self.number_at(self.batches.len() - 1) };
        self.index.insert_unique(spread(slot.hash), slot, |slot| spread(slot.hash));
    }

    /// Removes an outcome of the oldest batch from the index.
    fn remove_from_index(&mut self, name: &Name) {
        let slot = Slot { hash: hash_of(name), batch: self.first };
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

    /// Returns the offsets of the batches that may have this name, in rising order.
    fn offsets_of(&self, name: &Name) -> Vec<usize> {
        let hash = hash_of(name);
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

    #[test]
    fn a_full_queue_evicts_its_oldest_batch_and_an_empty_one_has_no_memory() {
        let mut fixture = Fixture::new();
        let mut outcomes = Outcomes { first: u32::MAX - 10, ..Outcomes::default() };
        let name = |number: u64| Name::made_up(number.into());
        for number in 0..MAX_FINISHED + 1000 {
            let id = Id { name: name(number), coordinator: 1, attempt: 0 };
            outcomes.push(&mut fixture.at(0), &id, Decision::Then).unwrap();
        }
        outcomes.check(fixture.table(), fixture.pending()).unwrap();
        assert!(outcomes.index.len().abs_diff(MAX_FINISHED as usize) < 40);
        let found = [0, 960, 1040, MAX_FINISHED + 999]
            .map(|at| outcomes.attempts_at(fixture.table(), &name(at)).unwrap().len());
        assert_eq!(found, [0, 0, 1, 1]);

        let clock_ms = MADE_UP_KEPT_MS + COLLECTS_FOR_MS;
        while outcomes.batches.len() > 100 {
            outcomes.expire(&mut fixture.at(clock_ms)).unwrap();
        }
        assert!(outcomes.index.capacity() < 20_000);
        (0..4).for_each(|_| outcomes.expire(&mut fixture.at(clock_ms)).unwrap());
        assert_eq!((outcomes.next_expiry_ms(), outcomes.index.capacity()), (None, 0));
        outcomes.check(fixture.table(), fixture.pending()).unwrap();
    }
}
