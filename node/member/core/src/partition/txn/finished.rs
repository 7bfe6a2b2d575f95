//! Outcomes of finished attempts. They are kept for a while to serve retries, and to stop late messages from restarting
//! an attempt.
//!
//! ```text
//! a client's name:   FINISHED_TXN, name, attempt ─▶ outcome                FINISHED_TXN_EXPIRY, deadline, that key ─▶ (empty)
//! a generated name:  TXN_OUTCOMES, deadline, sequence ─▶ outcomes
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

use crate::bugs::{Bug, planted};
use crate::codec::encodings;
use crate::partition::context::{Context, Pending, Unwritten};
use crate::partition::entry::Rules;
use crate::partition::outcomes::{Outcomes, Queued};
use crate::partition::record::{
    FINISHED_TXN, FINISHED_TXN_EXPIRY, TXN_OUTCOMES, expiry_key, split_expiry_key, split_txn_key, txn_key, txn_prefix,
};
use crate::partition::table::{Error, Table};
use crate::partition::txn::command::{Decision, Finished, Id, MADE_UP_KEPT_MS, MAX_FINISHED};
use crate::partition::txn::deadlines::{Deadlines, UNKNOWN_DIGEST, hash, kept_ms};
use crate::partition::txn::record::FinishedRecord;

pub(super) fn finished(id: Id, record: FinishedRecord) -> Finished {
    Finished { id, decision: record.decision, results: record.results, participants: Vec::new() }
}

/// An outcome in a batch. It has no digest, because a generated name is never reused.
#[derive(Debug)]
struct Batched {
    id: Id,
    decision: Decision,
}

encodings! {
    struct Batched { id: Id, decision: Decision }
}

impl Queued for Batched {
    const KIND: u8 = TXN_OUTCOMES;
    const KEPT_MS: u64 = MADE_UP_KEPT_MS;
    const MAX_COUNT: u64 = MAX_FINISHED;

    fn hash(&self) -> u32 {
        hash(&self.id.name)
    }
}

/// The finished attempts of a partition.
#[derive(Debug)]
pub(super) struct FinishedAttempts {
    /// Number of attempts that have their own records.
    count: u64,
    /// Index of those among them that have generated names.
    deadlines: Deadlines,
    /// Expiry key of the last attempt that was evicted, or empty.
    eviction_cursor: Bytes,
    outcomes: Outcomes<Batched>,
}

impl FinishedAttempts {
    pub(super) fn load(table: Table<'_>, count: u64) -> Result<Self, Error> {
        let (deadlines, _) = load_deadlines(table)?;
        Ok(Self { count, deadlines, eviction_cursor: Bytes::new(), outcomes: Outcomes::load(table)? })
    }

