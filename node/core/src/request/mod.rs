//! Requests to a group on behalf of a client, and the replies.

pub mod codec;

pub use annulus_types::UnknownCause;
use annulus_types::id::{GroupId, MemberId, RequestId};
use annulus_types::key::{Consistency, Key};
use bytes::Bytes;

use crate::map;
use crate::map::change::Changed;
use crate::map::command::Intent;
use crate::map::history::Event;
use crate::map::plan::Plan;
use crate::map::policy;
use crate::partition::{Change, Item, Many, Outcome, Page, Scan, Write, lock, txn};
use crate::time::Instant;

/// Most open transactions that one partition lists.
pub const MAX_TXNS_LISTED: usize = 256;

/// One client request for one group. The lane answers each exactly once, at the latest when its deadline has passed.
#[derive(Clone, PartialEq, Debug)]
pub struct Request {
    /// The shell's name for it.
    pub id: RequestId,
    /// The group it is for.
    pub group: GroupId,
    /// When waiting ends.
    pub deadline: Instant,
    /// What is asked.
    pub operation: Operation,
}

/// What is asked of a group.
#[derive(Clone, PartialEq, Debug)]
pub enum Operation {
    /// Change one key of a partition.
    Write(Write),
    /// Acquire, renew or release a lock of a partition.
    Lock(lock::Command),
    /// Do a transaction or a part of it, or hear what becomes of some.
    Txn(txn::Command),
    /// Read some keys of a partition at one moment.
    GetMany {
        /// The keys.
        keys: Vec<Key>,
        /// Who may answer.
        consistency: Consistency,
    },
    /// Read what a partition knows of a transaction.
    ReadTxn {
        /// Its name.
        name: txn::Name,
        /// Who may answer.
        consistency: Consistency,
    },
    /// Read which transactions are open in a partition, the oldest first, up to [`MAX_TXNS_LISTED`].
    ListTxns {
        /// Who may answer.
        consistency: Consistency,
    },
    /// Read one key of a partition.
    Get {
        /// The key.
        key: Key,
        /// Who may answer.
        consistency: Consistency,
    },
    /// Read one page of a partition's keys.
    Scan {
        /// Which keys.
        scan: Scan,
        /// Who may answer.
        consistency: Consistency,
    },
    /// Read one lock of a partition.
    ReadLock {
        /// Its name.
        name: lock::Name,
        /// Who may answer.
        consistency: Consistency,
    },
    /// Read one page of a partition's locks.
    ListLocks {
        /// Which names.
        scan: Scan,
        /// Who may answer.
        consistency: Consistency,
    },
    /// Read the map from the map group.
    ReadMap {
        /// Who may answer.
        consistency: Consistency,
    },
    /// Change the map.
    ChangeMap(Intent),
    /// Read what is about to happen to the ring, from the leader of the map group.
    ReadPlan,
    /// Read the last changes of the map, or the map as one of them left it.
    ReadHistory {
        /// The epoch of that map.
        epoch: Option<u64>,
    },
    /// Read the policy from the map group.
    ReadPolicy {
        /// The record that the sender has.
        known: policy::Stamp,
    },
    /// Replace the policy.
    ReplacePolicy(policy::Replace),
}

impl Operation {
    /// Who may answer, if this only reads.
    pub fn consistency(&self) -> Option<Consistency> {
        match self {
            Self::Write(_) | Self::Lock(_) | Self::Txn(_) | Self::ChangeMap(_) | Self::ReplacePolicy(_) => None,
            Self::Get { consistency, .. }
            | Self::Scan { consistency, .. }
            | Self::ReadLock { consistency, .. }
            | Self::GetMany { consistency, .. }
            | Self::ReadTxn { consistency, .. }
            | Self::ListTxns { consistency }
            | Self::ListLocks { consistency, .. }
            | Self::ReadMap { consistency } => Some(*consistency),
            Self::ReadPlan | Self::ReadHistory { .. } | Self::ReadPolicy { .. } => Some(Consistency::Linearizable),
        }
    }

