//! Steps that finish transactions. The leader collects them and proposes them together, because clients rarely wait for them. It
//! proposes them with the next command, when a request is blocked by an open transaction, or at the next tick (a tenth of the
//! election timeout).
//!
//! Aborts that the anchor decides are proposed immediately, because their coordinator waits for them before its next attempt.

use annulus_types::id::RequestId;

use crate::partition::txn::{Decision, FinishStep, Id, Outcome};
use crate::request::Reply;
use crate::time::Instant;

/// Number of steps that are proposed without waiting for more.
const MAX_STEPS: usize = 256;

/// Steps of one request.
#[derive(Debug)]
pub struct Waiting {
    pub request: RequestId,
    pub deadline: Instant,
    pub steps: Vec<FinishStep>,
}

/// The place of a request's steps in an entry.
#[derive(Debug)]
pub struct Share {
    pub request: RequestId,
    pub deadline: Instant,
    pub first: usize,
    pub count: usize,
}

/// Collected steps, in their order of arrival.
#[derive(Debug, Default)]
pub struct FinishQueue {
    queue: Vec<Waiting>,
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
    pub fn push(&mut self, waiting: Waiting) {
        self.steps += waiting.steps.len();
        self.is_due |= self.steps >= MAX_STEPS;
        self.queue.push(waiting);
    }

    /// Whether one of the steps reports that this attempt is committed with all conditions met. That is certain, unless a recovery
    /// has sent it to the anchor.
    pub fn commits(&self, id: &Id) -> bool {
        let commits = |step: &FinishStep| match step {
            FinishStep::Decide { id: decided, decision, .. } | FinishStep::Resolve { id: decided, decision } => {
                decided == id && *decision == Decision::Then
            }
            FinishStep::Close { .. } => false,
        };
        self.queue.iter().flat_map(|waiting| &waiting.steps).any(commits)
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
    pub fn due(&mut self) -> (Vec<FinishStep>, Vec<Share>) {
        let mut total = 0;
        let fits = |waiting: &&Waiting| {
            total += waiting.steps.len();
            total == waiting.steps.len() || total <= MAX_STEPS
        };
        let count = self.queue.iter().take_while(fits).count();
        let (mut all, mut shares) = (Vec::new(), Vec::with_capacity(count));
        for Waiting { request, deadline, mut steps } in self.queue.drain(..count) {
            shares.push(Share { request, deadline, first: all.len(), count: steps.len() });
            if all.is_empty() { all = steps } else { all.append(&mut steps) }
        }
        self.steps -= all.len();
        self.is_due = !self.queue.is_empty();
        (all, shares)
    }

    /// Removes all steps.
    pub fn drain(&mut self) -> Vec<RequestId> {
        (self.steps, self.is_due) = (0, false);
        self.queue.drain(..).map(|waiting| waiting.request).collect()
    }

    /// Removes the steps of requests whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        let late: Vec<Waiting> = self.queue.extract_if(.., |waiting| waiting.deadline <= now).collect();
        self.steps -= late.iter().map(|waiting| waiting.steps.len()).sum::<usize>();
        self.is_due &= !self.queue.is_empty();
        late.into_iter().map(|waiting| waiting.request).collect()
    }
}

/// The reply to one request of a shared entry: `count` results from `first` on.
pub fn share(outcome: &Outcome, (first, count): (usize, usize)) -> Reply {
    Reply::Txn(match outcome {
        Outcome::Finish(results) => Outcome::Finish(results.iter().skip(first).take(count).cloned().collect()),
        outcome => outcome.clone(),
    })
}
