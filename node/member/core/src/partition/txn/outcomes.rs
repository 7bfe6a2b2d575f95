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

use std::ops::ControlFlow;

use annulus_types::txn::Name;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::partition::machine::{Error, Partition};
use crate::partition::txn::command::{Decision, Id, MADE_UP_KEPT_MS, MAX_FINISHED};
use crate::partition::txn::deadlines::UNKNOWN_DIGEST;
use crate::partition::txn::outcome_batch::{self, BatchKey, FULL_BYTES, OUTCOMES};
use crate::partition::txn::outcome_index::{Outcomes, Unwritten};
use crate::partition::txn::record::FinishedRecord;
use crate::state::State;

/// Time for which a batch takes outcomes. Its first outcome is kept this much longer than needed. This constant and
/// the next one are rules of the format: replicas of all releases must store the same records.
const COLLECTS_FOR_MS: u64 = 5000;
/// Maximum number of batches that one `Expire` entry removes.
const MAX_EXPIRED_BATCHES: usize = 32;

impl Partition {
    /// Stores the outcome of an attempt that has none yet.
    pub(super) fn push_outcome(&mut self, state: &mut dyn State, id: &Id, decision: Decision) -> Result<(), Error> {
        let kept_until_ms = self.meta.clock_ms.saturating_add(MADE_UP_KEPT_MS);
        let last = self.outcomes.batches.back().copied();
        if last.is_none_or(|last| last.deadline_ms < kept_until_ms) || self.outcomes.newest.len() >= FULL_BYTES {
            while self.outcomes.index.len() as u64 >= MAX_FINISHED {
                self.remove_oldest_batch(state)?;
            }
            match self.outcomes.take_unwritten() {
                Some(Unwritten { key, old: None, new }) => state.insert(self.table, key, new),
                Some(Unwritten { key, old: Some(_), new }) => state.put(self.table, key, new),
                None => {}
            }
            let deadline_ms = kept_until_ms.saturating_add(COLLECTS_FOR_MS);
            let sequence = last.filter(|last| last.deadline_ms == deadline_ms).map_or(0, |last| last.sequence + 1);
            self.outcomes.batches.push_back(BatchKey { deadline_ms, sequence });
            self.outcomes.newest.clear();
            self.outcomes.written = 0;
            self.next_expiry_ms = self.next_expiry_ms.min(deadline_ms);
        }
        outcome_batch::append(&mut self.outcomes.newest, id, decision);
        self.outcomes.add_to_index(&id.name);
        self.has_unwritten = true;
        Ok(())
    }

    /// Returns the attempts of a transaction that are in batches. They have no digest, because a generated name is never reused.
    pub(super) fn outcomes_of(&self, state: &dyn State, name: &Name) -> Result<Vec<(Id, FinishedRecord)>, Error> {
        let mut found = Vec::new();
        for offset in self.outcomes.offsets_of(name).into_iter().filter(|_| !planted(Bug::BatchedOutcomeIgnored)) {
            let (deadline_ms, digest) = (self.outcomes.batches[offset].deadline_ms, UNKNOWN_DIGEST);
            for (id, decision) in self.read_batch(state, offset)?.into_iter().filter(|(id, _)| id.name == *name) {
                found.push((id, FinishedRecord { decision, digest, results: None, deadline_ms }));
            }
        }
        Ok(found)
    }

    fn read_batch(&self, state: &dyn State, offset: usize) -> Result<Vec<(Id, Decision)>, Error> {
        let record = match offset + 1 == self.outcomes.batches.len() {
            true => Bytes::copy_from_slice(&self.outcomes.newest),
            // A missing record is reported as a truncated one.
            false => state.get(self.table, &self.outcomes.batches[offset].encode())?.unwrap_or_default(),
        };
        outcome_batch::decode(record).map_err(|source| self.damaged(source))
    }

