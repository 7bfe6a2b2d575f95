//! Commands to transactions, and their outcomes.

use std::time::Duration;

use annulus_types::id::PartitionId;
use annulus_types::key::Key;
use annulus_types::txn::{MAX_OPERATIONS, Name};
use bytes::Bytes;

use crate::partition::command::{Item, PreparedKey};
use crate::partition::fence::Fence;
use crate::partition::lock;

/// Format level from which an outcome reports its failed conditions.
pub const FAILED_CONDITIONS_LEVEL: u16 = 10;
/// Maximum size of the values that one transaction reads from one partition.
pub const MAX_READ_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of open transactions per partition.
pub const MAX_OPEN: usize = 4096;
/// Age at which an open transaction counts as abandoned. If its coordinator is only slow, it learns the outcome from
/// the anchor.
pub const ABANDONED_AFTER_MS: u64 = 1000;

/// Extends [`ABANDONED_AFTER_MS`] for slow disks. A prepare in another partition can wait for the decision of an earlier
/// transaction, and then for its own entry.
pub fn abandoned_after_ms(write_time: Duration) -> u64 {
    ABANDONED_AFTER_MS.saturating_add(u64::try_from(2 * write_time.as_millis()).unwrap_or(u64::MAX))
}

/// Retention of the outcome of a transaction with a client-chosen name, on the partition clock.
pub const KEPT_MS: u64 = 10 * 60 * 1000;
/// Retention of the outcome of a transaction with a generated name. It exceeds every transaction timeout, and no
/// coordinator commits after its deadline, so removing the record is safe.
pub const MADE_UP_KEPT_MS: u64 = 2 * 60 * 1000;
/// Maximum number of finished transactions per partition. The record that would expire next is evicted first. Records
/// of attempts that were aborted before their prepare arrived are never evicted, because the prepare may still be in
/// flight. The outcomes that share records have their own limit of this size.
pub const MAX_FINISHED: u64 = 128 * 1024;
/// Maximum length of an `i64` as text: `-9223372036854775808`.
const MAX_NUMBER_BYTES: usize = 20;
/// Results up to this size are stored with the decision, so that a retry can return them.
pub const MAX_KEPT_RESULTS_BYTES: usize = 4096;

/// One attempt at a transaction.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Id {
    /// Chosen by the client, or generated and unique.
    pub name: Name,
    /// Random id of the coordinator. It keeps the attempts of different coordinators apart.
    pub coordinator: u64,
    /// Number of the coordinator's attempt, from 0. At most one attempt of a transaction commits.
    pub attempt: u32,
}

/// An attempt and the partition that knows its outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pointer {
    pub id: Id,
    /// The partition that decides the attempt: the first of its participants.
    pub anchor: PartitionId,
}

/// A precondition on one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Condition {
    pub key: Key,
    pub check: Check,
}

/// The comparison in a [`Condition`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Check {
    /// The key exists and has this version.
    Version(u64),
    Exists(bool),
    /// The key exists and has this value.
    Value(Bytes),
}

impl Check {
    /// Returns whether `item` satisfies the check. `None` is a missing key.
    pub fn holds_of(&self, item: Option<&Item>) -> bool {
        match self {
            Self::Version(version) => item.is_some_and(|item| item.version == *version),
            Self::Exists(exists) => item.is_some() == *exists,
            Self::Value(value) => item.is_some_and(|item| item.value == *value),
        }
    }
}

/// A lock that must be held.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockHeld {
    pub lock: lock::Name,
    /// The token that must hold it.
    pub token: u64,
}

/// One operation of a branch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    Put {
        key: Key,
        value: Bytes,
        /// With `None`, the key does not expire.
        ttl_ms: Option<u64>,
    },
    /// The key gets this value and keeps its expiry time, as with [`Change::Update`](crate::partition::Change::Update). Only from format
    /// level 2.
    Update {
        key: Key,
        value: Bytes,
    },
    /// Adds `by` to the key's decimal value and keeps its expiry time. A missing key counts as 0. Requires format level
    /// 3.
    Increment {
        key: Key,
        /// Can be negative.
        by: i64,
    },
    Delete {
        key: Key,
    },
    Get {
        key: Key,
    },
}

impl Action {
    /// Returns the key that the operation reads or writes.
    pub fn key(&self) -> &Key {
        match self {
            Self::Put { key, .. }
            | Self::Update { key, .. }
            | Self::Increment { key, .. }
            | Self::Delete { key }
            | Self::Get { key } => key,
        }
    }

    /// Whether it changes the key.
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. })
    }
}

/// The conditions and operations of a transaction that belong to one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Part {
    pub conditions: Vec<Condition>,
    /// Locks that must be held.
    pub locks: Vec<LockHeld>,
    /// Runs if all conditions of the whole transaction hold.
    pub then: Vec<Action>,
    /// Runs if any condition fails.
    pub otherwise: Vec<Action>,
    /// The fence of the writes.
    pub fence: Option<Fence>,
}

