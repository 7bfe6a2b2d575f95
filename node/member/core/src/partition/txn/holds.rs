//! In-memory index of the keys and locks that open transactions hold. It is rebuilt from their records.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use annulus_types::id::PartitionId;
use annulus_types::key::Key;
use annulus_types::txn::Name;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::partition::command::{PreparedKey, Write};
use crate::partition::fence::Fence;
use crate::partition::txn::command::{Id, Part, Pointer, Resource};
use crate::partition::txn::record::{OpenRecord, State};

/// A transaction that blocks a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocker {
    /// The oldest of the conflicting transactions.
    pub by: Pointer,
    /// The conflicting hold.
    pub resource: Resource,
    /// Whether all conflicting transactions are younger than the requester.
    pub waits: bool,
}

/// Records of open attempts up to this size are cached, because the decision needs them soon.
const MAX_REMEMBERED_BYTES: usize = 16 * 1024;

/// Only this many attempts of up to this size are [unwritten](Open::is_unwritten). So a checkpoint needs little more
/// memory and disk space than its overlay shows.
const MAX_UNWRITTEN: usize = 64;
const MAX_UNWRITTEN_BYTES: usize = 2048;

/// In-memory summary of an open attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Open {
    pub(super) anchor: PartitionId,
    pub(super) priority: u64,
    /// Time of the prepare or the decision, on the partition clock.
    pub(super) since_ms: u64,
    /// Whether the attempt is decided but not yet closed.
    pub(super) is_decided: bool,
    /// The holds, each with whether it is exclusive. Empty after the decision.
    pub(super) resources: Vec<(Resource, bool)>,
    /// The token of the attempt's fence.
    pub(super) token: Option<u64>,
    /// The cached record, if it is small.
    pub(super) record: Option<Arc<OpenRecord>>,
    /// Whether the cached record is the only one, and the state has none.
    pub(super) is_unwritten: bool,
}

impl Open {
    pub(super) fn new(record: OpenRecord) -> Self {
        let OpenRecord { priority, anchor, since_ms, .. } = record;
        let (is_decided, resources, token, bytes) = match &record.state {
            State::Prepared { part, .. } => {
                (false, resources(part), part.fence.as_ref().map(|fence| fence.token), part.bytes())
            }
            State::Decided { .. } => (true, Vec::new(), None, 0),
        };
        let record = (bytes <= MAX_REMEMBERED_BYTES).then(|| Arc::new(record));
        Self { anchor, priority, since_ms, is_decided, resources, token, record, is_unwritten: false }
    }
}

/// The open attempts of a partition, and what they hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holds {
    open: BTreeMap<Id, Open>,
    held: BTreeMap<Resource, Vec<(Id, bool)>>,
}

impl Holds {
    /// Returns the number of open attempts.
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// Returns whether nothing is held. Decided attempts can still be open.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Looks up an open attempt.
    pub fn get(&self, id: &Id) -> Option<&Open> {
        self.open.get(id)
    }

    /// All open attempts.
    pub fn iter(&self) -> impl Iterator<Item = (&Id, &Open)> {
        self.open.iter()
    }

    /// The open attempts at one transaction.
    pub fn attempts_at(&self, name: &Name) -> impl Iterator<Item = (&Id, &Open)> {
        let first = Id { name: name.clone(), coordinator: 0, attempt: 0 };
        self.open.range(first..).take_while(move |(id, _)| id.name == *name)
    }

    /// Whether a new record may stay out of the state for now.
    pub(super) fn may_delay(&self, record: &OpenRecord) -> bool {
        let bytes = match &record.state {
            State::Prepared { part, .. } => part.bytes(),
            State::Decided { results, .. } => results.as_ref().map_or(0, Bytes::len),
        };
        bytes <= MAX_UNWRITTEN_BYTES && self.len() < MAX_UNWRITTEN
    }

    /// Returns the records that the state lacks, and counts them as written.
    pub(crate) fn take_unwritten(&mut self) -> impl Iterator<Item = (&Id, &OpenRecord)> {
        self.open.iter_mut().filter_map(|(id, open)| {
            let is_unwritten = std::mem::take(&mut open.is_unwritten);
            is_unwritten.then(|| (id, open.record.as_deref().expect("a small record is cached")))
        })
    }

    /// Adds an attempt and its holds.
    pub fn insert(&mut self, id: Id, open: Open) {
        for (resource, exclusive) in &open.resources {
            // Sort by id, so that the index is the same after it is rebuilt from the records.
            let holders = self.held.entry(resource.clone()).or_insert_with(|| Vec::with_capacity(1));
            let place = holders.partition_point(|(holder, _)| *holder < id);
            holders.insert(place, (id.clone(), *exclusive));
        }
        self.open.insert(id, open);
    }