    /// Removes the next batches that have expired.
    pub(in crate::partition) fn expire_outcomes(&mut self, state: &mut dyn State) -> Result<(), Error> {
        let is_due = |key: &&BatchKey| key.deadline_ms <= self.meta.clock_ms;
        for _ in 0..self.outcomes.batches.iter().take(MAX_EXPIRED_BATCHES).take_while(is_due).count() {
            self.remove_oldest_batch(state)?;
        }
        self.outcomes.shrink();
        Ok(())
    }

    fn remove_oldest_batch(&mut self, state: &mut dyn State) -> Result<(), Error> {
        for (id, _) in self.read_batch(state, 0)? {
            self.outcomes.remove_from_index(&id.name);
        }
        let key = self.outcomes.batches.pop_front().expect("the batch was just read");
        self.outcomes.first = self.outcomes.first.wrapping_add(1);
        if !self.outcomes.batches.is_empty() || self.outcomes.written > 0 {
            state.delete(self.table, key.encode());
        }
        if self.outcomes.batches.is_empty() {
            self.outcomes = Outcomes::default();
        }
        Ok(())
    }

    /// Rebuilds the queue from its records.
    pub(in crate::partition) fn load_outcomes(&self, state: &dyn State) -> Result<Outcomes, Error> {
        let (mut outcomes, mut damaged) = (Outcomes::default(), None);
        state.range(self.table, &[OUTCOMES], Some(&[OUTCOMES + 1]), &mut |key, record| {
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
        damaged.map_or(Ok(outcomes), |source| Err(self.damaged(source)))
    }

    /// Panics if the queue in memory differs from its records.
    pub(in crate::partition) fn check_outcomes(&self, state: &dyn State) -> Result<(), Error> {
        let (stored, Outcomes { batches, index, newest, written, .. }) = (self.load_outcomes(state)?, &self.outcomes);
        let stored_count = batches.len().saturating_sub(usize::from(*written == 0));
        assert!(stored.batches.iter().eq(batches.iter().take(stored_count)), "the state has all older batches");
        assert!(*written == 0 || stored.newest == newest[..*written], "the state has a prefix of the newest batch");
        assert!(*written == newest.len() || self.has_unwritten, "the newest batch will be written back");
        assert!(batches.iter().all(|key| self.next_expiry_ms <= key.deadline_ms), "no batch expires unnoticed");
        let mut count = 0;
        for offset in 0..batches.len() {
            for (id, _) in self.read_batch(state, offset)? {
                assert!(self.outcomes.offsets_of(&id.name).contains(&offset), "each outcome is in the index");
                count += 1;
            }
        }
        assert_eq!(count, index.len(), "the index has no other outcomes");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::GroupId;
    use crate::state::{MemoryState, TableId};

    #[test]
    fn a_full_queue_evicts_its_oldest_batch_and_an_empty_one_has_no_memory() {
        let mut state = MemoryState::default();
        let mut partition = Partition::load(&state, TableId { group: GroupId(1), generation: 1 }).unwrap();
        partition.outcomes.first = u32::MAX - 10;
        let name = |number: u64| Name::made_up(number.into());
        for number in 0..MAX_FINISHED + 1000 {
            let id = Id { name: name(number), coordinator: 1, attempt: 0 };
            partition.push_outcome(&mut state, &id, Decision::Then).unwrap();
        }
        partition.check_outcomes(&state).unwrap();
        assert!(partition.outcomes.index.len().abs_diff(MAX_FINISHED as usize) < 40);
        let found =
            [0, 960, 1040, MAX_FINISHED + 999].map(|at| partition.outcomes_of(&state, &name(at)).unwrap().len());
        assert_eq!(found, [0, 0, 1, 1]);

        partition.meta.clock_ms = MADE_UP_KEPT_MS + COLLECTS_FOR_MS;
        while partition.outcomes.batches.len() > 100 {
            partition.expire_outcomes(&mut state).unwrap();
        }
        assert!(partition.outcomes.index.capacity() < 20_000);
        (0..4).for_each(|_| partition.expire_outcomes(&mut state).unwrap());
        assert_eq!((partition.outcomes.next_expiry_ms(), partition.outcomes.index.capacity()), (None, 0));
        partition.check_outcomes(&state).unwrap();
    }
}
