//! A simulated member: a persistent disk, and a process that can crash and restart.
//!
//! ```text
//!  Request, Frame, Tick ─▶ LaneThreads::push ─▶ Round ─▶ frames, replies to clients, forwarded replies
//!                                                 │
//!                                        WalDone, CheckpointDone  (each takes virtual time)
//!
//!  a newer map (membership) ─▶ queued ─▶ writing ─▶ MapStored: on the disk, lanes adopt it  (a crash before leaves the old or the new)
//! ```
//!
//! Like the real server, the process sends all messages of a round to a peer in one frame. `router` forwards its requests.
//! A crash discards all of its in-memory state.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::bugs::{Bug, planted};
use annulus_core::frame::Ticket;
use annulus_core::frame::{self, Forward, FrameWriter, HEADER_BYTES, Item};
use annulus_core::health::{Path, Rank};
use annulus_core::id::{GroupId, MemberId, RequestId};
use annulus_core::lane::{Client, Input, Lane, LeaderChange, Operation, Output, Refusal, Reply, Request};
use annulus_core::map::Map;
use annulus_core::map::level::MemberLevels;
use annulus_core::membership;
use annulus_core::message::{Body, PeerMessage};
use annulus_core::partition::Consistency;
use annulus_core::recovery::Phase;
use annulus_core::replica::{Replica, Settings};
use annulus_core::time::Instant;
use annulus_storage::{self as storage, Identity, IdentityFile, LaneState, Options};
use bytes::Bytes;

use crate::admin::{AdminRequest, Eviction};
use crate::calls::Calls;
use crate::disk::SimulatedDisk;
use crate::environment::{Contents, Environment, Probed};
use crate::events::{Event, NodeEvent};
use crate::faults::Fault;
use crate::keyspaces::sessions::Streams;
use crate::lane::{Error, LaneThreads, WalDone};
use crate::locks::all_locks;
use crate::names::{member_id, members_index, scan_all};
use crate::scenario::Scenario;
use crate::slow::fault::Slowness;
use crate::txns::agents::TxnRunner;
use crate::watches::sessions::Serving;

/// Retry delay of the WAL thread when the disk is full.
const FULL_DISK_PAUSE_US: u64 = 200_000;
/// Interval at which work on a hung disk looks whether it can continue.
const HUNG_DISK_PAUSE_US: u64 = 50_000;

/// Ticks between hellos, which announce the member's map epoch as after a reconnect. They are rare, so that reports
/// usually have to detect outdated maps.
const HELLO_TICKS: u64 = 100;
/// Rounds of a lane after which the records of all its replicas are checked, also those that should not have changed.
const CHECK_ALL_EVERY: u64 = 64;

/// Upper limit on the duration of any disk work, even on a slow disk.
pub(super) const LONGEST_DISK_WORK_US: u64 = 2_000_000;
const LONGEST_READ_US: u64 = 200_000;

/// A member's clock, with a random offset and its own rate.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// The reading at `since`.
    base_us: u64,
    since: u64,
    /// Rate relative to real time.
    rate_per_mille: u64,
}

impl Clock {
    /// Returns the reading at the simulator time `now`.
    pub fn at(&self, now: u64) -> Instant {
        Instant(self.base_us + now.saturating_sub(self.since) * self.rate_per_mille / 1000)
    }

    /// Converts a duration on this clock to simulator time.
    fn real_us(&self, passed: Duration) -> u64 {
        u64::try_from(passed.as_micros()).expect("in range") * 1000 / self.rate_per_mille + 1
    }
}

/// The state of a member that outlives its processes.
pub struct Member {
    pub index: usize,
    pub name: String,
    /// False for slots that have not been used yet.
    pub created: bool,
    /// Whether the volume is unavailable, so that the member cannot start.
    pub gone: bool,
    /// Whether another member has taken over the name.
    pub replaced: bool,
    /// The map on the member's disk, which may be outdated.
    pub map: Option<Arc<Map>>,
    /// Its part in a recovery, which is also on its disk.
    pub(super) phase: Phase,
    pub disk: SimulatedDisk,
    pub process: Option<Process>,
    /// Incremented at each start of the process.
    pub life: u64,
    pub paused_until: u64,
    /// Extra delay of the events from each source after a pause.
    pub source_lag_us: Vec<u64>,
    /// Multiplier for disk latency.
    pub disk_factor: u64,
    pub slowness: Slowness,
    pub(super) release: Release,
    pub(super) clock: Clock,
}

