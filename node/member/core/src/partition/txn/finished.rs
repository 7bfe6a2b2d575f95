//! Outcomes of finished attempts. They are kept for a while to serve retries, and to stop late messages from restarting
//! an attempt.
//!
//! ```text
//! a client's name:   FINISHED_TXN, name, attempt ─▶ outcome                FINISHED_TXN_EXPIRY, deadline, that key ─▶ (empty)
//! a generated name:  OUTCOMES, deadline, sequence ─▶ outcomes
//!   or:                                                                    FINISHED_TXN_EXPIRY, deadline, that key ─▶ outcome
//! ```
//!
//! Generated names are never listed and rarely looked up. From the third rules on, their outcomes share records: see
//! `outcomes`. Before that, and if it was aborted before its prepare arrived, such an attempt has a single record,
//! sorted by deadline. An in-memory index maps these names to deadlines.
//!
//! # Invariants
//!
//! An attempt that was aborted before its prepare arrived is never evicted early, because the prepare may still arrive.

use std::ops::ControlFlow;

use annulus_types::txn::Name;
use bytes::Bytes;

use crate::partition::entry::Rules;
use crate::partition::machine::{Error, Partition};
use crate::partition::record::{
    FINISHED_TXN, FINISHED_TXN_EXPIRY, expiry_key, split_expiry_key, split_txn_key, txn_key, txn_prefix,
};
use crate::partition::txn::command::{Finished, Id, MAX_FINISHED};
use crate::partition::txn::deadlines::{Deadlines, UNKNOWN_DIGEST, kept_ms};
use crate::partition::txn::record::FinishedRecord;
use crate::state::State;

pub(super) fn finished(id: Id, record: FinishedRecord) -> Finished {
    Finished { id, decision: record.decision, results: record.results, participants: Vec::new() }
}

impl Partition {
    /// Stores the outcome of an attempt that has none yet, and schedules its expiry.
    pub(super) fn finish(&mut self, state: &mut dyn State, id: &Id, record: FinishedRecord) -> Result<(), Error> {
        let needs_record = !id.name.is_made_up() || record.digest == UNKNOWN_DIGEST || record.results.is_some();
        if self.rules >= Rules::Third && !needs_record {
            return self.push_outcome(state, id, record.decision);
        }
        if self.meta.finished >= MAX_FINISHED {
            self.forget_oldest_finished(state)?;
        }
        let deadline_ms = self.meta.clock_ms.saturating_add(kept_ms(&id.name, &record.digest));
        let key = txn_key(FINISHED_TXN, id);
        let expiry = expiry_key(FINISHED_TXN_EXPIRY, deadline_ms, &key);
        // A generated name has a shorter retention, so it can sort before the eviction cursor.
        if expiry < self.oldest_finished {
            self.oldest_finished.clone_from(&expiry);
        }
        let record = FinishedRecord { deadline_ms, ..record }.encode();
        if id.name.is_made_up() {
            self.deadlines.add(&id.name, deadline_ms);
            state.insert(self.table, expiry, record);
        } else {
            state.insert(self.table, expiry, Bytes::new());
            state.insert(self.table, key, record);
        }
        self.meta.finished += 1;
        self.next_expiry_ms = self.next_expiry_ms.min(deadline_ms);
        Ok(())
    }

    /// Returns the record of a finished attempt.
    pub(super) fn read_finished(&self, state: &dyn State, id: &Id) -> Result<Option<FinishedRecord>, Error> {
        let key = || txn_key(FINISHED_TXN, id);
        let mut record = None;
        if id.name.is_made_up() {
            if let Some((_, found)) = self.outcomes_of(state, &id.name)?.into_iter().find(|(other, _)| other == id) {
                return Ok(Some(found));
            }
            for deadline_ms in self.deadlines.of(&id.name) {
                record = record.or(state.get(self.table, &expiry_key(FINISHED_TXN_EXPIRY, deadline_ms, &key()))?);
            }
        } else {
            record = state.get(self.table, &key())?;
        }
        record.map(FinishedRecord::decode).transpose().map_err(|source| self.damaged(source))
    }

    /// All finished attempts at a transaction.
    pub(super) fn finished_of(&self, state: &dyn State, name: &Name) -> Result<Vec<(Id, FinishedRecord)>, Error> {
        let prefix = txn_prefix(FINISHED_TXN, name);
        if !name.is_made_up() {
            return self.finished_under(state, &prefix, |key| Some(Bytes::copy_from_slice(key)));
        }
        let mut found = self.outcomes_of(state, name)?;
        for deadline_ms in self.deadlines.of(name) {
            let prefix = expiry_key(FINISHED_TXN_EXPIRY, deadline_ms, &prefix);
            found.extend(self.finished_under(state, &prefix, |key| split_expiry_key(key).map(|(_, key)| key))?);
        }
        found.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(found)
    }

