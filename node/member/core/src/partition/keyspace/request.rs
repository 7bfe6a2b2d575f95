//! Requests to a keyspace. The edge checks their limits, and rejects duplicate keys.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use annulus_types::key::Consistency;
use annulus_types::keyspace::{Name, Settings};
use annulus_types::keyspace_record::{Row, Summary};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::partition::keyspace::model::{End, KeyRange, LeaseId, Position, View};

/// Format level from which members understand keyspaces.
pub const KEYSPACE_LEVEL: u16 = 12;
/// The format level from which a keyspace can be imported.
pub const IMPORT_LEVEL: u16 = 14;

/// A request to the partition of a keyspace's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Write(Name, Command),
    Read(Name, Read, Consistency),
    /// Returns `Output::Changes`. Every replica serves it.
    Changes(Name, ChangesQuery),
    /// Returns `Output::List` with all keyspaces of the partition.
    List,
}

/// A log entry. A command that fails changes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Returns `Output::Status`.
    Create(Settings),
    /// Returns `Output::Status`.
    Configure { quota_bytes: Option<u64>, history_ms: Option<u64>, request_bytes: Option<u64>, operations: Option<u64> },
    /// Returns the last `Output::Status`.
    Delete,
    /// Returns `Output::Txn`.
    Txn(Txn),
    /// Rejects new reads below this revision. Returns `Output::Done`.
    Compact(u64),
    /// Returns `Output::Done`. The caller chooses an id other than 0.
    Grant { lease: LeaseId, ttl_ms: u64 },
    /// Deletes a lease, and all its keys in one revision. Returns `Output::Txn` without results.
    Revoke(LeaseId),
    /// Like `Revoke`, if each key of the lease has one of these prefixes. Requires format level 17.
    RevokeWithin(LeaseId, Vec<Bytes>),
    /// Returns `Output::KeptAlive`.
    KeepAlive(Vec<LeaseId>),
    /// Returns `Output::Load`.
    Load(Load),
}

/// A command that restores a keyspace. `id` is from the response to `Begin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Load {
    /// Starts a load, or finds the one with the same `restore`. In `LoadMode::Store`, that is the id of the store's restore.
    Begin { restore: u64, mode: LoadMode, settings: Settings },
    /// A step has each row at most once, and starts when the previous step is complete.
    Rows { id: u64, step: u64, rows: Vec<Row> },
    /// Verifies the rows. Except in `LoadMode::Store`, the keyspace then serves, with a revision of at least `version_base`.
    Finish { id: u64, tally: Tally, version_base: u64 },
    /// Has no effect in `LoadMode::Store`.
    Cancel { id: u64 },
}

/// The effect of a load on the keyspace with its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadMode {
    /// The load fails if that keyspace exists.
    New,
    Replace,
    /// The load replaces it when the restore of the store finishes.
    Store,
    /// The load waits a day for its next command. Without `replaces`, it fails if that keyspace has keys or leases. Only from
    /// [`IMPORT_LEVEL`].
    Import {
        replaces: bool,
    },
}

/// The state that a keyspace of a standby has at its next point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    pub name: Name,
    /// `None` if the keyspace is deleted.
    pub summary: Option<Summary>,
    /// Whether it starts without rows, and replaces the keyspace with its name.
    pub is_new: bool,
}

/// A request that changes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Read {
    /// Returns `Output::Status`.
    Status,
    /// Runs a transaction without puts and deletes. Returns `Output::Txn`.
    Txn(Txn),
    /// Returns `Output::Page`.
    Page(View, Scan),
    /// Returns `Output::Values` with the values of the first of these positions, at least one. They must be from heads of the view.
    Values(View, Vec<Position>),
    /// Returns `Output::Done` as soon as the view is readable. See `Outcome::revision`.
    Await(View),
    /// Returns `Output::Lease`. With `keys_from`, it has a page of the attached keys.
    Lease { lease: LeaseId, keys_from: Option<Bytes> },
    /// Returns `Output::Leases`, ordered as unsigned numbers. The first page starts at 0.
    Leases { from: LeaseId },
    /// Returns `Output::Rows` with a page of the load that has this id. The first page starts at no bytes. Only from
    /// [`IMPORT_LEVEL`].
    Loaded { id: u64, from: Bytes },
    /// Returns `Output::Page` without items if the first keys of the range have no change from the revision `since` up to the view.
    /// Fails with `Failure::Compacted` if they may have one. This read and the following ones need format level 16.
    Unchanged { view: View, range: KeyRange, since: u64 },
    /// Returns `Output::Status` as soon as no revision is unfinished, so that the sizes are those of the revision.
    Size,
    /// Returns `Output::Changes` with the last puts of the view's keys, from this position on.
    KeysByRevision(View, Position),
    /// Returns `Output::Rows` with a page of the leases of the keyspace that has this id. The first page starts at no bytes.
    LeaseRows { id: u64, from: Bytes },
    /// Returns `Output::Page` with the keys of a lease, without their heads. Unlike `Lease`, it does not wait for an unfinished
    /// revision, so it is only for checks of rights.
    Attached { lease: LeaseId, from: Bytes },
}

