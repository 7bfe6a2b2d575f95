//! Requests to a group on behalf of a client, and the replies.

pub mod codec;

pub use annulus_types::UnknownCause;
use annulus_types::id::{GroupId, MemberId, PartitionId, RequestId};
use annulus_types::key::{Consistency, Key};
use annulus_types::record::Record;
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::changes;
use crate::map;
use crate::map::change::Changed;
use crate::map::command::Intent;
use crate::map::history::Event;
use crate::map::plan::Plan;
use crate::map::policy;
use crate::partition::{
    Change, Item, Many, MergedPage, Outcome, Page, Scan, Write, check, keyspace, lock, moment, restore, standby, txn,
    usage,
};
use crate::phases::Phases;
use crate::time::Instant;

/// Maximum number of open transactions that one partition lists.
pub const MAX_TXNS_LISTED: usize = 256;

/// Maximum number of partitions that one [`Operation::ScanMany`] reads. The lane does nothing else in that time.
pub const MAX_SCANNED_PARTITIONS: usize = 256;

/// A client request for one group. The lane replies exactly once, at the latest when the deadline has passed.
#[derive(Clone, PartialEq, Debug)]
pub struct Request {
    /// Assigned by the runtime, and returned with the reply.
    pub id: RequestId,
    pub group: GroupId,
    pub client: Client,
    pub deadline: Instant,
    pub operation: Operation,
}

/// The hash of a subject, or of the address of a client without one. It selects a [share](crate::shares), and grants no right.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Client(pub u64);

impl Client {
    /// The store itself, and all clients of a member that can't send their names.
    pub const STORE: Self = Self(0);

    /// Returns the client with this name or address.
    pub fn named(name: &[u8]) -> Self {
        Self(Tally::of_parts(&[name]).hash)
    }
}

/// An operation on a partition or on the map group.
#[derive(Clone, PartialEq, Debug)]
pub enum Operation {
    /// Change one key of a partition.
    Write(Write),
    /// Acquire, renew or release a lock of a partition.
    Lock(lock::Command),
    /// Run, prepare, probe or finish transactions.
    Txn(txn::Command),
    /// Read several keys of a partition atomically.
    GetMany { keys: Vec<Key>, consistency: Consistency },
    /// Read the attempts of a transaction in a partition.
    ReadTxn { name: txn::Name, consistency: Consistency },
    /// Read which transactions are open in a partition, the oldest first, up to [`MAX_TXNS_LISTED`].
    ListTxns { consistency: Consistency },
    /// Read one key of a partition.
    Get { key: Key, consistency: Consistency },
    /// Read one page of a partition's keys.
    Scan { scan: Scan, consistency: Consistency },
    /// Read the first keys of those partitions that the lane of the request's group can read at once. Requires format level 9.
    ScanMany { partitions: Vec<PartitionId>, scan: Scan, consistency: Consistency },
    /// Read one lock of a partition.
    ReadLock { name: lock::Name, consistency: Consistency },
    /// Read one page of a partition's locks.
    ListLocks { scan: Scan, consistency: Consistency },
    /// Read the map from the map group.
    ReadMap { consistency: Consistency },
    /// Change the map.
    ChangeMap(Intent),
    /// Read the remaining moves from the leader of the map group.
    ReadPlan,
    /// Read the history of the map.
    ReadHistory {
        /// If set, return the map at this epoch instead.
        epoch: Option<u64>,
    },
    /// Read the policy from the map group.
    ReadPolicy {
        /// The record that the sender has.
        known: policy::Stamp,
    },
    /// Replace the policy.
    ReplacePolicy(policy::Replace),
    /// Read changes, the current state or a bookmark for watches. Requires format level 6.
    Watch(changes::Request),
    /// Create, read or end a partition's part of a moment. Requires format level 7.
    Moment(moment::Request),
    /// Run a command of a restore. Requires format level 7.
    Restore(restore::Command),
    /// Read the state of a partition's latest restore. Requires format level 7.
    ReadRestore,
    /// Start a check of a partition, or read its state. Requires format level 8.
    Check(check::Request),
    /// Read or change a keyspace. Requires format level 12.
    Keyspace(keyspace::Request),
    /// Read the number and the size of the keys under prefixes. Requires format level 15.
    Usage(usage::Request),
    /// Read or change the role of a partition. Requires format level 16.
    Standby(standby::Request),
}

