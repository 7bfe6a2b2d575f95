//! The coordinator of a transaction: runs attempts until one commits or the transaction fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_types::id::PartitionId;
use annulus_types::key::Consistency;

use crate::bugs::{Bug, planted};
use crate::codec::Reader;
use crate::partition::Many;
use crate::partition::txn::codec::{read_dones, write_dones};
use crate::partition::txn::{
    Alone, Command, Decision, Done, FailedConditions, Finished, Id, MAX_KEPT_RESULTS_BYTES, Outcome, Pointer, Prepare,
    Prepared,
};
use crate::request::{Operation, Refusal, Reply, UnknownCause};
use crate::txn::finishing::{Finishing, Step};
use crate::txn::recovery::Recovery;
use crate::txn::transaction::{InFlight, Machine, Share, Transaction, Turn};

/// Bounds of the exponential backoff between attempts, which has random jitter.
const FIRST_PAUSE: Duration = Duration::from_micros(500);
const LONGEST_PAUSE: Duration = Duration::from_millis(16);

/// State machine that runs one transaction to its outcome.
#[derive(Debug)]
pub struct Coordinator {
    transaction: Transaction,
    shares: BTreeMap<PartitionId, Share>,
    digest: [u8; 32],
    number: u64,
    priority: u64,
    /// State of the random generator for the backoff.
    rng: u64,
    attempt: u32,
    /// Number of the next attempt. It starts only when the current one can no longer commit, because the anchor has
    /// aborted it or stored nothing. Other partitions infer the abort from the new attempt.
    next_attempt: u32,
    attempts: u32,
    /// Partitions that are known to have stored nothing for this attempt.
    clear: BTreeSet<PartitionId>,
    /// The partition where an older transaction blocked the last attempt. The next attempt prepares there first, so
    /// that it can wait without holding anything.
    blocked_at: Option<PartitionId>,
    /// Whether a listing has paused that partition. It then rejects prepares at once, so the next attempt needs a backoff.
    is_blocked_by_listing: bool,
    /// The partition that is being prepared before all others.
    first: Option<PartitionId>,
    in_flight: InFlight,
    stage: Stage,
    /// Whether to check the conditions with plain reads before the first attempt.
    prechecks: bool,
    /// Whether the deadline has passed.
    is_late: bool,
    answered: bool,
}

#[derive(Debug)]
enum Stage {
    /// Checking the conditions before taking holds.
    Prechecking,
    /// Waiting for a single-partition transaction.
    Alone,
    Preparing(BTreeMap<PartitionId, Prepared>),
    /// Aborting the attempt, followed by `Next`.
    Aborting(Finishing, Next),
    /// Committed, and sending the decision to the partitions.
    Finishing(Finishing),
    /// Resolving another coordinator's attempt of this transaction.
    Recovering(Recovery),
    /// A partition reported another attempt as committed. The anchor has its results, and can verify that it is the
    /// same transaction.
    Confirming(Decision),
    Pausing,
    Over,
}

/// The action after an abort.
#[derive(Debug)]
enum Next {
    Again,
    Answer(Answer),
}

/// The outcome of a transaction.
#[derive(Clone, PartialEq, Debug)]
pub enum Answer {
    Committed {
        /// Whether all conditions held and the `then` branch ran.
        then: bool,
        /// The result of each operation. `None` if the transaction was committed earlier and its results are not
        /// stored.
        results: Option<Vec<Done>>,
        /// The conditions that are known to have failed. The store does not keep them for a retry.
        failed: FailedConditions,
    },
    /// Nothing was changed.
    Failed(Failure),
    /// The transaction may or may not be committed. A later request with its name returns the outcome.
    Unknown(UnknownCause),
}

/// The reason why a transaction failed without any effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The name was used for a different transaction.
    NameConflict,
    /// The token no longer holds the lock, or a partition has seen a newer token.
    StaleFence {
        /// The newest token that the partition has seen.
        newest: Option<u64>,
    },
    /// A partition has reached its limit of fences.
    TooManyFences,
    /// Too many transactions are open in a partition.
    TooManyOpen,
    /// The reads in one partition exceed the size limit.
    ReadsTooMuch,
    /// An increment is impossible: the value is not a number, or the result does not fit.
    NotANumber,
    /// The transaction conflicted with others until its deadline.
    Conflict,
    /// A partition was unavailable, overloaded or full.
    Refused(Refusal),
}