/// The release of a member's process.
#[derive(Debug, Clone, Copy, Default)]
pub struct Release {
    /// Highest format level that the process supports.
    pub(super) supported: u16,
    /// Highest format level that any process of this member has supported.
    pub(super) highest_supported: u16,
    /// The process has received a map that it can't read.
    pub(super) is_too_old: bool,
}

/// The in-memory state of a running member.
pub struct Process {
    pub lanes: Vec<LaneThreads>,
    /// The map in effect: the newest durable one.
    pub map: Option<Arc<Map>>,
    /// A newer map that is being written.
    pub(super) writing: Option<Arc<Map>>,
    /// The newest received map, which is written next.
    pub(super) queued: Option<Arc<Map>>,
    /// Bootstraps that wait until the first map is written.
    pub(super) bootstraps: Vec<u64>,
    pub(super) eviction: Option<Eviction>,
    pub(super) readiness: membership::Serving,
    /// See [`Member::life`].
    pub(super) life: u64,
    requests: u64,
    waiting: BTreeMap<RequestId, Waiting>,
    pub(super) calls: Calls,
    /// Format levels that other members support.
    pub(super) levels: MemberLevels,
    /// By group.
    seen: Vec<Seen>,
    ticks: u64,
    /// The transactions that this process coordinates.
    pub runner: TxnRunner,
    pub(super) serving: Serving,
    pub(super) streams: Streams,
}

/// A request that is pending in a lane.
#[derive(Debug, Clone, Copy)]
struct Waiting {
    reply_to: ReplyTo,
    group: GroupId,
    received: Instant,
    deadline: Instant,
    /// Whether the request is cancelled when its client disconnects.
    is_cancellable: bool,
}

