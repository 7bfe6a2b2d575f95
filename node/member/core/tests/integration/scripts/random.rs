//! Random schedules for the members of the lane scripts, with lost and duplicated messages, delayed syncs, crashes and
//! pauses. All clocks advance together, but a member may miss ticks.
//!
//! Reads must see all writes acknowledged before they started, rejected writes must never be applied, and all members
//! must converge.
//!
//! `ANNULUS_SCHEDULES` sets the number of schedules (default 64). The simulator in `tests/simulation/simulator/` covers much more.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::partition::{Change, Condition, Consistency, Key, Outcome, Write};
use annulus_core::state::State;
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::Config;

use super::lane::three_members;
use super::world::World;

/// Every member holds the one partition.
const GROUP: GroupId = GroupId(1);
/// A dozen such values are more than a log keeps, so that followers that lag need a snapshot.
const LARGE: usize = 1_500_000;

#[derive(Debug, Clone)]
enum Event {
    /// Advances time. Fields: tenths of a second, a bit mask of the members that tick, and whether they tick only once
    /// at the end.
    Time(u8, u8, bool),
    Deliver(u64, u64, usize),
    Drop(u64, u64, usize),
    Copy(u64, u64),
    Persist(u64, usize),
    /// Delivers all messages and syncs all disks, except for this member.
    SettleWithout(u64),
    Put(u64),
    PutLarge(u64),
    Get(u64, Consistency),
    Checkpoint(u64, u8),
    Crash(u64),
    Restart(u64),
    Cut(u64),
    Heal,
    Prefer(u64),
    /// Pauses this member while the others continue and write. Then delivers a few messages to it, and reads from it.
    Overtake(u64, u8, usize),
}

fn event() -> impl Strategy<Value = Event> {
    let one = || 1u64..4;
    let link = || (one(), one());
    prop_oneof![
        8 => (1u8..13, any::<u8>(), any::<bool>()).prop_map(|(tenths, mask, at_once)| Event::Time(tenths, mask, at_once)),
        10 => (link(), 1usize..4).prop_map(|((from, to), limit)| Event::Deliver(from, to, limit)),
        2 => (link(), 1usize..3).prop_map(|((from, to), limit)| Event::Drop(from, to, limit)),
        2 => link().prop_map(|(from, to)| Event::Copy(from, to)),
        6 => (one(), 1usize..4).prop_map(|(member, limit)| Event::Persist(member, limit)),
        8 => (0u64..4).prop_map(Event::SettleWithout),
        8 => one().prop_map(Event::Put),
        2 => one().prop_map(Event::PutLarge),
        4 => one().prop_map(|member| Event::Get(member, Consistency::Linearizable)),
        2 => one().prop_map(|member| Event::Get(member, Consistency::Quorum)),
        4 => (one(), 0u8..4).prop_map(|(member, step)| Event::Checkpoint(member, step)),
        1 => one().prop_map(Event::Crash),
        3 => one().prop_map(Event::Restart),
        1 => one().prop_map(Event::Cut),
        2 => Just(Event::Heal),
        1 => one().prop_map(Event::Prefer),
        3 => (one(), 1u8..25, 0usize..3).prop_map(|(member, tenths, limit)| Event::Overtake(member, tenths, limit)),
    ]
}

/// Requests and responses for one register.
#[derive(Default)]
struct History {
    /// The minimum version of every later response.
    floor: u64,
    /// The floor at the start of each pending request.
    pending: BTreeMap<u64, u64>,
    /// The value of each version.
    values: BTreeMap<u64, Bytes>,
    refused: BTreeSet<Bytes>,
    writes: BTreeMap<u64, Bytes>,
}

impl History {
    fn record_reply(&mut self, request: u64, reply: &Reply) {
        let floor = self.pending.remove(&request).expect("each request is answered once");
        match reply {
            Reply::Write(Outcome::Written { version, .. }) => {
                assert!(*version > floor, "request {request}: version {version} after {floor} was seen");
                let value = self.writes[&request].clone();
                self.observe(*version, value);
            }
            Reply::Get(item) => {
                let version = item.as_ref().map_or(0, |item| item.version);
                assert!(version >= floor, "request {request} read version {version} after {floor} was seen");
                if let Some(item) = item {
                    self.observe(version, item.value.clone());
                }
            }
            Reply::Refused(Refusal::TimedOut) | Reply::OutcomeUnknown(_) => {}
            Reply::Refused(_) => self.refused.extend(self.writes.get(&request).cloned()),
            other => panic!("unexpected reply to request {request}: {other:?}"),
        }
    }

    fn observe(&mut self, version: u64, value: Bytes) {
        self.floor = self.floor.max(version);
        assert!(!self.refused.contains(&value), "a rejected write is never applied");
        let known = self.values.entry(version).or_insert_with(|| value.clone());
        assert_eq!(*known, value, "version {version} is one value");
    }
}

struct Run {
    world: World,
    history: History,
    requests: u64,
}

impl Run {
    fn send(&mut self, member: u64, operation: Operation) {
        self.requests += 1;
        self.history.pending.insert(self.requests, self.history.floor);
        if let Operation::Write(Write { change: Change::Put { value, .. }, .. }) = &operation {
            self.history.writes.insert(self.requests, value.clone());
        }
        if self.world.request(member, GROUP, operation, Duration::from_secs(3)).is_none() {
            self.history.pending.remove(&self.requests);
        }
    }

