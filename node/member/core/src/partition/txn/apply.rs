//! Applies prepares, probes and single-partition transactions, and looks up holds.

use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_types::key::Key;
use annulus_types::txn::Name;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::codec::Writer;
use crate::partition::command::{Item, PreparedKey, Write};
use crate::partition::fence::FenceCheck;
use crate::partition::machine::{Error, Partition};
use crate::partition::moment::Attempt;
use crate::partition::record::{OPEN_TXN, split_txn_key, txn_key};
use crate::partition::txn::codec::write_dones;
use crate::partition::txn::command::{
    Action, Alone, Applied, Check, Command, Condition, Decision, Done, FailedConditions, Finished, Id, Known,
    MAX_KEPT_RESULTS_BYTES, MAX_OPEN, MAX_READ_BYTES, Outcome, Part, Pointer, Prepare, Prepared, Resource, View,
};
use crate::partition::txn::deadlines::{UNKNOWN_DIGEST, kept_ms};
use crate::partition::txn::finished::finished;
use crate::partition::txn::holds::{Blocker, Open, resources};
use crate::partition::txn::record::{FinishedRecord, OpenRecord, State as Stage};
use crate::state::State;

impl Partition {
    /// Applies a command at `index`.
    pub(in crate::partition) fn txn(
        &mut self,
        state: &mut dyn State,
        index: u64,
        command: Command,
    ) -> Result<Applied, Error> {
        let (mut released, mut written) = (Vec::new(), Vec::new());
        let outcome = match command {
            Command::Alone(alone) => self.alone(state, index, alone, &mut written)?,
            Command::Prepare(prepare) => {
                let id = prepare.id.clone();
                let outcome = self.prepare(state, index, prepare, &mut released)?;
                if matches!(outcome, Outcome::Prepared(_)) {
                    written.extend(self.written_by(&id));
                }
                outcome
            }
            Command::Probe(id) => {
                self.probed_until = index;
                self.probe(state, id)?
            }
            Command::Finish(steps) => return self.finish_all(state, steps),
        };
        Ok(Applied { outcome, released, written })
    }

    fn alone(
        &mut self,
        state: &mut dyn State,
        index: u64,
        alone: Alone,
        written: &mut Vec<PreparedKey>,
    ) -> Result<Outcome, Error> {
        let is_fast = alone.fails_fast();
        let Alone { id, digest, part } = alone;
        if let Some(outcome) = self.known_attempt(state, &id, &digest)? {
            return Ok(outcome);
        }
        if let Some(Blocker { by, .. }) = self.blocks_part(&part, 0) {
            return Ok(Outcome::Blocked { by, waits: true });
        }
        if let Some(refused) = self.refused_by_fence(state, &part)? {
            return Ok(refused);
        }
        let failed = self.failed_conditions(state, &part)?;
        let decision = if failed.is_empty() { Decision::Then } else { Decision::Otherwise };
        let actions = part.branch(decision);
        if decision == Decision::Otherwise && is_fast {
            return Ok(Outcome::Done { decision, results: Vec::new(), failed });
        }
        let results = match self.results_of(state, index, actions)? {
            Ok(results) => results,
            Err(refused) => return Ok(refused),
        };
        self.do_actions(state, index, actions)?;
        let writes = || actions.iter().filter(|action| action.is_write());
        if writes().count() > 1 {
            written.extend(writes().map(|action| PreparedKey { key: action.key().bytes().clone(), is_local: true }));
        }
        let kept = if id.name.is_made_up() { None } else { kept(&results) };
        self.finish(state, &id, FinishedRecord { decision, digest, results: kept, deadline_ms: 0 })?;
        Ok(Outcome::Done { decision, results, failed })
    }

    /// Keys that an open transaction writes.
    fn written_by(&self, id: &Id) -> impl Iterator<Item = PreparedKey> {
        let resources = self.holds.get(id).into_iter().flat_map(|open| &open.resources);
        resources.filter_map(|(resource, exclusively)| match resource {
            Resource::Key(key) if *exclusively => Some(PreparedKey { key: key.clone(), is_local: false }),
            _ => None,
        })
    }

