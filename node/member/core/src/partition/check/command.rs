//! The entries, requests and messages of checks.

use annulus_types::id::MemberId;
use annulus_types::tally::Tally;
use bytes::Bytes;

/// Format level from which members understand checks and tallies.
pub const CHECK_LEVEL: u16 = 8;
/// A [`Command::Count`] ends with the record that reaches this size. All replicas must use the same number.
pub const COUNT_BYTES: usize = 64 * 1024;

/// A request to the leader of a partition. The reply is a [`Status`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Read,
    /// Check the partition as soon as possible.
    Start,
}

/// A log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Adds the next records to the tallies.
    Count,
    /// Records a [`Request::Start`], so that it survives the leader.
    Request,
    /// Makes every replica hash its records. It replaces a running check.
    Start,
    Finish(Verdict),
}

/// The result of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied {
    Counted,
    Requested(Status),
    Started { is_urgent: bool },
    Finished(Verdict),
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Verdict {
    /// The leader's wall clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// Voters whose records differ from those of the majority.
    pub different: Vec<MemberId>,
    /// Voters that did not take part.
    pub missing: Vec<MemberId>,
    /// Whether the replicas differ, and no majority agrees.
    pub is_disputed: bool,
    /// Whether the records of the majority do not match their tallies, so that they must be counted again.
    pub is_miscounted: bool,
}

impl Verdict {
    /// Whether all voters took part and agreed.
    pub fn is_complete(&self) -> bool {
        self.different.is_empty() && self.missing.is_empty() && !self.is_disputed
    }
}

/// The stored state of a partition's checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The first key that the tallies do not include. `None` if they include all.
    pub uncounted: Option<Bytes>,
    pub is_requested: bool,
    pub is_running: bool,
    /// Whether the running check was requested.
    pub is_urgent: bool,
    /// Time of the last complete check, in milliseconds since 1970.
    pub complete_ms: Option<u64>,
    pub last: Option<Verdict>,
}

impl Default for Progress {
    fn default() -> Self {
        let uncounted = Some(Bytes::from_static(&[1]));
        Self { uncounted, is_requested: false, is_running: false, is_urgent: false, complete_ms: None, last: None }
    }
}

/// The state of a partition's checks, for clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Whether a check is requested or running.
    pub is_pending: bool,
    pub complete_ms: Option<u64>,
    pub last: Option<Verdict>,
    /// Size of the keys and values.
    pub bytes: u64,
}

/// The hash of one replica's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Covers all records.
    pub records: Tally,
    /// Whether the records match their own tallies.
    pub is_consistent: bool,
}

/// A message between the leader and a follower, about the entry or the snapshot at some index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report {
    /// The leader asks for the finding.
    Wanted,
    Reading,
    Found(Finding),
    /// The follower has restarted or received a snapshot, so it no longer has the records of that index.
    Unavailable,
    /// The records of the snapshot did not match its tallies.
    SnapshotRejected,
}
