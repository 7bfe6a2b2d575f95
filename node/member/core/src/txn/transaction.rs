//! A transaction, and the exchange between its coordinator and the partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::{GroupId, PartitionId};
use annulus_types::key::Key;
use annulus_types::txn::{MAX_BYTES, MAX_OPERATIONS, Name};
use sha2::{Digest, Sha256};

use crate::codec::Writer;
use crate::partition::Fence;
use crate::partition::txn::codec::write_part;
use crate::partition::txn::{Action, Condition, Decision, Done, FailedConditions, LockHeld, Part};
use crate::request::{Operation, Reply};

/// A complete transaction, as a client submits it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    pub name: Name,
    pub conditions: Vec<Condition>,
    /// Locks that must be held.
    pub locks: Vec<LockHeld>,
    /// Runs if all conditions hold.
    pub then: Vec<Action>,
    /// Runs if any condition fails.
    pub otherwise: Vec<Action>,
    /// The fence of the writes.
    pub fence: Option<Fence>,
}

/// A validation error of a transaction.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Invalid {
    #[error("it has no operation and no condition")]
    Empty,
    #[error("it has {0} operations and conditions; the limit is {MAX_OPERATIONS}")]
    TooManyOperations(usize),
    #[error("its keys and values have {0} bytes; the limit is {MAX_BYTES}")]
    TooLarge(usize),
    /// A branch has two operations on one key.
    #[error("`{branch}` names a key twice: operations {first} and {second} (counted from 0)")]
    KeyTwice {
        /// `then` or `else`.
        branch: &'static str,
        /// Index of the first operation.
        first: usize,
        /// Index of the second operation.
        second: usize,
    },
}

/// One partition's part of a transaction, with the original positions of its operations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Share {
    pub(crate) part: Part,
    conditions_at: Vec<usize>,
    then_at: Vec<usize>,
    otherwise_at: Vec<usize>,
}

impl Transaction {
    /// Checks the limits, and that no branch uses a key twice.
    pub fn check(&self) -> Result<(), Invalid> {
        let conditions = self.conditions.len() + self.locks.len();
        let count = conditions + self.then.len() + self.otherwise.len();
        if count == 0 {
            return Err(Invalid::Empty);
        }
        if count > MAX_OPERATIONS {
            return Err(Invalid::TooManyOperations(count));
        }
        let bytes = self.whole().bytes();
        if bytes > MAX_BYTES {
            return Err(Invalid::TooLarge(bytes));
        }
        for (branch, actions) in [("then", &self.then), ("else", &self.otherwise)] {
            let mut seen = BTreeMap::new();
            for (second, action) in actions.iter().enumerate() {
                if let Some(first) = seen.insert(action.key(), second) {
                    return Err(Invalid::KeyTwice { branch, first, second });
                }
            }
        }
        Ok(())
    }

    /// Returns the keys if the transaction has only reads and no conditions.
    pub fn only_reads(&self) -> Option<Vec<Key>> {
        let unconditional = self.conditions.is_empty() && self.locks.is_empty() && self.otherwise.is_empty();
        if !unconditional || self.then.iter().any(Action::is_write) {
            return None;
        }
        Some(self.then.iter().map(|action| action.key().clone()).collect())
    }

    /// Returns the SHA-256 of the encoded transaction, excluding its name and fence. It detects the reuse of a name, so a
    /// transaction with a generated name gets a constant.
    pub fn digest(&self) -> [u8; 32] {
        if self.name.is_made_up() {
            return [0xff; 32];
        }
        let whole = self.whole();
        let mut writer = Writer::with_capacity(256 + whole.bytes());
        write_part(&mut writer, &whole);
        Sha256::digest(writer.finish()).into()
    }

    /// Returns the transaction as a single part, without its fence.
    fn whole(&self) -> Part {
        let Self { conditions, locks, then, otherwise, .. } = self.clone();
        Part { conditions, locks, then, otherwise, fence: None }
    }