impl Operation {
    /// Returns the consistency level of a read, or `None` for a write.
    pub fn consistency(&self) -> Option<Consistency> {
        match self {
            Self::Write(_) | Self::Lock(_) | Self::Txn(_) | Self::ChangeMap(_) | Self::ReplacePolicy(_) => None,
            Self::Get { consistency, .. }
            | Self::Scan { consistency, .. }
            | Self::ScanMany { consistency, .. }
            | Self::ReadLock { consistency, .. }
            | Self::GetMany { consistency, .. }
            | Self::ReadTxn { consistency, .. }
            | Self::ListTxns { consistency }
            | Self::ListLocks { consistency, .. }
            | Self::ReadMap { consistency } => Some(*consistency),
            Self::ReadPlan | Self::ReadHistory { .. } | Self::ReadPolicy { .. } => Some(Consistency::Linearizable),
            Self::Watch(request) => Some(request.consistency()),
            Self::Keyspace(request) => request.consistency(),
            Self::Moment(moment::Request::Read(_)) | Self::ReadRestore => Some(Consistency::Linearizable),
            Self::Check(check::Request::Read) | Self::Usage(_) => Some(Consistency::Linearizable),
            Self::Moment(_) | Self::Restore(_) | Self::Check(_) | Self::Standby(standby::Request::Change(_)) => None,
            Self::Standby(_) => Some(Consistency::Linearizable),
        }
    }

    /// Returns whether the operation can change state, so that a lost reply leaves its outcome unknown.
    pub fn is_write(&self) -> bool {
        self.consistency().is_none()
    }

    /// Returns the number of bytes that the operation adds, or `None` if it adds no data. Such operations are served
    /// even on full disks, because they need little space and usually free some.
    pub fn added_bytes(&self) -> Option<usize> {
        match self {
            Self::Write(write) => {
                matches!(write.change, Change::Put { .. } | Change::Update { .. }).then(|| write.size())
            }
            Self::Lock(lock::Command::Acquire(_)) => Some(0),
            Self::Keyspace(keyspace::Request::Write(_, command)) => command.added_bytes(),
            Self::Standby(standby::Request::Change(command)) => command.action.added_bytes(),
            Self::Restore(restore::Command::Load { records, .. }) => Some(records.iter().map(Record::bytes).sum()),
            Self::Txn(
                txn::Command::Alone(txn::Alone { part, .. }) | txn::Command::Prepare(txn::Prepare { part, .. }),
            ) => part.puts().then(|| part.bytes()),
            _ => None,
        }
    }

    /// Returns whether the operation reads at most one key. Usually it needs no round.
    pub fn is_get(&self) -> bool {
        matches!(self, Self::Get { .. }) || matches!(self, Self::Keyspace(request) if request.is_get())
    }

    /// Returns whether the operation goes before others. It keeps a lease, ends the wait of other requests, or shows the store's health.
    pub fn is_urgent(&self) -> bool {
        use keyspace::{Command, Read, Request};
        match self {
            Self::Lock(command) => !matches!(command, lock::Command::Acquire(_)),
            Self::Standby(standby::Request::Change(command)) => command.action.added_bytes().is_none(),
            Self::Moment(request) => !matches!(request, moment::Request::Read(_)),
            Self::Keyspace(
                Request::Write(_, Command::KeepAlive(_)) | Request::Read(_, Read::Status | Read::Attached { .. }, _),
            )
            | Self::Txn(txn::Command::Finish(_) | txn::Command::Probe(_))
            | Self::Standby(standby::Request::Status)
            | Self::ReadMap { .. }
            | Self::ChangeMap(_)
            | Self::ReadPlan
            | Self::ReadPolicy { .. }
            | Self::ReplacePolicy(_) => true,
            _ => false,
        }
    }

    /// Returns whether an overloaded lane rejects the operation early. The rejection of any other would waste earlier work.
    pub fn is_new_work(&self) -> bool {
        use keyspace::Request;
        match self {
            Self::Keyspace(Request::Read(_, read, _)) if read.view().is_some() => false,
            Self::Keyspace(Request::Changes(..)) | Self::Watch(_) | Self::Moment(_) => false,
            _ => !self.is_urgent(),
        }
    }

    /// Returns whether a waiting operation is dropped when its client disconnects. The others free something, or belong to the store.
    pub fn ends_with_client(&self) -> bool {
        match self {
            Self::Write(_) | Self::Keyspace(keyspace::Request::Write(..)) => self.added_bytes().is_some(),
            Self::Watch(_) | Self::Keyspace(keyspace::Request::Changes(..)) => false,
            _ => !self.is_write() || self.waits_for_lock(),
        }
    }

    /// Returns whether the operation can wait in the queue of a lock.
    pub fn waits_for_lock(&self) -> bool {
        matches!(self, Self::Lock(lock::Command::Acquire(acquire)) if acquire.wait_ms > 0)
    }

    /// Returns whether the operation is idempotent, and can be retried after an unknown outcome.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Lock(command) => matches!(command, lock::Command::Acquire(_) | lock::Command::Renew { .. }),
            // Attempt ids are unique, and a retry returns the recorded outcome.
            Self::Txn(_) => true,
            Self::Moment(_) | Self::Restore(_) | Self::Check(_) | Self::Standby(_) => true,
            Self::Keyspace(keyspace::Request::Write(_, command)) => command.is_repeatable(),
            _ => !self.is_write(),
        }
    }
}