    fn prepare(
        &mut self,
        state: &mut dyn State,
        index: u64,
        prepare: Prepare,
        released: &mut Vec<Resource>,
    ) -> Result<Outcome, Error> {
        if let Some(outcome) = self.prepared_before(state, &prepare)? {
            return Ok(outcome);
        }
        let is_fast = prepare.fails_fast();
        let Prepare { id, priority, digest, anchor, participants, without_else, is_patient, part } = prepare;
        if let Some(outcome) = self.known_attempt(state, &id, &digest)? {
            return Ok(outcome);
        }
        if self.holds.len() >= MAX_OPEN {
            return Ok(Outcome::TooManyOpen);
        }
        self.abort_earlier_attempts(state, &id, released)?;
        if let Some(Blocker { by, waits, .. }) = self.blocks_part(&part, priority) {
            return Ok(Outcome::Blocked { by, waits: waits || is_patient });
        }
        if let Some(refused) = self.refused_by_fence(state, &part)? {
            return Ok(refused);
        }
        let failed = self.failed_conditions(state, &part)?;
        let holds = failed.is_empty();
        if !holds && is_fast {
            return Ok(Outcome::ConditionFailed(failed));
        }
        // Neither decision will change this partition, so the attempt needs no holds.
        let part = if holds || !without_else { part } else { Part::default() };
        let (then, otherwise) =
            match (self.results_of(state, index, &part.then)?, self.results_of(state, index, &part.otherwise)?) {
                (Ok(then), Ok(otherwise)) => (then, otherwise),
                (Err(refused), _) | (_, Err(refused)) => return Ok(refused),
            };
        let since_ms = self.meta.clock_ms;
        let stage = Stage::Prepared { index, holds, part };
        let record =
            OpenRecord { priority, digest, anchor, participants: participants.clone(), since_ms, state: stage };
        self.add_open(state, id, record);
        Ok(Outcome::Prepared(Prepared { holds, failed, then, otherwise, participants }))
    }

    /// Opens an attempt that is not open.
    pub(super) fn add_open(&mut self, state: &mut dyn State, id: Id, record: OpenRecord) {
        let is_unwritten = self.holds.may_delay(&record);
        if !is_unwritten {
            state.insert(self.table, txn_key(OPEN_TXN, &id), record.encode());
        }
        self.has_unwritten |= is_unwritten;
        self.holds.insert(id, Open { is_unwritten, ..Open::new(record) });
    }

    /// Removes an open attempt with its record, and adds its holds to `released`.
    pub(super) fn remove_open(&mut self, state: &mut dyn State, id: &Id, released: &mut Vec<Resource>) {
        let Some(open) = self.holds.remove(id) else { return };
        if !open.is_unwritten {
            state.delete(self.table, txn_key(OPEN_TXN, id));
        }
        released.extend(open.resources.into_iter().map(|(resource, _)| resource));
    }

    /// Aborts earlier attempts of the same coordinator. A coordinator retries only after the anchor has confirmed the
    /// abort, so a new attempt implies that decision.
    fn abort_earlier_attempts(
        &mut self,
        state: &mut dyn State,
        id: &Id,
        released: &mut Vec<Resource>,
    ) -> Result<(), Error> {
        let is_earlier = |(other, open): &(&Id, &Open)| {
            other.coordinator == id.coordinator && other.attempt < id.attempt && !open.is_decided
        };
        let earlier: Vec<Id> = self.holds.attempts_at(&id.name).filter(is_earlier).map(|(id, _)| id.clone()).collect();
        for earlier in earlier {
            self.resolve(state, &earlier, Decision::Abort, released)?;
        }
        Ok(())
    }

    /// Returns the response to a repeated prepare.
    fn prepared_before(&self, state: &dyn State, prepare: &Prepare) -> Result<Option<Outcome>, Error> {
        if self.holds.get(&prepare.id).is_none() {
            return Ok(None);
        }
        let record = self.read_open(state, &prepare.id)?;
        if record.digest != prepare.digest {
            return Ok(Some(Outcome::NameConflict));
        }
        self.attempt_state(state, &prepare.id, &record).map(Some)
    }

    /// Returns the current state of an open attempt.
    fn attempt_state(&self, state: &dyn State, id: &Id, record: &OpenRecord) -> Result<Outcome, Error> {
        let participants = record.participants.clone();
        Ok(match &record.state {
            Stage::Decided { decision, results } => {
                let (decision, results) = (*decision, results.clone());
                Outcome::Finished(Finished { id: id.clone(), decision, results, participants })
            }
            Stage::Prepared { index, holds, part } => {
                // The held keys have not changed since the prepare.
                let branches =
                    (self.results_of(state, *index, &part.then)?, self.results_of(state, *index, &part.otherwise)?);
                let (Ok(then), Ok(otherwise)) = branches else {
                    unreachable!("both branches were valid when they were prepared")
                };
                Outcome::Prepared(Prepared {
                    holds: *holds,
                    failed: FailedConditions::NONE,
                    then,
                    otherwise,
                    participants,
                })
            }
        })
    }

