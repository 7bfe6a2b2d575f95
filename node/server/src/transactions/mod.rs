//! Runs the transaction state machines of `annulus_core::txn`, and sends their requests. See
//! docs/transactions.md#commit-protocol.
//!
//! ```text
//!  http/txn ─▶ run ─▶ Coordinator ──requests──▶ drive ──Router──▶ leaders
//!               ▲         │   outcome as soon as it is known; the rest runs in the background
//!               └─────────┘
//!  lanes ─ abandoned ─▶ Recoveries ─▶ Recovery ──requests──▶ drive
//!                                        finish steps ─▶ Finisher: adds the group's `Close` steps
//! ```
//!
//! This module makes one decision, based on recent contention: whether a transaction checks its conditions before it
//! takes holds. A transaction runs to completion even if its client disconnects.

mod drive;
mod finisher;
pub mod recoveries;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::id::PartitionId;
use annulus_core::lane::{Refusal, UnknownCause};
use annulus_core::map::Map;
use annulus_core::partition::Key;
use annulus_core::partition::txn::{Decision, Name, Pointer};
use annulus_core::txn::{Answer, Coordinator, Failure, Recovery, Seen, Snapshot, Transaction};
use rand::Rng;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::metrics::{Metrics, TxnKind, TxnOutcome};
use crate::router::Router;
use drive::drive;
use finisher::Finisher;

/// Maximum number of running transactions per I/O thread, including those that finish in the background.
const MAX_RUNNING: usize = 8192;
/// From this contention (out of 1024), transactions check their conditions before they take holds.
const CONTENDED: u32 = 300;
/// Slower transactions are logged.
const SLOW: Duration = Duration::from_secs(1);

/// The transactions of one I/O thread.
pub struct Transactions<R> {
    router: Rc<R>,
    finisher: Rc<Finisher<R>>,
    running: Rc<Cell<usize>>,
    /// Share (out of 1024) of recent conditional multi-partition transactions that needed a retry or failed a
    /// condition. It is a moving average in which the newest transaction weighs an eighth.
    contention: Rc<Cell<u32>>,
    metrics: Arc<Metrics>,
}

impl<R> Clone for Transactions<R> {
    fn clone(&self) -> Self {
        let (router, finisher) = (Rc::clone(&self.router), Rc::clone(&self.finisher));
        let (running, contention) = (Rc::clone(&self.running), Rc::clone(&self.contention));
        Self { router, finisher, running, contention, metrics: Arc::clone(&self.metrics) }
    }
}

