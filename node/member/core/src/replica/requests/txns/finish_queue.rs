//! Steps that finish transactions. The leader collects them and proposes them together, because clients rarely wait for them. It
//! proposes them with the next command, when a request is blocked by an open transaction, or at the next tick (a tenth of the
//! election timeout).
//!
//! Aborts that the anchor decides are proposed immediately, because their coordinator waits for them before its next attempt.

use annulus_types::id::RequestId;

use crate::partition::txn::{Decision, FinishStep, Id, Outcome};
use crate::replica::waiting::{Caller, WaitList, Waiting};
use crate::request::Reply;
use crate::time::Instant;

/// Number of steps that are proposed without waiting for more.
const MAX_STEPS: usize = 256;

/// The place of a request's steps in an entry.
#[derive(Debug, Clone, Copy)]
pub struct Share {
    first: usize,
    count: usize,
}

/// Collected steps, in their order of arrival.
#[derive(Debug, Default)]
pub struct FinishQueue {
    queue: WaitList<Vec<FinishStep>>,
    steps: usize,
    is_due: bool,
}

/// Whether these steps can wait for others.
pub fn may_wait(steps: &[FinishStep]) -> bool {
    let is_urgent = |step: &FinishStep| matches!(step, FinishStep::Decide { decision: Decision::Abort, .. });
    !steps.iter().any(is_urgent)
}

impl FinishQueue {
    /// Number of requests.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Number of steps of all requests.
    pub fn steps(&self) -> usize {
        self.steps
    }

    /// Adds the steps of a request.
    pub fn push(&mut self, caller: Caller, steps: Vec<FinishStep>) {
        self.steps += steps.len();
        self.is_due |= self.steps >= MAX_STEPS;
        self.queue.push(caller, steps);
    }

    /// Returns the decisions that the steps report for this attempt.
    pub fn decisions_of(&self, id: &Id) -> impl Iterator<Item = Decision> {
        self.queue.contents().flatten().filter(move |step| step.id() == id).filter_map(FinishStep::decision)
    }

    /// Proposes the steps with the next entry.
    pub fn mark_due(&mut self) {
        self.is_due |= !self.queue.is_empty();
    }

    /// Whether the steps can be proposed now.
    pub fn is_due(&self) -> bool {
        self.is_due
    }

    /// Removes the steps for one entry. Also returns their requests.
    pub fn due(&mut self) -> (Vec<FinishStep>, Vec<Waiting<Share>>) {
        let mut total = 0;
        let fits = |steps: &&Vec<FinishStep>| {
            total += steps.len();
            total == steps.len() || total <= MAX_STEPS
        };
        let count = self.queue.contents().take_while(fits).count();
        let (mut all, mut shares) = (Vec::new(), Vec::with_capacity(count));
        for Waiting { caller, content: mut steps } in self.queue.take_first(count) {
            shares.push(Waiting { caller, content: Share { first: all.len(), count: steps.len() } });
            if all.is_empty() { all = steps } else { all.append(&mut steps) }
        }
        self.steps -= all.len();
        self.is_due = !self.queue.is_empty();
        (all, shares)
    }

    /// Removes all steps.
    pub fn drain(&mut self) -> impl Iterator<Item = RequestId> {
        (self.steps, self.is_due) = (0, false);
        self.queue.drain()
    }

    /// Whether [`Self::drain`] would change nothing.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && !self.is_due
    }

    /// Removes the steps of requests whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        let late = self.queue.expired(now);
        self.steps = self.queue.contents().map(Vec::len).sum();
        self.is_due &= !self.queue.is_empty();
        late
    }
}

impl Share {
    /// Returns the reply with this request's part of the results.
    pub fn reply(self, outcome: &Outcome) -> Reply {
        Reply::Txn(match outcome {
            Outcome::Finish(results) => {
                Outcome::Finish(results.iter().skip(self.first).take(self.count).cloned().collect())
            }
            outcome => outcome.clone(),
        })
    }
}