    /// Returns the state of an attempt. An unknown attempt is recorded as aborted, so that it can never prepare.
    fn probe(&mut self, state: &mut dyn State, id: Id) -> Result<Outcome, Error> {
        if self.holds.get(&id).is_some() {
            let record = self.read_open(state, &id)?;
            return self.attempt_state(state, &id, &record);
        }
        if let Some(record) = self.read_finished(state, &id)? {
            return Ok(Outcome::Finished(finished(id, record)));
        }
        let mark = FinishedRecord { decision: Decision::Abort, digest: UNKNOWN_DIGEST, results: None, deadline_ms: 0 };
        self.finish(state, &id, mark.clone())?;
        Ok(Outcome::Finished(finished(id, mark)))
    }

    /// Returns an outcome if the attempt must not start: it is finished, or another attempt of the transaction is
    /// committed or in progress.
    pub(crate) fn known_attempt(
        &self,
        state: &dyn State,
        id: &Id,
        digest: &[u8; 32],
    ) -> Result<Option<Outcome>, Error> {
        let attempts = if id.name.is_made_up() {
            // Only the coordinator that generated the name uses it.
            self.read_finished(state, id)?.map(|record| (id.clone(), record)).into_iter().collect()
        } else {
            self.finished_of(state, &id.name)?
        };
        let mut own = None;
        for (other, record) in attempts {
            let is_old = record.deadline_ms <= self.loaded_ms.saturating_add(kept_ms(&id.name, &record.digest));
            if planted(Bug::PreventedForgottenOnRestart) && is_old && record.decision == Decision::Abort {
                continue;
            }
            if record.digest != UNKNOWN_DIGEST && record.digest != *digest {
                return Ok(Some(Outcome::NameConflict));
            }
            if record.decision != Decision::Abort {
                return Ok(Some(Outcome::Finished(finished(other, record))));
            }
            if other == *id {
                own = Some(Outcome::Finished(finished(other, record)));
            }
        }
        for (other, open) in self.holds.attempts_at(&id.name).filter(|(other, _)| *other != id) {
            let record = self.read_open(state, other)?;
            if record.digest != *digest {
                return Ok(Some(Outcome::NameConflict));
            }
            if open.is_decided {
                // The attempt is committed, because an aborted one would no longer be open.
                return self.attempt_state(state, other, &record).map(Some);
            }
            let is_replaced = other.coordinator == id.coordinator && other.attempt < id.attempt;
            if own.is_none() && !is_replaced {
                own = Some(Outcome::UnderWay(Pointer { id: other.clone(), anchor: open.anchor }));
            }
        }
        Ok(own)
    }

    /// Returns the conditions of `part` that are certain to fail. Either the key is not held exclusively and does not
    /// match, or the holder is committed (according to `known`) and will leave a different version.
    pub fn certain_failures(
        &self,
        state: &dyn State,
        part: &Part,
        known: impl Fn(&Id) -> bool,
    ) -> Result<FailedConditions, Error> {
        let mut failed = FailedConditions::NONE;
        for (number, condition) in part.conditions.iter().enumerate() {
            let fails = match self.hides(&condition.key) {
                None => !self.condition_holds(state, condition)?,
                Some(by) => match condition.check {
                    Check::Version(version) if known(&by.id) => self
                        .pending_version(state, &by.id, &condition.key)?
                        .is_some_and(|pending| pending != Some(version)),
                    _ => false,
                },
            };
            if fails {
                failed.insert(number);
            }
        }
        Ok(failed)
    }

