//! Finishes prepared attempts. `Decide` records a decision, `Resolve` passes on the anchor's decision, and `Close` ends
//! the attempt after all participants have it.

use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::partition::context::Context;
use crate::partition::keys::KeyEditor;
use crate::partition::table::{Error, Table};
use crate::partition::txn::actions::do_actions;
use crate::partition::txn::command::{Applied, Decision, FinishResult, FinishStep, Id, Outcome, Resource};
use crate::partition::txn::finished::FinishedAttempts;
use crate::partition::txn::holds::Open;
use crate::partition::txn::open::OpenAttempts;
use crate::partition::txn::record::{FinishedRecord, OpenRecord, State as Stage};

/// Moves attempts from the open to the finished ones, and applies their writes.
pub(super) struct Finisher<'a, 'keys> {
    open: &'a mut OpenAttempts,
    finished: &'a mut FinishedAttempts,
    keys: &'a mut KeyEditor<'keys>,
    /// The holds that have ended.
    released: Vec<Resource>,
}

impl<'a, 'keys> Finisher<'a, 'keys> {
    pub(super) fn new(
        open: &'a mut OpenAttempts,
        finished: &'a mut FinishedAttempts,
        keys: &'a mut KeyEditor<'keys>,
    ) -> Self {
        Self { open, finished, keys, released: Vec::new() }
    }

    /// Applies the steps in order.
    pub(super) fn apply(mut self, context: &mut Context<'_>, steps: Vec<FinishStep>) -> Result<Applied, Error> {
        let mut results = Vec::with_capacity(steps.len());
        for step in steps {
            results.push(match step {
                FinishStep::Decide { id, decision, results } => {
                    let decided = self.decide(context, &id, decision, results)?;
                    match decided {
                        FinishResult::Decided(Decision::Abort) => {
                            self.other_attempt(context.table(), &id)?.unwrap_or(decided)
                        }
                        decided => decided,
                    }
                }
                FinishStep::Resolve { id, decision } => self.resolve(context, &id, decision)?,
                FinishStep::Close { id } => self.close(context, &id)?,
            });
        }
        Ok(Applied { outcome: Outcome::Finish(results), released: self.released, written: Vec::new() })
    }

    /// Aborts earlier attempts of the same coordinator. A coordinator retries only after the anchor has confirmed the
    /// abort, so a new attempt implies that decision. Returns the holds that have ended.
    pub(super) fn abort_earlier_attempts(mut self, context: &mut Context<'_>, id: &Id) -> Result<Vec<Resource>, Error> {
        if id.attempt == 0 {
            return Ok(Vec::new());
        }
        let is_earlier = |(other, open): &(&Id, &Open)| {
            other.coordinator == id.coordinator && other.attempt < id.attempt && !open.is_decided
        };
        let earlier: Vec<Id> =
            self.open.holds().attempts_at(&id.name).filter(is_earlier).map(|(id, _)| id.clone()).collect();
        for earlier in earlier {
            self.resolve(context, &earlier, Decision::Abort)?;
        }
        Ok(self.released)
    }

    fn decide(
        &mut self,
        context: &mut Context<'_>,
        id: &Id,
        decision: Decision,
        results: Option<Bytes>,
    ) -> Result<FinishResult, Error> {
        // An open attempt has no finished record, so look for one only if it is not open.
        let Some(record) = self.open.find(context.table(), id)? else {
            if let Some(known) = self.finished.get(context.table(), id)? {
                return Ok(FinishResult::Decided(known.decision));
            }
            return match decision {
                Decision::Abort => self.finished.refuse(context, id).map(|()| FinishResult::Decided(decision)),
                // It was committed, resolved and forgotten long ago, or never was prepared here.
                Decision::Then | Decision::Otherwise => Ok(FinishResult::Unknown),
            };
        };
        match &record.state {
            Stage::Decided { decision, .. } => Ok(FinishResult::Decided(*decision)),
            Stage::Prepared { index, part, .. } => {
                do_actions(context, self.keys, *index, part.branch(decision))?;
                // The bug skips the anchor, which would not receive the decision a second time.
                if planted(Bug::ResolveAppliedTwice) && record.anchor.group() != context.table().id().group {
                    self.released.append(&mut self.open.free(id));
                    return Ok(FinishResult::Decided(decision));
                }
                if decision == Decision::Abort {
                    self.open.remove(context, id, &mut self.released);
                    // An abort needs no list of participants. Those that still have holds query the anchor.
                    let record = FinishedRecord { decision, digest: record.digest, results: None, deadline_ms: 0 };
                    self.finished.add(context, id, record)?;
                } else {
                    self.put_decided(context, id, &record, decision, results);
                }
                Ok(FinishResult::Decided(decision))
            }
        }
    }

