//! Runs the transaction state machines of `annulus_core::txn`, and sends their requests. See
//! docs/transactions.md#commit-protocol.
//!
//! ```text
//!  http/txn ─▶ run ─▶ Coordinator ─┬─▶ Driver ──requests──▶ drive ──Router──▶ leaders
//!               ▲                  │     │
//!               └──────────────────┼─────┘ outcome as soon as it is known; the rest runs in the background
//!  lanes ─ abandoned ─▶ Recovery ──┘
//! ```
//!
//! The core makes the decisions. This module has the tasks, their limit and the metrics. A transaction runs to completion even if its
//! client disconnects.

mod drive;
pub mod recoveries;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::id::PartitionId;
use annulus_core::lane::Refusal;
use annulus_core::map::Map;
use annulus_core::partition::Key;
use annulus_core::partition::txn::{Decision, Name, Pointer};
use annulus_core::phases::Phases;
use annulus_core::txn::driver::{Driver, Timed};
use annulus_core::txn::{Answer, Contention, Coordinator, Failure, Recovery, Seen, Snapshot, Transaction};
use rand::Rng;
use tokio::sync::oneshot;

use crate::client_tasks;
use crate::metrics::{Metrics, TxnKind, TxnOutcome};
use crate::router::{Router, timing};
pub use drive::Finish;
use drive::Runner;

/// Maximum number of running transactions per I/O thread, including those that finish in the background.
const MAX_RUNNING: usize = 8192;
/// Slower transactions are logged.
const SLOW: Duration = Duration::from_secs(1);

/// The transactions of one I/O thread.
pub struct Transactions<R> {
    state: Rc<State<R>>,
}

struct State<R> {
    runner: Runner<R>,
    running: Cell<usize>,
    contention: RefCell<Contention>,
    metrics: Arc<Metrics>,
}

impl<R> Clone for Transactions<R> {
    fn clone(&self) -> Self {
        Self { state: Rc::clone(&self.state) }
    }
}

/// Counts a running transaction until it is dropped.
struct Running<R>(Rc<State<R>>);

impl<R> Drop for Running<R> {
    fn drop(&mut self) {
        self.0.running.set(self.0.running.get() - 1);
    }
}

/// The result of a transaction, with its number of attempts and partitions.
#[derive(Debug)]
pub struct Outcome {
    pub answer: Answer,
    pub attempts: u32,
    pub partitions: usize,
}

