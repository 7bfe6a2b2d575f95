//! Requests about moments, and their responses.

use annulus_types::id::{MomentId, PartitionId};
use annulus_types::key::Key;
use annulus_types::record::Record;
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::group::LogPosition;
use crate::partition::command::Scan;
use crate::partition::txn;

/// Format level from which members understand moments and restores.
pub const MOMENT_LEVEL: u16 = 7;
/// Lifetime of a mark that is not settled.
pub const MARK_KEPT_MS: u64 = 30_000;
/// Version of an item that ends a page of a moment's keys, but does not exist in the moment. The page has skipped too many
/// newer keys, and the next one starts after this item.
pub const SKIPPED_VERSION: u64 = 0;

/// A request to the leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Propose nothing for this time, or until `Mark` or `Resume`.
    Pause {
        id: MomentId,
        duration_us: u64,
    },
    Resume {
        id: MomentId,
    },
    Change(Command),
    Read(Read),
}

/// A log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Mark {
        id: MomentId,
        /// The end of the log at the pause. The leader proposes the mark only as the next entry.
        after: LogPosition,
        /// The mark is rejected if the partition has this many moments.
        max_moments: u32,
        /// Size that the saved records may have in addition to the size of the partition.
        spare_bytes: u64,
    },
    /// Makes the moment readable.
    Settle {
        id: MomentId,
        /// The [`Attempt::prepared`] versions of the transactions that belong to the moment if they commit.
        included: Vec<u64>,
        keep_ms: u64,
    },
    /// Sets the remaining time of a readable moment.
    Keep {
        id: MomentId,
        keep_ms: u64,
    },
    End {
        id: MomentId,
    },
}

/// A request that changes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Read {
    /// The moments that have not ended.
    List,
    /// The reply is that of an ordinary read, or [`Response::Gone`].
    Get {
        id: MomentId,
        key: Key,
    },
    /// The reply is that of an ordinary scan, or [`Response::Gone`]. See [`SKIPPED_VERSION`].
    Scan {
        id: MomentId,
        scan: Scan,
    },
    Records(RecordsQuery),
    /// Like `Records`, for the keyspaces: see [`annulus_types::keyspace_record`]. Requires format level 12.
    Keyspaces(RecordsQuery),
    /// The number and the hash of the moment's values. Requires format level 8.
    Tally {
        id: MomentId,
    },
}

/// A request for one page of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordsQuery {
    pub id: MomentId,
    /// If set, selects only the keys that differ from this earlier moment. Otherwise the read shares the rate limit of moves.
    pub since: Option<MomentId>,
    /// The `next` of the previous page, or empty.
    pub from: Bytes,
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The log ends here.
    Paused(LogPosition),
    Marked {
        /// The transactions that were open at the mark.
        attempts: Vec<Attempt>,
        /// Time for which the leader has paused.
        paused_us: u64,
    },
    Kept(Moment),
    Done,
    /// Another moment has paused the partition, or the log has grown since the pause.
    Interrupted,
    TooMany,
    /// An included transaction has no decision here yet. Nothing changed.
    Undecided,
    /// The moment has ended, or never existed.
    Gone,
    Moments {
        clock_ms: u64,
        moments: Vec<Moment>,
    },
    Records {
        records: Vec<Record>,
        /// The start of the next page, if there is one. A page can be empty.
        next: Option<Bytes>,
    },
    /// `None` if the partition was not completely counted at the mark.
    Tally(Option<Tally>),
    /// The read must be repeated after this time, because of the rate limit or an unfinished revision of a keyspace.
    Throttled {
        wait_us: u64,
    },
}

/// A moment in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    pub id: MomentId,
    /// Version of the mark. All versions and tokens in the moment are lower.
    pub version: u64,
    /// The partition clock at the mark.
    pub clock_ms: u64,
    /// Expiry time on the partition clock, or 0 after an early end.
    pub deadline_ms: u64,
    pub is_settled: bool,
    /// Size of the keys and values at the mark.
    pub bytes: u64,
    /// Size of the records that were saved since the mark.
    pub saved_bytes: u64,
    pub max_saved_bytes: u64,
    /// Number of keyspaces at the mark.
    pub keyspaces: u32,
}

impl Moment {
    /// Whether it is a point of a [standby](crate::partition::standby). Only the standby can end it.
    pub fn is_pinned(&self) -> bool {
        self.deadline_ms == u64::MAX
    }

    /// Whether it counts toward the limit of a new moment. Listings have their own limit, so that they can't prevent a backup.
    pub fn counts_against(&self, new: MomentId) -> bool {
        !self.is_pinned() && self.id.is_of_listings() == new.is_of_listings()
    }
}

/// An attempt at a transaction that was open at a mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    pub id: txn::Id,
    /// Version of its prepare entry. `None` if it was already committed in this partition.
    pub prepared: Option<u64>,
    /// All participants if this partition is the anchor, otherwise empty.
    pub participants: Vec<PartitionId>,
}
