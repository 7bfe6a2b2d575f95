//! Random orders of writes, polls, requests and steps, with small limits and lost replies. A stream runs only when it is woken.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use annulus_core::keyspace_watch::{Call, Create, Limits, Next, Pass, Request, Response, Stream, WatchId};
use annulus_core::partition::keyspace::{End, Event, KeyRange};
use annulus_core::request::{Refusal, Reply};
use proptest::prelude::*;

use super::fixture::{Fixture, range};

const KEYS: [&str; 7] = ["a", "aa", "ab", "abc", "b", "ba", "c"];

/// A change, as the test has made it.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Change {
    revision: u64,
    key: &'static str,
    is_put: bool,
    previous: Option<u64>,
}

struct Client {
    stream: Stream,
    is_awake: bool,
    reply: Option<Reply>,
    /// With the revision at the time of the request.
    requested: VecDeque<(Create, u64)>,
    /// With the revision up to which all events have arrived.
    watches: BTreeMap<WatchId, (Create, u64)>,
    measured: Vec<Event>,
    parts: Vec<Event>,
}

struct Run {
    fixture: Fixture,
    poll: Call,
    clients: [Client; 2],
    changes: Vec<Change>,
    keys: BTreeMap<&'static str, u64>,
}

impl Client {
    fn receive(&mut self, response: Response, changes: &[Change]) {
        assert!(self.parts.is_empty() || matches!(response, Response::Part { pass: Pass::Send { .. }, .. }));
        match response {
            Response::Created { watch, revision } => {
                let (create, requested_at) = self.requested.pop_front().unwrap();
                assert!(revision >= requested_at);
                let reached = create.start_revision.unsigned_abs().checked_sub(1).unwrap_or(revision);
                assert!(self.watches.insert(watch, (create, reached)).is_none());
            }
            Response::Cancelled { watch, .. } => assert!(self.watches.remove(&watch).is_some()),
            Response::Events { watch, revision, events } => self.check(Some(watch), revision, &events, changes),
            Response::Progress { watch, revision } => self.check(watch, revision, &[], changes),
            Response::Part { events, pass: Pass::Measure { is_first }, .. } => {
                assert_eq!(is_first, self.measured.is_empty());
                self.measured.extend(events);
            }
            Response::Part { watch, revision, events, pass: Pass::Send { is_first, is_last, .. } } => {
                assert_eq!(is_first, self.parts.is_empty());
                self.parts.extend(events);
                if is_last {
                    let events = std::mem::take(&mut self.parts);
                    assert_eq!(events, std::mem::take(&mut self.measured));
                    self.check(Some(watch), revision, &events, changes);
                }
            }
            response => panic!("unexpected {response:?}"),
        }
    }

    /// Checks that the events are exactly those that one watch, or each watch, lacks up to the revision.
    fn check(&mut self, watch: Option<WatchId>, revision: u64, events: &[Event], changes: &[Change]) {
        assert!(watch.is_none_or(|watch| self.watches.contains_key(&watch)));
        let change_of = |Event { item, previous }: &Event| Change {
            revision: item.head.position.revision,
            key: KEYS.into_iter().find(|key| item.key == key).unwrap(),
            is_put: item.head.exists(),
            previous: previous.as_ref().map(|item| str::from_utf8(&item.value).unwrap().parse().unwrap()),
        };
        for (_, (create, reached)) in self.watches.iter_mut().filter(|(id, _)| watch.is_none_or(|one| one == **id)) {
            assert!(revision >= *reached, "the revision of {create:?} falls from {reached} to {revision}");
            let expected = changes
                .iter()
                .filter(|change| (*reached + 1..=revision).contains(&change.revision))
                .filter(|change| create.range.contains(change.key.as_bytes()))
                .filter(|change| if change.is_put { create.with_puts } else { create.with_deletes })
                .map(|change| Change { previous: change.previous.filter(|_| create.with_previous), ..*change });
            assert_eq!(events.iter().map(change_of).collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{create:?}");
            *reached = revision;
        }
    }
}

impl Run {
    fn new(limits: Limits) -> Self {
        let mut fixture = Fixture::new(limits);
        let clients = std::array::from_fn(|_| Client {
            stream: Stream::new(&mut fixture.feed),
            is_awake: false,
            reply: None,
            requested: VecDeque::new(),
            watches: BTreeMap::new(),
            measured: Vec::new(),
            parts: Vec::new(),
        });
        Self { poll: fixture.feed.poll(&fixture.map), fixture, clients, changes: Vec::new(), keys: BTreeMap::new() }
    }

