//! Runs a transaction's state machine against its deadline.
//!
//! ```text
//!  running ──answer──▶ finishing in the background ──▶ last turn ──replies to all its requests──▶ over
//!     └──deadline──▶ given up: determines the outcome ──────┘
//! ```
//!
//! # Invariants
//!
//! - A machine gives up before it gets any input after its deadline. So a coordinator never commits on late replies: its process may have
//!   been paused until the partitions have forgotten the attempt. For the same reason, the caller's clock must include suspension.
//! - There is exactly one answer.
//! - The requests of the last turn are sent and retried, although the machine does not need their replies.

use std::time::Duration;

use crate::partition::txn::{Decision, FinishResult, Outcome};
use crate::request::{Refusal, Reply, UnknownCause};
use crate::time::Instant;
use crate::txn::closes::{DeferredCloses, close_of};
use crate::txn::coordinator::{Answer, Coordinator};
use crate::txn::recovery::Recovery;
use crate::txn::snapshot::{Seen, Snapshot};
use crate::txn::transaction::{GroupRequest, Machine, Turn};

/// Timeout of the requests that finish a transaction after its deadline, or after its answer.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

/// A state machine with a deadline.
pub trait Timed: Machine {
    /// Returns the answer of a machine that has ended without one.
    fn no_answer() -> Self::Answer;

    /// Handles the deadline. By default, the machine ends.
    fn on_deadline(&mut self) -> Turn<Self::Answer> {
        Turn { is_over: true, ..Turn::default() }
    }
}

impl Timed for Coordinator {
    fn no_answer() -> Answer {
        Answer::Unknown(UnknownCause::NoReply)
    }

    fn on_deadline(&mut self) -> Turn<Answer> {
        self.give_up()
    }
}

impl Timed for Recovery {
    fn no_answer() -> Option<Decision> {
        None
    }
}

impl Timed for Snapshot {
    fn no_answer() -> Seen {
        Seen::Refused(Refusal::TimedOut)
    }
}

/// An event for a [`Driver`].
#[derive(Debug)]
pub enum Input {
    Begin,
    /// The final reply to the request with this number. Each request gets exactly one.
    Reply(u32, Reply),
    /// The timer for [`Driver::wake_at`] has fired. An early timer does no harm.
    Timer,
}

/// The effects of one [`Input`].
#[derive(Debug)]
pub struct Output<A> {
    /// Requests to route concurrently.
    pub requests: Vec<GroupRequest>,
    /// Timeout of these requests.
    pub timeout: Duration,
    pub answer: Option<A>,
}

/// A machine with its deadline, its timer and its number of open requests.
#[derive(Debug)]
pub struct Driver<M> {
    machine: M,
    /// `None` after the machine has answered or given up.
    deadline: Option<Instant>,
    /// End of the machine's own delay.
    delayed_until: Option<Instant>,
    open_requests: usize,
    has_answered: bool,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Running,
    /// The machine has ended, and the requests of its last turn are in flight.
    Draining,
    Over,
    /// The machine was ended because it waited for nothing.
    Stuck,
}

impl<M: Timed> Driver<M> {
    /// Creates a driver. Its first input must be [`Input::Begin`].
    pub fn new(machine: M, deadline: Instant) -> Self {
        let (deadline, stage) = (Some(deadline), Stage::Running);
        Self { machine, deadline, delayed_until: None, open_requests: 0, has_answered: false, stage }
    }

