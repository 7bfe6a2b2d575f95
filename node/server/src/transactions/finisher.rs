//! Sends the finish steps of transactions to group leaders.
//!
//! Leaders batch these steps, so each is sent immediately. Only `Close` steps are deferred: they are sent with the next
//! step for the same group, or after a delay.

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::txn::{ABANDONED_AFTER_MS, Command, FinishStep, Id, Outcome};
use tokio::time::sleep;

use crate::router::Router;

/// Maximum number of steps in one request.
const MAX_STEPS: usize = 256;
/// Maximum delay of a `Close` step.
const CLOSED_WITHIN: Duration = Duration::from_millis(250);
/// Timeout of a batch of `Close` steps. Its reply is ignored.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

const _: () = assert!(
    CLOSED_WITHIN.as_millis() * 2 < ABANDONED_AFTER_MS as u128,
    "a transaction must be closed before it counts as abandoned"
);

/// Batches the finish steps of one I/O thread.
pub(super) struct Finisher<R> {
    router: Rc<R>,
    /// Deferred `Close` steps by group. The map is not empty while [`Finisher::flush_closable`] is scheduled.
    closable: RefCell<HashMap<GroupId, Vec<FinishStep>>>,
}

impl<R: Router + 'static> Finisher<R> {
    pub(super) fn new(router: Rc<R>) -> Self {
        Self { router, closable: RefCell::default() }
    }

    /// Sends a step with the group's deferred `Close` steps. The reply has only the result of `step`.
    pub(super) fn finish(
        finisher: &Rc<Self>,
        group: GroupId,
        step: FinishStep,
        timeout: Duration,
    ) -> impl Future<Output = Reply> + use<R> {
        let mut steps = vec![step];
        steps.append(&mut finisher.take_closable(group));
        let router = Rc::clone(&finisher.router);
        async move {
            match router.submit(group, Operation::Txn(Command::Finish(steps)), timeout).await {
                Reply::Txn(Outcome::Finish(mut results)) => {
                    results.truncate(1);
                    Reply::Txn(Outcome::Finish(results))
                }
                reply => reply,
            }
        }
    }

    /// Defers a `Close` step. If it is lost, the group later treats the transaction as abandoned.
    pub(super) fn close_later(finisher: &Rc<Self>, group: GroupId, id: Id) {
        let mut closable = finisher.closable.borrow_mut();
        if closable.is_empty() {
            tokio::task::spawn_local(Rc::clone(finisher).flush_closable());
        }
        closable.entry(group).or_default().push(FinishStep::Close { id });
    }

    /// Waits, and then sends all `Close` steps that are still deferred.
    async fn flush_closable(self: Rc<Self>) {
        sleep(CLOSED_WITHIN).await;
        let closable = std::mem::take(&mut *self.closable.borrow_mut());
        let batches = closable.into_iter().flat_map(|(group, steps)| {
            let parts: Vec<Vec<FinishStep>> = steps.chunks(MAX_STEPS).map(<[FinishStep]>::to_vec).collect();
            parts.into_iter().map(move |steps| (group, steps))
        });
        let requests = batches
            .map(|(group, steps)| self.router.submit(group, Operation::Txn(Command::Finish(steps)), CLOSE_TIMEOUT));
        futures_util::future::join_all(requests).await;
    }

    /// Takes a group's deferred steps for one request. Its entry stays, because a flush is still scheduled.
    fn take_closable(&self, group: GroupId) -> Vec<FinishStep> {
        let mut closable = self.closable.borrow_mut();
        let Some(steps) = closable.get_mut(&group) else { return Vec::new() };
        steps.split_off(steps.len() - steps.len().min(MAX_STEPS - 1))
    }
}