    /// Returns the finished attempts under `prefix`. `id_key` extracts the attempt's key from a record key.
    fn finished_under(
        &self,
        state: &dyn State,
        prefix: &[u8],
        id_key: impl Fn(&[u8]) -> Option<Bytes>,
    ) -> Result<Vec<(Id, FinishedRecord)>, Error> {
        let (mut found, mut damaged) = (Vec::new(), None);
        state.range(self.table, prefix, Some(&[prefix[0] + 1]), &mut |key, record| {
            if !key.starts_with(prefix) {
                return ControlFlow::Break(());
            }
            let id = split_txn_key(&id_key(key).unwrap_or_default());
            match (id, FinishedRecord::decode(Bytes::copy_from_slice(record))) {
                (Ok(id), Ok(record)) => found.push((id, record)),
                (Err(source), _) | (_, Err(source)) => damaged = Some(source),
            }
            ControlFlow::Continue(())
        })?;
        damaged.map_or(Ok(found), |source| Err(self.damaged(source)))
    }

    /// Removes a finished attempt whose expiry record was deleted.
    pub(in crate::partition) fn forget_finished(
        &mut self,
        state: &mut dyn State,
        deadline_ms: u64,
        key: Bytes,
    ) -> Result<(), Error> {
        let Id { name, .. } = split_txn_key(&key).map_err(|source| self.damaged(source))?;
        if name.is_made_up() {
            self.deadlines.remove(&name, deadline_ms);
        } else {
            state.delete(self.table, key);
        }
        self.meta.finished -= 1;
        Ok(())
    }

    /// Evicts the record that would expire next. Skips attempts that were aborted before their prepare arrived.
    fn forget_oldest_finished(&mut self, state: &mut dyn State) -> Result<(), Error> {
        // Resume at the cursor, after the deleted and skipped records.
        let mut from = std::mem::take(&mut self.oldest_finished);
        if from.is_empty() {
            from = Bytes::from_static(&[FINISHED_TXN_EXPIRY]);
        }
        loop {
            let mut next = None;
            state.range(self.table, &from, Some(&[FINISHED_TXN_EXPIRY + 1]), &mut |key, record| {
                next = Some((Bytes::copy_from_slice(key), Bytes::copy_from_slice(record)));
                ControlFlow::Break(())
            })?;
            let Some((expiry, record)) = next else { return Ok(()) };
            let Some((deadline_ms, key)) = split_expiry_key(&expiry) else { return Ok(()) };
            self.oldest_finished.clone_from(&expiry);
            let record = if record.is_empty() { state.get(self.table, &key)?.unwrap_or_default() } else { record };
            let record = FinishedRecord::decode(record).map_err(|source| self.damaged(source))?;
            if record.digest != UNKNOWN_DIGEST {
                state.delete(self.table, expiry);
                return self.forget_finished(state, deadline_ms, key);
            }
            from = [&expiry[..], &[0]].concat().into();
        }
    }

    /// Rebuilds the index of generated names, and counts the finished transactions.
    pub(in crate::partition) fn load_deadlines(&self, state: &dyn State) -> Result<(Deadlines, u64), Error> {
        let (mut deadlines, mut count, mut damaged) = (Deadlines::default(), 0, None);
        state.range(self.table, &[FINISHED_TXN_EXPIRY], Some(&[FINISHED_TXN_EXPIRY + 1]), &mut |key, _| {
            count += 1;
            match split_expiry_key(key).map(|(deadline_ms, key)| (deadline_ms, split_txn_key(&key))) {
                Some((deadline_ms, Ok(id))) if id.name.is_made_up() => deadlines.add(&id.name, deadline_ms),
                Some((_, Err(source))) => damaged = Some(source),
                _ => {}
            }
            ControlFlow::Continue(())
        })?;
        damaged.map_or(Ok((deadlines, count)), |source| Err(self.damaged(source)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::GroupId;
    use crate::partition::txn::Decision;
    use crate::state::{MemoryState, TableId};

    const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };

    fn record(digest: [u8; 32]) -> FinishedRecord {
        FinishedRecord { decision: Decision::Abort, digest, results: None, deadline_ms: 0 }
    }

    #[test]
    fn eviction_skips_attempts_aborted_before_their_prepare() {
        let mut state = MemoryState::default();
        let mut partition = Partition::load(&state, TABLE).unwrap();
        let id = |name: Name| Id { name, coordinator: 1, attempt: 0 };
        let made_up = |chance: u64| id(Name::made_up(chance.into()));
        let named = |number: u64| id(Name::new(format!("t{number}").into()).unwrap());
        partition.finish(&mut state, &made_up(0), record(UNKNOWN_DIGEST)).unwrap();
        partition.finish(&mut state, &named(0), record(UNKNOWN_DIGEST)).unwrap();
        partition.finish(&mut state, &named(1), record([1; 32])).unwrap();
        for number in 3..MAX_FINISHED {
            partition.meta.clock_ms = number;
            partition.finish(&mut state, &named(number), record([1; 32])).unwrap();
        }
        let known =
            |partition: &Partition, state: &MemoryState, id: Id| partition.read_finished(state, &id).unwrap().is_some();
        assert!(known(&partition, &state, named(1)));
        partition.finish(&mut state, &made_up(1), record([1; 32])).unwrap();
        assert_eq!(partition.meta.finished, MAX_FINISHED);
        assert!(!known(&partition, &state, named(1)), "the record that expires next is evicted");
        partition.finish(&mut state, &made_up(2), record([1; 32])).unwrap();
        assert!(!known(&partition, &state, made_up(1)), "a generated name expires sooner");
        assert!(known(&partition, &state, named(3)));
        for refused in [made_up(0), named(0)] {
            assert!(known(&partition, &state, refused), "its prepare may still be in flight");
        }
        partition.check_txns(&state).unwrap();
    }
}