/// The state of a replica at its last check.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    /// The last index that was applied.
    applied: u64,
    /// Changes when the group's replica is dropped.
    replica: u64,
    /// Applied index and layer count at the last check of the records.
    checked: Option<(u64, u64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyTo {
    Call { attempt: u64 },
    Member { peer: usize, ticket: Ticket },
    Probe { group: GroupId },
}

/// The content of a frame, which determines whether it may be duplicated.
#[derive(Debug, Clone, Copy)]
pub(super) enum FrameKind {
    /// Messages between replicas, which tolerate duplication.
    Messages,
    /// The start of a connection, which no member relays.
    Greeting,
    /// A forwarded request, delivered at most once.
    Forward,
    /// The response to a forwarded request. It may reach a later process of the requesting member.
    Forwarded,
}

impl Member {
    /// A member with an empty disk.
    pub fn new(index: usize, scenario: &Scenario) -> Self {
        let disk = SimulatedDisk::default();
        disk.set_cold(scenario.read_us.is_some());
        if !scenario.faults.is_empty() {
            disk.set_full(false);
        }
        Self {
            index,
            name: format!("member-{index}"),
            created: !scenario.needs_bootstrap && index < scenario.members + scenario.spares,
            gone: false,
            replaced: false,
            map: None,
            phase: Phase::Normal,
            disk,
            process: None,
            life: 0,
            paused_until: 0,
            source_lag_us: vec![0; scenario.slots() + 1],
            disk_factor: 1,
            slowness: Slowness::None,
            release: Release::default(),
            clock: Clock { base_us: 0, since: 0, rate_per_mille: 1000 },
        }
    }

    /// Returns the member id, which is derived from the index.
    pub fn id(&self) -> MemberId {
        member_id(self.index)
    }

    /// Changes the rate of the member's clock.
    pub fn set_rate(&mut self, now: u64, rate_per_mille: u64) {
        self.clock = Clock { base_us: self.clock.at(now).0, since: now, rate_per_mille };
    }

    /// Suspends the member's machine until `until`.
    pub fn suspend(&mut self, now: u64, until: u64) {
        self.paused_until = until;
        if planted(Bug::ClockStopsWhileSuspended) {
            self.clock = Clock { base_us: self.clock.at(now).0, since: until, ..self.clock };
        }
    }

    /// Starts a process. `first` is the store's initial map, which only the initial members receive.
    pub fn start(&mut self, scenario: &Scenario, first: &Arc<Map>, env: &mut Environment) -> Result<(), Error> {
        self.life += 1;
        self.choose_release(scenario, env);
        self.clock = Clock { base_us: env.rng.below(1 << 40), since: env.events.now(), ..self.clock };
        let disk = self.disk.begin_session();
        let identity = match IdentityFile::open(Arc::clone(&disk))? {
            Some(identity) => identity,
            None => {
                let identity = Identity::new(self.id(), self.name.clone(), scenario.lanes);
                IdentityFile::create(Arc::clone(&disk), identity)?
            }
        };
        let identity = Arc::new(identity);
        let settings = Settings {
            member: self.id(),
            seed: env.rng.number(),
            election_timeout: scenario.election_timeout,
            max_uncommitted_bytes: 4 << 20,
            log_budget: scenario.log_budget,
        };
        let now = self.clock.at(env.events.now());
        // The profiles with large overlays measure the costs of real members.
        let runs = if scenario.limits.overlay_bytes < 1 << 20 {
            storage::RunLimits::TINY
        } else {
            storage::RunLimits::DEFAULT
        };
        let options = Options { cache_bytes: scenario.cache_bytes, wal_step_bytes: 16 << 10, wal_spares: 2, runs };
        if self.map.is_none() && !scenario.needs_bootstrap && self.index < scenario.members {
            self.map = Some(Arc::clone(first));
        }
        let mut lanes = Vec::new();
        for number in 0..scenario.lanes {
            let mark = identity.get().marks[number as usize];
            let opened = storage::open_lane(&disk, number, mark, &options)?;
            let durable = identity.get().marks[number as usize].map_or(0, |mark| mark.sequence);
            assert!(opened.mark.sequence >= durable, "a lane has started without the durable record {durable}");
            identity.set_mark(number, opened.mark)?;
            let mut lane = Lane::recover(settings.clone(), opened.state, opened.replay, now)?;
            lane.limit_history(scenario.watches.history_bytes);
            scenario.check_interval.inspect(|interval| lane.schedule_checks(now, *interval));
            let mine = |group: GroupId| group.0 % scenario.lanes == number;
            match &self.map {
                _ if self.phase != Phase::Normal => lane.pause(),
                Some(map) if map.epoch == 1 => lane.bootstrap(map, mine, now)?,
                Some(map) => lane.adopt(map, mine, now)?,
                None => {}
            }
            let identity = Arc::clone(&identity);
            lanes.push(LaneThreads::new(number, lane, opened.wal, opened.checkpointer, identity, scenario, now));
        }
        if scenario.watches.watchers > 0 || env.keyspaces.is_some() {
            lanes.iter_mut().for_each(LaneThreads::collect_applied_entries);
        }
        let groups = first.partitions() as usize + 1;
        self.process = Some(Process::new(self.id(), lanes, self.map.clone(), self.life, groups));
        let (member, life) = (self.index, self.life);
        env.trace.record(env.events.now(), format_args!("member {member} starts process {life}"));
        for number in 0..self.lanes().len() {
            let output = self.lanes()[number].end_round(now)?;
            self.dispatch(number, output, env);
        }
        for number in 0..self.lanes().len() {
            self.schedule_work(number, scenario, env);
        }
        self.write_map(scenario, env);
        self.send_hellos(env);
        self.tick_later(&settings, env);
        Ok(())
    }

    /// Returns the lane of a group, if the member is running.
    pub fn lane(&self, group: GroupId) -> Option<&Lane<LaneState>> {
        let lanes = &self.process.as_ref()?.lanes;
        Some(&lanes[group.0 as usize % lanes.len()].lane)
    }

    /// Returns the member's replica of a group, if the member is running and has one.
    pub fn replica(&self, group: GroupId) -> Option<&Replica> {
        self.lane(group)?.replica(group)
    }

    pub(super) fn lanes(&mut self) -> &mut Vec<LaneThreads> {
        &mut self.process.as_mut().expect("the member is running").lanes
    }

    fn tick_later(&self, settings: &Settings, env: &mut Environment) {
        env.events.after(self.clock.real_us(settings.tick()), self.event(NodeEvent::Tick));
    }

    /// Reads the member's clock.
    pub fn clock_at(&self, now: u64) -> Instant {
        self.clock.at(now)
    }

    pub(super) fn event(&self, what: NodeEvent) -> Event {
        Event::Node { member: self.index, life: Some(self.life), what }
    }

    /// Schedules an event for the running process, after a delay on the member's clock.
    pub(super) fn after(&self, delay: Duration, what: NodeEvent, env: &mut Environment) {
        env.events.after(self.clock.real_us(delay), self.event(what));
    }

    /// Handles an event in the running process.
    pub fn handle(&mut self, what: NodeEvent, scenario: &Scenario, env: &mut Environment) -> Result<(), Error> {
        let now = self.clock.at(env.events.now());
        match what {
            _ if self.slowness.blocks(&what) => {
                if let NodeEvent::Round { lane } = what {
                    self.calls().sensors.reads.begin(lane, now);
                }
                env.events.after(HUNG_DISK_PAUSE_US, self.event(what));
            }
            NodeEvent::Tick => {
                let tick = scenario.election_timeout / 10;
                env.events.after(self.clock.real_us(tick), self.event(NodeEvent::Tick));
                self.pass_levels();
                let is_flooded = matches!(self.slowness, Slowness::Flooded { until } if env.events.now() < until);
                self.lanes().iter_mut().for_each(|lane| lane.push_tick(now, is_flooded));
                let process = self.process.as_mut().expect("the member is running");
                process.ticks += 1;
                if process.ticks.is_multiple_of(HELLO_TICKS) {
                    self.send_hellos(env);
                }
                self.poll_eviction(env);
                self.tick_router(env);
                self.tick_monitor(tick, env);
                self.tick_readiness(env.events.now());
            }
            NodeEvent::MapStored => self.follow_map(env),
            NodeEvent::Round { lane } => {
                env.work.rounds += 1;
                self.calls().sensors.reads.end(lane, now);
                self.calls().sensors.rounds.end(lane, now);
                self.calls().sensors.busy_rounds.end(lane, now);
                let output = env.meter.run(|| self.lanes()[lane].round(now))?;
                env.counters.merge(&self.lanes()[lane].take_counters());
                if let Some(record) = &mut env.keyspaces {
                    record.count_backlogs(self.lanes()[lane].lane.replicas());
                }
                self.dispatch(lane, output, env);
                self.check(lane, scenario)?;
            }
            NodeEvent::WalDone { lane } => self.wal_done(lane, scenario, env)?,
            NodeEvent::ReadDone { lane } => self.lanes()[lane].read_done(&mut env.rng),
            NodeEvent::CheckpointDone { lane } => {
                self.lanes()[lane].checkpoint_done()?;
                let disk = self.disk.fingerprint();
                let member = self.index;
                env.trace
                    .record(env.events.now(), format_args!("member {member} lane {lane}: checkpoint, disk {disk:x?}"));
            }
            NodeEvent::Unreachable { peer } => self.link_lost(member_id(peer), env),
            NodeEvent::Frame { from, bytes } => self.frame(now, from, bytes, env),
            NodeEvent::Request(request) => self.on_request(request, env),
            NodeEvent::Router(what) => self.router_event(what, env),
            NodeEvent::Serving(what) => self.serve_watches(what, &scenario.watches, env),
            NodeEvent::Stream(what) => self.serve_streams(what, env),
            NodeEvent::TxnRequest(request) => self.start_txn(request, &scenario.txns, env),
            NodeEvent::TxnRunner(what) => self.runner_event(what, env),
            NodeEvent::Disconnect { client, attempt } => self.on_disconnect(client, attempt, env),
            NodeEvent::Admin(AdminRequest { number, command }) => self.admin(number, command, env),
        }
        self.write_map(scenario, env);
        for lane in 0..self.lanes().len() {
            self.schedule_work(lane, scenario, env);
        }
        Ok(())
    }

    /// Stops the process. A map that was being written may or may not survive.
    pub fn end(&mut self, env: &mut Environment) -> Option<Process> {
        let mut process = self.process.take()?;
        if let Some(map) = process.writing.take().filter(|_| env.rng.chance(500)) {
            self.map = Some(map);
        }
        Some(process)
    }

    /// Schedules a round and WAL work, if the lane needs them.
    fn schedule_work(&mut self, number: usize, scenario: &Scenario, env: &mut Environment) {
        let now = self.clock.at(env.events.now());
        let lane = &mut self.lanes()[number];
        for _ in 0..lane.begin_reads() {
            let delay = self.disk_time(scenario.read_us.clone().unwrap_or(10..=10), env).min(LONGEST_READ_US);
            env.events.after(delay, self.event(NodeEvent::ReadDone { lane: number }));
        }
        let lane = &mut self.lanes()[number];
        if lane.schedule_round() {
            let busy_us = lane.take_busy_us();
            let read_us = self.slowness.read_us().inspect(|_| self.calls().sensors.reads.begin(number, now));
            self.calls().sensors.rounds.begin(number, now);
            if matches!(self.slowness, Slowness::BusyRounds { .. }) {
                self.calls().sensors.busy_rounds.begin(number, now);
            }
            let delay =
                env.rng.within(10..=80) + read_us.unwrap_or_default() + self.slowness.round_us(env.events.now());
            env.events.after(busy_us + delay, self.event(NodeEvent::Round { lane: number }));
        }
        let lane = &mut self.lanes()[number];
        if lane.begin_wal_work() {
            self.calls().sensors.syncs.begin(number, now);
            let delay = self.disk_time(scenario.sync_us.clone(), env);
            env.events.after(delay, self.event(NodeEvent::WalDone { lane: number }));
        }
    }

    /// Draws the duration of disk work, including any slowdown.
    fn disk_time(&self, ordinary_us: RangeInclusive<u64>, env: &mut Environment) -> u64 {
        let slow_us = self.slowness.sync_us();
        (env.rng.within(ordinary_us) * self.disk_factor + slow_us).min(LONGEST_DISK_WORK_US.max(slow_us))
    }

    fn wal_done(&mut self, number: usize, scenario: &Scenario, env: &mut Environment) -> Result<(), Error> {
        let now = self.clock.at(env.events.now());
        self.calls().sensors.syncs.end(number, now);
        let done = env.meter.run(|| self.lanes()[number].wal_done())?;
        let disk = self.disk.fingerprint();
        let member = self.index;
        env.trace.record(env.events.now(), format_args!("member {member} lane {number}: {done:?}, disk {disk:x?}"));
        env.work.syncs += u64::from(done == WalDone::Persisted);
        match done {
            WalDone::Rotated => {
                let delay = self.disk_time(scenario.checkpoint_us.clone(), env);
                env.events.after(delay, self.event(NodeEvent::CheckpointDone { lane: number }));
            }
            WalDone::Full => {
                env.events.after(FULL_DISK_PAUSE_US, self.event(NodeEvent::WalDone { lane: number }));
            }
            WalDone::Persisted | WalDone::Checkpointed => {}
        }
        Ok(())
    }

    /// Panics if the lane is inconsistent or a replica's applied index has decreased.
    fn check(&mut self, number: usize, scenario: &Scenario) -> Result<(), Error> {
        if scenario.check_every == 0 {
            return Ok(());
        }
        let process = self.process.as_mut().expect("the member is running");
        let lanes = process.lanes.len();
        let lane = &process.lanes[number];
        lane.check_flow();
        for (at, seen) in process.seen.iter_mut().enumerate().filter(|(at, _)| at % lanes == number) {
            match lane.lane.replica(group_id(at)).filter(|replica| !replica.is_blank()) {
                Some(replica) => {
                    assert!(
                        seen.applied <= replica.applied().index,
                        "{}: the applied index decreased",
                        replica.group()
                    );
                    seen.applied = replica.applied().index;
                }
                // The replica was dropped, so track its successor separately.
                None => *seen = Seen { replica: seen.replica + 1, ..Seen::default() },
            }
        }
        // A lane expires requests on each tick. Allow for ticks that fire slightly early.
        let answered_by = lane.ticked() - 2 * (scenario.election_timeout / 10);
        let of_lane = process.waiting.values().filter(|waiting| waiting.group.0 as usize % lanes == number);
        // Requests that arrived while the lane was blocked on the disk expire on its next tick. That includes a request that
        // a reply of the last round has caused: it has the time of that round, but arrived after it.
        let taken = lane.drained_before_tick();
        let late = of_lane.into_iter().find(|waiting| waiting.deadline < answered_by && waiting.received < taken);
        assert!(late.is_none(), "a request is still pending after its deadline: {late:?} at {:?}", lane.ticked());
        if lane.rounds().is_multiple_of(scenario.check_every) {
            let (seen, layering) = (&mut process.seen, lane.layering());
            // Records change only by entries and layers, unless one group writes to the table of another.
            let checks_all = lane.rounds().is_multiple_of(CHECK_ALL_EVERY);
            lane.lane.check_records_of(|replica| {
                let current = Some((replica.applied().index, layering));
                let checked = std::mem::replace(&mut seen[replica.group().0 as usize].checked, current);
                checks_all || checked != current
            })?;
        }
        Ok(())
    }

    /// Scans the keys and locks of every local replica, bypassing the network.
    pub fn probe(&mut self, scenario: &Scenario, env: &mut Environment) {
        let now = self.clock.at(env.events.now());
        let process = self.process.as_mut().expect("the member is running");
        let groups: Vec<GroupId> = process.seen.iter().enumerate().skip(1).map(|(at, _)| group_id(at)).collect();
        for group in groups {
            let consistency = Consistency::Stale;
            let keys = Operation::Scan { scan: scan_all(), consistency };
            let locks = Operation::ListLocks { scan: all_locks(), consistency };
            for operation in [keys, locks] {
                process.submit_to_lane(
                    now,
                    group,
                    Client::STORE,
                    Duration::from_secs(1),
                    operation,
                    ReplyTo::Probe { group },
                );
            }
        }
        for number in 0..self.lanes().len() {
            self.schedule_work(number, scenario, env);
        }
    }

    fn frame(&mut self, now: Instant, from: usize, bytes: Bytes, env: &mut Environment) {
        let header = bytes[..HEADER_BYTES].try_into().expect("a frame has a header");
        let (length, checksum) = frame::read_header(header).expect("the frame is complete");
        assert_eq!(length, bytes.len() - HEADER_BYTES, "the frame is complete");
        let items = env.meter.run(|| frame::read_payload(bytes.slice(HEADER_BYTES..), checksum));
        self.calls().sensors.received(member_id(from), now);
        self.take_items(now, from, Path::Direct, items.expect("frames can be read"), env);
    }

    fn take_items(&mut self, now: Instant, from: usize, path: Path, items: Vec<Item>, env: &mut Environment) {
        for item in items {
            let process = self.process.as_mut().expect("the member is running");
            let client = if let Item::ForwardFor(client, _) = item { client } else { Client::STORE };
            match item {
                Item::Group(message) => {
                    let lane = process.lane_of(message.group);
                    lane.push(Input::Peer { from: member_id(from), message });
                }
                Item::Forward(forward) | Item::ForwardFor(_, forward) => {
                    let Forward { ticket, group, timeout_ms, operation } = forward;
                    let reply_to = ReplyTo::Member { peer: from, ticket };
                    process.count_waits(group, &operation, env);
                    process.submit_to_lane(
                        now,
                        group,
                        client,
                        Duration::from_millis(timeout_ms.into()),
                        operation,
                        reply_to,
                    );
                }
                Item::Forwarded { ticket, reply } => {
                    if let Some(attempt) = ticket.number_in(process.life) {
                        self.on_attempt_reply(attempt, reply, env);
                    }
                }
                Item::Cancel { ticket, .. } => process.cancel(ReplyTo::Member { peer: from, ticket }, env),
                Item::Vitals(vitals) => {
                    process.calls.sensors.senders_of_vitals.insert(member_id(from));
                    process.calls.monitor.receive(now, member_id(from), path, *vitals);
                }
                Item::Relay { to, frame } => {
                    let relayed = frame::of_item(&Item::Relayed { from: member_id(from), frame });
                    self.send_on(Path::Direct, to, relayed, FrameKind::Forward, env);
                }
                Item::Relayed { from: origin, frame } => {
                    env.counters.add(Fault::FrameRelayed, 1);
                    let items = frame::read_relayed(&frame).expect("relayed frames can be read");
                    self.take_items(now, members_index(origin), Path::Through(member_id(from)), items, env);
                }
                Item::Hello(hello) => self.on_hello(from, hello, env),
                Item::SupportedLevel(level) => self.store_supported_level(from, level),
                Item::Advertised(_) | Item::Handover | Item::Claim(_) => {
                    unreachable!("the simulator has no addresses or connections")
                }
                Item::Map(map) => {
                    let map = Map::decode(map).expect("the map is valid");
                    self.take_map(&Arc::new(map), env);
                }
            }
        }
    }

    fn dispatch(&mut self, number: usize, output: Output, env: &mut Environment) {
        for (group, index, entry) in self.lanes()[number].take_applied_entries() {
            match &mut env.keyspaces {
                Some(record) => record.apply(group, index, entry, env.events.now()),
                None => env.truth.apply(group, index, entry),
            }
        }
        let mut frames: BTreeMap<usize, FrameWriter> = BTreeMap::new();
        let own = self.id();
        for (to, message) in output.sends {
            if to == own {
                // The message is for the local replica of the map group, which is in another lane.
                let lane = self.process.as_mut().expect("the member is running").lane_of(message.group);
                lane.push(Input::Peer { from: own, message });
                continue;
            }
            let (now, from, to) = (env.events.now(), self.index, members_index(to));
            env.trace.record(now, format_args!("member {from} to {to}: {}", show(&message)));
            env.work.messages += 1;
            let writer = frames.entry(to).or_insert_with(|| env.meter.run(FrameWriter::default));
            env.meter.run(|| writer.push(&Item::Group(message)));
        }
        for (to, writer) in frames {
            self.send(to, writer, FrameKind::Messages, env);
        }
        if let Some(map) = output.map {
            env.maps.push(Arc::clone(&map));
            self.take_map(&map, env);
        }
        if let Some(map) = self.process.as_ref().and_then(|process| process.map.clone()) {
            for member in output.outdated {
                self.send_map(members_index(member), &map, env);
            }
        }
        let process = self.process.as_mut().expect("the member is running");
        for change in output.leaders {
            process.calls.leaders.set(change.group, change.leader);
            let LeaderChange { group, leader, term } = change;
            if leader == Some(member_id(self.index)) {
                env.elected.push((group, term, self.index));
            }
            let member = self.index;
            env.trace.record(env.events.now(), format_args!("member {member} lane {number}: {change:?}"));
        }
        for (id, reply) in output.replies {
            self.reply(id, reply, env);
        }
        self.found_abandoned(output.abandoned, env);
    }

    fn reply(&mut self, id: RequestId, reply: Reply, env: &mut Environment) {
        let process = self.process.as_mut().expect("the member is running");
        let waiting = process.waiting.remove(&id).expect("a lane replies to each request once");
        match waiting.reply_to {
            ReplyTo::Call { attempt } => self.on_attempt_reply(attempt, reply, env),
            ReplyTo::Member { peer, ticket } => {
                let mut writer = env.meter.run(FrameWriter::default);
                let reply = reply.for_level(|| self.map.as_ref().map_or(0, |map| map.level));
                env.meter.run(|| writer.push(&Item::Forwarded { ticket, reply }));
                self.send(peer, writer, FrameKind::Forwarded, env);
            }
            ReplyTo::Probe { group } => {
                let (member, life) = (self.index, (self.life, process.seen[group.0 as usize].replica));
                match reply {
                    Reply::Scan(page) => {
                        env.probed.push(Probed { member, life, group, contents: Contents::Keys(page) })
                    }
                    Reply::Locks { locks, .. } => {
                        env.probed.push(Probed { member, life, group, contents: Contents::Locks(locks) })
                    }
                    Reply::Refused(Refusal::NoReplica | Refusal::Busy) => {}
                    Reply::Refused(Refusal::TimedOut) if waiting.deadline <= self.clock.at(env.events.now()) => {}
                    Reply::Refused(Refusal::NotLeader { .. }) if self.phase != Phase::Normal => {}
                    Reply::Refused(Refusal::NotLeader { .. }) if process.lanes[0].lane.rank() == Rank::Hung => {}
                    other => unreachable!("unexpected reply to a stale scan: {other:?}"),
                }
            }
        }
    }
}

impl Process {
    fn new(member: MemberId, lanes: Vec<LaneThreads>, map: Option<Arc<Map>>, life: u64, groups: usize) -> Self {
        Self {
            lanes,
            map,
            writing: None,
            queued: None,
            bootstraps: Vec::new(),
            eviction: None,
            readiness: membership::Serving::default(),
            life,
            requests: 0,
            waiting: BTreeMap::new(),
            calls: Calls::new(member, groups),
            levels: MemberLevels::new(),
            seen: vec![Seen::default(); groups],
            ticks: 0,
            runner: TxnRunner::default(),
            serving: Serving::default(),
            streams: Streams::default(),
        }
    }

    fn lane_of(&mut self, group: GroupId) -> &mut LaneThreads {
        let lanes = self.lanes.len();
        &mut self.lanes[group.0 as usize % lanes]
    }

    pub(super) fn submit_to_lane(
        &mut self,
        now: Instant,
        group: GroupId,
        client: Client,
        timeout: Duration,
        operation: Operation,
        reply_to: ReplyTo,
    ) {
        self.requests += 1;
        let id = RequestId(self.requests);
        let deadline = now + timeout;
        let is_cancellable = operation.ends_with_client();
        self.waiting.insert(id, Waiting { reply_to, group, received: now, deadline, is_cancellable });
        self.lane_of(group).push(Input::Request(Request { id, group, client, deadline, operation }));
    }

    /// Cancels a request, unless the lane has already replied.
    pub(super) fn cancel(&mut self, reply_to: ReplyTo, env: &mut Environment) {
        let is_match = |waiting: &Waiting| waiting.reply_to == reply_to && waiting.is_cancellable;
        let found = self.waiting.iter().find(|(_, waiting)| is_match(waiting));
        if let Some((request, group)) = found.map(|(request, waiting)| (*request, waiting.group)) {
            env.counters.add(Fault::WaitCancelled, 1);
            self.lane_of(group).push(Input::Cancel { group, request });
        }
    }
}

fn show(message: &PeerMessage) -> String {
    let group = message.group;
    match &message.body {
        Body::Raft { message, stamp } => format!(
            "{group} {:?} term {} index {} log term {} entries {} commit {} reject {} stamp {stamp}",
            message.get_msg_type(),
            message.term,
            message.index,
            message.log_term,
            message.entries.len(),
            message.commit,
            message.reject,
        ),
        Body::Chunk(chunk) => {
            format!("{group} chunk {} of {:?}, {} records", chunk.number, chunk.stream, chunk.records.len())
        }
        Body::ChunkAck { stream, next } => format!("{group} chunk {next} of {stream:?} is wanted"),
        Body::Lineage(_) => format!("{group} lineage"),
        Body::Diverged { index, .. } => format!("{group} has diverged at {index}"),
        Body::Applied(position) => format!("{group} has applied {position:?}"),
        Body::Check { index, report } => format!("{group} check at {index}: {report:?}"),
        Body::Report(report) => {
            let groups: Vec<GroupId> = report.groups.iter().map(|group| group.group).collect();
            format!("report at map {} of {groups:?}", report.epoch)
        }
    }
}

fn group_id(number: usize) -> GroupId {
    GroupId(u32::try_from(number).expect("few groups"))
}