/// A transaction. A single range, put or delete is a transaction without comparisons.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Txn {
    pub comparisons: Vec<Comparison>,
    pub then: Vec<Action>,
    pub otherwise: Vec<Action>,
}

/// A condition on all keys of a range. In a range without keys, the numbers are 0, and a comparison of the value is false.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    pub range: KeyRange,
    pub target: Target,
    /// The required order of the key's field relative to the target. `None` means "not equal".
    pub order: Option<Ordering>,
}

/// The field that a [`Comparison`] reads, and the value that it is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Version(i64),
    CreateRevision(i64),
    ModRevision(i64),
    Lease(LeaseId),
    Value(Bytes),
}

/// An operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Without a revision, it sees the earlier operations of its transaction.
    Range {
        scan: Scan,
        revision: Option<u64>,
    },
    /// `None` keeps the value or the lease. Then the key must exist.
    Put {
        key: Bytes,
        value: Option<Bytes>,
        lease: Option<LeaseId>,
        with_previous: bool,
    },
    Delete {
        range: KeyRange,
        with_previous: bool,
    },
    Txn(Txn),
}

/// A read of keys in ascending order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scan {
    pub range: KeyRange,
    pub mod_revisions: RangeInclusive<u64>,
    pub create_revisions: RangeInclusive<u64>,
    /// Maximum number of items. With 0, the scan only counts.
    pub limit: u64,
    pub with_values: bool,
    /// Whether the scan continues to count after it has reached the limit.
    pub counts_all: bool,
}

/// A read of the history. It is served while the changes are stored, which is some time longer than `Header::compacted` shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesQuery {
    /// The id of the keyspace.
    pub id: u64,
    pub from: Position,
    pub range: KeyRange,
    pub with_previous: bool,
    /// The batch ends with the event that reaches this size. That can be in the middle of a revision.
    pub max_bytes: u32,
    /// Whether a current replica delays its response until the revision of `from` exists, or the deadline is near.
    pub waits: bool,
}

impl Request {
    /// Returns the request for a transaction. It is a read with this consistency if no branch writes.
    pub fn txn(name: Name, txn: Txn, consistency: Consistency) -> Self {
        if txn.writes() { Self::Write(name, Command::Txn(txn)) } else { Self::Read(name, Read::Txn(txn), consistency) }
    }

    /// Whether the request reads only the status, or the current value of one key.
    pub fn is_get(&self) -> bool {
        match self {
            Self::Read(_, Read::Txn(Txn { comparisons, then, .. }), _) if comparisons.is_empty() => {
                matches!(&then[..], [Action::Range { scan, revision: None }] if scan.range.end == End::Single)
            }
            request => matches!(request, Self::Read(_, Read::Status, _)),
        }
    }

    /// Returns the consistency level of a read, or `None` for a write.
    pub fn consistency(&self) -> Option<Consistency> {
        match self {
            Self::Write(..) => None,
            Self::Read(_, _, consistency) => Some(*consistency),
            Self::Changes(..) => Some(Consistency::Stale),
            Self::List => Some(Consistency::Linearizable),
        }
    }
}

impl Read {
    /// Returns the view that it reads or awaits.
    pub fn view(&self) -> Option<&View> {
        match self {
            Self::Page(view, _)
            | Self::Values(view, _)
            | Self::Await(view)
            | Self::Unchanged { view, .. }
            | Self::KeysByRevision(view, _) => Some(view),
            _ => None,
        }
    }
}

impl Command {
    /// Returns the number of bytes that the command adds, or `None` if it is served even on a full disk.
    pub fn added_bytes(&self) -> Option<usize> {
        match self {
            Self::Create(_) | Self::Grant { .. } | Self::Load(Load::Begin { .. }) => Some(0),
            Self::Load(Load::Rows { rows, .. }) => Some(rows.iter().map(|row| size_of::<Row>() + row.bytes()).sum()),
            Self::Txn(txn) => txn.any(|action| matches!(action, Action::Put { .. })).then(|| txn.bytes()),
            _ => None,
        }
    }