impl Coordinator {
    /// Creates a coordinator for a validated transaction. `number` is a random id, and `priority` is the approximate
    /// start time.
    pub fn new(
        transaction: Transaction,
        partition_of: impl Fn(&[u8]) -> PartitionId,
        number: u64,
        priority: u64,
    ) -> Self {
        let (shares, digest) = (transaction.split(&partition_of), transaction.digest());
        Self {
            transaction,
            shares,
            digest,
            number,
            priority,
            rng: number | 1,
            attempt: 0,
            next_attempt: 0,
            attempts: 0,
            clear: BTreeSet::new(),
            blocked_at: None,
            is_blocked_by_listing: false,
            first: None,
            in_flight: InFlight::default(),
            stage: Stage::Pausing,
            prechecks: false,
            is_late: false,
            answered: false,
        }
    }

    /// Checks the conditions with plain reads before the first attempt. Use this for contended keys.
    pub fn look_first(self) -> Self {
        Self { prechecks: true, ..self }
    }

    /// Returns the number of attempts so far.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns the number of participating partitions.
    pub fn participants(&self) -> usize {
        self.shares.len()
    }

    /// Handles the deadline: aborts an attempt that is still preparing, and starts no new one. Other requests in flight
    /// are awaited, because they have their own timeouts.
    pub fn give_up(&mut self) -> Turn<Answer> {
        self.is_late = true;
        match &self.stage {
            Stage::Pausing => self.pause(),
            Stage::Preparing(_) => self.abort(Next::Answer(Answer::Failed(Failure::Conflict))),
            Stage::Prechecking => self.end(Answer::Failed(Failure::Conflict)),
            _ => Turn::default(),
        }
    }

    fn id(&self) -> Id {
        let (name, coordinator, attempt) = (self.transaction.name.clone(), self.number, self.attempt);
        Id { name, coordinator, attempt }
    }

    fn anchor(&self) -> PartitionId {
        *self.shares.first_key_value().expect("a transaction touches a partition").0
    }

    fn end(&mut self, answer: Answer) -> Turn<Answer> {
        self.stage = Stage::Over;
        self.in_flight.cancel_all();
        Turn { answer: self.answer_once(answer), is_over: true, ..Turn::default() }
    }

    fn answer_once(&mut self, answer: Answer) -> Option<Answer> {
        (!std::mem::replace(&mut self.answered, true)).then_some(answer)
    }

    /// Reads the keys of the conditions without taking holds. Under contention, most attempts would otherwise block
    /// other requests and then fail. Valid only if a failed condition is the complete result.
    fn precheck(&mut self) -> Turn<Answer> {
        let mut turn = Turn::default();
        for (partition, share) in self.shares.iter().filter(|(_, share)| !share.part.conditions.is_empty()) {
            let keys = share.part.conditions.iter().map(|condition| condition.key.clone()).collect();
            let operation = Operation::GetMany { keys, consistency: Consistency::Linearizable };
            turn.asks.push(self.in_flight.request(*partition, operation));
        }
        self.stage = Stage::Prechecking;
        turn
    }

    fn on_precheck_reply(&mut self, from: PartitionId, reply: &Reply) -> Turn<Answer> {
        if let Reply::Many(Many { items, .. }) = reply {
            let conditions = &self.shares[&from].part.conditions;
            let mut failed = FailedConditions::NONE;
            for (number, (condition, item)) in conditions.iter().zip(items).enumerate() {
                if !condition.check.holds_of(item.as_ref()) {
                    failed.insert(number);
                }
            }
            if !failed.is_empty() {
                return self.end(self.failed_early(from, failed));
            }
        }
        // Ignore failed reads. The prepare will report the failure.
        if self.in_flight.is_empty() { self.attempt() } else { Turn::default() }
    }