    /// Removes an attempt and its holds.
    pub fn remove(&mut self, id: &Id) -> Option<Open> {
        let open = self.open.remove(id)?;
        self.release(id, &open);
        Some(open)
    }

    /// Replaces an attempt with its decided form, which has no holds. Returns the earlier form.
    pub(super) fn replace(&mut self, id: &Id, decided: Open) -> Open {
        let open = std::mem::replace(self.open.get_mut(id).expect("the attempt is open"), decided);
        self.release(id, &open);
        open
    }

    fn release(&mut self, id: &Id, open: &Open) {
        for (resource, _) in &open.resources {
            if let Entry::Occupied(mut holders) = self.held.entry(resource.clone()) {
                holders.get_mut().retain(|(holder, _)| holder != id);
                if holders.get().is_empty() {
                    holders.remove();
                }
            }
        }
    }

    /// Releases the holds but leaves the attempt open. Only for a planted bug.
    pub fn free(&mut self, id: &Id) -> Vec<Resource> {
        let Some(open) = self.remove(id) else { return Vec::new() };
        let held = open.resources.iter().map(|(resource, _)| resource.clone()).collect();
        self.open.insert(id.clone(), Open { resources: Vec::new(), ..open });
        held
    }

    /// Returns the transaction that blocks reads of `key`.
    pub(crate) fn hides(&self, key: &Key) -> Option<Pointer> {
        if self.is_empty() || planted(Bug::ReadPastIntent) {
            return None;
        }
        self.blocker(&Resource::Key(key.bytes().clone()), false)
    }

    /// Returns the transaction that blocks writes to `key`.
    pub(crate) fn holds_key(&self, key: &Key) -> Option<Pointer> {
        if self.is_empty() {
            return None;
        }
        self.blocker(&Resource::Key(key.bytes().clone()), true)
    }

    /// Returns the hold that blocks a write: its key, or the fence of a transaction with an older token.
    pub(crate) fn blocks_write(&self, write: &Write) -> Option<Resource> {
        if self.is_empty() {
            return None;
        }
        let key = self.holds_key(&write.key).map(|_| Resource::Key(write.key.bytes().clone()));
        key.or_else(|| self.older_writers(write.fence.as_ref()?).next().map(|(_, resource)| resource))
    }

    /// Returns the holds of an open attempt.
    pub(crate) fn resources_of(&self, id: &Id) -> impl Iterator<Item = &Resource> {
        self.get(id).into_iter().flat_map(|open| &open.resources).map(|(resource, _)| resource)
    }

    /// Keys that an open transaction writes.
    pub(crate) fn written_by(&self, id: &Id) -> impl Iterator<Item = PreparedKey> {
        let resources = self.get(id).into_iter().flat_map(|open| &open.resources);
        resources.filter_map(|(resource, exclusively)| match resource {
            Resource::Key(key) if *exclusively => Some(PreparedKey { key: key.clone(), is_local: false }),
            _ => None,
        })
    }

    /// Returns whether a transaction holds `resource` exclusively.
    pub(crate) fn holds_exclusively(&self, resource: &Resource) -> bool {
        self.blocker(resource, false).is_some()
    }

    /// Returns whether a transaction that is younger than `priority` holds `resource`.
    pub(crate) fn has_younger_holder(&self, resource: &Resource, priority: u64) -> bool {
        self.held.get(resource).into_iter().flatten().any(|(id, _)| priority < self.open[id].priority)
    }

    /// Returns the transaction that keeps this lock from being released.
    pub(crate) fn pins_lock(&self, name: &[u8]) -> Option<Pointer> {
        if self.is_empty() {
            return None;
        }
        self.blocker(&Resource::Lock(Bytes::copy_from_slice(name)), true)
    }

    /// Returns the open transactions that were prepared or decided at least `older_than_ms` ago.
    pub(crate) fn abandoned(&self, clock_ms: u64, older_than_ms: u64) -> impl Iterator<Item = Pointer> {
        let is_old = move |since_ms: u64| clock_ms.saturating_sub(since_ms) >= older_than_ms;
        let old = self.iter().filter(move |(_, open)| is_old(open.since_ms));
        old.map(|(id, open)| Pointer { id: id.clone(), anchor: open.anchor })
    }

    /// Returns a transaction with a conflicting hold. A shared request conflicts only with exclusive holds.
    fn blocker(&self, resource: &Resource, exclusively: bool) -> Option<Pointer> {
        if self.held.is_empty() {
            return None;
        }
        let holders = self.held.get(resource)?;
        let (id, _) = holders.iter().find(|(_, exclusive)| exclusively || *exclusive)?;
        Some(self.pointer(id))
    }

