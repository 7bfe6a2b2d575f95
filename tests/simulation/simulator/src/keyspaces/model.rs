//! A naive keyspace. It keeps every change, applies each request at once, and shares no logic with the store.

use std::collections::BTreeMap;

use annulus_core::partition::keyspace::{
    Action, ActionResult, Comparison, Event, Failure, Head, Item, KeyRange, LeaseId, Outcome, Position, Settings,
    Target, Txn, View,
};
use bytes::Bytes;

/// Size with which each key and each lease counts for the quota, without names and values.
pub(super) const OVERHEAD_BYTES: u64 = 128;

/// One keyspace, from its creation, restore or recovery to the next of these, or to its deletion.
#[derive(Debug, Default)]
pub struct Model {
    pub(super) id: u64,
    pub(super) settings: Settings,
    pub(super) is_deleted: bool,
    /// Number of recoveries before its start.
    pub(super) recoveries: u32,
    pub(super) first_revision: u64,
    /// The partition clock of each revision, from the first on.
    pub(super) revisions_ms: Vec<u64>,
    /// The last revision that the store has finished.
    pub(super) visible: u64,
    /// The partition clock of each compaction, by revision.
    pub(super) compactions: BTreeMap<u64, u64>,
    /// The store may remove the history below this revision without a delay, because it was too large.
    pub(super) forced_floor: u64,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    /// The last lease that had keys at its end, and the revision that deleted them.
    pub(super) revoked: (LeaseId, u64),
    changes: Vec<Item>,
    changes_by_key: BTreeMap<Bytes, Vec<Item>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Lease {
    pub(super) ttl_ms: u64,
    /// The partition clock of the last renewal.
    pub(super) renewed_ms: u64,
    /// The real time at which a client sent that renewal.
    pub(super) sent_us: u64,
}

impl Model {
    pub(super) fn new(id: u64, settings: Settings, clock_ms: u64) -> Self {
        Self { id, settings, first_revision: 1, revisions_ms: vec![clock_ms], visible: 1, ..Self::default() }
    }

    /// Continues at this revision. All earlier ones are compacted, and may be removed at once.
    pub(super) fn restart_at(&mut self, revision: u64, clock_ms: u64) {
        (self.first_revision, self.visible, self.forced_floor) = (revision, revision, revision);
        self.revisions_ms = vec![clock_ms];
        self.compactions.insert(revision, clock_ms);
    }

    pub(super) fn revision(&self) -> u64 {
        self.first_revision + self.revisions_ms.len() as u64 - 1
    }

    pub(super) fn compacted(&self) -> u64 {
        self.compactions.keys().next_back().copied().unwrap_or(0)
    }

    pub(super) fn is_unfinished(&self) -> bool {
        self.visible < self.revision()
    }

    /// Returns the keys that existed before a position.
    pub(super) fn keys<'a>(&'a self, range: &'a KeyRange, before: Position) -> impl Iterator<Item = &'a Item> {
        let keys = self.changes_by_key.range(range.start.clone()..).take_while(|(key, _)| range.contains(key));
        keys.filter_map(move |(_, changes)| last_before(changes, before))
    }

    pub(super) fn key(&self, key: &[u8], before: Position) -> Option<&Item> {
        last_before(self.changes_by_key.get(key)?, before)
    }

    pub(super) fn current(&self) -> impl Iterator<Item = &Item> {
        self.changes_by_key.values().filter_map(|changes| changes.last().filter(|item| item.head.version > 0))
    }

    /// Returns the changes from a position on.
    pub(super) fn changes(&self, from: Position) -> &[Item] {
        &self.changes[self.changes.partition_point(|item| item.head.position < from)..]
    }

    pub(super) fn event(&self, item: &Item, with_previous: bool) -> Event {
        let previous = self.key(&item.key, Position::start_of(item.head.position.revision));
        Event { item: item.clone(), previous: previous.filter(|_| with_previous).cloned() }
    }

    pub(super) fn bytes(&self) -> u64 {
        let keys = self.current().map(|item| OVERHEAD_BYTES + (item.key.len() + item.value.len()) as u64);
        keys.sum::<u64>() + self.leases.len() as u64 * OVERHEAD_BYTES
    }

    /// Returns the results of the comparisons at a revision.
    pub(super) fn path(&self, txn: &Txn, revision: u64) -> Vec<bool> {
        let are_true = txn.comparisons.iter().all(|comparison| self.is_true(comparison, revision));
        let mut path = vec![are_true];
        for action in if are_true { &txn.then } else { &txn.otherwise } {
            if let Action::Txn(nested) = action {
                path.extend(self.path(nested, revision));
            }
        }
        path
    }

    fn is_true(&self, Comparison { range, target, order }: &Comparison, revision: u64) -> bool {
        let fits = |Item { head, value, .. }: &Item| {
            let found = match target {
                Target::Version(target) => head.version.cast_signed().cmp(target),
                Target::CreateRevision(target) => head.create_revision.cast_signed().cmp(target),
                Target::ModRevision(target) => head.position.revision.cast_signed().cmp(target),
                Target::Lease(target) => head.lease.cmp(target),
                Target::Value(target) => value.cmp(target),
            };
            Some(found) == *order || order.is_none() && found.is_ne()
        };
        let all_fit = self.keys(range, Position::after(revision)).map(fits).reduce(|a, b| a && b);
        all_fit.unwrap_or_else(|| !matches!(target, Target::Value(_)) && fits(&Item::default()))
    }

