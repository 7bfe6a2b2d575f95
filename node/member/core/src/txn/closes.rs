//! Defers the `Close` steps of transactions, because no client waits for them.
//!
//! Leaders batch finish steps, so all other steps are sent immediately. A `Close` step is sent with the next step for the same group, or
//! in a flush after a delay.
//!
//! # Invariants
//!
//! - A step is deferred for at most [`CLOSED_WITHIN`]. If it is lost, its group later treats the transaction as abandoned.
//! - Deferred steps follow the step that they are sent with. So the first result in the reply belongs to that step.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::GroupId;

use crate::partition::txn::{ABANDONED_AFTER_MS, Command, FinishStep, Id};
use crate::request::Operation;

/// Maximum number of steps in one request.
const MAX_STEPS: usize = 256;
/// Maximum delay of a `Close` step.
const CLOSED_WITHIN: Duration = Duration::from_millis(250);

const _: () = assert!(
    CLOSED_WITHIN.as_millis() * 2 < ABANDONED_AFTER_MS as u128,
    "a transaction must be closed before it counts as abandoned"
);

/// The deferred `Close` steps of many transactions.
#[derive(Debug, Default)]
pub struct DeferredCloses {
    /// A group keeps its entry until the next flush.
    steps: BTreeMap<GroupId, Vec<FinishStep>>,
    is_flush_scheduled: bool,
}

impl DeferredCloses {
    /// Timeout of the requests of a flush. Their replies are ignored.
    pub const TIMEOUT: Duration = Duration::from_secs(1);

    /// Returns a delay if the caller must schedule a call of [`Self::flush`]. Call it after each step of a driver.
    pub fn schedule_flush(&mut self) -> Option<Duration> {
        let is_needed = !self.is_flush_scheduled && !self.steps.is_empty();
        self.is_flush_scheduled |= is_needed;
        is_needed.then_some(CLOSED_WITHIN)
    }

    /// Returns the requests for all steps that are still deferred.
    pub fn flush(&mut self) -> Vec<(GroupId, Operation)> {
        let mut requests = Vec::new();
        for (group, steps) in std::mem::take(self).steps {
            let request = |steps: &[FinishStep]| (group, Operation::Txn(Command::Finish(steps.to_vec())));
            requests.extend(steps.chunks(MAX_STEPS).map(request));
        }
        requests
    }

    pub(super) fn defer(&mut self, group: GroupId, id: Id) {
        self.steps.entry(group).or_default().push(FinishStep::Close { id });
    }

    /// Adds the group's deferred steps to an operation, if that finishes transactions.
    pub(super) fn attach(&mut self, group: GroupId, operation: &mut Operation) {
        if let Operation::Txn(Command::Finish(steps)) = operation
            && let Some(deferred) = self.steps.get_mut(&group)
        {
            let room = MAX_STEPS.saturating_sub(steps.len());
            steps.extend(deferred.drain(deferred.len().saturating_sub(room)..));
        }
    }
}

/// Returns the attempt that an operation closes, if it does nothing else.
pub(super) fn close_of(operation: &Operation) -> Option<&Id> {
    let Operation::Txn(Command::Finish(steps)) = operation else { return None };
    if let [FinishStep::Close { id }] = &steps[..] { Some(id) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::txn::{Decision, Name};

    fn id(attempt: u32) -> Id {
        Id { name: Name::made_up(9), coordinator: 1, attempt }
    }

    fn steps(operation: Operation) -> Vec<FinishStep> {
        let Operation::Txn(Command::Finish(steps)) = operation else { panic!("not a finish: {operation:?}") };
        steps
    }

    #[test]
    fn close_steps_are_sent_with_the_next_step_or_in_a_flush() {
        let (mut closes, one, other) = (DeferredCloses::default(), GroupId(3), GroupId(6));
        for attempt in 0..300 {
            closes.defer(one, id(attempt));
            closes.defer(other, id(attempt));
        }
        let resolve = FinishStep::Resolve { id: id(999), decision: Decision::Abort };
        for count in [256, 46, 1] {
            let mut operation = Operation::Txn(Command::Finish(vec![resolve.clone()]));
            closes.attach(one, &mut operation);
            let sent = steps(operation);
            assert_eq!((sent.len(), &sent[0]), (count, &resolve));
        }
        let flushed: Vec<_> = closes.flush().into_iter().map(|(group, sent)| (group, steps(sent).len())).collect();
        assert_eq!(flushed, [(other, 256), (other, 44)]);
    }

    #[test]
    fn one_flush_is_scheduled_at_a_time() {
        let mut closes = DeferredCloses::default();
        for _ in 0..2 {
            assert_eq!(closes.schedule_flush(), None);
            for delay in [Some(CLOSED_WITHIN), None] {
                closes.defer(GroupId(1), id(0));
                assert_eq!(closes.schedule_flush(), delay);
            }
            assert_eq!(closes.flush().len(), 1);
        }
    }
}