    /// Splits the transaction by partition.
    ///
    /// Unless the name is random, the partition of the name participates too. It sees every transaction with that name,
    /// so it can reject a second one even if the keys differ.
    pub(crate) fn split(&self, partition_of: &impl Fn(&[u8]) -> PartitionId) -> BTreeMap<PartitionId, Share> {
        let mut shares = BTreeMap::<PartitionId, Share>::new();
        if !self.name.is_random() {
            shares.entry(partition_of(self.name.bytes())).or_default();
        }
        for (at, condition) in self.conditions.iter().enumerate() {
            let share = shares.entry(partition_of(condition.key.bytes())).or_default();
            share.part.conditions.push(condition.clone());
            share.conditions_at.push(at);
        }
        for (at, held) in (self.conditions.len()..).zip(&self.locks) {
            let share = shares.entry(partition_of(held.lock.bytes())).or_default();
            share.part.locks.push(held.clone());
            share.conditions_at.push(at);
        }
        for (at, action) in self.then.iter().enumerate() {
            let share = shares.entry(partition_of(action.key().bytes())).or_default();
            share.part.then.push(action.clone());
            share.then_at.push(at);
        }
        for (at, action) in self.otherwise.iter().enumerate() {
            let share = shares.entry(partition_of(action.key().bytes())).or_default();
            share.part.otherwise.push(action.clone());
            share.otherwise_at.push(at);
        }
        let writes = |part: &Part| part.then.iter().chain(&part.otherwise).any(Action::is_write);
        for share in shares.values_mut().filter(|share| writes(&share.part)) {
            share.part.fence = self.fence.clone();
        }
        shares
    }
}

impl Share {
    /// Adds this partition's failed conditions to those of the transaction.
    pub(crate) fn place_failed(&self, of_part: FailedConditions, failed: &mut FailedConditions) {
        let numbered = self.conditions_at.iter().enumerate();
        numbered.filter(|(number, _)| of_part.contains(*number)).for_each(|(_, at)| failed.insert(*at));
    }

    /// Copies this partition's results to their positions in the transaction's results.
    pub(crate) fn place(&self, decision: Decision, part_results: &[Done], results: &mut [Option<Done>]) {
        let places = match decision {
            Decision::Then => &self.then_at,
            Decision::Otherwise => &self.otherwise_at,
            Decision::Abort => return,
        };
        for (at, done) in places.iter().zip(part_results) {
            results[*at] = Some(done.clone());
        }
    }
}

/// A request from a [`Machine`] to a group.
#[derive(Clone, PartialEq, Debug)]
pub struct GroupRequest {
    /// Must be passed back with the reply.
    pub number: u32,
    pub group: GroupId,
    pub operation: Operation,
}

/// The output of one step of a [`Machine`].
#[derive(Debug)]
pub struct Turn<A> {
    /// Requests to send concurrently.
    pub asks: Vec<GroupRequest>,
    /// Delay after which the caller must call [`Machine::wake`].
    pub wake_in: Option<Duration>,
    /// The result for the client. Any remaining work continues in the background.
    pub answer: Option<A>,
    /// Whether the machine has finished and expects no further replies.
    pub is_over: bool,
}

impl<A> Default for Turn<A> {
    fn default() -> Self {
        Self { asks: Vec::new(), wake_in: None, answer: None, is_over: false }
    }
}

/// A state machine that sends requests to groups and advances on their replies.
pub trait Machine {
    /// The final result.
    type Answer;

    /// Starts the machine and returns its first requests.
    fn begin(&mut self) -> Turn<Self::Answer>;
    /// Handles the reply to request `number`. Failures arrive as [`Reply::Refused`] or [`Reply::OutcomeUnknown`].
    fn hear(&mut self, number: u32, reply: Reply) -> Turn<Self::Answer>;
    /// Continues after the delay in [`Turn::wake_in`].
    fn wake(&mut self) -> Turn<Self::Answer>;
}

/// The requests that wait for a reply.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    last: u32,
    waiting: BTreeMap<u32, PartitionId>,
}

impl InFlight {
    /// Registers a request to a partition and assigns its number.
    pub(super) fn request(&mut self, partition: PartitionId, operation: Operation) -> GroupRequest {
        self.last += 1;
        self.waiting.insert(self.last, partition);
        GroupRequest { number: self.last, group: partition.group(), operation }
    }

    /// Completes a request and returns its partition, or `None` if it was cancelled.
    pub(super) fn complete(&mut self, number: u32) -> Option<PartitionId> {
        self.waiting.remove(&number)
    }

    /// Cancels all requests, so that their replies are ignored.
    pub(super) fn cancel_all(&mut self) {
        self.waiting.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}
