//! Applies prepares, probes and single-partition transactions.

use annulus_types::txn::Name;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::codec::Writer;
use crate::partition::command::PreparedKey;
use crate::partition::context::{Context, Pending, Unwritten};
use crate::partition::fence::FenceCheck;
use crate::partition::fencing::Fences;
use crate::partition::keys::KeyEditor;
use crate::partition::record::Meta;
use crate::partition::table::{Error, Table};
use crate::partition::txn::actions::{do_actions, failed_conditions, results_of};
use crate::partition::txn::codec::write_dones;
use crate::partition::txn::command::{
    Alone, Applied, Command, Decision, Done, FailedConditions, Finished, Id, Known, MAX_KEPT_RESULTS_BYTES, MAX_OPEN,
    Outcome, Part, Pointer, Prepare, Prepared, Resource,
};
use crate::partition::txn::deadlines::{UNKNOWN_DIGEST, kept_ms};
use crate::partition::txn::finish::Finisher;
use crate::partition::txn::finished::{FinishedAttempts, finished};
use crate::partition::txn::holds::{Blocker, Holds};
use crate::partition::txn::open::OpenAttempts;
use crate::partition::txn::record::{FinishedRecord, OpenRecord, State as Stage};

/// The attempts of transactions that a partition knows. No attempt is both open and finished.
#[derive(Debug)]
pub(crate) struct Txns {
    open: OpenAttempts,
    finished: FinishedAttempts,
    /// The partition clock when the machine was loaded. Only for a planted bug.
    loaded_ms: u64,
}

impl Txns {
    pub(crate) fn load(table: Table<'_>, meta: &Meta) -> Result<Self, Error> {
        let open = OpenAttempts::load(table)?;
        Ok(Self { open, finished: FinishedAttempts::load(table, meta.finished)?, loaded_ms: meta.clock_ms })
    }

    /// Returns a copy for the rehearsal of a command that names these transactions. Without the holds of the others, the command gets
    /// at least as far as it will.
    pub(crate) fn copy_of(&self, table: Table<'_>, names: &[&Name]) -> Result<Self, Error> {
        Ok(Self { open: self.open.copy_of(names), finished: self.finished.copy(table, names, None)?, ..*self })
    }

    /// Returns a copy for the rehearsal of any other command, at this partition clock.
    pub(crate) fn copy_of_all(&self, table: Table<'_>, clock_ms: u64) -> Result<Self, Error> {
        Ok(Self { open: self.open.clone(), finished: self.finished.copy(table, &[], Some(clock_ms))?, ..*self })
    }

    pub(crate) fn open(&self) -> &OpenAttempts {
        &self.open
    }

    pub(crate) fn holds(&self) -> &Holds {
        self.open.holds()
    }

    /// Returns the number of finished attempts that have their own records.
    pub(crate) fn finished_count(&self) -> u64 {
        self.finished.count()
    }

    pub(crate) fn apply(
        &mut self,
        context: &mut Context<'_>,
        keys: &mut KeyEditor<'_>,
        fences: &mut Fences,
        command: Command,
    ) -> Result<Applied, Error> {
        let (mut released, mut written) = (Vec::new(), Vec::new());
        let outcome = match command {
            Command::Alone(alone) => self.alone(context, keys, fences, alone, &mut written)?,
            Command::Prepare(prepare) => {
                let id = prepare.id.clone();
                let outcome = self.prepare(context, keys, fences, prepare, &mut released)?;
                if matches!(outcome, Outcome::Prepared(_)) {
                    written.extend(self.holds().written_by(&id));
                }
                outcome
            }
            Command::Probe(id) => {
                self.open.note_probe(context.version());
                self.probe(context, id)?
            }
            Command::Finish(steps) => {
                return Finisher::new(&mut self.open, &mut self.finished, keys).apply(context, steps);
            }
        };
        Ok(Applied { outcome, released, written })
    }

    fn alone(
        &mut self,
        context: &mut Context<'_>,
        keys: &mut KeyEditor<'_>,
        fences: &mut Fences,
        alone: Alone,
        written: &mut Vec<PreparedKey>,
    ) -> Result<Outcome, Error> {
        let is_fast = alone.fails_fast();
        let Alone { id, digest, part } = alone;
        if let Some(outcome) = self.known_attempt(context.table(), &id, &digest)? {
            return Ok(outcome);
        }
        if let Some(Blocker { by, .. }) = self.holds().blocks_part(&part, 0) {
            return Ok(Outcome::Blocked { by, waits: true });
        }
        if let Some(refused) = refused_by_fence(context, fences, &part)? {
            return Ok(refused);
        }
        let failed = failed_conditions(context.table(), &part)?;
        let decision = if failed.is_empty() { Decision::Then } else { Decision::Otherwise };
        let actions = part.branch(decision);
        if decision == Decision::Otherwise && is_fast {
            return Ok(Outcome::Done { decision, results: Vec::new(), failed });
        }
        let results = match results_of(context.table(), context.version(), actions)? {
            Ok(results) => results,
            Err(refused) => return Ok(refused),
        };
        do_actions(context, keys, context.version(), actions)?;
        let writes = || actions.iter().filter(|action| action.is_write());
        if writes().count() > 1 {
            written.extend(writes().map(|action| PreparedKey { key: action.key().bytes().clone(), is_local: true }));
        }
        let kept = if id.name.is_made_up() { None } else { kept(&results) };
        self.finished.add(context, &id, FinishedRecord { decision, digest, results: kept, deadline_ms: 0 })?;
        Ok(Outcome::Done { decision, results, failed })
    }