    /// Returns the oldest transaction that conflicts with the holds or the fence of a part.
    pub fn blocks_part(&self, part: &Part, priority: u64) -> Option<Blocker> {
        self.blocks_part_except(part, priority, |_, _| false)
    }

    /// Like [`Self::blocks_part`], without the exclusive holds that `ignores` selects.
    pub fn blocks_part_except(
        &self,
        part: &Part,
        priority: u64,
        ignores: impl Fn(&Id, &Resource) -> bool,
    ) -> Option<Blocker> {
        if self.is_empty() || !uses_any(part, |resource| self.held.contains_key(resource)) {
            return None;
        }
        let resources = resources(part);
        let holders = resources.iter().flat_map(|(resource, exclusively)| {
            let holders = self.held.get(resource).map_or(&[][..], Vec::as_slice);
            let conflicting =
                holders.iter().filter(|(id, exclusive)| if *exclusive { !ignores(id, resource) } else { *exclusively });
            conflicting.map(move |(id, _)| (id, resource.clone()))
        });
        let older = part.fence.iter().flat_map(|fence| self.older_writers(fence));
        let (oldest, resource) = holders.chain(older).min_by_key(|(id, _)| self.open[*id].priority)?;
        Some(Blocker { by: self.pointer(oldest), resource, waits: priority < self.open[oldest].priority })
    }

    /// Returns the prepared attempts with an older token of the same lock. A write with `fence` must wait for them.
    fn older_writers(&self, fence: &Fence) -> impl Iterator<Item = (&Id, Resource)> {
        let resource = Resource::Fence(fence.lock.bytes().clone());
        let (holders, token) = (self.held.get(&resource).map_or(&[][..], Vec::as_slice), fence.token);
        let is_older = move |id: &&Id| self.open[*id].token.is_some_and(|held| held < token);
        holders.iter().map(|(id, _)| id).filter(is_older).map(move |id| (id, resource.clone()))
    }

    /// Returns a selected key whose reads are blocked by a transaction that was prepared up to `until_ms`.
    pub fn hides_any(&self, until_ms: u64, selects: impl Fn(&Bytes) -> bool) -> Option<Resource> {
        if planted(Bug::ReadPastIntent) {
            return None;
        }
        let is_hidden = |(resource, exclusive): &&(Resource, bool)| match resource {
            Resource::Key(key) => *exclusive && selects(key),
            Resource::Lock(_) | Resource::Fence(_) => false,
        };
        let mut earlier = self.open.values().filter(|open| open.since_ms <= until_ms);
        let hidden = earlier.find_map(|open| open.resources.iter().find(is_hidden));
        hidden.map(|(resource, _)| resource.clone())
    }

    fn pointer(&self, id: &Id) -> Pointer {
        Pointer { id: id.clone(), anchor: self.open[id].anchor }
    }
}

/// Returns the holds that a part needs: its keys, locks and fence. A key is held exclusively if either branch writes
/// it.
pub fn resources(part: &Part) -> Vec<(Resource, bool)> {
    let count = part.conditions.len() + part.locks.len() + part.then.len() + part.otherwise.len();
    let mut resources = Vec::with_capacity(count + usize::from(part.fence.is_some()));
    visit_resources(part, |resource, exclusively| resources.push((resource, exclusively)));
    // An exclusive hold sorts first, and replaces the shared ones of its resource.
    resources
        .sort_unstable_by(|(a, is_a_exclusive), (b, is_b_exclusive)| (a, is_b_exclusive).cmp(&(b, is_a_exclusive)));
    resources.dedup_by(|(later, _), (first, _)| later == first);
    resources
}

/// Whether one of the [`resources`] of a part matches. It needs no allocation.
pub fn uses_any(part: &Part, matches: impl Fn(&Resource) -> bool) -> bool {
    let mut is_found = false;
    visit_resources(part, |resource, _| is_found = is_found || matches(&resource));
    is_found
}

/// Visits each use of a resource, with whether it is exclusive.
fn visit_resources(part: &Part, mut visit: impl FnMut(Resource, bool)) {
    for condition in &part.conditions {
        visit(Resource::Key(condition.key.bytes().clone()), false);
    }
    for lock in &part.locks {
        visit(Resource::Lock(lock.lock.bytes().clone()), false);
    }
    for action in part.then.iter().chain(&part.otherwise) {
        visit(Resource::Key(action.key().bytes().clone()), action.is_write());
    }
    if let Some(fence) = &part.fence {
        visit(Resource::Fence(fence.lock.bytes().clone()), false);
    }
}
