//! Recoveries at random moments: during writes, moves and checkpoints, and with a first attempt that fails at any step.
//!
//! Afterwards the store is settled and writable, its copies are equal, versions are higher than all earlier ones, and a partition that was
//! reported to lose nothing has every acknowledged write.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use annulus_core::id::GroupId;
use annulus_core::lane::Reply;
use annulus_core::partition::Outcome;
use annulus_core::recovery::{JUMP, Loss, Phase, newest_map, remains};
use annulus_core::state::State;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::arguments::Arguments;
use super::world::World;
use super::{lane, random, recovery};

const MEMBERS: u64 = 5;

#[derive(Debug, Clone)]
enum Event {
    /// A line of a script.
    Line(String),
    /// A new key is written, and messages go this many hops.
    Put(u8),
    /// A command to the map, and messages go this many hops.
    Change(String, u8),
    Restart(u64),
}

fn event() -> impl Strategy<Value = Event> {
    let member = || 1..=MEMBERS;
    prop_oneof![
        8 => (0u8..5).prop_map(Event::Put),
        3 => ("(un)?drain [1-5]|replicas [2-4]", 0u8..30).prop_map(|(command, hops)| Event::Change(command, hops)),
        5 => "run [12]s|cut [1-5]|heal|checkpoint [1-5]".prop_map(Event::Line),
        1 => member().prop_map(Event::Restart),
    ]
}

struct Run {
    world: World,
    /// Acknowledged keys and their versions.
    written: BTreeMap<String, u64>,
    keys: u64,
}

impl Run {
    fn line(&mut self, line: &str) {
        let (command, mut arguments) = Arguments::new(line);
        lane::play(&mut self.world, command, &mut arguments).unwrap_or_else(|error| panic!("{line}: {error}"));
        self.world.take_trace();
    }

    fn up(&self) -> Vec<u64> {
        self.world.members.iter().filter(|(_, member)| member.lane.is_some()).map(|(number, _)| *number).collect()
    }

    /// Sends a request to all members, of which the leader accepts it. Returns the replies after this many hops.
    fn broadcast(&mut self, verb: &str, rest: &str, hops: u8) -> Vec<Reply> {
        let earlier = self.world.requests;
        self.up().into_iter().for_each(|member| self.line(&format!("{verb} {member} {rest}")));
        for _ in 0..hops {
            for member in self.up() {
                self.world.persist(member, usize::MAX);
            }
            for (from, to) in self.world.links.keys().copied().collect::<Vec<_>>() {
                self.world.deliver(from, to, usize::MAX);
            }
        }
        self.world.replies.drain(..).filter(|(request, _)| *request > earlier).map(|(_, reply)| reply).collect()
    }

    fn put(&mut self, hops: u8) -> Option<u64> {
        self.keys += 1;
        let key = format!("key-{}", self.keys);
        let version =
            self.broadcast("put", &format!("{key} value"), hops).into_iter().find_map(|reply| match reply {
                Reply::Write(Outcome::Written { version, .. }) => Some(version),
                _ => None,
            })?;
        self.written.insert(key, version);
        Some(version)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Line(line) => self.line(&line),
            Event::Put(hops) => drop(self.put(hops)),
            Event::Change(command, hops) => drop(self.broadcast("change", &command, hops)),
            Event::Restart(member) => {
                self.world.crash(member);
                self.world.restart(member);
            }
        }
    }

    /// Runs the first attempt. `progress` selects the step at which each member stops.
    fn attempt(&mut self, progress: &[u8]) {
        let (plan, surveys) = recovery::pause(&mut self.world);
        let group = |key: &str| plan.map.partition_of(key.as_bytes()).group();
        self.written.retain(|key, _| remains(&surveys, group(key)).loss == Loss::Nothing);
        for (id, progress) in surveys.keys().zip(progress) {
            match progress {
                0 => {}
                1..=3 => recovery::rebase(&mut self.world, *id, &plan),
                _ => recovery::finish(&mut self.world, *id, &plan),
            }
            match progress {
                2 => self.line(&format!("persist {}", id.get())),
                3 | 4 => self.line(&format!("checkpoint {}", id.get())),
                _ => {}
            }
            if *progress <= 5 {
                self.handle(Event::Restart(id.get()));
            }
        }
    }

    fn settle(&mut self) {
        for _ in 0..15 {
            self.up().into_iter().for_each(|member| self.world.gossip(member));
            self.line("run 1s");
        }
    }

    fn check(&mut self) {
        let surveys = recovery::surveys(&self.world);
        let map = newest_map(&surveys);
        assert!(map.is_settled(), "{map:?}");
        for _ in 0..12 {
            assert!(self.put(6).is_some_and(|version| version > JUMP), "every partition accepts writes");
        }
        for (key, version) in self.written.clone() {
            let replies = self.broadcast("get", &key, 6);
            let is_present = |reply: &Reply| matches!(reply, Reply::Get(Some(item)) if item.version >= version);
            assert!(replies.iter().any(is_present), "{key} had version {version}: {replies:?}");
        }
        self.line("run 1s");
        for group in map.groups() {
            let copies: BTreeSet<_> = map.target(group).iter().map(|id| self.records(id.get(), group)).collect();
            assert_eq!(copies.len(), 1, "the copies of {group} are equal");
        }
    }

    fn records(&self, member: u64, group: GroupId) -> Vec<(Vec<u8>, Vec<u8>)> {
        let lane = self.world.members[&member].lane.as_ref().expect("it is up");
        let mut records = Vec::new();
        let read =
            lane.state().range(lane.replica(group).expect("it has a copy").table(), &[], None, &mut |key, value| {
                records.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            });
        read.expect("memory can be read");
        records
    }
}

proptest! {
    #![proptest_config(random::cases())]

    #[test]
    fn a_recovery_loses_only_what_it_reports(
        events in vec(event(), 0..40),
        lost in btree_set(1..=MEMBERS, 1..5),
        progress in vec(0u8..12, 5),
    ) {
        let world = lane::members(&mut Arguments::new("members 5 partitions=4 factor=3 level=3 map=yes").1).unwrap();
        let mut run = Run { world, written: BTreeMap::new(), keys: 0 };
        ["quiet", "bootstrap", "run 2s"].into_iter().for_each(|line| run.line(line));
        events.into_iter().for_each(|event| run.handle(event));
        lost.iter().for_each(|member| run.world.crash(*member));
        run.line("heal");
        run.attempt(&progress);
        if run.world.members.values().any(|member| member.phase != Phase::Normal) {
            run.line("run 3s");
            (0..6).for_each(|_| run.handle(Event::Put(6)));
            let (plan, surveys) = recovery::pause(&mut run.world);
            surveys.into_keys().for_each(|id| recovery::finish(&mut run.world, id, &plan));
        }
        lost.iter().for_each(|member| run.world.restart(*member));
        run.settle();
        assert!(lost.iter().all(|member| run.world.members[member].phase == Phase::GivenUp));
        run.check();
        run.up().into_iter().for_each(|member| run.handle(Event::Restart(member)));
        run.settle();
        run.check();
    }
}