    /// Returns the machine, for its statistics.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Handles an input. The machine's `Close` steps go to `closes`, and its other finish steps take deferred ones with them.
    ///
    /// The requests after the answer get `write_time` in addition to their timeout. If they time out, the attempt is not closed.
    pub fn step(
        &mut self,
        now: Instant,
        input: Input,
        write_time: Duration,
        closes: &mut DeferredCloses,
    ) -> Output<M::Answer> {
        let mut output = Output { requests: Vec::new(), timeout: FINISH_TIMEOUT, answer: None };
        self.open_requests -= usize::from(matches!(input, Input::Reply(..)));
        if !matches!(input, Input::Begin) && self.deadline.take_if(|deadline| *deadline <= now).is_some() {
            self.run(now, &mut output, M::on_deadline);
        }
        match input {
            Input::Begin => self.run(now, &mut output, M::begin),
            Input::Reply(number, reply) => self.run(now, &mut output, |machine| machine.hear(number, reply)),
            Input::Timer if self.delayed_until.take_if(|until| *until <= now).is_some() => {
                self.run(now, &mut output, M::wake);
            }
            Input::Timer => {}
        }
        self.defer_closes(now, &mut output, closes);
        self.open_requests += output.requests.len();
        self.stage = match self.stage {
            Stage::Running if self.open_requests == 0 && self.delayed_until.is_none() => Stage::Stuck,
            Stage::Over if !output.requests.is_empty() => Stage::Draining,
            Stage::Draining if self.open_requests == 0 => Stage::Over,
            stage => stage,
        };
        if self.stage != Stage::Running && !self.has_answered {
            self.answer(M::no_answer(), &mut output);
        }
        if let Some(deadline) = self.deadline {
            output.timeout = deadline.since(now).max(MIN_TIMEOUT);
        } else if self.has_answered {
            output.timeout += write_time;
        }
        output
    }

    /// Returns the time for the next [`Input::Timer`]. It rarely changes, so the caller can keep its timer between steps.
    pub fn wake_at(&self) -> Option<Instant> {
        self.deadline.into_iter().chain(self.delayed_until).min().filter(|_| self.stage == Stage::Running)
    }