    /// Returns a copy for a rehearsal. The indexes are too large for that, so this function does the reads that depend on them.
    /// Only an entry that can remove expired outcomes passes its `clock_ms`.
    pub(super) fn copy(&self, table: Table<'_>, names: &[&Name], clock_ms: Option<u64>) -> Result<Self, Error> {
        names.iter().filter(|name| name.is_made_up()).try_for_each(|name| self.attempts_at(table, name).map(drop))?;
        self.outcomes.rehearse(table, names.len(), clock_ms)?;
        let (deadlines, outcomes) = Default::default();
        Ok(Self { count: self.count, deadlines, eviction_cursor: self.eviction_cursor.clone(), outcomes })
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Stores the outcome of an attempt that has none yet, and schedules its expiry.
    pub(super) fn add(&mut self, context: &mut Context<'_>, id: &Id, record: FinishedRecord) -> Result<(), Error> {
        let needs_record = !id.name.is_made_up() || record.digest == UNKNOWN_DIGEST || record.results.is_some();
        if context.rules() >= Rules::Third && !needs_record {
            return self.outcomes.push(context, &Batched { id: id.clone(), decision: record.decision });
        }
        if self.count >= MAX_FINISHED {
            self.forget_oldest(context)?;
        }
        let deadline_ms = context.clock_ms().saturating_add(kept_ms(&id.name, &record.digest));
        let key = txn_key(FINISHED_TXN, id);
        let expiry = expiry_key(FINISHED_TXN_EXPIRY, deadline_ms, &key);
        // A generated name has a shorter retention, so it can sort before the eviction cursor.
        if expiry < self.eviction_cursor {
            self.eviction_cursor.clone_from(&expiry);
        }
        let record = FinishedRecord { deadline_ms, ..record }.encode();
        if id.name.is_made_up() {
            self.deadlines.add(&id.name, deadline_ms);
            context.insert(expiry, record);
        } else {
            context.insert(expiry, Bytes::new());
            context.insert(key, record);
        }
        self.count += 1;
        context.schedule_expiry(deadline_ms);
        Ok(())
    }

    /// Records an unknown attempt as aborted, so that a late prepare is rejected.
    pub(super) fn refuse(&mut self, context: &mut Context<'_>, id: &Id) -> Result<(), Error> {
        let mark = FinishedRecord { decision: Decision::Abort, digest: UNKNOWN_DIGEST, results: None, deadline_ms: 0 };
        self.add(context, id, mark)
    }

    /// Returns the record of a finished attempt.
    pub(super) fn get(&self, table: Table<'_>, id: &Id) -> Result<Option<FinishedRecord>, Error> {
        let key = || txn_key(FINISHED_TXN, id);
        let mut record = None;
        if id.name.is_made_up() {
            if let Some((_, found)) = self.batched_at(table, &id.name)?.into_iter().find(|(other, _)| other == id) {
                return Ok(Some(found));
            }
            for deadline_ms in self.deadlines.of(&id.name) {
                record = record.or(table.get(&expiry_key(FINISHED_TXN_EXPIRY, deadline_ms, &key()))?);
            }
        } else {
            record = table.get(&key())?;
        }
        record.map(FinishedRecord::decode).transpose().map_err(|source| table.damaged(source))
    }

    /// All finished attempts at a transaction.
    pub(super) fn attempts_at(&self, table: Table<'_>, name: &Name) -> Result<Vec<(Id, FinishedRecord)>, Error> {
        let prefix = txn_prefix(FINISHED_TXN, name);
        if !name.is_made_up() {
            return finished_under(table, &prefix, |key| Some(Bytes::copy_from_slice(key)));
        }
        let mut found = self.batched_at(table, name)?;
        for deadline_ms in self.deadlines.of(name) {
            let prefix = expiry_key(FINISHED_TXN_EXPIRY, deadline_ms, &prefix);
            found.extend(finished_under(table, &prefix, |key| split_expiry_key(key).map(|(_, key)| key))?);
        }
        found.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(found)
    }

    /// Returns the attempts of a transaction that are in batches.
    fn batched_at(&self, table: Table<'_>, name: &Name) -> Result<Vec<(Id, FinishedRecord)>, Error> {
        let mut found = Vec::new();
        for (Batched { id, decision }, deadline_ms) in self.outcomes.find(table, hash(name))? {
            if id.name == *name && !planted(Bug::BatchedOutcomeIgnored) {
                found.push((id, FinishedRecord { decision, digest: UNKNOWN_DIGEST, results: None, deadline_ms }));
            }
        }
        Ok(found)
    }

    /// Removes a finished attempt whose expiry record was deleted.
    pub(super) fn forget(&mut self, context: &mut Context<'_>, deadline_ms: u64, key: Bytes) -> Result<(), Error> {
        let Id { name, .. } = split_txn_key(&key).map_err(|source| context.table().damaged(source))?;
        if name.is_made_up() {
            self.deadlines.remove(&name, deadline_ms);
        } else {
            context.delete(key);
        }
        self.count -= 1;
        Ok(())
    }

    /// Evicts the record that would expire next. Skips attempts that were aborted before their prepare arrived.
    fn forget_oldest(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        // Resume at the cursor, after the deleted and skipped records.
        let mut from = std::mem::take(&mut self.eviction_cursor);
        if from.is_empty() {
            from = Bytes::from_static(&[FINISHED_TXN_EXPIRY]);
        }
        loop {
            let mut next = None;
            context.table().range(&from, Some(&[FINISHED_TXN_EXPIRY + 1]), &mut |key, record| {
                next = Some((Bytes::copy_from_slice(key), Bytes::copy_from_slice(record)));
                ControlFlow::Break(())
            })?;
            let Some((expiry, record)) = next else { return Ok(()) };
            let Some((deadline_ms, key)) = split_expiry_key(&expiry) else { return Ok(()) };
            self.eviction_cursor.clone_from(&expiry);
            let record = if record.is_empty() { context.table().get(&key)?.unwrap_or_default() } else { record };
            let record = FinishedRecord::decode(record).map_err(|source| context.table().damaged(source))?;
            if record.digest != UNKNOWN_DIGEST {
                context.delete(expiry);
                return self.forget(context, deadline_ms, key);
            }
            from = [&expiry[..], &[0]].concat().into();
        }
    }

    pub(super) fn expire_batches(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        self.outcomes.expire(context)
    }

    pub(super) fn next_batch_expiry_ms(&self) -> Option<u64> {
        self.outcomes.next_expiry_ms()
    }

    pub(super) fn take_unwritten(&mut self) -> Option<Unwritten> {
        self.outcomes.take_unwritten()
    }

    /// Panics if the count or an index differs from the records.
    pub(super) fn check(&self, table: Table<'_>, pending: &Pending) -> Result<(), Error> {
        let (deadlines, count) = load_deadlines(table)?;
        assert_eq!(count, self.count, "finished transactions are counted");
        assert!(deadlines == self.deadlines, "the index of generated names matches the records");
        self.outcomes.check(table, pending)
    }
}

/// Returns the finished attempts under `prefix`. `id_key` extracts the attempt's key from a record key.
fn finished_under(
    table: Table<'_>,
    prefix: &[u8],
    id_key: impl Fn(&[u8]) -> Option<Bytes>,
) -> Result<Vec<(Id, FinishedRecord)>, Error> {
    let (mut found, mut damaged) = (Vec::new(), None);
    table.range(prefix, Some(&[prefix[0] + 1]), &mut |key, record| {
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
    damaged.map_or(Ok(found), |source| Err(table.damaged(source)))
}

/// Rebuilds the index of generated names, and counts the finished transactions.
fn load_deadlines(table: Table<'_>) -> Result<(Deadlines, u64), Error> {
    let (mut deadlines, mut count, mut damaged) = (Deadlines::default(), 0, None);
    table.visit_kind(FINISHED_TXN_EXPIRY, &mut |key, _| {
        count += 1;
        match split_expiry_key(key).map(|(deadline_ms, key)| (deadline_ms, split_txn_key(&key))) {
            Some((deadline_ms, Ok(id))) if id.name.is_made_up() => deadlines.add(&id.name, deadline_ms),
            Some((_, Err(source))) => damaged = Some(source),
            _ => {}
        }
        ControlFlow::Continue(())
    })?;
    damaged.map_or(Ok((deadlines, count)), |source| Err(table.damaged(source)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::context::fixture::Fixture;

    fn record(digest: [u8; 32]) -> FinishedRecord {
        FinishedRecord { decision: Decision::Abort, digest, results: None, deadline_ms: 0 }
    }

    #[test]
    fn eviction_skips_attempts_aborted_before_their_prepare() {
        let mut fixture = Fixture::new();
        let mut attempts = FinishedAttempts::load(fixture.table(), 0).unwrap();
        let id = |name: Name| Id { name, coordinator: 1, attempt: 0 };
        let made_up = |chance: u64| id(Name::made_up(chance.into()));
        let named = |number: u64| id(Name::new(format!("t{number}").into()).unwrap());
        attempts.add(&mut fixture.at(0), &made_up(0), record(UNKNOWN_DIGEST)).unwrap();
        attempts.add(&mut fixture.at(0), &named(0), record(UNKNOWN_DIGEST)).unwrap();
        attempts.add(&mut fixture.at(0), &named(1), record([1; 32])).unwrap();
        for number in 3..MAX_FINISHED {
            attempts.add(&mut fixture.at(number), &named(number), record([1; 32])).unwrap();
        }
        let known = |attempts: &FinishedAttempts, fixture: &Fixture, id: Id| {
            attempts.get(fixture.table(), &id).unwrap().is_some()
        };
        assert!(known(&attempts, &fixture, named(1)));
        attempts.add(&mut fixture.at(MAX_FINISHED - 1), &made_up(1), record([1; 32])).unwrap();
        assert_eq!(attempts.count, MAX_FINISHED);
        assert!(!known(&attempts, &fixture, named(1)), "the record that expires next is evicted");
        attempts.add(&mut fixture.at(MAX_FINISHED - 1), &made_up(2), record([1; 32])).unwrap();
        assert!(!known(&attempts, &fixture, made_up(1)), "a generated name expires sooner");
        assert!(known(&attempts, &fixture, named(3)));
        for refused in [made_up(0), named(0)] {
            assert!(known(&attempts, &fixture, refused), "its prepare may still be in flight");
        }
        attempts.check(fixture.table(), fixture.pending()).unwrap();
    }
}
