//! Simulated members, each with one lane, in-memory state, and an explicit clock, disk and network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use annulus_core::frame::{FrameWriter, HEADER_BYTES, Item, read_header, read_payload};
use annulus_core::id::{GroupId, MemberId, RequestId};
use annulus_core::lane::{Input, Lane, LogBudget, Operation, Output, Reply, Request, UNPACED};
use annulus_core::map::Map;
use annulus_core::message::PeerMessage;
use annulus_core::recovery::Phase;
use annulus_core::replica::{Replica, Settings};
use annulus_core::request::Client;
use annulus_core::state::MemoryState;
use annulus_core::time::Instant;
use bytes::Bytes;

use super::disk::Disk;
use super::trace;

/// The test fails if the members are not idle after this number of rounds.
const MAX_ROUNDS: usize = 10_000;

/// A simulated member. `lane` is `None` while it is down.
pub struct Member {
    /// Independent of the other members' clocks.
    pub now: Instant,
    pub lane: Option<Lane<MemoryState>>,
    pub disk: Disk,
    /// Its newest durable map, which it uses after a restart.
    pub map: Option<Arc<Map>>,
    pub phase: Phase,
    pub settings: Settings,
}

/// A message in flight between two members.
#[derive(Clone)]
pub enum Packet {
    /// From replica to replica.
    Peer(PeerMessage),
    /// The sender's map.
    Map(Bytes),
}

/// All members, and the network between them.
pub struct World {
    pub members: BTreeMap<u64, Member>,
    /// The first map of the store.
    pub map: Arc<Map>,
    /// Whether the map group takes part.
    pub with_map: bool,
    /// Messages in flight, by sender and receiver.
    pub links: BTreeMap<(u64, u64), VecDeque<Packet>>,
    /// Links that lose everything.
    pub cut: BTreeSet<(u64, u64)>,
    /// Groups whose messages are all lost.
    pub lost: BTreeSet<GroupId>,
    /// Whether only replies and changes of leaders are traced.
    pub quiet: bool,
    /// Replies that were not taken yet, with their request numbers.
    pub replies: Vec<(u64, Reply)>,
    /// Number of the last request.
    pub requests: u64,
    trace: Vec<String>,
}

impl World {
    /// Members that were never started.
    pub fn new(map: Map, with_map: bool, election_timeout: Duration, log_budget: LogBudget) -> Self {
        let ids: Vec<MemberId> = map.members.iter().map(|member| member.id).collect();
        let mut world = Self {
            members: BTreeMap::new(),
            map: Arc::new(map),
            with_map,
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            lost: BTreeSet::new(),
            quiet: false,
            replies: Vec::new(),
            requests: 0,
            trace: Vec::new(),
        };
        for member in ids {
            world.start(member, election_timeout, log_budget);
        }
        world
    }

    /// Starts a member with an empty disk.
    pub fn start(&mut self, member: MemberId, election_timeout: Duration, log_budget: LogBudget) {
        let max_uncommitted_bytes = 64 * 1024 * 1024;
        let settings = Settings { member, seed: 7, election_timeout, max_uncommitted_bytes, log_budget };
        // Clocks are far apart, to expose code that compares the clocks of two members.
        let passed = self.members.values().next().map_or(0, |first| first.now.0 - 1_000_000_000);
        let now = Instant(member.get() * 1_000_000_000 + passed);
        let member = Member { now, lane: None, disk: Disk::default(), map: None, phase: Phase::Normal, settings };
        let number = member.settings.member.get();
        self.members.insert(number, member);
        self.restart(number);
    }

    /// Returns the trace since the last call.
    pub fn take_trace(&mut self) -> Vec<String> {
        std::mem::take(&mut self.trace)
    }

    /// Appends lines to the trace.
    pub fn extend_trace(&mut self, lines: Vec<String>) -> Result<(), String> {
        self.trace.extend(lines);
        Ok(())
    }