    /// Returns the outcome of a transaction without `else` that ends at the first partition with a failed condition.
    fn failed_early(&self, partition: PartitionId, of_part: FailedConditions) -> Answer {
        let mut failed = FailedConditions::NONE;
        self.shares[&partition].place_failed(of_part, &mut failed);
        Answer::Committed { then: false, results: Some(Vec::new()), failed }
    }

    fn attempt(&mut self) -> Turn<Answer> {
        self.attempts += 1;
        self.attempt = self.next_attempt;
        self.in_flight.cancel_all();
        if self.shares.len() == 1 {
            self.stage = Stage::Alone;
            let (partition, share) = self.shares.first_key_value().expect("there is exactly one partition");
            let alone = Alone { id: self.id(), digest: self.digest, part: share.part.clone() };
            let request = self.in_flight.request(*partition, Operation::Txn(Command::Alone(alone)));
            return Turn { asks: vec![request], ..Turn::default() };
        }
        self.stage = Stage::Preparing(BTreeMap::new());
        self.clear.clear();
        self.first = self.blocked_at.take();
        let mut turn = Turn::default();
        match self.first {
            Some(first) => self.prepare(first, &mut turn),
            None => self.prepare_others(None, &mut turn),
        }
        turn
    }

    /// Sends prepares to all partitions except `first`.
    fn prepare_others(&mut self, first: Option<PartitionId>, turn: &mut Turn<Answer>) {
        let partitions: Vec<_> = self.shares.keys().copied().filter(|partition| Some(*partition) != first).collect();
        for partition in partitions {
            self.prepare(partition, turn);
        }
    }

    fn prepare(&mut self, partition: PartitionId, turn: &mut Turn<Answer>) {
        let anchor = self.anchor();
        let is_anchor = partition == anchor;
        let prepare = Prepare {
            id: self.id(),
            priority: self.priority,
            digest: self.digest,
            anchor,
            participants: if is_anchor { self.shares.keys().copied().collect() } else { Vec::new() },
            without_else: self.transaction.otherwise.is_empty(),
            is_patient: self.first == Some(partition),
            part: self.shares[&partition].part.clone(),
        };
        turn.asks.push(self.in_flight.request(partition, Operation::Txn(Command::Prepare(prepare))));
    }

    /// Handles the reply to a single-partition transaction.
    fn on_single_partition_reply(&mut self, from: PartitionId, reply: Reply) -> Turn<Answer> {
        match reply {
            Reply::Txn(Outcome::Done { decision, results, failed }) => {
                self.end(Answer::Committed { then: decision == Decision::Then, results: Some(results), failed })
            }
            Reply::Txn(Outcome::Blocked { .. }) => self.pause(),
            reply => self.on_other_reply(from, reply),
        }
    }

    fn on_prepare_reply(&mut self, from: PartitionId, reply: Reply) -> Turn<Answer> {
        match reply {
            Reply::Txn(Outcome::Prepared(here)) => {
                let Stage::Preparing(prepared) = &mut self.stage else { return Turn::default() };
                prepared.insert(from, here);
                if self.first.take().is_some() {
                    let mut turn = Turn::default();
                    self.prepare_others(Some(from), &mut turn);
                    return turn;
                }
                let missing = self.shares.len() - prepared.len();
                let is_enough = missing == 0 || (missing == 1 && planted(Bug::CommittedWithoutAllPrepares));
                if is_enough { self.commit() } else { Turn::default() }
            }
            Reply::Txn(Outcome::ConditionFailed(failed)) => {
                // The result is final before the abort completes, because no other coordinator uses this name.
                self.clear.insert(from);
                let answer = self.failed_early(from, failed);
                let mut turn = self.abort(Next::Answer(answer.clone()));
                turn.answer = turn.answer.or_else(|| self.answer_once(answer));
                turn
            }
            Reply::Txn(Outcome::Blocked { waits: true, .. }) => {
                let mut turn = Turn::default();
                self.prepare(from, &mut turn);
                turn
            }
            Reply::Txn(Outcome::Blocked { waits: false, by }) => {
                self.clear.insert(from);
                self.blocked_at = Some(from);
                // A pause reports the attempt as its own blocker.
                self.is_blocked_by_listing = by.id == self.id();
                self.abort(Next::Again)
            }
            Reply::Txn(Outcome::Finished(Finished { decision, .. }))
                if decision != Decision::Abort && from != self.anchor() =>
            {
                self.confirm(decision)
            }
            reply => self.on_other_reply(from, reply),
        }
    }