    /// Returns the version that `key` will have if the attempt commits with `then`. Returns `Some(None)` if it deletes
    /// the key. Returns `None` if it does not change the key, or if the decision may be that of a recovery: at the
    /// anchor, the coordinator's abort can still precede it.
    fn pending_version(&self, state: &dyn State, id: &Id, key: &Key) -> Result<Option<Option<u64>>, Error> {
        let record = self.read_open(state, id)?;
        let Stage::Prepared { index, part, .. } = &record.state else { return Ok(None) };
        if record.anchor.group() == self.table.group && *index <= self.probed_until {
            return Ok(None);
        }
        Ok(part.then.iter().find(|action| action.key() == key).and_then(|action| match action {
            Action::Put { .. } | Action::Update { .. } | Action::Increment { .. } => Some(Some(*index)),
            Action::Delete { .. } => Some(None),
            Action::Get { .. } => None,
        }))
    }

    /// Returns the version of the last prepare that is not decided, or 0.
    pub(in crate::partition) fn last_prepared(&self, state: &dyn State) -> Result<u64, Error> {
        Ok(self.open_attempts(state)?.iter().filter_map(|attempt| attempt.prepared).max().unwrap_or(0))
    }

    /// Whether this attempt is open or finished.
    pub fn knows_attempt(&self, state: &dyn State, id: &Id) -> Result<bool, Error> {
        Ok(self.holds.get(id).is_some() || self.read_finished(state, id)?.is_some())
    }

    fn condition_holds(&self, state: &dyn State, condition: &Condition) -> Result<bool, Error> {
        Ok(condition.check.holds_of(self.get(state, &condition.key)?.as_ref()))
    }

    fn refused_by_fence(&mut self, state: &mut dyn State, part: &Part) -> Result<Option<Outcome>, Error> {
        let Some(fence) = &part.fence else { return Ok(None) };
        Ok(match self.check_fence(state, fence)? {
            FenceCheck::Passed => None,
            FenceCheck::Stale(newest) => Some(Outcome::StaleFence { newest }),
            FenceCheck::Full => Some(Outcome::TooManyFences),
        })
    }

    fn failed_conditions(&self, state: &dyn State, part: &Part) -> Result<FailedConditions, Error> {
        let keys = part.conditions.iter().map(|condition| self.condition_holds(state, condition));
        let locks = part.locks.iter().map(|held| self.holds_lock(state, &held.lock, held.token));
        let mut failed = FailedConditions::NONE;
        for (number, holds) in keys.chain(locks).enumerate() {
            if !holds? {
                failed.insert(number);
            }
        }
        Ok(failed)
    }

    /// Predicts the outcome of a prepare at `index` before it is committed. Only for [`Bug::PrepareNotDurable`].
    pub fn prepared_too_early(
        &self,
        state: &dyn State,
        index: u64,
        prepare: &Prepare,
    ) -> Result<Option<Outcome>, Error> {
        let Prepare { id, digest, participants, part, .. } = prepare;
        let (then, otherwise) =
            (self.results_of(state, index, &part.then)?, self.results_of(state, index, &part.otherwise)?);
        let holds = self.failed_conditions(state, part)?.is_empty();
        let is_known = self.holds.get(id).is_some() || self.known_attempt(state, id, digest)?.is_some();
        let prepared = |(then, otherwise)| {
            let participants = participants.clone();
            Outcome::Prepared(Prepared { holds, failed: FailedConditions::NONE, then, otherwise, participants })
        };
        Ok(then.ok().zip(otherwise.ok()).filter(|_| !is_known && (holds || !prepare.fails_fast())).map(prepared))
    }

    /// Computes the results of `actions` at `index` without applying them, or the outcome that rejects them.
    fn results_of(
        &self,
        state: &dyn State,
        index: u64,
        actions: &[Action],
    ) -> Result<Result<Vec<Done>, Outcome>, Error> {
        let mut bytes = 0;
        let mut results = Vec::with_capacity(actions.len());
        for action in actions {
            results.push(match action {
                Action::Put { .. } | Action::Update { .. } => Done::Put(index),
                Action::Increment { key, by } => match incremented(self.get(state, key)?.as_ref(), *by) {
                    Some(number) => Done::Incremented { version: index, number },
                    None => return Ok(Err(Outcome::NotANumber)),
                },
                Action::Delete { key } => Done::Deleted(self.get(state, key)?.is_some()),
                Action::Get { key } => {
                    let item = self.get(state, key)?;
                    bytes += item.as_ref().map_or(0, |item| item.value.len());
                    Done::Got(item)
                }
            });
        }
        Ok(if bytes <= MAX_READ_BYTES { Ok(results) } else { Err(Outcome::ReadsTooMuch) })
    }