impl Part {
    /// Returns the total size of the keys, lock names and values.
    pub fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|condition| {
            let value = if let Check::Value(value) = &condition.check { value.len() } else { 0 };
            condition.key.bytes().len() + value
        });
        let locks = self.locks.iter().map(|held| held.lock.bytes().len());
        let actions = self.then.iter().chain(&self.otherwise).map(|action| {
            let value = match action {
                Action::Put { value, .. } | Action::Update { value, .. } => value.len(),
                Action::Increment { .. } => MAX_NUMBER_BYTES,
                Action::Delete { .. } | Action::Get { .. } => 0,
            };
            action.key().bytes().len() + value
        });
        conditions.chain(locks).chain(actions).sum()
    }

    /// Whether it may write a value. Without one, it can only delete and read.
    pub fn puts(&self) -> bool {
        self.then
            .iter()
            .chain(&self.otherwise)
            .any(|action| matches!(action, Action::Put { .. } | Action::Update { .. } | Action::Increment { .. }))
    }

    /// The operations of a branch.
    pub fn branch(&self, decision: Decision) -> &[Action] {
        match decision {
            Decision::Then => &self.then,
            Decision::Otherwise => &self.otherwise,
            Decision::Abort => &[],
        }
    }
}

/// The final outcome of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Committed, and all conditions held.
    Then,
    /// Committed, and a condition failed.
    Otherwise,
    /// Aborted without any effect.
    Abort,
}

/// A request to prepare one partition's part of an attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prepare {
    pub id: Id,
    /// Approximate time of the first attempt. In a conflict, the lower value waits and the higher value aborts
    /// (wait-die).
    pub priority: u64,
    /// SHA-256 of the whole transaction, to detect reuse of its name.
    pub digest: [u8; 32],
    /// The partition that decides the attempt.
    pub anchor: PartitionId,
    /// All partitions of the transaction, sorted. Empty except at the anchor.
    pub participants: Vec<PartitionId>,
    /// Whether the whole transaction has an empty `else` branch. If a condition then fails, the part takes no holds,
    /// and with a generated name it is not prepared at all.
    pub without_else: bool,
    /// Whether the prepare also waits for older transactions. This is safe because its transaction holds nothing yet.
    pub is_patient: bool,
    pub part: Part,
}

impl Prepare {
    /// Returns whether a failed condition can be reported without storing a record. That requires a generated name,
    /// which no client can retry.
    pub fn fails_fast(&self) -> bool {
        self.without_else && self.id.name.is_made_up()
    }
}

impl Alone {
    /// As [`Prepare::fails_fast`].
    pub fn fails_fast(&self) -> bool {
        self.part.otherwise.is_empty() && self.id.name.is_made_up()
    }
}

/// A transaction that involves only one partition, and needs no prepare.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alone {
    pub id: Id,
    /// SHA-256 of the transaction.
    pub digest: [u8; 32],
    pub part: Part,
}

/// A transaction operation on one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Runs a single-partition transaction.
    Alone(Alone),
    /// Takes holds, evaluates the conditions and computes the results of both branches.
    Prepare(Prepare),
    /// Returns the state of an attempt. An unknown attempt is recorded as aborted.
    Probe(Id),
    /// Applies the decisions of one or more attempts.
    Finish(Vec<FinishStep>),
}

/// A step after the decision of an attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FinishStep {
    /// Records the decision, unless there already is one. Sent to the anchor, or to any participant if all have
    /// prepared.
    Decide {
        id: Id,
        decision: Decision,
        /// The encoded results, if they are small enough to store.
        results: Option<Bytes>,
    },
    /// Passes the anchor's decision to another participant.
    Resolve { id: Id, decision: Decision },
    /// Turns an open attempt into a finished one, after all participants have the decision.
    Close { id: Id },
}

impl FinishStep {
    /// Returns the attempt that the step belongs to.
    pub fn id(&self) -> &Id {
        match self {
            Self::Decide { id, .. } | Self::Resolve { id, .. } | Self::Close { id } => id,
        }
    }

    /// Returns the decision that the step reports. After such a step, the attempt holds nothing.
    pub fn decision(&self) -> Option<Decision> {
        match self {
            Self::Decide { decision, .. } | Self::Resolve { decision, .. } => Some(*decision),
            Self::Close { .. } => None,
        }
    }
}

/// The result of one operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Done {
    /// The new version of the key.
    Put(u64),
    /// The new version and value of the key.
    Incremented {
        version: u64,
        number: i64,
    },
    /// Whether the key existed.
    Deleted(bool),
    Got(Option<Item>),
}

/// A set of failed conditions. The conditions on keys are numbered first, then those on locks. It is empty if they are not known.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FailedConditions(pub [u64; 2]);

