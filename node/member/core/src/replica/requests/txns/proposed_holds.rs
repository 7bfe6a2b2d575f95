//! Holds of prepares that are proposed but not applied. Without them, a conflicting prepare would learn of the conflict only after a round
//! of consensus.
//!
//! They only delay requests: only applied entries hold keys and locks. If an entry is never committed, its holds are removed when this
//! replica stops leading.
//!
//! Proposed decisions are listed too. They let the next prepare start early, and show which conditions are certain to fail.

use std::collections::{BTreeMap, VecDeque};

use annulus_types::key::Key;
use annulus_types::txn::Name;
use bytes::Bytes;

use crate::partition::txn::{Blocker, Decision, FinishStep, Id, Part, Pointer, Prepare, Resource, resources, uses_any};

/// Proposed holds of a group, known to its leader.
#[derive(Debug, Default)]
pub struct ProposedHolds {
    /// By key or lock: the index of each entry, and whether the hold is exclusive.
    by_resource: BTreeMap<Resource, Vec<(u64, bool)>>,
    /// By rising index.
    entries: VecDeque<ProposedPrepare>,
    /// By rising index.
    decisions: VecDeque<(u64, Id, Decision)>,
}

#[derive(Debug)]
struct ProposedPrepare {
    index: u64,
    by: Pointer,
    priority: u64,
    resources: Vec<(Resource, bool)>,
}

impl ProposedHolds {
    /// Adds the holds of a prepare that was proposed at `index`.
    pub fn add(&mut self, index: u64, prepare: &Prepare) {
        let resources = resources(&prepare.part);
        for (resource, exclusively) in &resources {
            self.by_resource.entry(resource.clone()).or_default().push((index, *exclusively));
        }
        let by = Pointer { id: prepare.id.clone(), anchor: prepare.anchor };
        self.entries.push_back(ProposedPrepare { index, by, priority: prepare.priority, resources });
    }

    /// Adds the decisions of the steps that were proposed at `index`.
    pub fn add_decisions(&mut self, index: u64, steps: &[FinishStep]) {
        for step in steps {
            self.decisions.extend(step.decision().map(|decision| (index, step.id().clone(), decision)));
        }
    }

    /// Returns the proposed decisions of this attempt.
    pub fn decisions_of(&self, id: &Id) -> impl Iterator<Item = Decision> {
        self.decisions.iter().filter(move |(_, decided, _)| decided == id).map(|(.., decision)| *decision)
    }

    /// A key with this prefix that a proposed transaction writes.
    pub fn writes_under(&self, prefix: &Bytes) -> Option<Resource> {
        let from = Resource::Key(prefix.clone());
        let resources = self.by_resource.range(from..).map_while(|(resource, holds)| match resource {
            Resource::Key(key) if key.starts_with(prefix) => Some((resource, holds)),
            _ => None,
        });
        let mut written = resources.filter(|(_, holds)| holds.iter().any(|(_, exclusive)| *exclusive));
        written.next().map(|(resource, _)| resource.clone())
    }

    /// Whether an attempt of a transaction with this name is proposed.
    pub fn knows(&self, name: &Name) -> bool {
        self.entries.iter().any(|prepare| prepare.by.id.name == *name)
    }

    /// Removes the holds and decisions of entries up to this index, because they are applied. Returns their keys and locks.
    pub fn applied(&mut self, index: u64) -> Vec<Resource> {
        while self.decisions.pop_front_if(|(at, ..)| *at <= index).is_some() {}
        let mut freed = Vec::new();
        while let Some(ProposedPrepare { index, resources, .. }) =
            self.entries.pop_front_if(|prepare| prepare.index <= index)
        {
            for (resource, _) in resources {
                if let Some(holds) = self.by_resource.get_mut(&resource) {
                    holds.retain(|(at, _)| *at != index);
                    if holds.is_empty() {
                        self.by_resource.remove(&resource);
                    }
                }
                freed.push(resource);
            }
        }
        freed
    }

    /// The oldest proposed transaction that conflicts with this part of a transaction with this priority.
    pub fn blocker_of(&self, part: &Part, priority: u64) -> Option<Blocker> {
        if self.entries.is_empty() || !uses_any(part, |resource| self.by_resource.contains_key(resource)) {
            return None;
        }
        let holds = resources(part).into_iter().flat_map(|(resource, exclusively)| {
            let holds = self.by_resource.get(&resource).map_or(&[][..], Vec::as_slice);
            let conflicting = holds.iter().filter(move |(_, exclusive)| exclusively || *exclusive);
            conflicting.map(move |(index, _)| (*index, resource.clone()))
        });
        let holds = holds.filter_map(|(index, resource)| {
            let at = self.entries.binary_search_by_key(&index, |prepare| prepare.index).ok()?;
            Some((self.entries.get(at)?, resource))
        });
        let (oldest, resource) = holds.min_by_key(|(prepare, _)| prepare.priority)?;
        Some(Blocker { by: oldest.by.clone(), resource, waits: priority < oldest.priority })
    }

    /// Whether there is an exclusive hold on this key or lock.
    pub fn takes(&self, resource: &Resource) -> bool {
        self.by_resource.get(resource).is_some_and(|holds| holds.iter().any(|(_, exclusive)| *exclusive))
    }

    /// Whether a transaction that is younger than `priority` has a hold on this key or lock.
    pub fn has_younger_holder(&self, resource: &Resource, priority: u64) -> bool {
        let mut younger = self.entries.iter().filter(|prepare| priority < prepare.priority);
        younger.any(|prepare| prepare.resources.iter().any(|(held, _)| held == resource))
    }

    /// Whether there is a hold on this key.
    pub fn has(&self, key: &Key) -> bool {
        !self.entries.is_empty() && self.by_resource.contains_key(&Resource::Key(key.bytes().clone()))
    }

    /// Whether there is an exclusive hold on this key.
    pub fn has_exclusively(&self, key: &Key) -> bool {
        if self.entries.is_empty() {
            return false;
        }
        self.takes(&Resource::Key(key.bytes().clone()))
    }

    /// Removes everything, because the replica no longer leads.
    pub fn clear(&mut self) {
        if !(self.by_resource.is_empty() && self.entries.is_empty() && self.decisions.is_empty()) {
            *self = Self::default();
        }
    }
}
