//! A leader's pause of writes before the mark of a moment, and the requests that wait for its end.
//!
//! The pause only helps the mark to succeed. Safety depends on the check that the log has not grown: see [`crate::moment`].

use std::time::Duration;

use annulus_types::id::{MomentId, RequestId};

use crate::request::Request;
use crate::time::Instant;

/// Maximum duration of a pause, regardless of the request.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The state of the pauses of one leader.
#[derive(Debug, Default)]
pub struct WritePause {
    current: Option<Pause>,
    /// In their order of arrival.
    waiting: Vec<Request>,
    /// Duration of the last pause that has ended.
    pub last_duration: Duration,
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

    /// Adds a request that waits for the end of the pause.
    pub fn push(&mut self, request: Request) {
        self.waiting.push(request);
    }

    /// Number of requests that wait.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Removes a request, and returns whether it was waiting.
    pub fn cancel(&mut self, id: RequestId) -> bool {
        self.waiting.extract_if(.., |request| request.id == id).count() > 0
    }

    /// Removes requests whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        self.waiting.extract_if(.., |request| request.deadline <= now).map(|request| request.id).collect()
    }

    /// Removes all requests.
    pub fn drain(&mut self) -> Vec<Request> {
        std::mem::take(&mut self.waiting)
    }
}