    fn prepare(
        &mut self,
        context: &mut Context<'_>,
        keys: &mut KeyEditor<'_>,
        fences: &mut Fences,
        prepare: Prepare,
        released: &mut Vec<Resource>,
    ) -> Result<Outcome, Error> {
        if let Some(outcome) = self.prepared_before(context.table(), &prepare)? {
            return Ok(outcome);
        }
        let is_fast = prepare.fails_fast();
        let Prepare { id, priority, digest, anchor, participants, without_else, is_patient, part } = prepare;
        if let Some(outcome) = self.known_attempt(context.table(), &id, &digest)? {
            return Ok(outcome);
        }
        if self.holds().len() >= MAX_OPEN {
            return Ok(Outcome::TooManyOpen);
        }
        *released = Finisher::new(&mut self.open, &mut self.finished, keys).abort_earlier_attempts(context, &id)?;
        if let Some(Blocker { by, waits, .. }) = self.holds().blocks_part(&part, priority) {
            return Ok(Outcome::Blocked { by, waits: waits || is_patient });
        }
        if let Some(refused) = refused_by_fence(context, fences, &part)? {
            return Ok(refused);
        }
        let failed = failed_conditions(context.table(), &part)?;
        let holds = failed.is_empty();
        if !holds && is_fast {
            return Ok(Outcome::ConditionFailed(failed));
        }
        // Neither decision will change this partition, so the attempt needs no holds.
        let part = if holds || !without_else { part } else { Part::default() };
        let (table, index) = (context.table(), context.version());
        let (then, otherwise) =
            match (results_of(table, index, &part.then)?, results_of(table, index, &part.otherwise)?) {
                (Ok(then), Ok(otherwise)) => (then, otherwise),
                (Err(refused), _) | (_, Err(refused)) => return Ok(refused),
            };
        let since_ms = context.clock_ms();
        let stage = Stage::Prepared { index, holds, part };
        let record =
            OpenRecord { priority, digest, anchor, participants: participants.clone(), since_ms, state: stage };
        self.open.add(context, id, record);
        Ok(Outcome::Prepared(Prepared { holds, failed, then, otherwise, participants }))
    }

    /// Returns the response to a repeated prepare.
    fn prepared_before(&self, table: Table<'_>, prepare: &Prepare) -> Result<Option<Outcome>, Error> {
        let Some(record) = self.open.find(table, &prepare.id)? else { return Ok(None) };
        if record.digest != prepare.digest {
            return Ok(Some(Outcome::NameConflict));
        }
        attempt_state(table, &prepare.id, &record).map(Some)
    }

    /// Returns the state of an attempt. An unknown attempt is recorded as aborted, so that it can never prepare.
    fn probe(&mut self, context: &mut Context<'_>, id: Id) -> Result<Outcome, Error> {
        if let Some(record) = self.open.find(context.table(), &id)? {
            return attempt_state(context.table(), &id, &record);
        }
        if let Some(record) = self.finished.get(context.table(), &id)? {
            return Ok(Outcome::Finished(finished(id, record)));
        }
        let mark = FinishedRecord { decision: Decision::Abort, digest: UNKNOWN_DIGEST, results: None, deadline_ms: 0 };
        self.finished.add(context, &id, mark.clone())?;
        Ok(Outcome::Finished(finished(id, mark)))
    }