impl<R: Router + 'static> Transactions<R> {
    /// Creates the instance for the current I/O thread.
    pub fn new(router: Rc<R>, metrics: Arc<Metrics>) -> Self {
        let (running, contention) = Default::default();
        Self { state: Rc::new(State { runner: Runner::new(router), running, contention, metrics }) }
    }

    /// Returns the time that a write may need because of slow disks.
    pub fn write_time(&self) -> Duration {
        self.state.runner.router.write_time()
    }

    fn begin(&self) -> Option<Running<R>> {
        let running = &self.state.running;
        (running.get() < MAX_RUNNING).then(|| {
            running.set(running.get() + 1);
            Running(Rc::clone(&self.state))
        })
    }

    /// Starts a transaction, and returns its future outcome. `priority` is roughly the Unix time in microseconds. After
    /// `timeout`, it takes up to two more seconds to confirm that nothing was changed.
    pub fn run(
        &self,
        map: &Map,
        transaction: Transaction,
        priority: u64,
        timeout: Duration,
    ) -> impl Future<Output = Outcome> + use<R> {
        let (started, number) = (self.state.runner.clock.now(), rand::rng().next_u64());
        let name = transaction.name.clone();
        let has_conditions = !transaction.conditions.is_empty();
        let coordinator = Coordinator::new(transaction, partition_of(map), number, priority);
        let coordinator = if self.state.contention.borrow().is_high() { coordinator.look_first() } else { coordinator };
        let partitions = coordinator.participants();
        let (sender, receiver) = oneshot::channel();
        let report = move |metrics: &Metrics, outcome: Outcome, took: Duration, phases: Phases| {
            observe(metrics, &name, &outcome, took);
            // The caller may have been dropped.
            let _ = sender.send((outcome, phases));
        };
        if let Some(running) = self.begin() {
            let mut driver = Driver::new(coordinator, started + timeout);
            // The task continues after the client has disconnected or has received the outcome.
            client_tasks::spawn(timing::scope(async move {
                let State { runner, contention, metrics, .. } = &*running.0;
                let driving = runner.drive(&mut driver, Finish::InBackground, |coordinator, answer, now| {
                    let attempts = coordinator.attempts();
                    contention.borrow_mut().record(has_conditions, partitions, attempts, &answer);
                    report(metrics, Outcome { answer, attempts, partitions }, now.since(started), timing::current());
                });
                driving.await;
                drop(running);
            }));
        } else {
            let answer = Answer::Failed(Failure::Refused(Refusal::Busy));
            report(&self.state.metrics, Outcome { answer, attempts: 0, partitions }, Duration::ZERO, Phases::default());
        }
        async move {
            let lost = |_| (Outcome { answer: Coordinator::no_answer(), attempts: 0, partitions }, Phases::default());
            let (outcome, phases) = receiver.await.unwrap_or_else(lost);
            timing::add(phases);
            outcome
        }
    }

    /// Runs a machine in the caller's task. Returns its answer, and the time until then.
    async fn run_here<M: Timed>(&self, machine: M, timeout: Duration, finish: Finish) -> (M::Answer, Duration) {
        let (runner, mut result) = (&self.state.runner, None);
        let started = runner.clock.now();
        let mut driver = Driver::new(machine, started + timeout);
        // The box keeps the futures of the HTTP handlers small.
        Box::pin(runner.drive(&mut driver, finish, |_, answer, now| result = Some((answer, now.since(started))))).await;
        result.expect("a driver answers before it is over")
    }

    /// Reads keys at one point in time, without holds.
    pub async fn snapshot(&self, map: &Map, keys: Vec<Key>, timeout: Duration) -> Seen {
        let (seen, took) = match self.begin() {
            None => (Seen::Refused(Refusal::Busy), Duration::ZERO),
            Some(_running) => {
                self.run_here(Snapshot::new(keys, partition_of(map)), timeout, Finish::BeforeResponse).await
            }
        };
        let outcome = match &seen {
            Seen::Items(_) => TxnOutcome::Committed,
            Seen::Changing => TxnOutcome::Conflict,
            Seen::ReadsTooMuch | Seen::Refused(_) => TxnOutcome::Failed,
        };
        self.state.metrics.txns.observe(TxnKind::Snapshot, outcome, 0, took);
        seen
    }

    /// Finishes an abandoned attempt, and returns its decision. Returns `None` if a partition did not reply in time.
    pub async fn recover(
        &self,
        pointer: Pointer,
        found_in: PartitionId,
        timeout: Duration,
        finish: Finish,
    ) -> Option<Decision> {
        let (name, anchor) = (pointer.id.name.clone(), pointer.anchor);
        let (decision, _) = self.run_here(Recovery::new(pointer, found_in), timeout, finish).await;
        let decided = match decision {
            Some(Decision::Then) => "then",
            Some(Decision::Otherwise) => "else",
            Some(Decision::Abort) => "abort",
            None => "unknown",
        };
        self.state.metrics.txns.observe_recovery(decided);
        let message = if decision.is_some() {
            "ended an abandoned transaction"
        } else {
            "could not end an abandoned transaction yet"
        };
        tracing::info!(transaction = %display_name(&name), %found_in, %anchor, decided, "{message}");
        decision
    }
}

/// Records the metrics of a transaction, and logs it if it was slow.
fn observe(metrics: &Metrics, name: &Name, outcome: &Outcome, took: Duration) {
    let Outcome { answer, attempts, partitions } = outcome;
    let label = match answer {
        Answer::Committed { then: true, .. } => TxnOutcome::Committed,
        Answer::Committed { then: false, .. } => TxnOutcome::ConditionFailed,
        Answer::Failed(Failure::Conflict) => TxnOutcome::Conflict,
        Answer::Failed(_) => TxnOutcome::Failed,
        Answer::Unknown(_) => TxnOutcome::Unknown,
    };
    let kind = if *partitions == 1 { TxnKind::One } else { TxnKind::Several };
    metrics.txns.observe(kind, label, *attempts, took);
    if took > SLOW {
        let (outcome, took_ms) = (label.name(), took.as_millis() as u64);
        tracing::info!(transaction = %display_name(name), partitions, attempts, took_ms, outcome, "a transaction was slow");
    }
}

/// Formats a name for the log.
fn display_name(name: &Name) -> impl std::fmt::Display + '_ {
    name.bytes().escape_ascii()
}

fn partition_of(map: &Map) -> impl Fn(&[u8]) -> PartitionId + '_ {
    |key| map.partition_of(key)
}
