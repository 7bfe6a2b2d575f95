//! A leader's pause of writes before the mark of a moment, and the requests that wait for its end.
//!
//! The pause only helps the mark to succeed. Safety depends on the check that the log has not grown: see [`crate::moment`].

use std::time::Duration;

use annulus_types::id::{MomentId, RequestId};

use crate::partition::moment;
use crate::replica::waiting::{Caller, WaitList};
use crate::request::Operation;
use crate::time::Instant;

/// Maximum duration of a pause, regardless of the request.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The state of the pauses of one leader.
#[derive(Debug, Default)]
pub struct WritePause {
    current: Option<Pause>,
    /// In their order of arrival.
    waiting: WaitList<Operation>,
    last_duration: Duration,
}

#[derive(Debug)]
struct Pause {
    id: MomentId,
    since: Instant,
    until: Instant,
}

impl WritePause {
    /// Starts a pause, unless another moment has one or its requests still wait. Returns whether this moment has the pause.
    pub fn start(&mut self, now: Instant, id: MomentId, duration: Duration) -> bool {
        if !self.is_active(now) && self.waiting.is_empty() {
            self.current = Some(Pause { id, since: now, until: now + duration.min(MAX_PAUSE) });
        }
        self.current.as_ref().is_some_and(|pause| pause.id == id)
    }

    /// Ends the pause of this moment.
    pub fn end(&mut self, now: Instant, id: MomentId) {
        if let Some(pause) = self.current.take_if(|pause| pause.id == id) {
            self.last_duration = now.min(pause.until).since(pause.since);
        }
    }

    /// Whether the leader should propose nothing.
    pub fn is_active(&self, now: Instant) -> bool {
        self.current.as_ref().is_some_and(|pause| now < pause.until)
    }

    /// Duration of the last pause that has ended.
    pub fn last_duration(&self) -> Duration {
        self.last_duration
    }

    /// Whether the operation must wait for the end of a pause.
    pub fn delays(&self, now: Instant, operation: &Operation) -> bool {
        let ends_pause = matches!(
            operation,
            Operation::Moment(
                moment::Request::Pause { .. }
                    | moment::Request::Resume { .. }
                    | moment::Request::Change(moment::Command::Mark { .. })
            )
        );
        self.is_active(now) && operation.is_write() && !ends_pause
    }

    /// Adds a request that waits for the end of the pause.
    pub fn push(&mut self, caller: Caller, operation: Operation) {
        self.waiting.push(caller, operation);
    }

    /// Number of requests that wait.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Removes a request, and returns whether it was waiting.
    pub fn cancel(&mut self, id: RequestId) -> bool {
        !self.waiting.remove_if(|caller| caller.request == id).is_empty()
    }

    /// Removes requests whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        self.waiting.expired(now)
    }

    /// Removes all requests.
    pub fn take_waiting(&mut self) -> WaitList<Operation> {
        std::mem::take(&mut self.waiting)
    }
}
