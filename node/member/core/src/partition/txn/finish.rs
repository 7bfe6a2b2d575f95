//! Finishes prepared attempts. `Decide` records a decision, `Resolve` passes on the anchor's decision, and `Close` ends
//! the attempt after all participants have it.

use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::partition::command::Change;
use crate::partition::machine::{Error, Partition};
use crate::partition::txn::apply::incremented;
use crate::partition::txn::command::{Action, Applied, Decision, FinishResult, FinishStep, Id, Outcome, Resource};
use crate::partition::txn::deadlines::UNKNOWN_DIGEST;
use crate::partition::txn::record::{FinishedRecord, OpenRecord, State as Stage};
use crate::state::State;

impl Partition {
    /// Applies the steps in order.
    pub(super) fn finish_all(&mut self, state: &mut dyn State, steps: Vec<FinishStep>) -> Result<Applied, Error> {
        let mut released = Vec::new();
        let mut results = Vec::with_capacity(steps.len());
        for step in steps {
            results.push(match step {
                FinishStep::Decide { id, decision, results } => {
                    let decided = self.decide(state, &id, decision, results, &mut released)?;
                    match decided {
                        FinishResult::Decided(Decision::Abort) => self.other_attempt(state, &id)?.unwrap_or(decided),
                        decided => decided,
                    }
                }
                FinishStep::Resolve { id, decision } => self.resolve(state, &id, decision, &mut released)?,
                FinishStep::Close { id } => self.close(state, &id)?,
            });
        }
        Ok(Applied { outcome: Outcome::Finish(results), released, written: Vec::new() })
    }

    fn decide(
        &mut self,
        state: &mut dyn State,
        id: &Id,
        decision: Decision,
        results: Option<Bytes>,
        released: &mut Vec<Resource>,
    ) -> Result<FinishResult, Error> {
        // An open attempt has no finished record, so look for one only if it is not open.
        if self.holds.get(id).is_none() {
            if let Some(known) = self.read_finished(state, id)? {
                return Ok(FinishResult::Decided(known.decision));
            }
            return match decision {
                Decision::Abort => self.refuse(state, id).map(|()| FinishResult::Decided(decision)),
                // It was committed, resolved and forgotten long ago, or never was prepared here.
                Decision::Then | Decision::Otherwise => Ok(FinishResult::Unknown),
            };
        }
        let record = self.read_open(state, id)?;
        match &record.state {
            Stage::Decided { decision, .. } => Ok(FinishResult::Decided(*decision)),
            Stage::Prepared { index, part, .. } => {
                self.do_actions(state, *index, part.branch(decision))?;
                // The bug skips the anchor, which would not receive the decision a second time.
                if planted(Bug::ResolveAppliedTwice) && record.anchor.group() != self.table.group {
                    released.append(&mut self.holds.free(id));
                    return Ok(FinishResult::Decided(decision));
                }
                self.remove_open(state, id, released);
                if decision == Decision::Abort {
                    // An abort needs no list of participants. Those that still have holds query the anchor.
                    let digest = record.digest;
                    self.finish(state, id, FinishedRecord { decision, digest, results: None, deadline_ms: 0 })?;
                } else {
                    self.put_decided(state, id, &record, decision, results);
                }
                Ok(FinishResult::Decided(decision))
            }
        }
    }

    /// Returns another attempt of the transaction that is committed or in progress. A generated name has none, because
    /// its only coordinator runs one attempt at a time.
    fn other_attempt(&self, state: &dyn State, id: &Id) -> Result<Option<FinishResult>, Error> {
        if id.name.is_made_up() {
            return Ok(None);
        }
        for (id, record) in self.finished_of(state, &id.name)? {
            if record.decision != Decision::Abort {
                return Ok(Some(FinishResult::Other { id, decision: Some(record.decision) }));
            }
        }
        let Some((other, _)) = self.holds.attempts_at(&id.name).find(|(other, _)| *other != id) else {
            return Ok(None);
        };
        let decision = match &self.read_open(state, other)?.state {
            Stage::Decided { decision, .. } => Some(*decision),
            Stage::Prepared { .. } => None,
        };
        Ok(Some(FinishResult::Other { id: other.clone(), decision }))
    }

