//! Opens and breaks the connections of watchers, and passes the events of their watches to them.

use std::sync::Arc;

use annulus_core::changes::Change;
use annulus_core::replica::Replica;
use annulus_core::watch::{self, EventKind};

use crate::events::{Event, NodeEvent, ServingEvent, WatcherEvent};
use crate::faults::Fault;
use crate::names::members_index;
use crate::watches::watcher::Violation;
use crate::world::{Phase, World};

/// Time for which a watcher keeps a connection after the last fault. It is enough for a reset.
const CALM_CONNECTION_US: u64 = 3_000_000;

impl World {
    /// Handles an event of a watcher.
    pub(crate) fn watcher_event(&mut self, number: usize, what: WatcherEvent) -> Result<(), Violation> {
        let (connection, member) = self.watchers[number].connection;
        match what {
            WatcherEvent::Reconnect { after } if after == connection => self.reconnect(number),
            WatcherEvent::Batch { connection: of, events } if of == connection => {
                let (watcher, is_calm) = (&mut self.watchers[number], self.phase != Phase::Faulty);
                // A connection can break after any event. Resets are short, so it breaks more often in them.
                let breaks = if watcher.is_in_reset { 300 } else { 20 };
                let breaks_after =
                    (!is_calm && watcher.rng.chance(breaks)).then(|| watcher.rng.index(events.len() + 1));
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
        let is_resumed = std::mem::take(&mut watcher.is_resuming) && !is_reset;
        env.counters.add(Fault::WatchResumed, u64::from(is_resumed));
        env.counters.add(Fault::WatchResetContinued, u64::from(is_resumed && watcher.is_in_reset));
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
