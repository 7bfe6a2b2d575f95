//! Finishes an attempt at a transaction.
//!
//! A coordinator that has received prepared replies from all partitions sends the decision to all of them at once, and then closes the
//! attempt. In all other cases the anchor decides first, the other partitions follow, and the anchor closes it last.

use annulus_types::id::PartitionId;
use bytes::Bytes;

use crate::partition::txn::{Command, Decision, FinishResult, FinishStep, Id, Outcome};
use crate::request::{Operation, Reply, UnknownCause};
use crate::txn::transaction::{GroupRequest, InFlight};

/// Progress of a [`Finishing`].
#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Broadcasting,
    Deciding,
    Resolving,
    Closing,
    Over,
}

/// An attempt that is being finished.
#[derive(Debug)]
pub(super) struct Finishing {
    id: Id,
    anchor: PartitionId,
    others: Vec<PartitionId>,
    decision: Decision,
    results: Option<Bytes>,
    phase: Phase,
    /// Whether all partitions so far have acknowledged the decision.
    complete: bool,
}

/// Result of a reply.
#[derive(Debug, Default)]
pub(super) struct Step {
    pub(super) asks: Vec<GroupRequest>,
    /// The decision, when it is known.
    pub(super) decided: Option<Decision>,
    /// If this attempt is aborted: another attempt at the transaction, and its decision.
    pub(super) other: Option<(Id, Option<Decision>)>,
    /// Set if the anchor is unreachable, so that the decision is unknown.
    pub(super) unknown: Option<UnknownCause>,
    pub(super) is_over: bool,
}

impl Finishing {
    /// Sends the decision to all partitions, after all of them have prepared the attempt.
    pub(super) fn broadcast(
        id: Id,
        anchor: PartitionId,
        participants: Vec<PartitionId>,
        decision: Decision,
        results: Option<Bytes>,
        in_flight: &mut InFlight,
    ) -> (Self, Step) {
        let mut step = Step { decided: Some(decision), ..Step::default() };
        for participant in &participants {
            let results = results.clone().filter(|_| *participant == anchor);
            step.asks.push(
                in_flight.request(*participant, finish(FinishStep::Decide { id: id.clone(), decision, results })),
            );
        }
        let others = participants.into_iter().filter(|partition| *partition != anchor).collect();
        let (phase, complete) = (Phase::Broadcasting, true);
        (Self { id, anchor, others, decision, results: None, phase, complete }, step)
    }

    /// Lets the anchor decide. `participants` are all partitions.
    pub(super) fn decide(
        id: Id,
        anchor: PartitionId,
        participants: impl IntoIterator<Item = PartitionId>,
        decision: Decision,
        results: Option<Bytes>,
        in_flight: &mut InFlight,
    ) -> (Self, Step) {
        let others = participants.into_iter().filter(|partition| *partition != anchor).collect();
        let finishing = Self { id, anchor, others, decision, results, phase: Phase::Deciding, complete: true };
        let (id, results) = (finishing.id.clone(), finishing.results.clone());
        let request = in_flight.request(anchor, finish(FinishStep::Decide { id, decision, results }));
        (finishing, Step { asks: vec![request], ..Step::default() })
    }

    /// Sends the anchor's decision to the other partitions.
    pub(super) fn follow(
        id: Id,
        anchor: PartitionId,
        participants: impl IntoIterator<Item = PartitionId>,
        decision: Decision,
        in_flight: &mut InFlight,
    ) -> (Self, Step) {
        let others = participants.into_iter().filter(|partition| *partition != anchor).collect();
        let mut finishing =
            Self { id, anchor, others, decision, results: None, phase: Phase::Resolving, complete: true };
        let mut step = Step { decided: Some(decision), ..Step::default() };
        finishing.resolve(in_flight, &mut step);
        (finishing, step)
    }

    /// Processes the reply of a partition.
    pub(super) fn on_reply(&mut self, reply: &Reply, in_flight: &mut InFlight) -> Step {
        let mut step = Step::default();
        let result = match reply {
            Reply::Txn(Outcome::Finish(result)) => result.first().cloned(),
            _ => None,
        };
        match self.phase {
            Phase::Broadcasting => {
                // A partition that does not know the attempt has already closed it.
                self.complete &= matches!(result, Some(FinishResult::Decided(_) | FinishResult::Unknown));
                if in_flight.is_empty() {
                    let all = if self.complete { std::mem::take(&mut self.others) } else { Vec::new() };
                    for other in all {
                        step.asks.push(in_flight.request(other, finish(FinishStep::Close { id: self.id.clone() })));
                    }
                    self.close(in_flight, &mut step);
                }
            }
            Phase::Deciding => match result {
                Some(FinishResult::Decided(decision)) => {
                    self.decision = decision;
                    step.decided = Some(decision);
                    self.resolve(in_flight, &mut step);
                }
                Some(FinishResult::Other { id, decision }) => {
                    self.decision = Decision::Abort;
                    step.decided = Some(Decision::Abort);
                    step.other = Some((id, decision));
                    self.resolve(in_flight, &mut step);
                }
                _ => {
                    // The recovery of abandoned transactions finishes it.
                    self.phase = Phase::Over;
                    (step.unknown, step.is_over) = (Some(reply.unknown_cause()), true);
                }
            },
            Phase::Resolving => {
                self.complete &= result == Some(FinishResult::Done);
                if in_flight.is_empty() {
                    self.close(in_flight, &mut step);
                }
            }
            Phase::Closing | Phase::Over => {
                self.phase = Phase::Over;
                step.is_over = in_flight.is_empty();
            }
        }
        step
    }

    fn resolve(&mut self, in_flight: &mut InFlight, step: &mut Step) {
        self.phase = Phase::Resolving;
        for other in &self.others {
            let resolve = FinishStep::Resolve { id: self.id.clone(), decision: self.decision };
            step.asks.push(in_flight.request(*other, finish(resolve)));
        }
        if self.others.is_empty() {
            self.close(in_flight, step);
        }
    }

    fn close(&mut self, in_flight: &mut InFlight, step: &mut Step) {
        // The anchor closes aborted attempts without another step.
        if self.complete && self.decision != Decision::Abort {
            self.phase = Phase::Closing;
            step.asks.push(in_flight.request(self.anchor, finish(FinishStep::Close { id: self.id.clone() })));
        } else {
            // Otherwise the commit stays open, until the recovery of abandoned transactions finds it.
            self.phase = Phase::Over;
            step.is_over = true;
        }
    }
}

fn finish(step: FinishStep) -> Operation {
    Operation::Txn(Command::Finish(vec![step]))
}
