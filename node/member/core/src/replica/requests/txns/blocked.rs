//! Requests that are blocked by an open transaction. When it ends, the leader processes them like new requests.
//!
//! Each request waits for one key or lock. When it is released, reads of one key and scans come first, then prepares that hold keys in
//! other partitions (the oldest transaction first), then all others in their order of arrival. This stops when one of them holds the key.
//!
//! There are no deadlocks. A patient prepare holds nothing. Any other prepare waits only while a younger transaction holds the key, and
//! the leader compares the ages again when that hold ends.

use std::collections::{BTreeMap, BTreeSet};

use annulus_types::id::RequestId;
use annulus_types::key::Key;

use crate::partition::Partition;
use crate::partition::txn::{Blocker, Command, Id, Outcome, Prepare, Resource};
use crate::replica::requests::txns::proposed_holds::ProposedHolds;
use crate::replica::waiting::{Caller, Waiting};
use crate::request::Operation;
use crate::time::Instant;

/// Maximum number of blocked requests of a group.
pub const MAX_BLOCKED: usize = 2048;

/// Whether an open or proposed transaction blocks a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Conflict {
    /// Nothing blocks it.
    Free,
    /// It waits until this key or lock is released.
    Blocked(Resource),
    /// It must not wait, and gets this response.
    Yields(Outcome),
}

impl Conflict {
    /// Blocked if there is a key or lock to wait for.
    pub fn until_free(resource: Option<Resource>) -> Self {
        resource.map_or(Self::Free, Self::Blocked)
    }
}

/// Whether an open or proposed transaction blocks this operation. A prepare ignores the exclusive holds that `may_follow` selects.
pub fn conflict_of(
    partition: &Partition,
    proposed: &ProposedHolds,
    operation: &Operation,
    may_follow: impl Fn(&Id, &Resource) -> bool,
) -> Conflict {
    match operation {
        Operation::Write(write) if proposed.has(&write.key) => {
            Conflict::Blocked(Resource::Key(write.key.bytes().clone()))
        }
        Operation::Write(write) => Conflict::until_free(partition.blocks_write(write)),
        Operation::Get { key, .. } => {
            Conflict::until_free(partition.hides(key).map(|_| Resource::Key(key.bytes().clone())))
        }
        Operation::GetMany { keys, .. } => {
            // The values would change soon, and the snapshot or the coordinator would have to read them again.
            let is_hidden = |key: &&Key| proposed.has_exclusively(key) || partition.hides(key).is_some();
            Conflict::until_free(keys.iter().find(is_hidden).map(|key| Resource::Key(key.bytes().clone())))
        }
        Operation::Scan { scan, .. } => {
            // During a pause no new transactions are proposed, so this wait is bounded.
            let is_pause = scan.txns.is_some_and(|query| query.pause_us > 0);
            let proposed = || if is_pause { proposed.writes_under(&scan.prefix) } else { None };
            Conflict::until_free(partition.hides_any(&scan.prefix).or_else(proposed))
        }
        Operation::Txn(Command::Alone(alone)) => {
            let held = partition.blocks_part(&alone.part, 0).or_else(|| proposed.blocker_of(&alone.part, 0));
            Conflict::until_free(held.map(|blocker| blocker.resource))
        }
        Operation::Txn(Command::Prepare(prepare)) => {
            let held = partition.blocks_part_except(&prepare.part, prepare.priority, may_follow);
            conflict_of_prepare(prepare, held.or_else(|| proposed.blocker_of(&prepare.part, prepare.priority)))
        }
        _ => Conflict::Free,
    }
}

fn conflict_of_prepare(prepare: &Prepare, blocker: Option<Blocker>) -> Conflict {
    match blocker {
        // The same transaction: a repeated request, or a new attempt that replaces an earlier one. The state machine rejects a prepare
        // of another coordinator.
        Some(Blocker { by, .. }) if by.id.name == prepare.id.name => Conflict::Free,
        Some(Blocker { resource, waits, .. }) if waits || prepare.is_patient => Conflict::Blocked(resource),
        Some(Blocker { by, .. }) => Conflict::Yields(Outcome::Blocked { by, waits: false }),
        None => Conflict::Free,
    }
}

/// Order of the requests that wait for the same key or lock; the lowest is first.
type Rank = (u8, u64, u64);

/// The requests that wait for one key or lock.
#[derive(Debug, Default)]
struct Waiters {
    ranks: BTreeSet<Rank>,
    /// How many of them are prepares.
    prepares: usize,
}

/// Blocked requests of a group.
#[derive(Debug, Default)]
pub struct BlockedRequests {
    /// By order of arrival.
    requests: BTreeMap<u64, (Waiting<Operation>, Resource, Rank)>,
    /// Requests by the key or lock that they wait for.
    waiting: BTreeMap<Resource, Waiters>,
    /// Released keys and locks that requests wait for.
    due: BTreeSet<Resource>,
    /// How many of the requests are scans.
    scans: usize,
    arrived: u64,
}