    /// Runs a transaction. Its results have no pages.
    pub(super) fn txn(&mut self, txn: &Txn, clock_ms: u64) -> Result<Outcome, Failure> {
        let path = self.path(txn, self.revision());
        let actions = actions_on(txn, &mut path.iter());
        let added_bytes = actions.iter().map(|action| self.added_bytes(action)).sum::<Result<u64, _>>()?;
        check_revisions(&actions, self.compacted(), self.revision())?;
        let growth = added_bytes.saturating_sub(actions.iter().map(|action| self.replaced_bytes(action)).sum());
        if growth > 0 && self.bytes() + growth > self.settings.quota_bytes {
            return Err(Failure::QuotaExceeded);
        }
        let (start, mut results) = (Position::after(self.revision()), Vec::new());
        for (operation, action) in (0..).zip(actions) {
            let position = Position { operation, ..start };
            let (mut before, mut deleted) = (if self.revision() < start.revision { start } else { position }, 0);
            match action {
                Action::Put { key, value, lease, .. } => self.put(key, value.clone(), *lease, position, clock_ms),
                Action::Delete { range, .. } => {
                    deleted = self.delete(|item| range.contains(&item.key), position, clock_ms)
                }
                Action::Range { revision: Some(revision), .. } => before = Position::after(*revision),
                _ => {}
            }
            let view = View { id: self.id, before };
            results.push(ActionResult { revision: self.revision(), view, deleted: Some(deleted), page: None });
        }
        Ok(Outcome { revision: self.revision(), path, results })
    }

    fn added_bytes(&self, action: &Action) -> Result<u64, Failure> {
        let Action::Put { key, value, lease, .. } = action else { return Ok(0) };
        let old = self.key(key, Position::after(self.revision())).map(|item| &item.value);
        let lacks_key = old.is_none() && (value.is_none() || lease.is_none());
        match (lacks_key, lease.is_some_and(|lease| lease != 0 && !self.leases.contains_key(&lease))) {
            (true, true) => Err(Failure::KeyAndLeaseNotFound),
            (true, false) => Err(Failure::KeyNotFound),
            (false, true) => Err(Failure::LeaseNotFound),
            (false, false) => Ok(OVERHEAD_BYTES + (key.len() + value.as_ref().or(old).map_or(0, Bytes::len)) as u64),
        }
    }

    fn replaced_bytes(&self, action: &Action) -> u64 {
        let Action::Put { key, .. } = action else { return 0 };
        let old = self.key(key, Position::after(self.revision()));
        old.map_or(0, |item| OVERHEAD_BYTES + (key.len() + item.value.len()) as u64)
    }

    fn put(&mut self, key: &Bytes, value: Option<Bytes>, lease: Option<LeaseId>, position: Position, clock_ms: u64) {
        let old = self.key(key, position).cloned().unwrap_or_default();
        let value = value.unwrap_or(old.value);
        let head = Head {
            position,
            create_revision: if old.head.version == 0 { position.revision } else { old.head.create_revision },
            version: old.head.version + 1,
            lease: lease.unwrap_or(old.head.lease),
            value_bytes: u32::try_from(value.len()).expect("values have a limit"),
        };
        self.push(Item { key: key.clone(), head, value }, clock_ms);
    }

    fn delete(&mut self, is_deleted: impl Fn(&Item) -> bool, position: Position, clock_ms: u64) -> u64 {
        let keys: Vec<_> = self.current().filter(|item| is_deleted(item)).map(|item| item.key.clone()).collect();
        for (number, key) in (0..).zip(&keys) {
            let head = Head { position: Position { number, ..position }, ..Head::default() };
            self.push(Item { key: key.clone(), head, value: Bytes::new() }, clock_ms);
        }
        keys.len() as u64
    }

    pub(super) fn revoke(&mut self, lease: LeaseId, clock_ms: u64) -> Result<Outcome, Failure> {
        self.leases.remove(&lease).ok_or(Failure::LeaseNotFound)?;
        if self.delete(|item| item.head.lease == lease, Position::after(self.revision()), clock_ms) > 0 {
            self.revoked = (lease, self.revision());
        }
        Ok(Outcome { revision: self.revision(), ..Outcome::default() })
    }

    fn push(&mut self, item: Item, clock_ms: u64) {
        self.revisions_ms.resize((item.head.position.revision - self.first_revision + 1) as usize, clock_ms);
        self.insert(item);
    }

    /// Adds the newest change of a key.
    pub(super) fn insert(&mut self, item: Item) {
        self.changes_by_key.entry(item.key.clone()).or_default().push(item.clone());
        self.changes.insert(self.changes.partition_point(|known| known.head.position <= item.head.position), item);
    }
}

fn last_before(changes: &[Item], before: Position) -> Option<&Item> {
    changes.iter().rfind(|item| item.head.position < before).filter(|item| item.head.version > 0)
}

/// Returns the ranges, puts and deletes on a path through a transaction.
pub(super) fn actions_on<'a>(txn: &'a Txn, path: &mut std::slice::Iter<'_, bool>) -> Vec<&'a Action> {
    let branch = if path.next() == Some(&true) { &txn.then } else { &txn.otherwise };
    let flatten =
        |action: &'a Action| if let Action::Txn(nested) = action { actions_on(nested, path) } else { vec![action] };
    branch.iter().flat_map(flatten).collect()
}

pub(super) fn check_revisions(actions: &[&Action], compacted: u64, newest: u64) -> Result<(), Failure> {
    actions.iter().try_for_each(|action| match action {
        Action::Range { revision: Some(revision), .. } if *revision > newest => Err(Failure::FutureRevision),
        Action::Range { revision: Some(revision), .. } if *revision < compacted => Err(Failure::Compacted),
        _ => Ok(()),
    })
}
