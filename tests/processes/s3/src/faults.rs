//! The faults of a server, and the choice of the fault for each request.

use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

/// Faults of a server. The default has none.
///
/// Requests and bytes are counted from the call of `set_faults`. The first request after it has the number 1.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    /// Every n-th request gets 500 InternalError.
    pub error_every: Option<u64>,
    /// Every n-th request gets 503 SlowDown.
    pub slow_down_every: Option<u64>,
    /// The connection of every n-th request is closed. The request has no effect.
    pub close_every: Option<u64>,
    /// Every n-th request has its effect, but its connection is closed in the middle of the response.
    pub close_in_response_every: Option<u64>,
    /// Uploads beyond this total size get 507.
    pub full_after_bytes: Option<u64>,
    /// Maximum number of objects in one page of a listing.
    pub page_objects: Option<i32>,
    /// The times of responses and of new objects are ten minutes late. S3 accepts requests with this difference.
    pub clock_is_off: bool,
    /// All requests get 403 RequestTimeTooSkewed. S3 does this if the clocks differ by more than 15 minutes.
    pub rejects_request_time: bool,
    /// The requests after this number get 400 ExpiredToken.
    pub expire_after_requests: Option<u64>,
    /// The request with this number and all later ones have no effect and get no response.
    pub stall_from_request: Option<u64>,
    /// Rejects the requests that it matches.
    pub rule: Option<Rule>,
    pub ranges: Ranges,
}

/// A rule of a bucket, such as a missing right or a retention period.
#[derive(Debug, Clone, Copy)]
pub struct Rule {
    /// Receives the method and the path with its query.
    pub matches: fn(&str, &str) -> bool,
    /// It applies only to this number of requests.
    pub times: u64,
    pub status: u16,
    pub body: &'static str,
}

/// The response to a request for a range of bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Ranges {
    #[default]
    Standard,
    /// The right bytes and `Content-Range`, with the status 200.
    Status200,
    /// The whole object.
    Ignored,
}

/// The handling of one request.
pub(crate) enum Action {
    Serve,
    Reject { status: u16, code: &'static str },
    Respond { status: u16, body: &'static str },
    Close,
    CloseInResponse,
    Stall,
}

/// The current faults, and the traffic that they depend on.
#[derive(Default)]
pub(crate) struct Counts {
    pub faults: Faults,
    pub total_requests: u64,
    pub total_bytes: u64,
    pub stalled: u64,
    last_number: u64,
    uploaded_bytes: u64,
}

/// The state that a test shares with the server's thread.
#[derive(Default)]
pub(crate) struct State {
    counts: Mutex<Counts>,
    pub faults_changed: Notify,
}

impl State {
    pub(crate) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("no thread panics with this lock")
    }

    pub(crate) fn set_faults(&self, faults: Faults) {
        let mut counts = self.counts();
        *counts = Counts { faults, stalled: 0, last_number: 0, uploaded_bytes: 0, ..*counts };
        self.faults_changed.notify_waiters();
    }

    /// Counts a request, and chooses its fault.
    pub(crate) fn admit(&self, method: &str, path: &str, bytes: u64) -> Action {
        let is_upload = method == "PUT";
        let mut counts = self.counts();
        counts.total_requests += 1;
        counts.total_bytes += bytes;
        counts.last_number += 1;
        counts.uploaded_bytes += if is_upload { bytes } else { 0 };
        let (faults, number) = (counts.faults, counts.last_number);
        let is_due = |every: Option<u64>| every.is_some_and(|every| number.is_multiple_of(every));
        if let Some(rule) = counts.faults.rule.as_mut().filter(|rule| rule.times > 0 && (rule.matches)(method, path)) {
            rule.times -= 1;
            Action::Respond { status: rule.status, body: rule.body }
        } else if faults.stall_from_request.is_some_and(|first| number >= first) {
            counts.stalled += 1;
            Action::Stall
        } else if faults.rejects_request_time {
            Action::Reject { status: 403, code: "RequestTimeTooSkewed" }
        } else if faults.expire_after_requests.is_some_and(|last| number > last) {
            Action::Reject { status: 400, code: "ExpiredToken" }
        } else if is_upload && faults.full_after_bytes.is_some_and(|limit| counts.uploaded_bytes > limit) {
            Action::Reject { status: 507, code: "XMinioStorageFull" }
        } else if is_due(faults.error_every) {
            Action::Reject { status: 500, code: "InternalError" }
        } else if is_due(faults.slow_down_every) {
            Action::Reject { status: 503, code: "SlowDown" }
        } else if is_due(faults.close_every) {
            Action::Close
        } else if is_due(faults.close_in_response_every) {
            Action::CloseInResponse
        } else {
            Action::Serve
        }
    }
}