/// The response to a [`Request`].
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// The outcome of an applied write.
    Write(Outcome),
    /// The outcome of a lock command, after any wait has ended.
    Lock(lock::Outcome),
    /// `None` if the lock is free.
    LockView(Option<lock::View>),
    /// A page of locks.
    Locks {
        /// Locks in the order of their names.
        locks: Vec<lock::View>,
        /// Whether there are more after the last one here.
        more: bool,
        /// Index of the last log entry that the page contains. Only from format level 6.
        index: Option<u64>,
    },
    /// The command to a transaction was applied.
    Txn(txn::Outcome),
    /// The result of [`Operation::GetMany`].
    Many(Many),
    /// All attempts of a transaction that the partition knows.
    KnownTxn(Vec<txn::Known>),
    /// The open transactions.
    Txns(Vec<txn::View>),
    /// `None` if the key does not exist.
    Get(Option<Item>),
    /// A page of keys.
    Scan(Page),
    ScanMany(MergedPage),
    /// The map, encoded (see [`crate::map::Map::decode`]).
    Map(Bytes),
    Changed(Result<Changed, map::Refusal>),
    Plan(Plan),
    /// The last changes of the map, the newest first.
    History(Vec<Event>),
    /// An earlier map, encoded. `None` if it is no longer stored.
    PastMap(Option<Bytes>),
    /// The policy; `None` if the sender has it.
    Policy(Option<policy::Record>),
    PolicyReplaced(policy::Outcome),
    Watch(changes::Response),
    Moment(moment::Response),
    Restore(restore::Status),
    Check(check::Status),
    Keyspace(keyspace::Response),
    Usage(usage::Response),
    Standby(standby::Response),
    /// Another reply that took long. The runtime adds the phases, and the router removes them. Only from format level 15.
    Slow(Phases, Box<Self>),
    /// Nothing was done.
    Refused(Refusal),
    /// The write may or may not happen.
    OutcomeUnknown(UnknownCause),
}

impl Reply {
    /// Returns the cause to report if this reply leaves the outcome of a transaction unknown.
    pub fn unknown_cause(&self) -> UnknownCause {
        match self {
            Self::OutcomeUnknown(cause) => *cause,
            Self::Refused(Refusal::NotLeader { .. }) => UnknownCause::LeaderLost,
            Self::Refused(Refusal::NoReplica) => UnknownCause::ReplicaMoved,
            Self::Refused(Refusal::TimedOut) => UnknownCause::DeadlineExceeded,
            _ => UnknownCause::Unreported,
        }
    }

    /// The same reply in a form that members of a store with this format level can read. Most replies do not depend on the level.
    pub fn for_level(mut self, level: impl Fn() -> u16) -> Self {
        match &mut self {
            Self::OutcomeUnknown(cause) if level() == 0 => *cause = UnknownCause::Unreported,
            Self::Write(Outcome::Written { ttl_ms, .. }) if ttl_ms.is_some() && level() < 2 => *ttl_ms = None,
            Self::Get(Some(item)) if item.ttl_ms.is_some() && level() < 2 => item.ttl_ms = None,
            Self::Scan(page) if page.has_ttls() && level() < 2 => {
                page.items.iter_mut().for_each(|(_, item)| item.ttl_ms = None);
            }
            Self::LockView(Some(view)) if level() < 3 => view.hide_absence(),
            Self::Locks { locks, index, .. } if level() < changes::WATCH_LEVEL => {
                *index = None;
                if level() < 3 {
                    locks.iter_mut().for_each(lock::View::hide_absence);
                }
            }
            _ => {}
        }
        self
    }
}

/// The reason why a lane rejected a request without any effect. It is safe to retry, later or on another member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// This member does not lead the group (or no longer does).
    NotLeader {
        /// The current leader, if this member knows it.
        leader: Option<MemberId>,
    },
    /// This member has no replica of the group.
    NoReplica,
    /// Too many requests are pending, because the log, the overlay or the disk is behind.
    Busy,
    /// The disk of this member is full, or that of another one that holds the group.
    DiskFull,
    /// The deadline passed before the request could be served.
    TimedOut,
    /// The partition is being restored, or waits for a restore. Only from format level 7.
    Restoring,
    /// The partition is closed, or is a standby. Only from format level 16.
    NotPrimary(standby::Reason),
}

impl Refusal {
    /// Returns the refusal of a request that has waited too long in a queue.
    pub(crate) fn after_wait(now: Instant, deadline: Instant) -> Self {
        if deadline <= now { Self::TimedOut } else { Self::Busy }
    }
}