    /// All members' numbers.
    pub fn numbers(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    fn log(&mut self, loud: bool, line: impl FnOnce() -> String) {
        if !loud || !self.quiet {
            self.trace.push(line());
        }
    }

    /// Steps the lane of a member that is up; `None` when it is down.
    pub fn step(&mut self, number: u64, input: Input) -> Option<()> {
        let member = self.members.get_mut(&number)?;
        member.lane.as_mut()?.step(member.now, input).expect("the lane does not fail");
        Some(())
    }

    /// Ends a member's round.
    pub fn end_round(&mut self, number: u64) {
        let Some(Member { now, lane: Some(lane), .. }) = self.members.get_mut(&number) else { return };
        let mut output = lane.take_output(*now, &|| *now).expect("the lane does not fail");
        output.sends.extend(lane.send_snapshots(*now).expect("the state can be read"));
        lane.check().expect("the state can be read");
        let can_continue = lane.can_continue();
        self.dispatch(number, output);
        if can_continue {
            self.end_round(number);
        }
    }

    fn dispatch(&mut self, number: u64, output: Output) {
        let Output { sends, replies, holds: _, writes, leaders, map, outdated: _, abandoned } = output;
        for change in leaders {
            let leader = change.leader.map_or("none".to_owned(), |leader| leader.get().to_string());
            self.log(false, || format!("{number}: {} is led by {leader} in t{}", change.group, change.term));
        }
        if let Some(writes) = writes {
            for group in writes.groups() {
                self.log(true, || format!("{number} writes {}", trace::write(group)));
            }
            self.members.get_mut(&number).expect("it has just written").disk.write(writes);
        }
        let with_map = self.with_map;
        for (to, message) in sends.into_iter().filter(|(_, message)| with_map || message.group != GroupId::MAP) {
            let is_reachable = self.members.contains_key(&to.get()) && !self.lost.contains(&message.group);
            let is_cut = self.cut.contains(&(number, to.get())) || !is_reachable;
            let lost = if is_cut { " (lost)" } else { "" };
            self.log(true, || format!("{number}->{} {}{lost}", to.get(), trace::message(&message)));
            if !is_cut {
                self.links.entry((number, to.get())).or_default().push_back(reread(Packet::Peer(message)));
            }
        }
        for (group, pointer) in abandoned {
            self.log(false, || format!("{number} finds {} abandoned in {group}", trace::id(&pointer.id)));
        }
        for (request, reply) in replies {
            self.log(false, || format!("{number} answers {}: {}", request.0, trace::reply(&reply)));
            self.replies.push((request.0, reply));
        }
        if let Some(map) = map {
            self.adopt(number, map);
            let leads = |lane: &Lane<MemoryState>| lane.replica(GroupId::MAP).is_some_and(Replica::leads);
            if self.members[&number].lane.as_ref().is_some_and(leads) {
                self.gossip(number);
            }
        }
    }

    /// Stores the map on a member and applies it, if it is newer than the member's own.
    pub fn adopt(&mut self, number: u64, map: Arc<Map>) {
        let with_map = self.with_map;
        let Some(member) = self.members.get_mut(&number) else { return };
        let Some(lane) = &mut member.lane else { return };
        if member.map.as_ref().is_some_and(|known| known.epoch >= map.epoch) {
            return;
        }
        if let Some(known) = &member.map {
            member.phase = member.phase.after_map(member.settings.member, known, &map);
        }
        if member.phase != Phase::Normal {
            lane.pause();
            return self.end_round(number);
        }
        member.map = Some(Arc::clone(&map));
        let mine = |group: GroupId| with_map || group.partition().is_some();
        lane.adopt(&map, mine, member.now).expect("a map can be used");
        self.log(true, || format!("{number} has map {}", map.epoch));
        self.end_round(number);
    }

    /// Sends a member's map to all other members.
    pub fn gossip(&mut self, number: u64) {
        let Some(map) = self.members.get(&number).and_then(|member| member.map.clone()) else { return };
        for to in self.numbers().into_iter().filter(|to| *to != number) {
            if !self.cut.contains(&(number, to)) {
                self.links.entry((number, to)).or_default().push_back(reread(Packet::Map(map.encode())));
            }
        }
    }

    /// Sends a request to a member. Requests are numbered from 1.
    pub fn request(&mut self, number: u64, group: GroupId, operation: Operation, timeout: Duration) -> Option<()> {
        self.requests(number, group, [operation], timeout)
    }

    /// Sends several requests to a member in one round.
    pub fn requests(
        &mut self,
        number: u64,
        group: GroupId,
        operations: impl IntoIterator<Item = Operation>,
        timeout: Duration,
    ) -> Option<()> {
        let deadline = self.members.get(&number)?.now + timeout;
        for operation in operations {
            self.requests += 1;
            let request = Request { id: RequestId(self.requests), group, client: Client::STORE, deadline, operation };
            self.step(number, Input::Request(request))?;
        }
        self.end_round(number);
        Some(())
    }

    /// Creates the replicas of the first map on one member.
    pub fn bootstrap(&mut self, number: u64) {
        let Some(Member { now, lane: Some(lane), map, .. }) = self.members.get_mut(&number) else { return };
        let with_map = self.with_map;
        let mine = |group: GroupId| with_map || group.partition().is_some();
        lane.bootstrap(&self.map, mine, *now).expect("a first map can be used");
        *map = Some(Arc::clone(&self.map));
        self.end_round(number);
    }

    /// Delivers up to this many messages of a link, in one round.
    pub fn deliver(&mut self, from: u64, to: u64, limit: usize) -> usize {
        let Some(link) = self.links.get_mut(&(from, to)) else { return 0 };
        let messages: Vec<_> = link.drain(..limit.min(link.len())).collect();
        let count = messages.len();
        let mut newest = None;
        for packet in messages {
            let from = MemberId::new(from).expect("members are counted from 1");
            match packet {
                Packet::Peer(message) => drop(self.step(to, Input::Peer { from, message })),
                Packet::Map(map) => newest = Some(Map::decode(map).expect("the map round-trips")),
            }
        }
        if count > 0 {
            self.end_round(to);
        }
        if let Some(map) = newest {
            self.adopt(to, Arc::new(map));
        }
        count
    }

    /// Makes up to this many records of a member's WAL durable.
    pub fn persist(&mut self, number: u64, limit: usize) -> usize {
        let mut count = 0;
        while count < limit {
            let Some(Member { lane: Some(_), disk, .. }) = self.members.get_mut(&number) else { break };
            if disk.waiting() == 0 {
                break;
            }
            count += 1;
            if let Some(durable) = disk.persist() {
                let _ = self.step(number, Input::Persisted(durable));
            }
        }
        if count > 0 {
            self.end_round(number);
        }
        count
    }

    /// Delivers and persists until nothing is left. No time passes.
    pub fn stabilize(&mut self) {
        self.stabilize_without(None);
    }

    /// Like `stabilize`, but `left_out` neither receives nor persists anything.
    pub fn stabilize_without(&mut self, left_out: Option<u64>) {
        for _ in 0..MAX_ROUNDS {
            let mut done = 0;
            for number in self.numbers().into_iter().filter(|number| Some(*number) != left_out) {
                done += self.persist(number, usize::MAX);
            }
            let links = self.links.keys().copied().filter(|(_, to)| Some(*to) != left_out);
            for (from, to) in links.collect::<Vec<_>>() {
                done += self.deliver(from, to, usize::MAX);
            }
            if done == 0 {
                return;
            }
        }
        panic!("the members do not become idle");
    }

    /// Advances a member's clock, and sends it a tick if `ticked`.
    pub fn pass(&mut self, number: u64, time: Duration, ticked: bool) {
        let Some(member) = self.members.get_mut(&number) else { return };
        member.now = member.now + time;
        if ticked && self.step(number, Input::Tick).is_some() {
            self.end_round(number);
        }
    }

    /// The time between two ticks.
    pub fn tick(&self) -> Duration {
        self.members.values().next().expect("there are members").settings.tick()
    }

    /// Stops a member and discards everything that is not durable.
    pub fn crash(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number) {
            member.lane = None;
            member.disk.lose_power();
        }
    }

