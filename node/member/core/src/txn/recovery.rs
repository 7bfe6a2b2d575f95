//! Recovery of attempts that their coordinator has abandoned.

use std::collections::BTreeMap;

use annulus_types::id::PartitionId;

use crate::bugs::{Bug, planted};
use crate::partition::txn::{Command, Decision, Finished, Outcome, Pointer, Prepared};
use crate::request::{Operation, Reply};
use crate::txn::finishing::{Finishing, Step};
use crate::txn::transaction::{InFlight, Machine, Turn};

/// State machine that determines the decision of an abandoned attempt and applies it in all partitions.
///
/// ```text
/// Probe the anchor ─┬─ prepared ─▶ probe the others ─┬─ all prepared, or one decided ─▶ Decide: commit ─┐
///                   │                                └─ one refuses ──────────────────▶ Decide: abort ──┼─▶ Resolve ─▶ Close
///                   └─ decided, or unknown and now aborted ─────────────────────────────────────────────┘
/// ```
///
/// The result is the decision, or `None` if a partition was unavailable.
#[derive(Debug)]
pub struct Recovery {
    pointer: Pointer,
    /// The partition that reported the attempt.
    found_in: PartitionId,
    in_flight: InFlight,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    ProbingAnchor,
    ProbingOthers { participants: Vec<PartitionId>, prepared: BTreeMap<PartitionId, Prepared> },
    Finishing(Finishing),
    Over,
}

impl Recovery {
    /// Creates a recovery for an attempt that `found_in` reported.
    pub fn new(pointer: Pointer, found_in: PartitionId) -> Self {
        Self { pointer, found_in, in_flight: InFlight::default(), stage: Stage::ProbingAnchor }
    }

    /// Like [`Self::new`], but continues the caller's request numbers, so that late replies are not mismatched.
    pub(super) fn within(pointer: Pointer, found_in: PartitionId, in_flight: InFlight) -> Self {
        Self { in_flight, ..Self::new(pointer, found_in) }
    }

    /// Returns the request numbering to the caller when the recovery ends.
    pub(super) fn take_in_flight(&mut self) -> InFlight {
        std::mem::take(&mut self.in_flight)
    }

    fn probe(&mut self, partition: PartitionId, turn: &mut Turn<Option<Decision>>) {
        let operation = Operation::Txn(Command::Probe(self.pointer.id.clone()));
        turn.asks.push(self.in_flight.request(partition, operation));
    }

    fn give_up(&mut self) -> Turn<Option<Decision>> {
        self.stage = Stage::Over;
        self.in_flight.cancel_all();
        Turn { answer: Some(None), is_over: true, ..Turn::default() }
    }

    fn on_anchor_reply(&mut self, reply: Reply) -> Turn<Option<Decision>> {
        match reply {
            Reply::Txn(Outcome::Prepared(prepared)) if planted(Bug::RecoveryAbortsCommitted) => {
                self.decide(prepared.participants, Decision::Abort)
            }
            Reply::Txn(Outcome::Prepared(prepared)) => {
                let participants = prepared.participants.clone();
                let mut turn = Turn::default();
                let anchor = self.pointer.anchor;
                for other in participants.iter().filter(|other| **other != anchor) {
                    self.probe(*other, &mut turn);
                }
                let prepared = BTreeMap::from([(anchor, prepared)]);
                self.stage = Stage::ProbingOthers { participants, prepared };
                turn
            }
            Reply::Txn(Outcome::Finished(Finished { decision, mut participants, .. })) => {
                let (id, anchor) = (self.pointer.id.clone(), self.pointer.anchor);
                // The anchor lists the participants only until it closes the attempt.
                if !participants.contains(&self.found_in) {
                    participants.push(self.found_in);
                }
                let (finishing, step) = Finishing::follow(id, anchor, participants, decision, &mut self.in_flight);
                self.stage = Stage::Finishing(finishing);
                self.step(step)
            }
            _ => self.give_up(),
        }
    }

    fn on_participant_reply(&mut self, from: PartitionId, reply: Reply) -> Turn<Option<Decision>> {
        let Stage::ProbingOthers { participants, prepared } = &mut self.stage else { return Turn::default() };
        match reply {
            Reply::Txn(Outcome::Prepared(here)) => {
                prepared.insert(from, here);
                if prepared.len() < participants.len() {
                    return Turn::default();
                }
                let holds = prepared.values().all(|prepared| prepared.holds);
                let decision = if holds { Decision::Then } else { Decision::Otherwise };
                let participants = participants.clone();
                self.decide(participants, decision)
            }
            // The partition has rejected the attempt, or already has the decision.
            Reply::Txn(Outcome::Finished(Finished { decision, .. })) => {
                let participants = participants.clone();
                self.decide(participants, decision)
            }
            _ => self.give_up(),
        }
    }

    fn decide(&mut self, participants: Vec<PartitionId>, decision: Decision) -> Turn<Option<Decision>> {
        self.in_flight.cancel_all();
        let (id, anchor) = (self.pointer.id.clone(), self.pointer.anchor);
        let (finishing, step) = Finishing::decide(id, anchor, participants, decision, None, &mut self.in_flight);
        self.stage = Stage::Finishing(finishing);
        self.step(step)
    }

    fn step(&mut self, step: Step) -> Turn<Option<Decision>> {
        let answer = match (step.decided, step.unknown) {
            (Some(decision), _) => Some(Some(decision)),
            (None, Some(_)) => Some(None),
            (None, None) => None,
        };
        Turn { asks: step.asks, answer, is_over: step.is_over, ..Turn::default() }
    }
}

impl Machine for Recovery {
    type Answer = Option<Decision>;

    fn begin(&mut self) -> Turn<Self::Answer> {
        let mut turn = Turn::default();
        self.probe(self.pointer.anchor, &mut turn);
        turn
    }

    fn hear(&mut self, number: u32, reply: Reply) -> Turn<Self::Answer> {
        let Some(from) = self.in_flight.complete(number) else { return Turn::default() };
        match &mut self.stage {
            Stage::ProbingAnchor => self.on_anchor_reply(reply),
            Stage::ProbingOthers { .. } => self.on_participant_reply(from, reply),
            Stage::Finishing(finishing) => {
                let step = finishing.on_reply(&reply, &mut self.in_flight);
                self.step(step)
            }
            Stage::Over => Turn::default(),
        }
    }

    fn wake(&mut self) -> Turn<Self::Answer> {
        Turn::default()
    }
}