    /// The record of an attempt that is open.
    pub(super) fn read_open(&self, state: &dyn State, id: &Id) -> Result<Arc<OpenRecord>, Error> {
        if let Some(Open { record: Some(record), .. }) = self.holds.get(id) {
            return Ok(Arc::clone(record));
        }
        let record = state.get(self.table, &txn_key(OPEN_TXN, id))?.expect("an open attempt has a record");
        OpenRecord::decode(record).map(Arc::new).map_err(|source| self.damaged(source))
    }

    /// Returns all attempts of a transaction that this partition knows.
    pub fn known_of(&self, state: &dyn State, name: &Name, clock_ms: u64) -> Result<Vec<Known>, Error> {
        let mut known = Vec::new();
        for (id, _) in self.holds.attempts_at(name) {
            known.push(match self.attempt_state(state, id, &*self.read_open(state, id)?)? {
                Outcome::Finished(finished) => Known::Finished(finished),
                _ => Known::Open(self.view_of(state, id, clock_ms)?),
            });
        }
        for (id, record) in self.finished_of(state, name)? {
            known.push(Known::Finished(finished(id, record)));
        }
        Ok(known)
    }

    /// Returns up to `most` open transactions that were prepared or decided at least `older_than_ms` ago, oldest first.
    pub fn open_txns(
        &self,
        state: &dyn State,
        clock_ms: u64,
        older_than_ms: u64,
        most: usize,
    ) -> Result<Vec<View>, Error> {
        let old = self.holds.iter().filter(|(_, open)| clock_ms.saturating_sub(open.since_ms) >= older_than_ms);
        let mut ids: Vec<_> = old.map(|(id, open)| (open.since_ms, id)).collect();
        ids.sort_unstable();
        ids.truncate(most);
        ids.into_iter().map(|(_, id)| self.view_of(state, id, clock_ms)).collect()
    }

    /// Returns all open attempts, for the mark of a moment.
    pub(in crate::partition) fn open_attempts(&self, state: &dyn State) -> Result<Vec<Attempt>, Error> {
        let attempt = |(id, _): (&Id, &Open)| {
            let record = self.read_open(state, id)?;
            let prepared = match record.state {
                Stage::Prepared { index, .. } => Some(index),
                Stage::Decided { .. } => None,
            };
            let is_anchor = record.anchor.group() == self.table.group;
            let participants = if is_anchor { record.participants.clone() } else { Vec::new() };
            Ok(Attempt { id: id.clone(), prepared, participants })
        };
        self.holds.iter().map(attempt).collect()
    }

    /// Returns the open transactions that were prepared or decided at least `older_than_ms` ago.
    pub fn abandoned_txns(&self, clock_ms: u64, older_than_ms: u64) -> impl Iterator<Item = Pointer> {
        let is_old = move |since_ms: u64| clock_ms.saturating_sub(since_ms) >= older_than_ms;
        let old = self.holds.iter().filter(move |(_, open)| is_old(open.since_ms));
        old.map(|(id, open)| Pointer { id: id.clone(), anchor: open.anchor })
    }

    fn view_of(&self, state: &dyn State, id: &Id, clock_ms: u64) -> Result<View, Error> {
        let record = self.read_open(state, id)?;
        let is_shown = |(resource, _): &&(Resource, bool)| !matches!(resource, Resource::Fence(_));
        let keys = self.holds.get(id).map_or(0, |open| open.resources.iter().filter(is_shown).count());
        Ok(View {
            pointer: Pointer { id: id.clone(), anchor: record.anchor },
            participants: record.participants.clone(),
            decision: match &record.state {
                Stage::Decided { decision, .. } => Some(*decision),
                Stage::Prepared { .. } => None,
            },
            age_ms: clock_ms.saturating_sub(record.since_ms),
            keys: u32::try_from(keys).expect("a transaction has few keys"),
        })
    }

    /// Returns the transaction that blocks reads of `key`.
    pub fn hides(&self, key: &Key) -> Option<Pointer> {
        if self.holds.is_empty() || planted(Bug::ReadPastIntent) {
            return None;
        }
        self.holds.blocker(&Resource::Key(key.bytes().clone()), false)
    }

    /// Returns the transaction that blocks writes to `key`.
    pub fn holds_key(&self, key: &Key) -> Option<Pointer> {
        if self.holds.is_empty() {
            return None;
        }
        self.holds.blocker(&Resource::Key(key.bytes().clone()), true)
    }