    /// Stores the decision. The record stays open until all participants have it.
    fn put_decided(
        &mut self,
        state: &mut dyn State,
        id: &Id,
        record: &OpenRecord,
        decision: Decision,
        results: Option<Bytes>,
    ) {
        let since_ms = self.meta.clock_ms;
        let OpenRecord { priority, digest, anchor, ref participants, .. } = *record;
        let (participants, stage) = (participants.clone(), Stage::Decided { decision, results });
        let record = OpenRecord { priority, digest, anchor, participants, since_ms, state: stage };
        self.add_open(state, id.clone(), record);
    }

    pub(super) fn resolve(
        &mut self,
        state: &mut dyn State,
        id: &Id,
        decision: Decision,
        released: &mut Vec<Resource>,
    ) -> Result<FinishResult, Error> {
        if self.holds.get(id).is_none() {
            if decision == Decision::Abort && self.read_finished(state, id)?.is_none() {
                self.refuse(state, id)?;
            }
            return Ok(FinishResult::Done);
        }
        let record = self.read_open(state, id)?;
        let Stage::Prepared { index, part, .. } = &record.state else {
            // Already decided. The anchor waits for `Close`. Other participants can close now, because the anchor has
            // the decision.
            return if record.anchor.group() == self.table.group {
                Ok(FinishResult::Done)
            } else {
                self.close(state, id)
            };
        };
        self.do_actions(state, *index, part.branch(decision))?;
        if planted(Bug::ResolveAppliedTwice) {
            released.append(&mut self.holds.free(id));
            return Ok(FinishResult::Done);
        }
        self.remove_open(state, id, released);
        let record = FinishedRecord { decision, digest: record.digest, results: None, deadline_ms: 0 };
        self.finish(state, id, record)?;
        Ok(FinishResult::Done)
    }

    /// Replaces the open record with a finished one, after all participants have the decision.
    fn close(&mut self, state: &mut dyn State, id: &Id) -> Result<FinishResult, Error> {
        if self.holds.get(id).is_none() {
            return Ok(if self.read_finished(state, id)?.is_some() {
                FinishResult::Done
            } else {
                FinishResult::Unknown
            });
        }
        let open = self.read_open(state, id)?;
        let Stage::Decided { decision, results } = open.state.clone() else { return Ok(FinishResult::Unknown) };
        let digest = open.digest;
        self.remove_open(state, id, &mut Vec::new());
        self.finish(state, id, FinishedRecord { decision, digest, results, deadline_ms: 0 })?;
        Ok(FinishResult::Done)
    }

    /// Records an unknown attempt as aborted, so that a late prepare is rejected.
    fn refuse(&mut self, state: &mut dyn State, id: &Id) -> Result<(), Error> {
        let mark = FinishedRecord { decision: Decision::Abort, digest: UNKNOWN_DIGEST, results: None, deadline_ms: 0 };
        self.finish(state, id, mark)
    }

    /// Applies the writes among `actions`.
    pub(super) fn do_actions(&mut self, state: &mut dyn State, index: u64, actions: &[Action]) -> Result<(), Error> {
        for action in actions {
            match action {
                Action::Put { key, value, ttl_ms } => {
                    let change = Change::Put { value: value.clone(), ttl_ms: *ttl_ms };
                    self.change(state, index, key, &change)?;
                }
                Action::Update { key, value } => {
                    self.change(state, index, key, &Change::Update { value: value.clone() })?;
                }
                Action::Increment { key, by } => {
                    // The increment was valid at the prepare, and the key has been held since.
                    if let Some(number) = incremented(self.get(state, key)?.as_ref(), *by) {
                        let value = Bytes::from(number.to_string());
                        self.change(state, index, key, &Change::Update { value })?;
                    }
                }
                Action::Delete { key } => {
                    self.change(state, index, key, &Change::Delete)?;
                }
                Action::Get { .. } => {}
            }
        }
        self.keep_results(state, index, actions)
    }
}