    /// Whether the command has a put that keeps its value. Its entry is small, but copies the stored value.
    pub fn copies_values(&self) -> bool {
        matches!(self, Self::Txn(txn) if txn.any(|action| matches!(action, Action::Put { value: None, .. })))
    }

    /// Whether the command compares or deletes a range. Its entry is small, but can take milliseconds.
    pub fn reads_ranges(&self) -> bool {
        matches!(self, Self::Txn(txn) if txn.reads_ranges())
    }

    /// Whether the command can be sent again after an unknown outcome.
    pub fn is_repeatable(&self) -> bool {
        matches!(self, Self::KeepAlive(_) | Self::Load(_))
    }

    /// Whether the command is rejected until the restore of the store has finished.
    pub fn waits_for_restore(&self) -> bool {
        match self {
            Self::Load(Load::Begin { mode, .. }) => *mode != LoadMode::Store,
            Self::Load(_) => false,
            _ => true,
        }
    }
}

impl Txn {
    /// Returns the transaction with one operation.
    pub fn of(action: Action) -> Self {
        Self { then: vec![action], ..Self::default() }
    }

    /// Whether any branch has a put or a delete.
    pub fn writes(&self) -> bool {
        self.any(|action| matches!(action, Action::Put { .. } | Action::Delete { .. }))
    }

    /// Returns the number of comparisons and operations, if each is for one key, and none orders values.
    pub fn single_keys(&self) -> Option<usize> {
        let is_single = |action: &Action| match action {
            Action::Range { scan: Scan { range, .. }, .. } | Action::Delete { range, .. } => range.end == End::Single,
            Action::Put { .. } => true,
            Action::Txn(_) => false,
        };
        let are_single = self
            .comparisons
            .iter()
            .all(|comparison| comparison.range.end == End::Single && !comparison.orders_values())
            && self.then.iter().chain(&self.otherwise).all(is_single);
        are_single.then_some(self.comparisons.len() + self.then.len() + self.otherwise.len())
    }

    /// Returns the size of all keys and values.
    pub fn bytes(&self) -> usize {
        let compared = self.comparisons.iter().map(|Comparison { range, target, .. }| {
            range.bytes() + if let Target::Value(value) = target { value.len() } else { 0 }
        });
        let actions = self.then.iter().chain(&self.otherwise).map(|action| match action {
            Action::Range { scan: Scan { range, .. }, .. } | Action::Delete { range, .. } => range.bytes(),
            Action::Put { key, value, .. } => key.len() + value.as_ref().map_or(0, Bytes::len),
            Action::Txn(txn) => txn.bytes(),
        });
        compared.chain(actions).sum()
    }

    fn reads_ranges(&self) -> bool {
        self.comparisons.iter().any(|comparison| comparison.range.end != End::Single)
            || self.then.iter().chain(&self.otherwise).any(|action| match action {
                Action::Delete { range, .. } => range.end != End::Single,
                Action::Txn(nested) => nested.reads_ranges(),
                Action::Range { .. } | Action::Put { .. } => false,
            })
    }

    fn any(&self, matches: fn(&Action) -> bool) -> bool {
        let mut actions = self.then.iter().chain(&self.otherwise);
        actions.any(|action| if let Action::Txn(txn) = action { txn.any(matches) } else { matches(action) })
    }
}

impl Comparison {
    /// Whether it must read a value of any size. A test for equality reads only values with the length of its target.
    pub(super) fn orders_values(&self) -> bool {
        matches!(self.target, Target::Value(_)) && self.order.is_some_and(Ordering::is_ne)
    }
}

impl Action {
    /// Returns the scan for the items of the result: the keys of a range, or the previous keys of a put or a delete.
    pub fn scan(&self) -> Option<Scan> {
        match self {
            Self::Range { scan, .. } => Some(scan.clone()),
            Self::Put { key, with_previous: true, .. } => Some(Scan::of(KeyRange::single(key.clone()))),
            Self::Delete { range, with_previous: true } => Some(Scan::of(range.clone())),
            _ => None,
        }
    }
}

impl Scan {
    /// Returns the scan for all keys of a range, with their values.
    pub fn of(range: KeyRange) -> Self {
        let (mod_revisions, create_revisions) = (0..=u64::MAX, 0..=u64::MAX);
        Self { range, mod_revisions, create_revisions, limit: u64::MAX, with_values: true, counts_all: true }
    }
}