fn rank_of(operation: &Operation, number: u64) -> Rank {
    match operation {
        Operation::Txn(Command::Prepare(prepare)) if !prepare.is_patient => (1, prepare.priority, number),
        // These keep their order, so that a read after a write returns the new value.
        Operation::Write(_) | Operation::Txn(_) | Operation::GetMany { .. } => (2, number, number),
        _ => (0, number, number),
    }
}

fn is_prepare(operation: &Operation) -> bool {
    matches!(operation, Operation::Txn(Command::Prepare(_)))
}

impl BlockedRequests {
    /// Number of requests.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether the maximum is reached.
    pub fn is_full(&self) -> bool {
        self.requests.len() >= MAX_BLOCKED
    }

    /// Adds a request that waits for this key or lock.
    pub fn push(&mut self, caller: Caller, operation: Operation, resource: Resource) {
        self.arrived += 1;
        let rank = rank_of(&operation, self.arrived);
        let waiters = self.waiting.entry(resource.clone()).or_default();
        waiters.ranks.insert(rank);
        waiters.prepares += usize::from(is_prepare(&operation));
        self.scans += usize::from(matches!(operation, Operation::Scan { .. }));
        self.requests.insert(self.arrived, (Waiting { caller, content: operation }, resource, rank));
    }

    /// Marks the requests that wait for these keys and locks for a retry.
    pub fn released<'a>(&mut self, resources: impl IntoIterator<Item = &'a Resource>) {
        if !self.requests.is_empty() {
            self.due.extend(resources.into_iter().filter(|resource| self.waiting.contains_key(*resource)).cloned());
        }
    }

    /// Numbers of the requests that wait for the next released key or lock, in their order. The requests stay until
    /// [`BlockedRequests::take`].
    pub fn next_due(&mut self) -> Option<Vec<u64>> {
        let resource = self.due.pop_first()?;
        Some(self.waiting_for(&[resource]))
    }

    /// Numbers of the requests that wait for one of these.
    pub fn waiting_for(&self, resources: &[Resource]) -> Vec<u64> {
        let waiters = resources.iter().filter_map(|resource| self.waiting.get(resource));
        waiters.flat_map(|waiters| &waiters.ranks).map(|rank| rank.2).collect()
    }

    /// Whether only prepares wait for this key or lock. A scan needs all its keys at once, so it counts for every key.
    pub fn only_prepares_wait_for(&self, resource: &Resource) -> bool {
        self.scans == 0 && self.waiting.get(resource).is_none_or(|waiters| waiters.prepares == waiters.ranks.len())
    }

    /// The operation of a request, and the key or lock that it waits for.
    pub fn get(&self, number: u64) -> Option<(&Operation, &Resource)> {
        self.requests.get(&number).map(|(request, resource, _)| (&request.content, resource))
    }

    /// Removes a request, if it still waits.
    pub fn take(&mut self, number: u64) -> Option<Waiting<Operation>> {
        let (request, resource, rank) = self.requests.remove(&number)?;
        self.scans -= usize::from(matches!(request.content, Operation::Scan { .. }));
        if let Some(waiters) = self.waiting.get_mut(&resource) {
            waiters.ranks.remove(&rank);
            waiters.prepares -= usize::from(is_prepare(&request.content));
            if waiters.ranks.is_empty() {
                self.waiting.remove(&resource);
            }
        }
        Some(request)
    }

    /// Removes all requests.
    pub fn drain(&mut self) -> Vec<RequestId> {
        self.waiting.clear();
        self.due.clear();
        self.scans = 0;
        std::mem::take(&mut self.requests).into_values().map(|(request, ..)| request.caller.request).collect()
    }

    /// Whether [`Self::drain`] would change nothing.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.waiting.is_empty() && self.due.is_empty()
    }

    /// Panics if a prepare that is not patient waits only for older transactions. That could be a deadlock.
    pub fn check(&self, partition: &Partition, proposed: &ProposedHolds) {
        for (request, resource, _) in self.requests.values().filter(|(_, resource, _)| !self.due.contains(resource)) {
            let Operation::Txn(Command::Prepare(prepare)) = &request.content else { continue };
            let waits_for_younger = partition.has_younger_holder(resource, prepare.priority)
                || proposed.has_younger_holder(resource, prepare.priority);
            assert!(prepare.is_patient || waits_for_younger, "{:?} waits for an older transaction", prepare.id);
        }
    }

    /// Removes requests whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        let late = self.requests.iter().filter(|(_, (request, ..))| request.caller.deadline <= now);
        let late: Vec<u64> = late.map(|(number, _)| *number).collect();
        late.into_iter().filter_map(|number| self.take(number)).map(|request| request.caller.request).collect()
    }
}
