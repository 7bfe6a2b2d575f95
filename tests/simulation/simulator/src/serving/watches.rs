//! A member's side of watches. Runs the core's feed and watches as the server does, with events instead of tasks.

use std::sync::Arc;
use std::time::Duration;

use annulus_core::changes::WATCH_LEVEL;
use annulus_core::id::{GroupId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::watch::{self, Bookmark, Call, Feed, Next, Watch};

use crate::calls::Caller;
use crate::environment::Environment;
use crate::events::{Event, NodeEvent, ServingEvent, WatcherEvent};
use crate::node::Member;
use crate::router::Submission;
use crate::watches::Plan;
use crate::watches::sessions::{Purpose, Serving, Session};

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE_US: u64 = 50_000;
/// Interval of the checks for a due bookmark, and of the chances for a progress event.
const TICK_US: u64 = 100_000;
/// Time that a batch of events takes to its watcher.
const LATENCY_US: u64 = 100;

impl Member {
    fn serving(&mut self) -> &mut Serving {
        &mut self.process.as_mut().expect("the member is running").serving
    }

    fn serve_later(&self, delay_us: u64, what: ServingEvent, env: &mut Environment) {
        env.events.after(delay_us, self.event(NodeEvent::Serving(what)));
    }

    /// Handles an event for the watches of this member.
    pub(crate) fn serve_watches(&mut self, what: ServingEvent, plan: &Plan, env: &mut Environment) {
        let process = self.process.as_ref().expect("the member is running");
        let Some(map) = process.map.clone().filter(|map| map.level >= WATCH_LEVEL) else { return };
        let (own, now) = (self.id(), self.clock_at(env.events.now()));
        if self.serving().feed.is_none() {
            self.serve_later(TICK_US, ServingEvent::Tick, env);
        }
        let Serving { feed, sessions, .. } = self.serving();
        let feed = feed.get_or_insert_with(|| Feed::new(&map, own, plan.feed, now));
        let filter = Arc::clone(feed.filter());
        match what {
            ServingEvent::Open { connection, watcher, filter, start } => {
                let watch = Watch::new(feed, &map, filter, start);
                sessions.insert(connection, Session { watcher, watch, is_idle: false });
                self.step_watch(connection, false, env);
            }
            ServingEvent::Close { connection } => drop(sessions.remove(&connection).map(|ended| ended.watch.end(feed))),
            ServingEvent::Continue { connection } => self.step_watch(connection, false, env),
            ServingEvent::Poll(partition) => self.poll(partition, env),
            ServingEvent::Tick => self.tick_watches(env),
        }
        self.save_new_bookmarks(env);
        if !Arc::ptr_eq(&filter, self.feed().filter()) {
            (0..map.partitions()).for_each(|partition| self.poll(PartitionId(partition), env));
        }
    }

    fn feed(&mut self) -> &mut Feed {
        self.serving().feed.as_mut().expect("the first event creates the feed")
    }

    fn tick_watches(&mut self, env: &mut Environment) {
        self.serve_later(TICK_US, ServingEvent::Tick, env);
        if env.rng.chance(50) {
            self.feed().narrow();
        }
        if self.feed().needs_bookmark() {
            let bookmark = self.feed().propose_bookmark();
            self.save_bookmark(&bookmark, Purpose::Save(Some(bookmark.clone())), env);
        }
        let sessions = self.serving().sessions.iter().filter(|(_, session)| session.is_idle);
        for connection in sessions.map(|(connection, _)| *connection).collect::<Vec<_>>() {
            if env.rng.chance(100) {
                self.step_watch(connection, true, env);
            }
        }
    }

    /// Saves a bookmark here and on a random member. `purpose` is that of the second request.
    fn save_bookmark(&mut self, bookmark: &Bookmark, purpose: Purpose, env: &mut Environment) {
        let map = self.process.as_ref().and_then(|process| process.map.clone()).expect("a feed has a map");
        let save = |to| Call { group: GroupId::MAP, to: Some(to), request: bookmark.save() };
        self.call(save(self.id()), Purpose::Save(None), env);
        self.call(save(env.rng.pick(&map.members).id), purpose, env);
    }

    /// Saves the bookmarks of long ids. Unlike the server, a watch does not wait for that, so a watcher can find one missing.
    fn save_new_bookmarks(&mut self, env: &mut Environment) {
        for bookmark in self.feed().take_unsaved() {
            self.save_bookmark(&bookmark, Purpose::Save(None), env);
        }
    }

    /// Sends the next request of a partition. An earlier one that is still open no longer counts.
    fn poll(&mut self, partition: PartitionId, env: &mut Environment) {
        let map = self.process.as_ref().and_then(|process| process.map.clone()).expect("a feed has a map");
        let call = self.feed().poll(&map, partition);
        self.serving().calls.retain(|_, (open, purpose)| !matches!(purpose, Purpose::Poll) || open.group != call.group);
        self.call(call, Purpose::Poll, env);
    }

    /// Runs a watch until it has to wait.
    fn step_watch(&mut self, connection: u64, wants_progress: bool, env: &mut Environment) {
        let process = self.process.as_mut().expect("the member is running");
        let Serving { feed: Some(feed), sessions, .. } = &mut process.serving else { return };
        let (Some(session), Some(map)) = (sessions.get_mut(&connection), &process.map) else { return };
        let (mut events, mut next) = (Vec::new(), Next::Continue);
        while next == Next::Continue && events.is_empty() {
            next = session.watch.next(feed, map, wants_progress, &mut events);
        }
        session.is_idle = next == Next::Idle && events.is_empty();
        let watcher = session.watcher;
        match next {
            _ if !events.is_empty() => deliver(watcher, connection, events, env),
            Next::Call(call) => self.call(call, Purpose::Watch { connection }, env),
            Next::Pause => self.serve_later(PAUSE_US, ServingEvent::Continue { connection }, env),
            Next::Continue | Next::Idle => {}
        }
    }

    fn call(&mut self, call: Call, purpose: Purpose, env: &mut Environment) {
        let (group, to, operation) = (call.group, call.to, Operation::Watch(call.request.clone()));
        let serving = self.serving();
        serving.last_call += 1;
        serving.calls.insert(serving.last_call, (call, purpose));
        let caller = Caller::Watch { call: serving.last_call };
        self.submit(Submission { caller, group, operation, timeout: CALL_TIMEOUT, to }, env);
    }

    /// Handles the reply to a request of the feed or of a watch.
    pub(crate) fn on_watch_reply(&mut self, number: u64, reply: Reply, env: &mut Environment) {
        let now = self.clock_at(env.events.now());
        let Serving { feed: Some(feed), sessions, calls, .. } = self.serving() else { return };
        match calls.remove(&number) {
            Some((call, Purpose::Poll)) => {
                let delay_us = if feed.polled(now, &call, reply) { 10 } else { PAUSE_US };
                let woken: Vec<_> = feed.take_woken().collect();
                let is_woken = |session: &Session| session.is_idle && woken.contains(&session.watch.subscriber());
                let due = sessions.iter().filter(|(_, session)| is_woken(session)).map(|(connection, _)| *connection);
                for connection in due.collect::<Vec<_>>() {
                    self.step_watch(connection, false, env);
                }
                self.serve_later(delay_us, ServingEvent::Poll(call.group.partition().expect("a partition")), env);
            }
            Some((_, Purpose::Watch { connection })) => {
                let (Some(session), mut events) = (sessions.get_mut(&connection), Vec::new()) else { return };
                session.watch.called(feed, reply, &mut events);
                match events.is_empty() {
                    true => self.step_watch(connection, false, env),
                    false => deliver(session.watcher, connection, events, env),
                }
            }
            Some((_, Purpose::Save(Some(bookmark)))) if matches!(reply, Reply::Watch(_)) => {
                feed.use_bookmark(Some(bookmark));
            }
            Some((_, Purpose::Save(_))) | None => {}
        }
    }
}

/// Sends events to a watcher. The watch continues when the watcher has read them.
fn deliver(watcher: usize, connection: u64, events: Vec<watch::Event>, env: &mut Environment) {
    env.events.after(LATENCY_US, Event::Watcher { watcher, what: WatcherEvent::Batch { connection, events } });
}