    fn put(&mut self, member: u64, bytes: usize) {
        let mut value = format!("{} ", self.requests + 1).into_bytes();
        value.resize(value.len().max(bytes), b'.');
        let change = Change::Put { value: value.into(), ttl_ms: None };
        self.send(
            member,
            Operation::Write(Write {
                key: key(),
                condition: Condition::Always,
                change,
                idempotency_key: None,
                age_ms: 0,
                fence: None,
            }),
        );
    }

    fn handle(&mut self, event: Event) {
        let world = &mut self.world;
        match event {
            Event::Time(tenths, mask, at_once) => self.pass(tenths, mask, at_once),
            Event::Deliver(from, to, limit) => drop(world.deliver(from, to, limit)),
            Event::Drop(from, to, limit) => {
                let link = world.links.entry((from, to)).or_default();
                link.drain(..limit.min(link.len()));
            }
            Event::Copy(from, to) => {
                let link = world.links.entry((from, to)).or_default();
                link.extend(link.front().cloned());
            }
            Event::Persist(member, limit) => drop(world.persist(member, limit)),
            Event::SettleWithout(member) => world.stabilize_without(Some(member)),
            Event::Put(member) => self.put(member, 0),
            Event::PutLarge(member) => self.put(member, LARGE),
            Event::Get(member, consistency) => self.send(member, Operation::Get { key: key(), consistency }),
            Event::Checkpoint(member, 0) => world.begin_checkpoint(member),
            Event::Checkpoint(member, step) => {
                if let Some(member) = world.members.get_mut(&member) {
                    let disk = &mut member.disk;
                    let _ = if step == 1 {
                        disk.finish_checkpoint()
                    } else {
                        disk.finish_checkpoint().and_then(|()| disk.drop_wal())
                    };
                }
            }
            Event::Crash(member) => world.crash(member),
            Event::Restart(member) => {
                if world.members[&member].lane.is_none() {
                    world.restart(member);
                }
            }
            Event::Cut(member) => world.isolate(member),
            Event::Heal => world.cut.clear(),
            Event::Overtake(member, tenths, limit) => self.overtake(member, tenths, limit),
            Event::Prefer(member) => world.prefer(MemberId::new(member).expect("not 0")),
        }
        for (request, reply) in std::mem::take(&mut self.world.replies) {
            self.history.record_reply(request, &reply);
        }
        self.world.take_trace();
    }

    fn overtake(&mut self, member: u64, tenths: u8, limit: usize) {
        for _ in 0..tenths {
            self.handle(Event::Time(1, !(1 << member), false));
            self.handle(Event::SettleWithout(member));
        }
        let others: Vec<u64> = self.world.numbers().into_iter().filter(|other| *other != member).collect();
        for other in &others {
            self.handle(Event::Put(*other));
            self.handle(Event::SettleWithout(member));
        }
        for other in others {
            self.handle(Event::Deliver(other, member, limit));
        }
        self.handle(Event::Get(member, Consistency::Linearizable));
    }

    fn pass(&mut self, tenths: u8, mask: u8, at_once: bool) {
        let tick = self.world.tick();
        for _ in 0..tenths {
            for member in self.world.numbers() {
                let ticks = mask & (1 << member) != 0 && !at_once;
                self.world.pass(member, tick, ticks);
            }
        }
        for member in self.world.numbers() {
            if mask & (1 << member) != 0 && at_once {
                self.world.pass(member, Duration::ZERO, true);
            }
        }
    }

    /// Ends all faults, and checks that the members converge.
    fn end(mut self) {
        self.handle(Event::Heal);
        for member in self.world.numbers() {
            self.handle(Event::Restart(member));
        }
        for _ in 0..150 {
            self.handle(Event::Time(1, u8::MAX, false));
            self.handle(Event::SettleWithout(0));
        }
        for member in self.world.numbers() {
            self.put(member, 0);
            self.handle(Event::SettleWithout(0));
            self.handle(Event::Time(4, u8::MAX, false));
            self.handle(Event::SettleWithout(0));
        }
        // Idle replicas write their delayed records.
        self.handle(Event::Time(2, u8::MAX, false));
        let states: Vec<_> = self
            .world
            .members
            .values()
            .map(|member| {
                let lane = member.lane.as_ref().expect("all members are up");
                let replica = lane.replica(GROUP).expect("all members have the partition");
                let mut records = Vec::new();
                let mut visit = |key: &[u8], value: &[u8]| {
                    records.push((key.to_vec(), value.to_vec()));
                    ControlFlow::Continue(())
                };
                lane.state().range(replica.table(), &[], None, &mut visit).expect("a state in memory can be read");
                (replica.applied(), replica.term(), records)
            })
            .collect();
        assert!(states.iter().all(|state| *state == states[0]), "all members have the same state");
        let (applied, term, _) = states[0];
        assert_eq!(applied.term, term, "there is a leader, and it commits");
        assert!(self.history.pending.is_empty() || self.history.pending.keys().all(|request| *request < self.requests));
    }
}

fn key() -> Key {
    Key::new(Bytes::from_static(b"register")).expect("not empty")
}

#[allow(clippy::disallowed_methods, reason = "only the test reads the environment, not the core")]
pub fn cases() -> Config {
    let cases = std::env::var("ANNULUS_SCHEDULES").ok().and_then(|cases| cases.parse().ok());
    Config { failure_persistence: None, ..Config::with_cases(cases.unwrap_or(64)) }
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn reads_see_acknowledged_writes_and_members_converge(events in vec(event(), 0..300)) {
        let mut world = three_members();
        world.quiet = true;
        world.numbers().into_iter().for_each(|member| world.bootstrap(member));
        world.stabilize();
        let mut run = Run { world, history: History::default(), requests: 0 };
        events.into_iter().for_each(|event| run.handle(event));
        run.end();
    }
}
