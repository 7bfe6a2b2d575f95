//! A client that keeps a copy of some keys and locks, and checks each event against the truth.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_core::changes::{Change, Effect, Filter, Name, Position, Selector, Space};
use annulus_core::id::{ClusterId, PartitionId};
use annulus_core::replica::Replica;
use annulus_core::watch::{self, EventKind, Id, Published, ResetReason, Start, id_at};
use bytes::Bytes;

use super::serving::ServingEvent;
use super::truth::{Content, Revision, Truth};
use crate::client::key_name;
use crate::events::{Event, NodeEvent};
use crate::faults::Fault;
use crate::node::CLUSTER;
use crate::rng::Rng;
use crate::world::{Phase, World, members_index};

const OTHER_CLUSTER: ClusterId = ClusterId(*b"an earlier store");
/// Time for which a watcher keeps a connection after the last fault. It is enough for a reset.
const CALM_CONNECTION_US: u64 = 3_000_000;

/// A violated guarantee of watches.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("watcher {watcher}: {fault}")]
pub struct Violation {
    watcher: usize,
    fault: String,
}

/// An event that a watcher handles.
#[derive(Debug)]
pub enum WatcherEvent {
    /// Opens a new connection, unless `after` is no longer the current one.
    Reconnect {
        after: u64,
    },
    Batch {
        connection: u64,
        events: Vec<watch::Event>,
    },
}

/// A client with one watch.
#[derive(Debug)]
pub struct Watcher {
    rng: Rng,
    filter: Arc<Filter>,
    /// The number and the member of its connection.
    connection: (u64, usize),
    last_id: Option<Bytes>,
    /// The content of each name, and the log index at which it was valid. Names that a reset did not show have no entry.
    view: BTreeMap<Name, Revision>,
    /// The latest position that it has seen of each partition.
    seen: BTreeMap<PartitionId, Position>,
    is_in_reset: bool,
    expects_reset: bool,
    /// Whether it has reconnected with an id, and received nothing since.
    is_resuming: bool,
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
    fn start(&mut self, truth: &Truth, partitions: u32, is_calm: bool) -> Start {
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

    fn receive(&mut self, event: &watch::Event, truth: &Truth) -> Result<(), String> {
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
    fn outdated<'a>(&self, truth: &'a Truth) -> Option<&'a Name> {
        let mut selected = truth.latest().filter(|(name, _)| self.filter.matches(name));
        let is_current = |name, (since, content): &Revision| match self.view.get(name) {
            _ if self.is_in_reset || self.expects_reset => false,
            Some((index, known)) => known == content && index >= since,
            None => content.is_none(),
        };
        selected.find(|(name, revision)| !is_current(*name, revision)).map(|(name, _)| name)
    }
}

impl World {
    /// Handles an event of a watcher.
    pub(crate) fn watcher_event(&mut self, number: usize, what: WatcherEvent) -> Result<(), Violation> {
        let (connection, member) = self.watchers[number].connection;
        match what {
            WatcherEvent::Reconnect { after } if after == connection => self.reconnect(number),
            WatcherEvent::Batch { connection: of, events } if of == connection => {
                let (watcher, is_calm) = (&mut self.watchers[number], self.phase != Phase::Faulty);
                // A connection can break after any event.
                let breaks_after = (!is_calm && watcher.rng.chance(20)).then(|| watcher.rng.index(events.len() + 1));
                let is_slow = !is_calm && watcher.rng.chance(self.scenario.watches.slow);
                let pause_us = if is_slow { watcher.rng.within(10_000..=1_500_000) } else { 10 };
                for event in events.iter().take(breaks_after.unwrap_or(usize::MAX)) {
                    self.check_event(number, event).map_err(|fault| Violation { watcher: number, fault })?;
                }
                match breaks_after {
                    Some(_) => self.reconnect(number),
                    None => self.send_to_member(member, pause_us, ServingEvent::Continue { connection }),
                }
            }
            WatcherEvent::Reconnect { .. } | WatcherEvent::Batch { .. } => {}
        }
        Ok(())
    }

    fn check_event(&mut self, number: usize, event: &watch::Event) -> Result<(), String> {
        let (watcher, env) = (&mut self.watchers[number], &mut self.env);
        let is_reset = matches!(event.kind, EventKind::Reset(_));
        env.counters.add(Fault::WatchReset, u64::from(is_reset));
        env.counters.add(Fault::WatchResumed, u64::from(std::mem::take(&mut watcher.is_resuming) && !is_reset));
        let EventKind::Change(published) = &event.kind else {
            env.trace.record(env.events.now(), format_args!("watcher {number} receives {:?}", event.kind));
            return watcher.receive(event, &env.truth);
        };
        let Change { name, position, .. } = &published.change;
        env.trace.record(env.events.now(), format_args!("watcher {number} receives {name:?} at {position:?}"));
        watcher.receive(event, &env.truth)?;
        let replicas = || self.members.iter().filter_map(|member| member.replica(published.partition.group()));
        let term = replicas().map(Replica::term).max();
        let serves_reads = |replica: &&Replica| replica.leads() && Some(replica.applied().term) == term;
        let lags = |replica: &Replica| (replica.applied().index + 1..=replica.committed()).contains(&position.index);
        match replicas().filter(serves_reads).any(lags) {
            true => Err(format!("a read from the leader would not show the event for {name:?} at {position:?}")),
            false => Ok(()),
        }
    }

    fn reconnect(&mut self, number: usize) {
        let (watcher, is_calm) = (&mut self.watchers[number], self.phase != Phase::Faulty);
        let (old, old_member) = watcher.connection;
        self.watch_connections += 1;
        let (connection, member) = (self.watch_connections, members_index(watcher.rng.pick(&self.map.members).id));
        watcher.connection = (connection, member);
        let (filter, start) =
            (Arc::clone(&watcher.filter), watcher.start(&self.env.truth, self.map.partitions(), is_calm));
        let lasts_us =
            if is_calm { CALM_CONNECTION_US } else { watcher.rng.below(self.scenario.watches.connection_us) };
        self.env.trace.record(self.env.events.now(), format_args!("watcher {number} connects to member {member}"));
        self.env
            .events
            .after(lasts_us, Event::Watcher { watcher: number, what: WatcherEvent::Reconnect { after: connection } });
        self.send_to_member(old_member, 100, ServingEvent::Close { connection: old });
        self.send_to_member(member, 100, ServingEvent::Open { connection, watcher: number, filter, start });
    }

    fn send_to_member(&mut self, member: usize, delay_us: u64, what: ServingEvent) {
        self.env.events.after(delay_us, Event::Node { member, life: None, what: NodeEvent::Serving(what) });
    }

    /// Fails if a watcher does not have the latest state of all its names.
    pub(crate) fn check_watchers_are_current(&self) -> Result<(), Violation> {
        let mut watchers = self.watchers.iter().enumerate();
        match watchers.find_map(|(number, watcher)| Some((number, watcher.outdated(&self.env.truth)?))) {
            Some((watcher, name)) => {
                Err(Violation { watcher, fault: format!("it never got the last state of {name:?}") })
            }
            None => Ok(()),
        }
    }
}