/// Counts a running transaction until it is dropped.
struct Running(Rc<Cell<usize>>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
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
        let finisher = Rc::new(Finisher::new(Rc::clone(&router)));
        Self { router, finisher, running: Rc::default(), contention: Rc::default(), metrics }
    }

    fn begin(&self) -> Option<Running> {
        if self.running.get() >= MAX_RUNNING {
            return None;
        }
        self.running.set(self.running.get() + 1);
        Some(Running(Rc::clone(&self.running)))
    }

    /// Runs a transaction. `priority` is roughly the Unix time in microseconds. After `timeout`, it takes up to two
    /// more seconds to confirm that nothing was changed.
    pub async fn run(&self, map: &Map, transaction: Transaction, priority: u64, timeout: Duration) -> Outcome {
        let (started, number) = (Instant::now(), rand::rng().next_u64());
        let name = transaction.name.clone();
        let has_conditions = !transaction.conditions.is_empty();
        let coordinator = Coordinator::new(transaction, partition_of(map), number, priority);
        let checks_first = self.contention.get() >= CONTENDED;
        let coordinator = if checks_first { coordinator.look_first() } else { coordinator };
        let partitions = coordinator.participants();
        let Some(running) = self.begin() else {
            let answer = Answer::Failed(Failure::Refused(Refusal::Busy));
            let outcome = Outcome { answer, attempts: 0, partitions };
            observe(&self.metrics, &name, &outcome, started);
            return outcome;
        };
        let (sender, receiver) = oneshot::channel();
        let driving = drive(Rc::clone(&self.router), Rc::clone(&self.finisher), coordinator, started + timeout, sender);
        let (outcome_sender, outcome_receiver) = oneshot::channel();
        let (metrics, contention) = (Arc::clone(&self.metrics), Rc::clone(&self.contention));
        let reporting = async move {
            let (answer, attempts) = receiver.await.unwrap_or((Answer::Unknown(UnknownCause::NoReply), 0));
            let outcome = Outcome { answer, attempts, partitions };
            if has_conditions && partitions > 1 {
                let is_contended = attempts > 1 || matches!(outcome.answer, Answer::Committed { then: false, .. });
                contention.set(contention.get() * 7 / 8 + if is_contended { 128 } else { 0 });
            }
            observe(&metrics, &name, &outcome, started);
            // The caller may have been dropped.
            let _ = outcome_sender.send(outcome);
        };
        // The task continues after the client has disconnected or has received the outcome.
        tokio::task::spawn_local(async move {
            tokio::join!(driving, reporting);
            drop(running);
        });
        let unknown = Answer::Unknown(UnknownCause::NoReply);
        outcome_receiver.await.unwrap_or(Outcome { answer: unknown, attempts: 0, partitions })
    }

    /// Reads keys at one point in time, without holds.
    pub async fn snapshot(&self, map: &Map, keys: Vec<Key>, timeout: Duration) -> Seen {
        let started = Instant::now();
        let seen = match self.begin() {
            None => Seen::Refused(Refusal::Busy),
            Some(_running) => {
                let (sender, receiver) = oneshot::channel();
                let snapshot = Snapshot::new(keys, partition_of(map));
                let deadline = started + timeout;
                drive(Rc::clone(&self.router), Rc::clone(&self.finisher), snapshot, deadline, sender).await;
                receiver.await.map_or(Seen::Refused(Refusal::TimedOut), |(seen, _)| seen)
            }
        };
        let outcome = match &seen {
            Seen::Items(_) => TxnOutcome::Committed,
            Seen::Changing => TxnOutcome::Conflict,
            Seen::ReadsTooMuch | Seen::Refused(_) => TxnOutcome::Failed,
        };
        self.metrics.txns.observe(TxnKind::Snapshot, outcome, 0, started.elapsed());
        seen
    }

    /// Finishes an abandoned attempt, and returns its decision. Returns `None` if a partition did not reply in time.
    pub async fn recover(&self, pointer: Pointer, found_in: PartitionId, timeout: Duration) -> Option<Decision> {
        let (sender, receiver) = oneshot::channel();
        let (name, anchor) = (pointer.id.name.clone(), pointer.anchor);
        let recovery = Recovery::new(pointer, found_in);
        let deadline = Instant::now() + timeout;
        drive(Rc::clone(&self.router), Rc::clone(&self.finisher), recovery, deadline, sender).await;
        let decision = receiver.await.ok().and_then(|(decision, _)| decision);
        let decided = match decision {
            Some(Decision::Then) => "then",
            Some(Decision::Otherwise) => "else",
            Some(Decision::Abort) => "abort",
            None => "unknown",
        };
        self.metrics.txns.observe_recovery(decided);
        tracing::info!(transaction = %display_name(&name), %found_in, %anchor, decided, "ended an abandoned transaction");
        decision
    }
}

/// Records the metrics of a transaction, and logs it if it was slow.
fn observe(metrics: &Metrics, name: &Name, outcome: &Outcome, started: Instant) {
    let Outcome { answer, attempts, partitions } = outcome;
    let label = match answer {
        Answer::Committed { then: true, .. } => TxnOutcome::Committed,
        Answer::Committed { then: false, .. } => TxnOutcome::ConditionFailed,
        Answer::Failed(Failure::Conflict) => TxnOutcome::Conflict,
        Answer::Failed(_) => TxnOutcome::Failed,
        Answer::Unknown(_) => TxnOutcome::Unknown,
    };
    let kind = if *partitions == 1 { TxnKind::One } else { TxnKind::Several };
    let took = started.elapsed();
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