    /// Returns the hold that blocks a write: its key, or the fence of a transaction with an older token.
    pub fn blocks_write(&self, write: &Write) -> Option<Resource> {
        if self.holds.is_empty() {
            return None;
        }
        let key = self.holds_key(&write.key).map(|_| Resource::Key(write.key.bytes().clone()));
        key.or_else(|| self.holds.older_writers(write.fence.as_ref()?).next().map(|(_, resource)| resource))
    }

    /// Returns the holds of an open attempt.
    pub fn resources_of(&self, id: &Id) -> impl Iterator<Item = &Resource> {
        self.holds.get(id).into_iter().flat_map(|open| &open.resources).map(|(resource, _)| resource)
    }

    /// Returns whether a transaction holds `resource` exclusively.
    pub fn holds_exclusively(&self, resource: &Resource) -> bool {
        self.holds.blocker(resource, false).is_some()
    }

    /// Returns the transaction that keeps this lock from being released.
    pub fn pins_lock(&self, name: &[u8]) -> Option<Pointer> {
        if self.holds.is_empty() {
            return None;
        }
        self.holds.blocker(&Resource::Lock(Bytes::copy_from_slice(name)), true)
    }

    /// Returns a key with this prefix whose reads are blocked.
    pub fn hides_any(&self, prefix: &[u8]) -> Option<Resource> {
        if planted(Bug::ReadPastIntent) {
            return None;
        }
        self.holds.hidden(prefix)
    }

    /// Returns the transaction that blocks a part with this priority.
    pub fn blocks_part(&self, part: &Part, priority: u64) -> Option<Blocker> {
        if self.holds.is_empty() {
            return None;
        }
        self.holds.blocker_of(part, &resources(part), priority)
    }

    /// Returns the number of open transactions.
    pub fn open_count(&self) -> usize {
        self.holds.len()
    }

    /// Rebuilds the holds from the records of the open transactions.
    pub(in crate::partition) fn load_holds(&self, state: &dyn State) -> Result<super::Holds, Error> {
        let (mut holds, mut damaged) = (super::Holds::default(), None);
        state.range(self.table, &[OPEN_TXN], Some(&[OPEN_TXN + 1]), &mut |key, record| {
            match (split_txn_key(key), OpenRecord::decode(Bytes::copy_from_slice(record))) {
                (Ok(id), Ok(record)) => holds.insert(id, Open::new(record)),
                (Err(source), _) | (_, Err(source)) => damaged = Some(source),
            }
            ControlFlow::Continue(())
        })?;
        damaged.map_or(Ok(holds), |source| Err(self.damaged(source)))
    }

    /// Panics if the in-memory indexes differ from the records.
    pub(in crate::partition) fn check_txns(&self, state: &dyn State) -> Result<(), Error> {
        let mut holds = self.load_holds(state)?;
        for (id, open) in self.holds.iter().filter(|(_, open)| open.is_unwritten) {
            assert!(self.has_unwritten && holds.get(id).is_none(), "an unwritten attempt has no older record");
            holds.insert(id.clone(), open.clone());
        }
        let is_consistent = holds == self.holds || planted(Bug::ResolveAppliedTwice);
        assert!(is_consistent, "the holds match the open transactions");
        let (deadlines, count) = self.load_deadlines(state)?;
        assert_eq!(count, self.meta.finished, "finished transactions are counted");
        assert!(deadlines == self.deadlines, "the index of generated names matches the records");
        for (id, _) in self.holds.iter() {
            let is_finished = self.read_finished(state, id)?.is_some() && !planted(Bug::PreventedForgottenOnRestart);
            assert!(!is_finished, "no attempt is both open and finished");
        }
        Ok(())
    }
}

/// Adds `by` to the number in `item`. Returns `None` if the value is not a number or the sum overflows 64 bits.
pub(super) fn incremented(item: Option<&Item>, by: i64) -> Option<i64> {
    let Some(item) = item else { return Some(by) };
    let text = std::str::from_utf8(&item.value).ok().filter(|text| !text.starts_with('+'))?;
    text.parse::<i64>().ok()?.checked_add(by)
}

/// Encodes results for storage, unless they are too large.
fn kept(results: &[Done]) -> Option<Bytes> {
    let mut writer = Writer::with_capacity(64);
    write_dones(&mut writer, results);
    (writer.len() <= MAX_KEPT_RESULTS_BYTES).then(|| writer.finish())
}
