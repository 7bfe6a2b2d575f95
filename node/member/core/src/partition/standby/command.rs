//! The commands that change the role of a partition or load a point, and the state that they return.

use annulus_types::id::{ClusterId, MomentId};
use annulus_types::keyspace::Name;
use annulus_types::keyspace_record::Row;
use annulus_types::record::Record;
use bytes::Bytes;

use crate::partition::keyspace::Planned;

/// Format level from which a store can be closed, or be a standby.
pub const STANDBY_LEVEL: u16 = 16;
/// Distance between the clock of the first point and the partition clock: 34 years.
pub const CLOCK_LEAD_MS: u64 = 1 << 40;

/// A request to the leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Returns [`Response::Status`].
    Change(Command),
    /// Returns [`Response::Status`].
    Status,
    /// Returns [`Response::Records`] with a page of the current records, in the order of their names. The first page starts at no bytes.
    Records { section: Section, from: Bytes },
}

/// The records that a page has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Section {
    /// The keys of a standby. A deadline is the remaining time at the point that is being loaded.
    Keys,
    /// The keys of a standby's keyspace, and then its leases.
    Keyspace(Name),
    /// The held locks.
    Locks,
}

/// A log entry. It has no effect if the partition is in another run, or if the action does not fit its role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// An even number. `Open` and `Promote` add 1 to the partition's run, so that they are the last commands of their run.
    pub run: u64,
    pub action: Action,
}

/// The effect of a [`Command`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Starts the run, if it is higher than the current one.
    Claim,
    Close(Reason),
    Open,
    /// Removes some locks. With the last one, and without open transactions, the partition becomes a standby without a point.
    Enter,
    /// Starts to load a point, whose id is the run. `keyspaces` has those that change.
    Begin {
        point: Point,
        keyspaces: Vec<Planned>,
    },
    /// A deadline is the remaining time at the new point.
    Keys(Vec<Record>),
    Rows(Name, Vec<Row>),
    /// Verifies the keyspaces, and makes the keys of the new point readable by its id.
    Seal,
    /// Makes the sealed point with this id the current one.
    Commit(MomentId),
    /// Takes back some changes of the point with this id.
    Undo(MomentId),
    /// Stores locks from [`Section::Locks`] of the old primary. Each lease starts again at the promotion.
    Locks(Vec<Record>),
    /// All later versions, tokens and revisions are above this number.
    Promote(u64),
}

/// The state of the primary that a standby has, or loads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Point {
    /// The run that has loaded it.
    pub id: MomentId,
    /// The primary.
    pub store: ClusterId,
    /// The chain of the archive, or empty for a single backup.
    pub chain: String,
    /// The number of the mark in the chain.
    pub number: u64,
    /// Unix time.
    pub time_ms: u64,
    /// The highest version of any partition of the primary. It orders the points.
    pub version: u64,
    /// Time by which the primary's clocks have advanced since the standby's first point.
    pub elapsed_ms: u64,
}

/// The reason why a partition is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The store is becoming a standby.
    Joining,
    /// A planned switchover has begun, and can be cancelled.
    HandingOver,
    /// A standby was promoted with all writes of this store.
    HandedOver,
    /// A standby was promoted without the last writes of this store.
    Replaced,
}

/// The role of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Role {
    #[default]
    Primary,
    Closed {
        reason: Reason,
        /// Version of the entry that has closed it. A moment with a higher version has all its writes.
        version: u64,
        /// The run that has closed it. The repository of a switchover has the same number.
        run: u64,
    },
    Standby {
        /// The last complete point. `None` during the first copy.
        point: Option<Point>,
        next: Option<(Point, Stage)>,
    },
}

/// The progress of a point that is not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Loading,
    Sealed,
    /// A keyspace differs from its summary. The point can only be taken back.
    Mismatch,
    Undoing,
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Status(Box<Status>),
    Records {
        records: Vec<Record>,
        /// The start of the next page, if there is one.
        next: Option<Bytes>,
    },
}

/// The state of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Status {
    pub run: u64,
    pub role: Role,
    /// The number in the latest `Promote`, or 0.
    pub promoted_version: u64,
    /// The version of the last applied entry.
    pub version: u64,
    /// Size of the keys and values, including those of keyspaces.
    pub bytes: u64,
    /// Whether it has no keys, locks or open transactions.
    pub is_empty: bool,
    pub is_restoring: bool,
    /// Time since the latest command of the current run.
    pub idle_ms: u64,
}

impl Role {
    /// Returns the reason why the partition rejects clients. It is [`Reason::Joining`] for a standby.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Primary => None,
            Self::Closed { reason, .. } => Some(*reason),
            Self::Standby { .. } => Some(Reason::Joining),
        }
    }

    /// Whether the partition is a standby, with or without a point.
    pub fn is_standby(&self) -> bool {
        matches!(self, Self::Standby { .. })
    }

    /// Whether the partition is a standby that has a complete point, and no part of another one.
    pub fn is_at_point(&self) -> bool {
        matches!(self, Self::Standby { point: Some(_), next: None })
    }

    /// Returns the last complete point of a standby.
    pub fn point(&self) -> Option<&Point> {
        if let Self::Standby { point, .. } = self { point.as_ref() } else { None }
    }

    /// Returns the point that a standby has begun, and has not completed.
    pub fn next(&self) -> Option<&(Point, Stage)> {
        if let Self::Standby { next, .. } = self { next.as_ref() } else { None }
    }
}

impl Action {
    /// Returns the number of bytes that the action adds, or `None` if it is served even on a full disk.
    pub fn added_bytes(&self) -> Option<usize> {
        match self {
            Self::Keys(records) => Some(records.iter().map(Record::bytes).sum()),
            Self::Rows(_, rows) => Some(rows.iter().map(|row| size_of::<Row>() + row.bytes()).sum()),
            _ => None,
        }
    }
}