    /// Queries the anchor for the results of the committed attempt.
    fn confirm(&mut self, decision: Decision) -> Turn<Answer> {
        self.in_flight.cancel_all();
        self.first = None;
        self.stage = Stage::Confirming(decision);
        let mut turn = Turn::default();
        self.prepare(self.anchor(), &mut turn);
        turn
    }

    /// Handles the anchor's reply to `confirm`.
    fn on_confirm_reply(&mut self, reply: Reply) -> Turn<Answer> {
        let Stage::Confirming(decision) = self.stage else { return Turn::default() };
        match reply {
            Reply::Txn(Outcome::Finished(finished)) if finished.decision != Decision::Abort => {
                self.committed_before(&finished)
            }
            Reply::Txn(Outcome::NameConflict) => self.end(Answer::Failed(Failure::NameConflict)),
            // The anchor has not received the decision yet.
            Reply::Txn(Outcome::UnderWay(pointer)) => self.recover(pointer, self.anchor()),
            // The anchor's record has expired, but the other partition still has one.
            Reply::Txn(_) => {
                let (then, failed) = (decision == Decision::Then, FailedConditions::NONE);
                self.abort(Next::Answer(Answer::Committed { then, results: None, failed }))
            }
            reply => self.end(Answer::Unknown(reply.unknown_cause())),
        }
    }

    /// Handles the replies that prepares and single-partition transactions have in common.
    fn on_other_reply(&mut self, from: PartitionId, reply: Reply) -> Turn<Answer> {
        let failure = match reply {
            // A recovery aborted this attempt as abandoned.
            Reply::Txn(Outcome::Finished(Finished { decision: Decision::Abort, .. })) => {
                return if self.shares.len() == 1 {
                    self.next_attempt = self.attempt + 1;
                    self.pause()
                } else {
                    self.abort(Next::Again)
                };
            }
            Reply::Txn(Outcome::Finished(finished)) => return self.committed_before(&finished),
            Reply::Txn(Outcome::UnderWay(pointer)) => return self.recover(pointer, from),
            Reply::Txn(Outcome::NameConflict) => Failure::NameConflict,
            Reply::Txn(Outcome::StaleFence { newest }) => Failure::StaleFence { newest },
            Reply::Txn(Outcome::TooManyFences) => Failure::TooManyFences,
            Reply::Txn(Outcome::TooManyOpen) => Failure::TooManyOpen,
            Reply::Txn(Outcome::ReadsTooMuch) => Failure::ReadsTooMuch,
            Reply::Txn(Outcome::NotANumber) => Failure::NotANumber,
            Reply::Refused(refusal) => Failure::Refused(refusal),
            // A single-partition transaction may already have been applied.
            reply if self.shares.len() == 1 => return self.end(Answer::Unknown(reply.unknown_cause())),
            // The prepare may have succeeded, so that partition needs the abort too.
            _ => return self.abort(Next::Answer(Answer::Failed(Failure::Refused(Refusal::TimedOut)))),
        };
        self.clear.insert(from);
        let answer = Answer::Failed(failure);
        if self.shares.len() == 1 { self.end(answer) } else { self.abort(Next::Answer(answer)) }
    }

