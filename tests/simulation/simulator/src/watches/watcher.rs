//! A client that keeps a copy of some keys and locks, and checks each event against the truth.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_core::changes::{Change, Effect, Filter, Name, Position, Selector, Space};
use annulus_core::id::{ClusterId, PartitionId};
use annulus_core::watch::{self, EventKind, Id, Published, ResetReason, Start, id_at};
use bytes::Bytes;

use super::truth::{Content, Revision, Truth};
use crate::names::{CLUSTER, key_name};
use crate::rng::Rng;

const OTHER_CLUSTER: ClusterId = ClusterId(*b"an earlier store");

/// A violated guarantee of watches.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("watcher {watcher}: {fault}")]
pub struct Violation {
    pub(crate) watcher: usize,
    pub(crate) fault: String,
}

/// A client with one watch.
#[derive(Debug)]
pub struct Watcher {
    pub(crate) rng: Rng,
    pub(crate) filter: Arc<Filter>,
    /// The number and the member of its connection.
    pub(crate) connection: (u64, usize),
    last_id: Option<Bytes>,
    /// The content of each name, and the log index at which it was valid. Names that a reset did not show have no entry.
    view: BTreeMap<Name, Revision>,
    /// The latest position that it has seen of each partition.
    seen: BTreeMap<PartitionId, Position>,
    pub(crate) is_in_reset: bool,
    expects_reset: bool,
    /// Whether it has reconnected with an id, and received nothing since.
    pub(crate) is_resuming: bool,
}

impl Watcher {
    /// Draws a watcher for a run with this number of keys. The first one watches everything.
    pub fn new(number: usize, keys: usize, mut rng: Rng) -> Self {
        let all = |space| Selector::prefix(space, Bytes::new());
        let key = |rng: &mut Rng| key_name(rng.index(keys)).bytes().clone();
        let selectors = match if number == 0 { 0 } else { rng.below(4) } {
            0 => vec![all(Space::Keys), all(Space::Locks)],
            1 => vec![Selector::exact(Space::Keys, key(&mut rng)), Selector::exact(Space::Keys, key(&mut rng))],
            2 => vec![Selector::prefix(Space::Keys, key(&mut rng).slice(..key_name(0).bytes().len() - 1))],
            _ => vec![all(Space::Locks), Selector::exact(Space::Keys, key(&mut rng))],
        };
        Self {
            filter: Arc::new(Filter::new(selectors, number == 0 || rng.chance(500))),
            rng,
            connection: (0, 0),
            last_id: None,
            view: BTreeMap::new(),
            seen: BTreeMap::new(),
            is_in_reset: false,
            expects_reset: false,
            is_resuming: false,
        }
    }

    /// Chooses the start of the next connection: usually the last id, and sometimes as a new client.
    pub(crate) fn start(&mut self, truth: &Truth, partitions: u32, is_calm: bool) -> Start {
        let after = |id: &Bytes| Start::After(Id::parse(id).expect("the store has issued it"));
        self.is_resuming = self.last_id.is_some() && (is_calm || self.rng.chance(900));
        if let Some(id) = self.last_id.as_ref().filter(|_| self.is_resuming) {
            return after(id);
        }
        let positions = truth.positions(partitions);
        let selected = truth.latest().filter(|(name, _)| self.filter.matches(name));
        self.view = selected.map(|(name, revision)| (name.clone(), revision.clone())).collect();
        self.seen = (0..).map(PartitionId).zip(positions.iter().copied()).collect();
        let choice = self.rng.below(4);
        (self.is_in_reset, self.expects_reset) = (false, choice >= 2);
        self.last_id =
            [None, Some(CLUSTER), Some(OTHER_CLUSTER), None][choice as usize].map(|id| id_at(id, &positions));
        match &self.last_id {
            Some(id) => after(id),
            None if self.expects_reset => Start::Reset(ResetReason::Requested),
            None => Start::At(positions),
        }
    }

    pub(crate) fn receive(&mut self, event: &watch::Event, truth: &Truth) -> Result<(), String> {
        self.last_id = Some(event.id.clone());
        match &event.kind {
            EventKind::Reset(_) => (self.view, self.is_in_reset, self.expects_reset) = (BTreeMap::new(), true, false),
            kind if self.expects_reset => return Err(format!("it needs a reset, but received {kind:?}")),
            EventKind::Progress => self.is_in_reset = false,
            EventKind::Change(published) => self.apply(published, truth).map_err(|fault| {
                let Change { name, position, .. } = &published.change;
                format!("{fault}: {name:?} at {position:?}; it had {:?}", self.view.get(name).map(|(index, _)| index))
            })?,
        }
        Ok(())
    }

    fn apply(&mut self, Published { partition, change, .. }: &Published, truth: &Truth) -> Result<(), &'static str> {
        let Change { position, name, effect } = change;
        let (since, content) = truth.at(name, position.index);
        let is_same = match (effect, &content) {
            (Effect::Put { version, value, .. }, Some(Content::Key { version: applied, value: stored })) => {
                version == applied && (value == stored || !self.filter.values)
            }
            (Effect::Holders(holders), Some(Content::Lock(tokens))) => holders.iter().map(|one| &one.token).eq(tokens),
            (Effect::Holders(holders), None) => holders.is_empty(),
            (Effect::Delete { .. }, None) => true,
            _ => false,
        };
        let seen = self.seen.entry(*partition).or_default();
        let is_later = *position > *seen || self.is_in_reset && position == seen;
        let (before_since, before) = truth.at(name, position.index - 1);
        let follows = match self.view.get(name) {
            Some((index, known)) => *known == before && before_since <= *index,
            None => before.is_none(),
        };
        if !self.filter.matches(name) {
            return Err("an event for another name");
        } else if !is_same || !self.is_in_reset && since != position.index {
            return Err("an event that the partition has not applied");
        } else if !is_later {
            return Err("an event twice, or out of order");
        } else if !self.is_in_reset && !follows {
            return Err("an event was skipped before this one");
        }
        *seen = *position;
        self.view.insert(name.clone(), (position.index, content));
        Ok(())
    }

    /// Returns a name whose latest state this watcher does not have.
    pub(crate) fn outdated<'a>(&self, truth: &'a Truth) -> Option<&'a Name> {
        let mut selected = truth.latest().filter(|(name, _)| self.filter.matches(name));
        let is_current = |name, (since, content): &Revision| match self.view.get(name) {
            _ if self.is_in_reset || self.expects_reset => false,
            Some((index, known)) => known == content && index >= since,
            None => content.is_none(),
        };
        selected.find(|(name, revision)| !is_current(*name, revision)).map(|(name, _)| name)
    }
}
