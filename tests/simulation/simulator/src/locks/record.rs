//! The history of lock operations in virtual time.

use annulus_core::partition::lock::{Mode, Outcome};
use bytes::Bytes;

use super::plan::Intent;

/// Index into [`Record::acquisitions`].
pub type AcquisitionId = usize;

/// One acquisition of a lock. All its attempts use the same request id.
#[derive(Debug, Clone)]
pub struct Acquisition {
    pub client: usize,
    pub lock: usize,
    pub mode: Mode,
    pub ttl_ms: u64,
    /// Maximum wait of each attempt.
    pub wait_ms: u64,
}

/// A lock operation, across all its attempts.
#[derive(Debug, Clone)]
pub struct Call {
    pub acquisition: AcquisitionId,
    pub action: Action,
    /// Time of the first attempt.
    pub invoked: u64,
    pub attempts: u32,
    pub answer: Option<Answer>,
}

/// The kind of a lock operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Acquire,
    Renew { token: u64 },
    Release { token: u64 },
}

/// The response to a lock operation.
#[derive(Debug, Clone)]
pub struct Answer {
    /// Send time of the attempt that got this response.
    pub sent: u64,
    /// Time at which the client processed the response.
    pub returned: u64,
    pub outcome: Outcome,
    /// The client's lease deadline, if it has a lease. It may already have passed.
    pub until: u64,
}

/// A write that was refused because of its token.
#[derive(Debug, Clone, Copy)]
pub struct Refused {
    pub acquisition: AcquisitionId,
    pub token: u64,
    pub key: usize,
    pub returned: u64,
    /// The newest token, according to the response.
    pub newest: Option<u64>,
}

/// The result of a transaction's lock condition.
#[derive(Debug, Clone, Copy)]
pub struct LockCondition {
    pub acquisition: AcquisitionId,
    pub token: u64,
    pub invoked: u64,
    pub returned: u64,
    /// Whether the token held the lock.
    pub is_held: bool,
}

/// All lock operations of a run.
#[derive(Debug, Default)]
pub struct Record {
    pub acquisitions: Vec<Acquisition>,
    /// All calls, in the order in which they began.
    pub calls: Vec<Call>,
    pub conditions: Vec<LockCondition>,
    /// All writes that were refused.
    pub refused: Vec<Refused>,
}

impl Record {
    /// Records the start of an acquisition.
    pub fn begin(&mut self, client: usize, intent: &Intent) -> AcquisitionId {
        let Intent { lock, mode, ttl_ms, wait_ms, .. } = *intent;
        self.acquisitions.push(Acquisition { client, lock, mode, ttl_ms, wait_ms });
        self.acquisitions.len() - 1
    }

    /// Records the start of a call and returns its index.
    pub fn call(&mut self, now: u64, acquisition: AcquisitionId, action: Action) -> usize {
        self.calls.push(Call { acquisition, action, invoked: now, attempts: 0, answer: None });
        self.calls.len() - 1
    }

    /// Returns the number of calls that got a response.
    pub fn answered(&self) -> usize {
        self.calls.iter().filter(|call| call.answer.is_some()).count()
    }
}

/// Returns a client's owner name.
pub fn owner_of(client: usize) -> Bytes {
    Bytes::from(format!("client-{client}"))
}

/// Returns the request id of an acquisition.
pub fn request_of(acquisition: AcquisitionId) -> Bytes {
    Bytes::from(format!("wish-{acquisition}"))
}