    fn put(&mut self, keys: &[&'static str]) {
        self.fixture.put(keys);
        let revision = self.fixture.header().revision;
        for &key in keys {
            self.changes.push(Change { revision, key, is_put: true, previous: self.keys.insert(key, revision) });
        }
    }

    fn delete(&mut self, range: &KeyRange) {
        self.fixture.delete(range.clone());
        let revision = self.fixture.header().revision;
        for key in KEYS.into_iter().filter(|key| range.contains(key.as_bytes())) {
            let previous = self.keys.remove(key);
            self.changes.extend(previous.map(|_| Change { revision, key, is_put: false, previous }));
        }
    }

    fn poll(&mut self, fails: bool) {
        let fixture = &mut self.fixture;
        let reply = if fails { Reply::Refused(Refusal::TimedOut) } else { fixture.serve(&self.poll) };
        fixture.now = fixture.now + Duration::from_millis(50);
        fixture.feed.polled(fixture.now, reply);
        self.poll = fixture.feed.poll(&fixture.map);
        let woken = fixture.feed.take_woken();
        self.clients.iter_mut().for_each(|client| client.is_awake |= woken.contains(&client.stream.id()));
    }

    fn step(&mut self, at: usize, fails: bool) {
        let (fixture, client) = (&mut self.fixture, &mut self.clients[at]);
        if let Some(reply) = client.reply.take() {
            client.stream.called(&mut fixture.feed, reply);
        }
        match client.is_awake.then(|| client.stream.next(&mut fixture.feed, &fixture.map, &mut |_| !fails)) {
            Some(Next::Send(response)) => client.receive(response, &self.changes),
            Some(Next::Call(_)) if fails => client.reply = Some(Reply::Refused(Refusal::TimedOut)),
            Some(Next::Call(call)) => client.reply = Some(fixture.serve(&call)),
            Some(Next::Continue | Next::Pause) => {}
            Some(Next::Idle) | None => client.is_awake = false,
            Some(Next::End(ending)) => panic!("unexpected {ending:?}"),
        }
    }

    fn request(&mut self, at: usize, request: Request) {
        let client = &mut self.clients[at];
        if let Request::Create(create) = &request {
            client.requested.push_back((create.clone(), self.fixture.header().revision));
        }
        client.stream.request(request);
        client.is_awake = true;
    }

    fn act(&mut self, mut random: usize) {
        let mut below = |limit: usize| {
            let number = random % limit;
            random /= limit;
            number
        };
        let (at, first, revision) = (below(2), below(KEYS.len()), self.fixture.header().revision as usize);
        let end = first + 1 + below(KEYS.len() - first);
        let range = match KEYS.get(end) {
            _ if below(3) == 0 => KeyRange::single(KEYS[first].into()),
            Some(end) => range(KEYS[first], end),
            None => KeyRange { start: KEYS[first].into(), end: End::Open },
        };
        match below(40) {
            0..3 => self.put(&KEYS[first..end]),
            3 => self.delete(&range),
            4 => self.fixture.own_lags = below(3) == 0,
            5 => {
                let create = Create {
                    with_puts: below(5) > 0,
                    with_deletes: below(5) > 0,
                    with_previous: below(2) > 0,
                    with_progress: true,
                    ..Create::of(range, (below(2) * below(revision + 3)) as i64)
                };
                self.request(at, Request::Create(create));
            }
            6 => self.request(at, if below(2) == 0 { Request::Progress } else { Request::Cancel(below(4) as i64) }),
            7 => self.clients[at].stream.tick(),
            8..20 => self.poll(below(8) == 0),
            _ => (0..=below(6)).for_each(|_| self.step(at, below(8) == 0)),
        }
        self.fixture.feed.check();
    }

    /// Ends the faults. All events must then arrive without a further request.
    fn finish(&mut self) {
        self.fixture.own_lags = false;
        (0..2).for_each(|_| self.put(&KEYS));
        (0..self.changes.len() + 4).for_each(|_| self.poll(false));
        for at in 0..self.clients.len() {
            assert!((0..100_000).any(|_| {
                self.step(at, false);
                !self.clients[at].is_awake
            }));
            assert_eq!(self.clients[at].requested, []);
            self.clients[at].check(None, self.fixture.header().revision, &[], &self.changes);
            self.clients[at].stream.end(&mut self.fixture.feed);
            self.fixture.feed.check();
        }
    }
}

proptest! {
    #[test]
    fn every_watch_gets_exactly_its_events(
        (recent_bytes, poll_bytes, batch_bytes) in (0..4000usize, 1..300u32, 1..600u32),
        actions in prop::collection::vec(any::<usize>(), 0..500),
    ) {
        let mut run = Run::new(Limits { recent_bytes, poll_bytes, batch_bytes });
        actions.into_iter().for_each(|random| run.act(random));
        run.finish();
    }
}