    /// Returns the results and sends the decision. The transaction is committed as soon as all partitions have
    /// prepared.
    fn commit(&mut self) -> Turn<Answer> {
        let Stage::Preparing(prepared) = std::mem::replace(&mut self.stage, Stage::Over) else { unreachable!() };
        self.in_flight.cancel_all();
        let holds = prepared.values().all(|prepared| prepared.holds);
        let decision = if holds { Decision::Then } else { Decision::Otherwise };
        let count = if holds { self.transaction.then.len() } else { self.transaction.otherwise.len() };
        let (mut results, mut failed) = (vec![None; count], FailedConditions::NONE);
        for (partition, prepared) in &prepared {
            let part_results = if holds { &prepared.then } else { &prepared.otherwise };
            self.shares[partition].place(decision, part_results, &mut results);
            self.shares[partition].place_failed(prepared.failed, &mut failed);
        }
        let is_whole = prepared.len() == self.shares.len();
        let results: Vec<Done> = results.into_iter().flatten().collect();
        let mut writer = crate::codec::Writer::with_capacity(64);
        write_dones(&mut writer, &results);
        let is_short = is_whole && writer.len() <= MAX_KEPT_RESULTS_BYTES;
        let kept = (is_short && !self.transaction.name.is_made_up()).then(|| writer.finish());
        let participants: Vec<_> = self.shares.keys().copied().collect();
        let (finishing, step) =
            Finishing::broadcast(self.id(), self.anchor(), participants, decision, kept, &mut self.in_flight);
        self.stage = Stage::Finishing(finishing);
        // Results are incomplete only with a planted bug.
        let answer = self.answer_once(Answer::Committed { then: holds, results: is_whole.then_some(results), failed });
        Turn { asks: step.asks, answer, ..Turn::default() }
    }

    fn committed_before(&mut self, finished: &Finished) -> Turn<Answer> {
        let read = |results: &bytes::Bytes| {
            let mut reader = Reader::new(results.clone(), "kept results");
            read_dones(&mut reader).ok()
        };
        let is_then = finished.decision == Decision::Then;
        let branch = if is_then { &self.transaction.then } else { &self.transaction.otherwise };
        // An empty branch has empty results, even if none were stored.
        let nothing = branch.is_empty().then(Vec::new);
        let results = finished.results.as_ref().and_then(read).or(nothing);
        self.end(Answer::Committed { then: is_then, results, failed: FailedConditions::NONE })
    }

    /// Aborts the attempt through the anchor. The anchor is skipped if it rejected its prepare, because the attempt can
    /// then never commit. With a client-chosen name it is never skipped, because other coordinators may run the same
    /// transaction.
    fn abort(&mut self, next: Next) -> Turn<Answer> {
        self.in_flight.cancel_all();
        self.next_attempt = self.attempt + 1;
        // Notify every partition that may have holds, even before a retry, because other requests may be blocked.
        let (has_generated_name, anchor) = (self.transaction.name.is_made_up(), self.anchor());
        let is_clear =
            |partition: &PartitionId| (has_generated_name || *partition != anchor) && self.clear.contains(partition);
        let participants: Vec<_> = self.shares.keys().copied().filter(|partition| !is_clear(partition)).collect();
        let (id, decision) = (self.id(), Decision::Abort);
        let (finishing, step) = if is_clear(&anchor) {
            Finishing::follow(id, anchor, participants, decision, &mut self.in_flight)
        } else {
            Finishing::decide(id, anchor, participants, decision, None, &mut self.in_flight)
        };
        self.stage = Stage::Aborting(finishing, next);
        self.on_abort_step(step)
    }

    fn on_abort_step(&mut self, step: Step) -> Turn<Answer> {
        let Stage::Aborting(_, next) = &mut self.stage else { return Turn::default() };
        let mut turn = Turn { asks: step.asks, is_over: step.is_over, ..Turn::default() };
        if let Some((id, decision)) = step.other {
            let mut next = self.on_other_attempt(id, decision);
            turn.asks.append(&mut next.asks);
            return Turn { asks: turn.asks, ..next };
        }
        match (step.decided, step.unknown) {
            // A recovery found the attempt prepared everywhere and committed it.
            (Some(decision @ (Decision::Then | Decision::Otherwise)), _) => {
                let id = self.id();
                let results = None;
                let finished = Finished { id, decision, results, participants: Vec::new() };
                let mut end = self.committed_before(&finished);
                end.asks = turn.asks;
                return end;
            }
            (Some(Decision::Abort), _) if matches!(next, Next::Again) => {
                let can_wait = self.blocked_at.is_some() && !self.is_blocked_by_listing;
                let mut next = if can_wait && !self.is_late { self.attempt() } else { self.pause() };
                turn.asks.append(&mut next.asks);
                return Turn { asks: turn.asks, ..next };
            }
            (Some(Decision::Abort), _) => {
                if let Next::Answer(answer) = next {
                    let answer = answer.clone();
                    turn.answer = self.answer_once(answer);
                }
            }
            (None, Some(cause)) => {
                let mut end = self.end(Answer::Unknown(cause));
                end.asks = turn.asks;
                return end;
            }
            (None, None) => {}
        }
        turn
    }

