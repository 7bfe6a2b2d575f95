//! Opens and breaks the connections of the watchers of keyspaces, and passes their requests and responses.

use crate::events::{Event, NodeEvent, OpenStream, StreamEvent, StreamResponse};
use crate::keyspaces::violation::Violation;
use crate::names::{member_id, members_index};
use crate::world::{Phase, World};

impl World {
    /// Handles the timer of a watcher. After the last fault, it sends nothing and keeps its connection, so that a stream
    /// that has stopped is noticed.
    pub(crate) fn wake_keyspace_watcher(&mut self, number: usize) {
        let (watcher, is_faulty) = (&mut self.keyspace_watchers[number], self.phase == Phase::Faulty);
        let ((connection, member), rng) = (watcher.connection, &mut watcher.generator.rng);
        self.env.events.after(rng.within(50_000..=300_000), Event::KeyspaceWatcher { watcher: number, received: None });
        let is_open = self.members[member].process.as_ref().is_some_and(|process| process.streams.has(connection));
        if !is_open || self.map.member(member_id(member)).is_none() || is_faulty && rng.chance(80) {
            self.reopen_stream(number);
        } else if is_faulty {
            let request = watcher.draw(self.env.keyspaces());
            self.env.trace.record(self.env.events.now(), format_args!("watcher {number} requests {request:?}"));
            self.send_to_stream(member, 100, StreamEvent::Input { connection, request });
        }
    }

    /// Passes a response to a watcher. The stream continues when the watcher has read it.
    pub(crate) fn pass_to_keyspace_watcher(
        &mut self,
        number: usize,
        received: StreamResponse,
    ) -> Result<(), Violation> {
        let (watcher, is_faulty) = (&mut self.keyspace_watchers[number], self.phase == Phase::Faulty);
        let (connection, member) = watcher.connection;
        if received.connection != connection {
            return Ok(());
        }
        self.env.trace.record(self.env.events.now(), format_args!("watcher {number} receives {received:?}"));
        watcher.receive(received.id, received.response, self.env.keyspaces())?;
        let rng = &mut watcher.generator.rng;
        let pause_us = if is_faulty && rng.chance(10) { rng.within(10_000..=2_500_000) } else { 10 };
        match is_faulty && rng.chance(10) {
            true => self.reopen_stream(number),
            false => self.send_to_stream(member, pause_us, StreamEvent::Continue { connection }),
        }
        Ok(())
    }

    fn reopen_stream(&mut self, number: usize) {
        let watcher = &mut self.keyspace_watchers[number];
        self.watch_connections += 1;
        let (connection, member) =
            (self.watch_connections, members_index(watcher.generator.rng.pick(&self.map.members).id));
        let (old, old_member) = std::mem::replace(&mut watcher.connection, (connection, member));
        let (name, limits) = (watcher.name.clone(), self.scenario.keyspaces.limits);
        let open = OpenStream { watcher: number, name, limits, requests: watcher.resume() };
        self.env.trace.record(self.env.events.now(), format_args!("watcher {number} connects to member {member}"));
        self.send_to_stream(old_member, 100, StreamEvent::Close { connection: old });
        self.send_to_stream(member, 100, StreamEvent::Open { connection, open });
    }

    fn send_to_stream(&mut self, member: usize, delay_us: u64, what: StreamEvent) {
        self.env.events.after(delay_us, Event::Node { member, life: None, what: NodeEvent::Stream(what) });
    }
}
