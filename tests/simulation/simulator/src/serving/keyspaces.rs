//! A member's side of the watches of keyspaces. Runs the core's feeds and streams as the server does, with events instead of tasks.

use std::sync::Arc;
use std::time::Duration;

use annulus_core::keyspace_watch::{Call, Feed, Next, Stream};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{KEYSPACE_LEVEL, Read, Request, Response};
use annulus_core::recovery::JUMP;

use crate::calls::Caller;
use crate::environment::Environment;
use crate::events::{Event, NodeEvent, OpenStream, StreamEvent, StreamResponse};
use crate::keyspaces::sessions::{FeedKey, Purpose, Session, Streams};
use crate::node::Member;
use crate::router::Submission;

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);
/// Time that a response takes to its watcher.
const LATENCY_US: u64 = 100;
/// Probability that the member has no memory for a response, per mille.
const LACKS_MEMORY: u32 = 10;

impl Member {
    fn streams(&mut self) -> &mut Streams {
        &mut self.process.as_mut().expect("the member is running").streams
    }

    fn map_with_keyspaces(&self) -> Option<Arc<Map>> {
        self.process.as_ref()?.map.clone().filter(|map| map.level >= KEYSPACE_LEVEL)
    }

    /// Handles an event for the streams of this member.
    pub(crate) fn serve_streams(&mut self, what: StreamEvent, env: &mut Environment) {
        let Some(map) = self.map_with_keyspaces() else { return };
        match what {
            StreamEvent::Open { connection, open } => {
                let request = Request::Read(open.name.clone(), Read::Status, Consistency::Linearizable);
                let call = Call { group: map.partition_of(open.name.bytes()).group(), to: None, request };
                self.streams().opening.insert(connection, open);
                self.call_keyspace(call, Purpose::Open { connection }, env);
            }
            StreamEvent::Input { connection, request } => {
                let Some((session, _)) = self.streams().session(connection) else {
                    return self.streams().close(connection);
                };
                match request {
                    Some(request) if session.stream.has_room() => session.stream.request(request),
                    Some(_) => return self.streams().close(connection),
                    None => session.stream.tick(),
                }
                if session.is_idle {
                    self.step_stream(connection, env);
                }
            }
            StreamEvent::Continue { connection } => self.step_stream(connection, env),
            StreamEvent::Close { connection } => self.streams().close(connection),
            StreamEvent::Poll(key) => {
                if let Some(feed) = self.streams().feeds.get_mut(&key).filter(|feed| !feed.has_ended()) {
                    let call = feed.poll(&map);
                    self.call_keyspace(call, Purpose::Poll(key), env);
                }
            }
        }
    }

    /// Handles the reply to a request of a feed or of a stream.
    pub(crate) fn on_stream_reply(&mut self, call: u64, reply: Reply, env: &mut Environment) {
        let now = self.clock_at(env.events.now());
        match self.streams().calls.remove(&call).expect("a call has one reply") {
            Purpose::Open { connection } => self.open_stream(connection, &reply, env),
            Purpose::Poll(key) => {
                let feed = self.streams().feeds.get_mut(&key).expect("a process keeps its feeds");
                let delay = if feed.polled(now, reply) { Duration::ZERO } else { PAUSE };
                self.wake_streams(&key, env);
                self.after(delay, NodeEvent::Stream(StreamEvent::Poll(key)), env);
            }
            Purpose::Stream { connection } => {
                let Some((session, feed)) = self.streams().session(connection) else { return };
                session.stream.called(feed, reply);
                let key = session.feed.clone();
                self.wake_streams(&key, env);
                self.step_stream(connection, env);
            }
        }
    }

    fn open_stream(&mut self, connection: u64, reply: &Reply, env: &mut Environment) {
        let Some(OpenStream { watcher, name, limits, requests }) = self.streams().opening.remove(&connection) else {
            return;
        };
        let (Reply::Keyspace(Response { header, result: Ok(_) }), Some(map)) = (reply, self.map_with_keyspaces())
        else {
            return;
        };
        let (key, own, now) = ((name.clone(), header.id), self.id(), self.clock_at(env.events.now()));
        // A recovery can lose the deletion of a keyspace.
        let Streams { feeds, sessions, .. } = self.streams();
        if feeds.get(&key).is_some_and(|feed| feed.has_ended() && feed.header().revision + JUMP / 2 < header.revision) {
            sessions.retain(|_, session| session.feed != key);
            feeds.remove(&key);
        }
        if !self.streams().feeds.contains_key(&key) {
            self.after(Duration::ZERO, NodeEvent::Stream(StreamEvent::Poll(key.clone())), env);
        }
        let Streams { feeds, sessions, .. } = self.streams();
        let mut stream =
            Stream::new(feeds.entry(key.clone()).or_insert_with(|| Feed::new(&map, own, name, *header, limits, now)));
        requests.into_iter().for_each(|request| stream.request(request));
        sessions.insert(connection, Session { watcher, feed: key, stream, is_idle: false });
        self.step_stream(connection, env);
    }

    fn wake_streams(&mut self, key: &FeedKey, env: &mut Environment) {
        let Streams { feeds, sessions, .. } = self.streams();
        let feed = feeds.get_mut(key).expect("a process keeps its feeds");
        feed.check();
        let woken = feed.take_woken();
        let due =
            sessions.iter().filter(|(_, one)| one.is_idle && one.feed == *key && woken.contains(&one.stream.id()));
        for connection in due.map(|(connection, _)| *connection).collect::<Vec<_>>() {
            self.step_stream(connection, env);
        }
    }

    /// Runs a stream until it has to wait.
    fn step_stream(&mut self, connection: u64, env: &mut Environment) {
        let (Some(map), Some((session, feed))) = (self.map_with_keyspaces(), self.streams().session(connection)) else {
            return;
        };
        let mut next = Next::Continue;
        while next == Next::Continue {
            next = session.stream.next(feed, &map, &mut |_| !env.rng.chance(LACKS_MEMORY));
        }
        session.is_idle = next == Next::Idle;
        match next {
            Next::Send(response) => {
                let received = Some(StreamResponse { connection, id: session.feed.1, response });
                env.events.after(LATENCY_US, Event::KeyspaceWatcher { watcher: session.watcher, received });
            }
            Next::Call(call) => self.call_keyspace(call, Purpose::Stream { connection }, env),
            Next::Pause => self.after(PAUSE, NodeEvent::Stream(StreamEvent::Continue { connection }), env),
            Next::End(_) => self.streams().close(connection),
            Next::Continue | Next::Idle => {}
        }
    }

    fn call_keyspace(&mut self, Call { group, to, request }: Call, purpose: Purpose, env: &mut Environment) {
        let streams = self.streams();
        streams.last_call += 1;
        streams.calls.insert(streams.last_call, purpose);
        let (caller, operation) = (Caller::Stream { call: streams.last_call }, Operation::Keyspace(request));
        self.submit(Submission { caller, group, operation, timeout: CALL_TIMEOUT, to }, env);
    }
}