    /// Whether the driver needs no further input. The caller then cancels the requests that are still open.
    pub fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Over | Stage::Stuck)
    }

    /// Whether the machine was ended because it had no open request and no delay. That is a bug in the machine.
    pub fn is_stuck(&self) -> bool {
        self.stage == Stage::Stuck
    }

    /// Panics if an invariant is broken.
    pub fn check(&self) {
        assert!(!self.is_stuck(), "a transaction has no pending request or timer");
        assert!(self.has_answered || self.stage == Stage::Running, "a transaction has ended without an answer");
    }

    /// Runs a turn of the machine, unless it has ended.
    fn run(&mut self, now: Instant, output: &mut Output<M::Answer>, turn: impl FnOnce(&mut M) -> Turn<M::Answer>) {
        if self.stage != Stage::Running {
            return;
        }
        let Turn { asks, wake_in, answer, is_over } = turn(&mut self.machine);
        if output.requests.is_empty() {
            output.requests = asks;
        } else {
            output.requests.extend(asks);
        }
        self.delayed_until = wake_in.map(|delay| now + delay).or(self.delayed_until);
        if let Some(answer) = answer.filter(|_| !self.has_answered) {
            self.answer(answer, output);
        }
        if is_over {
            self.stage = Stage::Over;
        }
    }

    fn answer(&mut self, answer: M::Answer, output: &mut Output<M::Answer>) {
        (self.has_answered, self.deadline) = (true, None);
        output.answer = Some(answer);
    }

    /// Defers the `Close` steps in the output, and acknowledges them to the machine.
    fn defer_closes(&mut self, now: Instant, output: &mut Output<M::Answer>, closes: &mut DeferredCloses) {
        let mut at = 0;
        while let Some(request) = output.requests.get_mut(at) {
            let Some(id) = close_of(&request.operation) else {
                closes.attach(request.group, &mut request.operation);
                at += 1;
                continue;
            };
            closes.defer(request.group, id.clone());
            let number = output.requests.remove(at).number;
            self.run(now, output, |machine| {
                machine.hear(number, Reply::Txn(Outcome::Finish(vec![FinishResult::Done])))
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_types::id::PartitionId;
    use annulus_types::key::Key;
    use bytes::Bytes;

    use super::*;
    use crate::partition::txn::{Action, Command, Done, FinishStep, Name, Pointer, Prepared};
    use crate::request::Operation;
    use crate::txn::coordinator::Failure;
    use crate::txn::transaction::Transaction;

    const START: Instant = Instant(0);
    const DEADLINE: Instant = Instant(1_000_000);
    const WRITE_TIME: Duration = Duration::from_secs(9);

    struct Run<M> {
        driver: Driver<M>,
        closes: DeferredCloses,
    }

    impl<M: Timed> Run<M> {
        fn begin(machine: M) -> (Self, Output<M::Answer>) {
            let mut run = Self { driver: Driver::new(machine, DEADLINE), closes: DeferredCloses::default() };
            let output = run.step(START, Input::Begin);
            (run, output)
        }

        fn step(&mut self, now: Instant, input: Input) -> Output<M::Answer> {
            self.driver.step(now, input, WRITE_TIME, &mut self.closes)
        }

        fn reply(&mut self, now: Instant, request: &GroupRequest, outcome: Outcome) -> Output<M::Answer> {
            let output = self.step(now, Input::Reply(request.number, Reply::Txn(outcome)));
            self.driver.check();
            output
        }
    }

    fn keys() -> [Key; 2] {
        [b"a", b"b"].map(|key| Key::new(Bytes::from_static(key)).unwrap())
    }

    fn partition_of(key: &[u8]) -> PartitionId {
        PartitionId(u32::from(key == b"b"))
    }

    /// Returns a coordinator that writes to two partitions.
    fn coordinator() -> Coordinator {
        let then = keys().map(|key| Action::Put { key, value: Bytes::new(), ttl_ms: None }).to_vec();
        let (name, conditions, locks, otherwise) = (Name::made_up(7), Vec::new(), Vec::new(), Vec::new());
        Coordinator::new(Transaction { name, conditions, locks, then, otherwise, fence: None }, partition_of, 1, 1)
    }

    fn prepared() -> Outcome {
        let (then, otherwise, participants) = (vec![Done::Put(7)], Vec::new(), Vec::new());
        Outcome::Prepared(Prepared { holds: true, failed: Default::default(), then, otherwise, participants })
    }

    fn decided(decision: Decision) -> Outcome {
        Outcome::Finish(vec![FinishResult::Decided(decision)])
    }

    fn decisions<A>(output: &Output<A>) -> Vec<Decision> {
        let decision = |request: &GroupRequest| match &request.operation {
            Operation::Txn(Command::Finish(steps)) => match steps[0] {
                FinishStep::Decide { decision, .. } | FinishStep::Resolve { decision, .. } => decision,
                FinishStep::Close { .. } => panic!("a `Close` step was not deferred"),
            },
            other => panic!("not a finish: {other:?}"),
        };
        output.requests.iter().map(decision).collect()
    }

    #[test]
    fn a_commit_is_answered_at_once_and_its_closes_are_deferred() {
        let (mut run, prepares) = Run::begin(coordinator());
        assert_eq!(prepares.timeout, DEADLINE.since(START));
        run.reply(START, &prepares.requests[0], prepared());
        assert_eq!(run.driver.wake_at(), Some(DEADLINE));
        let commit = run.reply(Instant(DEADLINE.0 - 1), &prepares.requests[1], prepared());
        assert!(matches!(commit.answer, Some(Answer::Committed { then: true, .. })));
        assert_eq!((decisions(&commit), commit.timeout), (vec![Decision::Then; 2], FINISH_TIMEOUT + WRITE_TIME));
        assert_eq!(run.driver.wake_at(), None, "the deadline no longer applies");
        for request in &commit.requests {
            let output = run.reply(DEADLINE, request, decided(Decision::Then));
            assert!(output.requests.is_empty() && output.answer.is_none());
        }
        assert!(run.driver.is_over());
        assert_eq!(run.closes.flush().len(), 2);
    }

    /// Without a delay, one pause causes thousands of attempts, and other partitions store an abort for each.
    #[test]
    fn an_attempt_that_a_listing_rejects_is_retried_after_a_delay() {
        let (mut run, prepares) = Run::begin(coordinator());
        let Operation::Txn(Command::Prepare(prepare)) = &prepares.requests[0].operation else {
            panic!("not a prepare")
        };
        let by = Pointer { id: prepare.id.clone(), anchor: prepare.anchor };
        let abort = run.reply(START, &prepares.requests[0], Outcome::Blocked { by, waits: false });
        assert_eq!(decisions(&abort), [Decision::Abort]);
        let retry = run.step(run.driver.wake_at().unwrap(), Input::Timer);
        assert!(matches!(retry.requests[..], [GroupRequest { operation: Operation::Txn(Command::Prepare(_)), .. }]));
    }

    #[test]
    fn a_late_reply_does_not_commit_even_before_the_timer_fires() {
        let (mut run, prepares) = Run::begin(coordinator());
        run.reply(START, &prepares.requests[0], prepared());
        let abort = run.reply(DEADLINE, &prepares.requests[1], prepared());
        assert_eq!((decisions(&abort), abort.timeout, &abort.answer), (vec![Decision::Abort], FINISH_TIMEOUT, &None));
        let resolve = run.reply(DEADLINE, &abort.requests[0], decided(Decision::Abort));
        assert_eq!(resolve.answer, Some(Answer::Failed(Failure::Conflict)));
    }

    #[test]
    fn a_late_timer_starts_no_further_attempt() {
        for (now, requests) in [(START, 0), (Instant(DEADLINE.0 - 1), 2), (DEADLINE, 0)] {
            let (mut run, prepares) = Run::begin(coordinator());
            let Operation::Txn(Command::Prepare(prepare)) = &prepares.requests[0].operation else {
                panic!("a prepare")
            };
            let (id, decision) = (prepare.id.clone(), Decision::Abort);
            let aborted = crate::partition::txn::Finished { id, decision, results: None, participants: Vec::new() };
            let abort = run.reply(START, &prepares.requests[0], Outcome::Finished(aborted));
            run.reply(START, &abort.requests[0], decided(Decision::Abort));
            assert!(run.driver.wake_at().is_some_and(|at| at < DEADLINE), "the coordinator backs off");
            let output = run.step(now, Input::Timer);
            assert_eq!((output.requests.len(), output.answer.is_some()), (requests, now == DEADLINE));
        }
    }

    #[test]
    fn the_requests_of_the_last_turn_are_awaited() {
        let (mut run, prepares) = Run::begin(coordinator());
        let abort = run.step(DEADLINE, Input::Timer);
        // A recovery was faster, and has committed the attempt.
        let last = run.reply(DEADLINE, &abort.requests[0], decided(Decision::Then));
        assert!(matches!(last.answer, Some(Answer::Committed { then: true, .. })));
        assert_eq!(decisions(&last), [Decision::Then]);
        for request in prepares.requests.iter().chain(&last.requests) {
            assert!(!run.driver.is_over());
            assert!(run.reply(DEADLINE, request, Outcome::TooManyOpen).answer.is_none());
        }
        assert!(run.driver.is_over());
    }

    #[test]
    fn a_snapshot_ends_at_its_deadline() {
        let (mut run, _) = Run::begin(Snapshot::new(keys().to_vec(), partition_of));
        assert_eq!(run.step(Instant(DEADLINE.0 - 1), Input::Timer).answer, None);
        assert_eq!(run.step(DEADLINE, Input::Timer).answer, Some(Seen::Refused(Refusal::TimedOut)));
        assert!(run.driver.is_over());
    }

    #[test]
    fn a_machine_that_waits_for_nothing_is_ended() {
        let (run, output) = Run::begin(Snapshot::new(Vec::new(), partition_of));
        assert!(run.driver.is_stuck() && run.driver.is_over() && output.answer.is_some());
    }
}