    /// Starts a member from its disk.
    pub fn restart(&mut self, number: u64) {
        let Some(member) = self.members.get_mut(&number) else { return };
        let (state, wal) = (member.disk.state.clone(), member.disk.wal.clone());
        let mut lane = Lane::recover(member.settings.clone(), state, wal, member.now).expect("the disk is intact");
        // No time passes while messages are delivered.
        lane.limit_moves(UNPACED);
        let (with_map, now) = (self.with_map, member.now);
        let mine = |group: GroupId| with_map || group.partition().is_some();
        match &member.map {
            None => {}
            Some(_) if member.phase != Phase::Normal => lane.pause(),
            Some(first) if first.epoch == 1 => lane.bootstrap(first, mine, now).expect("a first map can be used"),
            Some(map) => lane.adopt(map, mine, now).expect("a map can be used"),
        }
        member.lane = Some(lane);
        self.end_round(number);
    }

    /// Cuts all links to and from a member.
    pub fn isolate(&mut self, alone: u64) {
        for other in self.numbers().into_iter().filter(|other| *other != alone) {
            self.cut.extend([(alone, other), (other, alone)]);
        }
        let cut = &self.cut;
        self.links.retain(|link, _| !cut.contains(link));
    }

    /// Makes a member the preferred leader of all partitions.
    pub fn prefer(&mut self, preferred: MemberId) {
        let newest = self.members.values().filter_map(|member| member.map.clone()).max_by_key(|map| map.epoch);
        let mut map = Map::clone(newest.as_ref().unwrap_or(&self.map));
        map.epoch += 1;
        map.assignments.iter_mut().for_each(|assignment| assignment.leader = preferred);
        let map = Arc::new(map);
        for number in self.numbers() {
            match self.members.get_mut(&number) {
                // A member that is down gets the map when it restarts.
                Some(member @ Member { lane: None, map: Some(_), .. }) => member.map = Some(Arc::clone(&map)),
                Some(Member { map: Some(_), .. }) => self.adopt(number, Arc::clone(&map)),
                _ => {}
            }
        }
    }

    /// Begins a checkpoint.
    pub fn begin_checkpoint(&mut self, number: u64) {
        let Some(Member { lane: Some(lane), disk, .. }) = self.members.get_mut(&number) else { return };
        let base = lane.begin_checkpoint();
        let lines: Vec<_> = base.iter().map(|write| format!("{number} base {}", trace::write(write))).collect();
        disk.begin_checkpoint(base, lane.state_mut().freeze());
        for line in lines {
            self.log(true, || line);
        }
    }
}

/// Encodes and decodes a message, as a link would.
fn reread(packet: Packet) -> Packet {
    let mut frame = FrameWriter::default();
    frame.push(&match packet {
        Packet::Peer(message) => Item::Group(message),
        Packet::Map(map) => Item::Map(map),
    });
    let mut bytes = frame.finish();
    let header = bytes.split_to(HEADER_BYTES);
    let (length, checksum) = read_header(header[..].try_into().expect("a whole header")).expect("a header");
    assert_eq!(length, bytes.len());
    match read_payload(bytes, checksum).expect("a payload").pop() {
        Some(Item::Group(message)) => Packet::Peer(message),
        Some(Item::Map(map)) => Packet::Map(map),
        other => panic!("{other:?} is not the message that was sent"),
    }
}
