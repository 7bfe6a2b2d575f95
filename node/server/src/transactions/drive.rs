//! Runs one state machine of `annulus_core::txn` to completion.

use std::future::{Future, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::txn::{Command, FinishResult, FinishStep, Outcome};
use annulus_core::txn::{Coordinator, GroupRequest, Machine, Recovery, Snapshot, Turn};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::finisher::Finisher;
use crate::router::Router;

/// Timeout of the requests that finish a transaction after its deadline, or after its outcome was returned.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// A state machine with a deadline.
pub(super) trait Timed: Machine {
    /// Called when the deadline has passed.
    fn give_up(&mut self) -> Turn<Self::Answer>;
    /// Returns the number of attempts so far.
    fn attempts(&self) -> u32;
}

impl Timed for Coordinator {
    fn give_up(&mut self) -> Turn<Self::Answer> {
        Self::give_up(self)
    }

    fn attempts(&self) -> u32 {
        Self::attempts(self)
    }
}

impl Timed for Recovery {
    fn give_up(&mut self) -> Turn<Self::Answer> {
        Turn { is_over: true, ..Turn::default() }
    }

    fn attempts(&self) -> u32 {
        1
    }
}

impl Timed for Snapshot {
    fn give_up(&mut self) -> Turn<Self::Answer> {
        Turn { is_over: true, ..Turn::default() }
    }

    fn attempts(&self) -> u32 {
        1
    }
}

type PendingReply = Pin<Box<dyn Future<Output = (u32, Reply)>>>;

/// Runs a machine to completion, and sends its outcome as soon as it is known. At the deadline, the machine gives up
/// and has [`FINISH_TIMEOUT`] to determine the outcome.
pub(super) async fn drive<R: Router + 'static, M: Timed>(
    router: Rc<R>,
    finisher: Rc<Finisher<R>>,
    mut machine: M,
    deadline: Instant,
    answer: oneshot::Sender<(M::Answer, u32)>,
) {
    let mut answer = Some(answer);
    let mut in_flight = FuturesUnordered::<PendingReply>::new();
    let mut gave_up = false;
    let mut wakes_at = None;
    let mut turn = machine.begin();
    loop {
        if let Some((answer, outcome)) = turn.answer.and_then(|outcome| answer.take().zip(Some(outcome))) {
            // The receiver may have been dropped.
            let _ = answer.send((outcome, machine.attempts()));
        }
        let until = if gave_up || answer.is_none() { Instant::now() + FINISH_TIMEOUT } else { deadline };
        let is_last = turn.is_over && !turn.asks.is_empty();
        in_flight.extend(turn.asks.into_iter().map(|request| send_request(&router, &finisher, request, until)));
        wakes_at = turn.wake_in.map(|wait| Instant::now() + wait).or(wakes_at);
        if is_last {
            // The replies are not needed, but the requests must be sent.
            while in_flight.next().await.is_some() {}
        }
        if turn.is_over {
            return;
        }
        if in_flight.is_empty() && wakes_at.is_none() {
            // The machine can't make progress. That is a bug in the core, but it must not hang this task.
            tracing::error!("a transaction is stuck without a pending request or timer");
            return;
        }
        let times_out = !gave_up && answer.is_some();
        turn = tokio::select! {
            Some((number, reply)) = in_flight.next() => {
                if times_out && Instant::now() >= deadline {
                    // This process may have been paused until the partitions have forgotten the attempt. Do not commit
                    // on late replies.
                    gave_up = true;
                    let mut last = machine.give_up();
                    let next = machine.hear(number, reply);
                    last.asks.extend(next.asks);
                    Turn { answer: last.answer.or(next.answer), is_over: last.is_over || next.is_over, ..last }
                } else {
                    machine.hear(number, reply)
                }
            }
            () = sleep_until(wakes_at.unwrap_or(deadline)), if wakes_at.is_some() => {
                wakes_at = None;
                machine.wake()
            }
            () = sleep_until(deadline), if times_out => {
                gave_up = true;
                machine.give_up()
            }
        };
    }
}

/// Sends a request of the machine. Finish steps go through the [`Finisher`], which defers and batches `Close` steps.
fn send_request<R: Router + 'static>(
    router: &Rc<R>,
    finisher: &Rc<Finisher<R>>,
    request: GroupRequest,
    until: Instant,
) -> PendingReply {
    let GroupRequest { number, group, operation } = request;
    let timeout = until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
    match operation {
        Operation::Txn(Command::Finish(mut steps)) if steps.len() == 1 => {
            let step: FinishStep = steps.remove(0);
            if let FinishStep::Close { id } = step {
                Finisher::close_later(finisher, group, id);
                return Box::pin(ready((number, Reply::Txn(Outcome::Finish(vec![FinishResult::Done])))));
            }
            let settled = Finisher::finish(finisher, group, step, timeout);
            Box::pin(async move { (number, settled.await) })
        }
        operation => {
            let router = Rc::clone(router);
            Box::pin(async move { (number, router.submit(group, operation, timeout).await) })
        }
    }
}