    /// Returns another attempt of the transaction that is committed or in progress. A generated name has none, because
    /// its only coordinator runs one attempt at a time.
    fn other_attempt(&self, table: Table<'_>, id: &Id) -> Result<Option<FinishResult>, Error> {
        if id.name.is_made_up() {
            return Ok(None);
        }
        for (id, record) in self.finished.attempts_at(table, &id.name)? {
            if record.decision != Decision::Abort {
                return Ok(Some(FinishResult::Other { id, decision: Some(record.decision) }));
            }
        }
        let Some((other, _)) = self.open.holds().attempts_at(&id.name).find(|(other, _)| *other != id) else {
            return Ok(None);
        };
        let decision = match &self.open.record(table, other)?.state {
            Stage::Decided { decision, .. } => Some(*decision),
            Stage::Prepared { .. } => None,
        };
        Ok(Some(FinishResult::Other { id: other.clone(), decision }))
    }

    /// Stores the decision. The record stays open until all participants have it.
    fn put_decided(
        &mut self,
        context: &mut Context<'_>,
        id: &Id,
        record: &OpenRecord,
        decision: Decision,
        results: Option<Bytes>,
    ) {
        let since_ms = context.clock_ms();
        let OpenRecord { priority, digest, anchor, ref participants, .. } = *record;
        let (participants, stage) = (participants.clone(), Stage::Decided { decision, results });
        let record = OpenRecord { priority, digest, anchor, participants, since_ms, state: stage };
        self.open.decide(context, id, record, &mut self.released);
    }

    fn resolve(&mut self, context: &mut Context<'_>, id: &Id, decision: Decision) -> Result<FinishResult, Error> {
        let Some(record) = self.open.find(context.table(), id)? else {
            if decision == Decision::Abort && self.finished.get(context.table(), id)?.is_none() {
                self.finished.refuse(context, id)?;
            }
            return Ok(FinishResult::Done);
        };
        let Stage::Prepared { index, part, .. } = &record.state else {
            // Already decided. The anchor waits for `Close`. Other participants can close now, because the anchor has
            // the decision.
            return if record.anchor.group() == context.table().id().group {
                Ok(FinishResult::Done)
            } else {
                self.close(context, id)
            };
        };
        do_actions(context, self.keys, *index, part.branch(decision))?;
        if planted(Bug::ResolveAppliedTwice) {
            self.released.append(&mut self.open.free(id));
            return Ok(FinishResult::Done);
        }
        self.open.remove(context, id, &mut self.released);
        let record = FinishedRecord { decision, digest: record.digest, results: None, deadline_ms: 0 };
        self.finished.add(context, id, record)?;
        Ok(FinishResult::Done)
    }

    /// Replaces the open record with a finished one, after all participants have the decision.
    fn close(&mut self, context: &mut Context<'_>, id: &Id) -> Result<FinishResult, Error> {
        let Some(open) = self.open.find(context.table(), id)? else {
            return Ok(if self.finished.get(context.table(), id)?.is_some() {
                FinishResult::Done
            } else {
                FinishResult::Unknown
            });
        };
        let Stage::Decided { decision, results } = open.state.clone() else { return Ok(FinishResult::Unknown) };
        let digest = open.digest;
        self.open.remove(context, id, &mut Vec::new());
        self.finished.add(context, id, FinishedRecord { decision, digest, results, deadline_ms: 0 })?;
        Ok(FinishResult::Done)
    }
}