const _: () = assert!(MAX_OPERATIONS <= 2 * u64::BITS as usize, "each condition has a bit");

impl FailedConditions {
    /// The empty set.
    pub const NONE: Self = Self([0; 2]);

    /// Adds the condition with this number.
    pub fn insert(&mut self, number: usize) {
        self.0[number / 64] |= 1 << (number % 64);
    }

    /// Whether the set has the condition with this number.
    pub fn contains(self, number: usize) -> bool {
        self.0[number / 64] >> (number % 64) & 1 == 1
    }

    /// Whether the set has no condition.
    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }
}

/// A partition's response to a successful prepare.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prepared {
    /// Whether the conditions in this partition hold.
    pub holds: bool,
    /// Empty for a repeated prepare.
    pub failed: FailedConditions,
    /// Results of this partition's operations if all conditions of the transaction hold.
    pub then: Vec<Done>,
    /// Results if any condition fails.
    pub otherwise: Vec<Done>,
    /// All partitions of the transaction. Empty except at the anchor.
    pub participants: Vec<PartitionId>,
}

/// The recorded outcome of an attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finished {
    pub id: Id,
    pub decision: Decision,
    /// The encoded results, if they were stored.
    pub results: Option<Bytes>,
    /// All partitions of the transaction. Set only at the anchor, until the attempt is closed.
    pub participants: Vec<PartitionId>,
}

/// The result of a [`Command`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// A single-partition transaction has completed.
    Done {
        /// The branch that ran.
        decision: Decision,
        results: Vec<Done>,
        failed: FailedConditions,
    },
    Prepared(Prepared),
    /// A condition failed and there is no `else` branch.
    ConditionFailed(FailedConditions),
    /// Another transaction holds a key. Nothing was stored.
    Blocked {
        by: Pointer,
        /// Whether the blocked transaction may keep its other holds and retry.
        waits: bool,
    },
    /// This attempt, or another of the same transaction, is finished.
    Finished(Finished),
    /// Another attempt of the same transaction is in progress.
    UnderWay(Pointer),
    /// The name was used for another transaction.
    NameConflict,
    /// The fence's token does not hold the lock, or the partition has seen a newer token.
    StaleFence {
        /// The newest token that the partition has seen.
        newest: Option<u64>,
    },
    /// The partition has reached its limit of fences.
    TooManyFences,
    /// The partition has [`MAX_OPEN`] open transactions.
    TooManyOpen,
    /// The reads exceed [`MAX_READ_BYTES`].
    ReadsTooMuch,
    /// An increment is impossible: the value is not a number, or the result does not fit.
    NotANumber,
    /// One result for each step.
    Finish(Vec<FinishResult>),
}

impl Outcome {
    /// Returns the failed conditions that the outcome reports.
    pub fn failed(&self) -> FailedConditions {
        match self {
            Self::Done { failed, .. } | Self::Prepared(Prepared { failed, .. }) | Self::ConditionFailed(failed) => {
                *failed
            }
            _ => FailedConditions::NONE,
        }
    }

    /// Returns the outcome in a form that all members of a store with this format level can decode.
    pub fn at_level(mut self, level: u16) -> Self {
        if let Self::Done { failed, .. } | Self::Prepared(Prepared { failed, .. }) | Self::ConditionFailed(failed) =
            &mut self
            && level < FAILED_CONDITIONS_LEVEL
        {
            *failed = FailedConditions::NONE;
        }
        self
    }
}

/// The result of a [`FinishStep`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FinishResult {
    /// The recorded decision, which can differ from the requested one.
    Decided(Decision),
    /// This attempt is aborted, but another attempt of the transaction is committed or in progress.
    Other {
        id: Id,
        /// The decision of the other attempt, if known.
        decision: Option<Decision>,
    },
    /// The step is durably applied.
    Done,
    /// The partition has no record of the attempt, because it expired.
    Unknown,
}

/// The client-visible state of an open transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    pub pointer: Pointer,
    /// All partitions of the transaction. Empty except at the anchor.
    pub participants: Vec<PartitionId>,
    pub decision: Option<Decision>,
    /// Time since the prepare or the decision in this partition.
    pub age_ms: u64,
    /// Number of keys and locks held in this partition.
    pub keys: u32,
}

/// The state of an attempt in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Known {
    /// Prepared, and the partition has not received the decision.
    Open(View),
    /// Decided or finished.
    Finished(Finished),
}

/// The result of applying a transaction entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    pub outcome: Outcome,
    /// Holds that were released. Requests that they blocked can be retried.
    pub released: Vec<Resource>,
    /// Keys that a prepare will write, or that a single-partition transaction with several writes has written.
    pub written: Vec<PreparedKey>,
}

/// A resource that a prepared transaction can hold.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Resource {
    Key(Bytes),
    Lock(Bytes),
    /// Blocks writes to this partition with a newer token of this lock.
    Fence(Bytes),
}