    /// Returns an outcome if the attempt must not start: it is finished, or another attempt of the transaction is
    /// committed or in progress.
    pub(crate) fn known_attempt(&self, table: Table<'_>, id: &Id, digest: &[u8; 32]) -> Result<Option<Outcome>, Error> {
        let attempts = if id.name.is_made_up() {
            // Only the coordinator that generated the name uses it.
            self.finished.get(table, id)?.map(|record| (id.clone(), record)).into_iter().collect()
        } else {
            self.finished.attempts_at(table, &id.name)?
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
        for (other, open) in self.holds().attempts_at(&id.name).filter(|(other, _)| *other != id) {
            let record = self.open.record(table, other)?;
            if record.digest != *digest {
                return Ok(Some(Outcome::NameConflict));
            }
            if open.is_decided {
                // The attempt is committed, because an aborted one would no longer be open.
                return attempt_state(table, other, &record).map(Some);
            }
            let is_replaced = other.coordinator == id.coordinator && other.attempt < id.attempt;
            if own.is_none() && !is_replaced {
                own = Some(Outcome::UnderWay(Pointer { id: other.clone(), anchor: open.anchor }));
            }
        }
        Ok(own)
    }

    /// Whether this attempt is open or finished.
    pub(crate) fn knows_attempt(&self, table: Table<'_>, id: &Id) -> Result<bool, Error> {
        Ok(self.open.contains(id) || self.finished.get(table, id)?.is_some())
    }

    /// Returns all attempts of a transaction that this partition knows.
    pub(crate) fn known_of(&self, table: Table<'_>, name: &Name, clock_ms: u64) -> Result<Vec<Known>, Error> {
        let mut known = Vec::new();
        for (id, _) in self.holds().attempts_at(name) {
            known.push(match attempt_state(table, id, &*self.open.record(table, id)?)? {
                Outcome::Finished(finished) => Known::Finished(finished),
                _ => Known::Open(self.open.view(table, id, clock_ms)?),
            });
        }
        for (id, record) in self.finished.attempts_at(table, name)? {
            known.push(Known::Finished(finished(id, record)));
        }
        Ok(known)
    }

    /// Predicts the outcome of a prepare at `index` before it is committed. Only for [`Bug::PrepareNotDurable`].
    pub(crate) fn prepared_too_early(
        &self,
        table: Table<'_>,
        index: u64,
        prepare: &Prepare,
    ) -> Result<Option<Outcome>, Error> {
        let Prepare { id, digest, participants, part, .. } = prepare;
        let (then, otherwise) = (results_of(table, index, &part.then)?, results_of(table, index, &part.otherwise)?);
        let holds = failed_conditions(table, part)?.is_empty();
        let is_known = self.open.contains(id) || self.known_attempt(table, id, digest)?.is_some();
        let prepared = |(then, otherwise)| {
            let participants = participants.clone();
            Outcome::Prepared(Prepared { holds, failed: FailedConditions::NONE, then, otherwise, participants })
        };
        Ok(then.ok().zip(otherwise.ok()).filter(|_| !is_known && (holds || !prepare.fails_fast())).map(prepared))
    }

    /// Removes a finished attempt whose expiry record was just removed.
    pub(crate) fn expire(&mut self, context: &mut Context<'_>, deadline_ms: u64, key: Bytes) -> Result<(), Error> {
        self.finished.forget(context, deadline_ms, key)
    }

    /// Removes the next batches of outcomes that have expired. Batches have no expiry records.
    pub(crate) fn expire_batches(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        self.finished.expire_batches(context)
    }

    pub(crate) fn next_batch_expiry_ms(&self) -> Option<u64> {
        self.finished.next_batch_expiry_ms()
    }

    /// Returns the records that the state lacks. The caller writes them.
    pub(crate) fn take_unwritten(&mut self) -> impl Iterator<Item = Unwritten> {
        self.open.take_unwritten().chain(self.finished.take_unwritten())
    }

    /// Panics if the in-memory indexes differ from the records.
    pub(crate) fn check(&self, table: Table<'_>, pending: &Pending) -> Result<(), Error> {
        self.open.check(table, pending)?;
        for (id, _) in self.holds().iter() {
            let is_finished = self.finished.get(table, id)?.is_some() && !planted(Bug::PreventedForgottenOnRestart);
            assert!(!is_finished, "no attempt is both open and finished");
        }
        self.finished.check(table, pending)
    }
}

/// Returns the current state of an open attempt.
fn attempt_state(table: Table<'_>, id: &Id, record: &OpenRecord) -> Result<Outcome, Error> {
    let participants = record.participants.clone();
    Ok(match &record.state {
        Stage::Decided { decision, results } => {
            let (decision, results) = (*decision, results.clone());
            Outcome::Finished(Finished { id: id.clone(), decision, results, participants })
        }
        Stage::Prepared { index, holds, part } => {
            // The held keys have not changed since the prepare.
            let branches = (results_of(table, *index, &part.then)?, results_of(table, *index, &part.otherwise)?);
            let (Ok(then), Ok(otherwise)) = branches else {
                unreachable!("both branches were valid when they were prepared")
            };
            Outcome::Prepared(Prepared { holds: *holds, failed: FailedConditions::NONE, then, otherwise, participants })
        }
    })
}

fn refused_by_fence(context: &mut Context<'_>, fences: &mut Fences, part: &Part) -> Result<Option<Outcome>, Error> {
    Ok(match fences.admit(context, part.fence.as_ref())? {
        FenceCheck::Passed => None,
        FenceCheck::Stale(newest) => Some(Outcome::StaleFence { newest }),
        FenceCheck::Full => Some(Outcome::TooManyFences),
    })
}

/// Encodes results for storage, unless they are too large.
fn kept(results: &[Done]) -> Option<Bytes> {
    let mut writer = Writer::with_capacity(64);
    write_dones(&mut writer, results);
    (writer.len() <= MAX_KEPT_RESULTS_BYTES).then(|| writer.finish())
}
