//! A feed and three replicas. The replica of the feed's member can lag.

use std::time::Duration;

use annulus_core::id::GroupId;
use annulus_core::keyspace_watch::{Call, Feed, Limits, Next, Response, Stream};
use annulus_core::map::Map;
use annulus_core::map::level::SUPPORTED;
use annulus_core::partition::keyspace::{Action, Command, End, Header, KeyRange, Name, Request, Settings, Txn};
use annulus_core::partition::{self, Entry, Partition, Rules};
use annulus_core::request::Reply;
use annulus_core::state::{MemoryState, TableId};
use annulus_core::time::Instant;
use bytes::Bytes;

use crate::maps;

const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };
pub const ROOMY: Limits = Limits { recent_bytes: 1 << 20, poll_bytes: 1 << 16, batch_bytes: 1 << 16 };

struct Replica {
    state: MemoryState,
    partition: Partition,
    applied: usize,
}

pub struct Fixture {
    pub map: Map,
    pub feed: Feed,
    pub now: Instant,
    pub own_lags: bool,
    pub history_reads: usize,
    log: Vec<Bytes>,
    own: Replica,
    /// The state of both other replicas.
    leader: Replica,
}

impl Replica {
    fn new(log: &[Bytes]) -> Self {
        let state = MemoryState::default();
        let mut replica = Self { partition: Partition::load(&state, TABLE).unwrap(), state, applied: 0 };
        replica.catch_up(log);
        replica
    }

    fn catch_up(&mut self, log: &[Bytes]) {
        for entry in &log[self.applied..] {
            self.applied += 1;
            self.partition.apply_lazily(&mut self.state, self.applied as u64, entry.clone()).unwrap();
        }
    }
}

impl Fixture {
    pub fn new(limits: Limits) -> Self {
        let map = Map { level: SUPPORTED, ..maps::with_members(3) };
        let command = partition::Command::Keyspace(Name::DEFAULT, Command::Create(Settings::default()));
        let log = vec![Entry { clock_ms: 0, rules: Rules::Third, command }.encode()];
        let (own, leader, now) = (Replica::new(&log), Replica::new(&log), Instant(0));
        let header = leader.partition.keyspace_header(&Name::DEFAULT).unwrap();
        let feed = Feed::new(&map, map.members[0].id, Name::DEFAULT, header, limits, now);
        Self { map, feed, now, own_lags: false, history_reads: 0, log, own, leader }
    }

    pub fn header(&self) -> Header {
        self.leader.partition.keyspace_header(&Name::DEFAULT).unwrap()
    }

    fn append(&mut self, command: partition::Command) {
        self.log.push(Entry { clock_ms: self.now.0 / 1000, rules: Rules::at_level(self.map.level), command }.encode());
        self.leader.catch_up(&self.log);
    }

    pub fn write(&mut self, command: Command) {
        self.append(partition::Command::Keyspace(Name::DEFAULT, command));
    }

    /// Puts the keys in one revision. Their value is that revision.
    pub fn put(&mut self, keys: &[&'static str]) {
        let value = Some(Bytes::from((self.header().revision + 1).to_string()));
        let put = |key: &'static str| Action::Put {
            key: key.into(),
            value: value.clone(),
            lease: Some(0),
            with_previous: false,
        };
        self.write(Command::Txn(Txn { then: keys.iter().copied().map(put).collect(), ..Txn::default() }));
    }

    pub fn delete(&mut self, range: KeyRange) {
        self.write(Command::Txn(Txn::of(Action::Delete { range, with_previous: false })));
    }

    /// Compacts, and lets the time pass for which the history stays stored.
    pub fn remove_history(&mut self) {
        self.write(Command::Compact(self.header().revision));
        self.now = self.now + Duration::from_secs(60);
        self.append(partition::Command::Expire);
    }

    /// Lets the time pass after which the keyspace has removed its history by itself.
    pub fn outlive_history(&mut self) {
        for _ in 0..3 {
            self.now = self.now + Duration::from_secs(3600);
            self.append(partition::Command::Expire);
        }
    }

    pub fn serve(&mut self, call: &Call) -> Reply {
        if !self.own_lags {
            self.own.catch_up(&self.log);
        }
        let Replica { state, partition, .. } = if self.is_local(call) { &self.own } else { &self.leader };
        Reply::Keyspace(match &call.request {
            Request::Read(name, read, _) => partition.read_keyspace(state, name, read, 0).unwrap(),
            Request::Changes(name, query) => {
                self.history_reads += usize::from(!query.waits);
                partition.keyspace_changes(state, name, query, true).unwrap()
            }
            request => panic!("watches don't send {request:?}"),
        })
    }

    pub fn is_local(&self, call: &Call) -> bool {
        call.to == Some(self.map.members[0].id)
    }

    pub fn poll(&mut self) -> Call {
        let call = self.feed.poll(&self.map);
        let reply = self.serve(&call);
        self.feed.polled(self.now, reply);
        self.feed.check();
        call
    }

    /// Runs a stream until its next response. Returns `None` when it is idle or has ended.
    pub fn response(&mut self, stream: &mut Stream) -> Option<Response> {
        for _ in 0..1000 {
            match stream.next(&mut self.feed, &self.map, &mut |_| true) {
                Next::Send(response) => return Some(response),
                Next::Call(call) => {
                    let reply = self.serve(&call);
                    stream.called(&mut self.feed, reply);
                }
                Next::Continue | Next::Pause => {}
                Next::Idle | Next::End(_) => return None,
            }
        }
        panic!("the stream makes no progress: {stream:?}");
    }
}

pub fn range(start: &'static str, end: &'static str) -> KeyRange {
    KeyRange { start: start.into(), end: End::Before(end.into()) }
}