    /// Handles another live attempt that the anchor reported when it aborted this one.
    fn on_other_attempt(&mut self, id: Id, decision: Option<Decision>) -> Turn<Answer> {
        match (decision, &self.stage) {
            (Some(decision), _) => self.confirm(decision),
            // There is no time left to resolve the other attempt, so the outcome is unknown.
            (None, Stage::Aborting(_, Next::Answer(Answer::Failed(_)))) => {
                self.end(Answer::Unknown(UnknownCause::DeadlineExceeded))
            }
            (None, _) => self.recover(Pointer { id, anchor: self.anchor() }, self.anchor()),
        }
    }

    /// Resolves another coordinator's attempt, which `found_in` reported.
    fn recover(&mut self, pointer: Pointer, found_in: PartitionId) -> Turn<Answer> {
        self.in_flight.cancel_all();
        let mut recovery = Recovery::within(pointer, found_in, std::mem::take(&mut self.in_flight));
        let turn = recovery.begin();
        self.stage = Stage::Recovering(recovery);
        Turn { asks: turn.asks, ..Turn::default() }
    }

    /// Schedules a retry after a backoff, or fails if the deadline has passed.
    fn pause(&mut self) -> Turn<Answer> {
        if self.is_late {
            return self.end(Answer::Failed(Failure::Conflict));
        }
        self.stage = Stage::Pausing;
        self.in_flight.cancel_all();
        // xorshift64, which is good enough for jitter.
        self.rng ^= self.rng << 13;
        self.rng ^= self.rng >> 7;
        self.rng ^= self.rng << 17;
        let most = (FIRST_PAUSE * 2u32.saturating_pow(self.attempts.min(6))).min(LONGEST_PAUSE);
        let pause = FIRST_PAUSE + most.mul_f64((self.rng % 1024) as f64 / 1024.0);
        Turn { wake_in: Some(pause), ..Turn::default() }
    }
}

impl Machine for Coordinator {
    type Answer = Answer;

    fn begin(&mut self) -> Turn<Answer> {
        let fails_fast = self.transaction.otherwise.is_empty() && self.transaction.name.is_made_up();
        let may_precheck = !self.transaction.conditions.is_empty() && self.transaction.fence.is_none();
        if self.prechecks && fails_fast && may_precheck && self.shares.len() > 1 {
            return self.precheck();
        }
        self.attempt()
    }

    fn hear(&mut self, number: u32, reply: Reply) -> Turn<Answer> {
        if let Stage::Recovering(recovery) = &mut self.stage {
            let turn = recovery.hear(number, reply);
            if turn.answer.is_some() {
                self.in_flight = recovery.take_in_flight();
            }
            return match turn.answer {
                Some(_) if self.shares.len() > 1 => self.abort(Next::Again),
                Some(_) => self.pause(),
                None => Turn { asks: turn.asks, ..Turn::default() },
            };
        }
        let Some(from) = self.in_flight.complete(number) else { return Turn::default() };
        match &mut self.stage {
            Stage::Prechecking => self.on_precheck_reply(from, &reply),
            Stage::Alone => self.on_single_partition_reply(from, reply),
            Stage::Preparing(_) => self.on_prepare_reply(from, reply),
            Stage::Aborting(finishing, _) => {
                let step = finishing.on_reply(&reply, &mut self.in_flight);
                self.on_abort_step(step)
            }
            Stage::Finishing(finishing) => {
                let step = finishing.on_reply(&reply, &mut self.in_flight);
                Turn { asks: step.asks, is_over: step.is_over, ..Turn::default() }
            }
            Stage::Confirming(_) => self.on_confirm_reply(reply),
            Stage::Recovering(_) | Stage::Pausing | Stage::Over => Turn::default(),
        }
    }

    fn wake(&mut self) -> Turn<Answer> {
        if !matches!(self.stage, Stage::Pausing) {
            return Turn::default();
        }
        self.attempt()
    }
}