    /// Whether it may change something: then an answer that is lost leaves open whether it has.
    pub fn is_write(&self) -> bool {
        self.consistency().is_none()
    }

    /// Bytes that it adds to the store; `None` if it adds nothing. Then it is served on full disks, too: it needs little space, and most
    /// of it frees some.
    pub fn added_bytes(&self) -> Option<usize> {
        match self {
            Self::Write(write) => {
                matches!(write.change, Change::Put { .. } | Change::Update { .. }).then(|| write.size())
            }
            Self::Lock(lock::Command::Acquire(_)) => Some(0),
            Self::Txn(
                txn::Command::Alone(txn::Alone { part, .. }) | txn::Command::Prepare(txn::Prepare { part, .. }),
            ) => part.puts().then(|| part.bytes()),
            _ => None,
        }
    }

    /// Whether its answer may take as long as somebody else holds a lock.
    pub fn waits_for_lock(&self) -> bool {
        matches!(self, Self::Lock(lock::Command::Acquire(wish)) if wish.wait_ms > 0)
    }

    /// Whether it may be asked again when it is not known what came of it: it has its effect once.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Lock(command) => matches!(command, lock::Command::Acquire(_) | lock::Command::Renew { .. }),
            // Whoever asks again is told what came of it; a coordinator gives its own number.
            Self::Txn(_) => true,
            _ => !self.is_write(),
        }
    }
}

/// The answer to a [`Request`].
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// The write was applied; `Outcome` says what came of it.
    Write(Outcome),
    /// The command to a lock was applied, and if it had to wait that has an end.
    Lock(lock::Outcome),
    /// The lock, if anybody holds it.
    LockView(Option<lock::View>),
    /// A page of locks.
    Locks {
        /// Locks in the order of their names.
        locks: Vec<lock::View>,
        /// Whether there are more after the last one here.
        more: bool,
    },
    /// The command to a transaction was applied.
    Txn(txn::Outcome),
    /// Some keys at one moment.
    Many(Many),
    /// What the partition knows of a transaction, all its attempts.
    KnownTxn(Vec<txn::Known>),
    /// The open transactions.
    Txns(Vec<txn::View>),
    /// The key's value, if it is there.
    Get(Option<Item>),
    /// A page of keys.
    Scan(Page),
    /// The map, encoded (see [`crate::map::Map::decode`]).
    Map(Bytes),
    /// The map was changed, or why not.
    Changed(Result<Changed, map::Refusal>),
    /// What is about to happen to the ring.
    Plan(Plan),
    /// The last changes of the map, the newest first.
    History(Vec<Event>),
    /// The map as it was, encoded; `None` when that is not known any more.
    PastMap(Option<Bytes>),
    /// The policy; `None` if the sender has it.
    Policy(Option<policy::Record>),
    /// The policy was replaced, or why not.
    PolicyReplaced(policy::Outcome),
    /// Nothing was done.
    Refused(Refusal),
    /// The write may or may not happen.
    OutcomeUnknown(UnknownCause),
}

impl Reply {
    /// Why the outcome of a transaction is unknown, if it depends on the group that sent this reply.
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
            Self::Locks { locks, .. } if level() < 3 => locks.iter_mut().for_each(lock::View::hide_absence),
            _ => {}
        }
        self
    }
}

/// Why a lane did nothing. Each may be tried again, elsewhere or later.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// This member does not lead the group (or no longer does).
    NotLeader {
        /// Who does, as far as this member knows.
        leader: Option<MemberId>,
    },
    /// This member has no replica of the group.
    NoReplica,
    /// Too much is waiting already: the log, the overlay or the disk is behind.
    Busy,
    /// The disk of this member is full, or that of another one that holds the group.
    DiskFull,
    /// The deadline passed before the read could be answered.
    TimedOut,
}
