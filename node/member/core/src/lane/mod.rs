//! A lane drives a subset of a member's replicas together.
//!
//! ```text
//!           ┌──────────────────────── Lane ────────────────────────┐
//!  Input ──▶│ step ─▶ Replica (Raft) ─▶ committed entries ─▶ machine │──▶ take_output ─▶ Output
//!           └──────────────────────────────────────────────────────┘
//!  many inputs                                                         one round: see `output`
//! ```
//!
//! A round is any number of calls to [`Lane::step`], followed by one [`Lane::take_output`]. Between rounds,
//! [`Lane::send_snapshots`] reads the next chunks of outgoing snapshots. The lane never blocks, sends or writes. The
//! runtime does that, in the order that the types in `output` enforce. Lanes share no state.
//!
//! # Invariants
//!
//! - A member never follows a map that is not on its disk, or that is older than its current map.
//! - A replica that replaces a removed one keeps the old vote, and does not vote before it has received a snapshot.
//! - A read is never checked against a time before its arrival.

mod catch_up;
mod checks;
mod cold_requests;
mod memory;
mod output;
mod recovery;
mod reports;
mod requests;
mod scan_many;
mod schedule;
mod waiting_chunks;
mod watches;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use annulus_types::id::{GroupId, MemberId, RequestId};

use crate::fetch::Background;
use crate::group::Configuration;
use crate::health::{Rank, Ranking};
use crate::lane::cold_requests::ColdRequests;
use crate::lane::schedule::Schedule;
use crate::lane::waiting_chunks::WaitingChunks;
use crate::lane::watches::Watches;
use crate::map;
use crate::map::Map;
use crate::map::level::MemberLevels;
use crate::map::report::REPORT_EVERY;
use crate::message::{Body, PeerMessage};
use crate::replica::{Context, Error, GroupRecord, Life, Purpose, Recovering, Replica, Round, Settings, Stopwatch};
use crate::state::{State, TableId};
use crate::time::Instant;

pub use output::{Durable, Output, Writes};

pub use crate::group::LogPosition;
pub use crate::map::change::Changed;
pub use crate::replica::{
    DiskState, GroupWrite, HIGHEST_RATE, Inspected, Inspection, Installed, LeaderChange, LogBudget, Pace, Staged,
    UNPACED,
};
pub use crate::request::{
    Client, MAX_SCANNED_PARTITIONS, MAX_TXNS_LISTED, Operation, Refusal, Reply, Request, UnknownCause,
};

/// Maximum number of missed ticks that are processed after a pause.
const MAX_TICKS_AT_ONCE: u32 = 20;
/// Initial log position of a new group. Index 0 is reserved for blank replicas, so that they need a snapshot even if
/// the leader's log is complete.
const FIRST_POSITION: LogPosition = LogPosition { index: 1, term: 1 };

/// An input to [`Lane::step`].
#[derive(Debug)]
pub enum Input {
    /// A client's request.
    Request(Request),
    /// A message from a replica on another member.
    Peer { from: MemberId, message: PeerMessage },
    /// Advances timers. Required at least once per [`Settings::tick`]. Extra ticks are harmless.
    Tick,
    /// The writes of an earlier output are durable.
    Persisted(Durable),
    /// A link to this member is down.
    Unreachable(MemberId),
    /// The client of a pending request has disconnected. A request that waits for a lock leaves the queue.
    Cancel { group: GroupId, request: RequestId },
}

/// Level of backpressure from the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Pressure {
    #[default]
    None,
    /// Incoming snapshot chunks are queued until the pressure falls.
    HoldSnapshots,
    /// Client writes are rejected too, except deletes.
    RefuseWrites,
    /// All changes of keys are rejected. Entries from leaders are dropped, and the leaders resend them.
    RefuseEntries,
}

/// The inputs that a lane accepts: see `recovery`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Serving,
    /// All except requests.
    Quiescing,
    /// None that could change a log.
    Paused,
}

/// A subset of a member's replicas that share one WAL and one state.
pub struct Lane<S> {
    mode: Mode,
    settings: Settings,
    state: S,
    /// Indexed by group number. `None` for groups that this lane does not hold.
    replicas: Vec<Option<Replica>>,
    /// Groups that `take_output` must process. `is_dirty` is the same set, indexed by group number.
    dirty: Vec<GroupId>,
    is_dirty: Vec<bool>,
    last_tick: Instant,
    ticks: u64,
    round: Round,
    number: u64,
    /// Rounds whose writes are not durable yet.
    in_flight: VecDeque<InFlight>,
    pressure: Pressure,
    /// See [`Self::limit_overlay`].
    overlay_limit: usize,
    /// Whether the last round has left committed entries or confirmed reads for a later one.
    has_work_left: bool,
    cold: ColdRequests,
    /// The pages of the next stored entries for a follower.
    stored_pages: Background,
    /// Snapshot chunks that wait for the pressure to fall.
    waiting_chunks: WaitingChunks,
    disk: (DiskState, u64),
    /// The size of this member's files plus the free space.
    disk_bytes: Option<u64>,
    /// The newest map that this lane was given.
    map: Option<Arc<Map>>,
    /// Terms and votes of removed replicas.
    tombstones: BTreeMap<GroupId, GroupRecord>,
    /// Whether this member declines leadership.
    evicted: bool,
    ranking: Arc<Ranking>,
    /// Whether partitions reject clients until they have finished a restore.
    awaits_restore: bool,
    /// Members that were found to have an older map.
    outdated: Vec<MemberId>,
    /// The most urgent purpose for which a snapshot chunk may be ready, and waits only for the rate limit.
    next_chunk: Option<Purpose>,
    watches: Watches,
    schedule: Schedule,
}

/// A round whose writes are not durable yet, with the messages that depend on them.
struct InFlight {
    number: u64,
    gated: Vec<(MemberId, PeerMessage)>,
    last_entries: Vec<(GroupId, Option<LogPosition>)>,
}

impl<S: State> Lane<S> {
    /// Restores a lane from the state of the last checkpoint and the rounds of the WAL, in order.
    pub fn recover(
        settings: Settings,
        mut state: S,
        replay: impl IntoIterator<Item = Vec<GroupWrite>>,
        now: Instant,
    ) -> Result<Self, Error> {
        let mut recovering = Vec::new();
        for (group, record) in group_records(&state)? {
            *slot(&mut recovering, group) = Some(Recovering::new(group, Some(record)));
        }
        for write in replay.into_iter().flatten() {
            if write.group.0 > map::MAX_PARTITIONS {
                let source = crate::codec::Error::OutOfRange { what: "group number" };
                return Err(Error::Damaged { group: write.group, source });
            }
            let replica = slot(&mut recovering, write.group);
            replica.get_or_insert_with(|| Recovering::new(write.group, None)).replay(write, &mut state)?;
        }
        let mut lane = Self {
            mode: Mode::Serving,
            settings,
            state,
            replicas: Vec::new(),
            dirty: Vec::new(),
            is_dirty: Vec::new(),
            last_tick: now,
            ticks: 0,
            round: Round::default(),
            number: 0,
            in_flight: VecDeque::new(),
            pressure: Pressure::None,
            overlay_limit: usize::MAX,
            has_work_left: false,
            cold: ColdRequests::default(),
            stored_pages: Background::default(),
            waiting_chunks: WaitingChunks::default(),
            disk: (DiskState::default(), u64::MAX),
            disk_bytes: None,
            map: None,
            tombstones: BTreeMap::new(),
            evicted: false,
            ranking: Arc::default(),
            awaits_restore: false,
            outdated: Vec::new(),
            next_chunk: None,
            watches: Watches::default(),
            schedule: Schedule::default(),
        };
        for recovered in recovering.into_iter().flatten() {
            delete_stored_log(&mut lane.state, recovered.group());
            match recovered.tombstone_record() {
                Some(tombstone_record) => drop(lane.tombstones.insert(recovered.group(), tombstone_record)),
                None => lane.add(recovered, Life::Recovered, now)?,
            }
        }
        lane.round.map_changed = lane.replica(GroupId::MAP).is_some_and(|replica| replica.map().is_some());
        Ok(lane)
    }

    fn add(&mut self, recovered: Recovering, life: Life, now: Instant) -> Result<(), Error> {
        let mut replica = Replica::new(self.settings.clone(), recovered, life, &self.state, now)?;
        replica.evict(self.evicted);
        replica.set_ranking(&self.ranking);
        replica.await_restore(self.awaits_restore);
        replica.set_disk(self.disk.0, self.disk.1);
        let group = replica.group();
        *slot(&mut self.replicas, group) = Some(replica);
        self.mark(group);
        Ok(())
    }

    /// Adds a replica that exists on the disk only after this write.
    fn add_written(&mut self, recovered: Recovering, write: GroupWrite, life: Life, now: Instant) -> Result<(), Error> {
        let (group, round) = (write.group, self.number + 1);
        self.round.add_write(write);
        self.add(recovered, life, now)?;
        self.replica_mut(group).expect("just added").begins_in(round);
        Ok(())
    }

    /// Creates the replicas that the first map of a store assigns to this member. `mine` selects the groups of this
    /// lane. Existing and removed replicas are skipped, so the call is idempotent. Call [`Self::take_output`]
    /// afterwards.
    pub fn bootstrap(&mut self, map: &Arc<Map>, mine: impl Fn(GroupId) -> bool, now: Instant) -> Result<(), Error> {
        assert_eq!(map.epoch, 1, "only the first map of a store creates replicas that can vote immediately");
        for group in map.groups_of(self.settings.member).into_iter().filter(|group| mine(*group)) {
            if self.replica(group).is_some() || self.tombstones.contains_key(&group) {
                continue;
            }
            let (voters, leader) = map.group(group).expect("the map contains its own groups");
            let write = first_write(group, voters, map);
            let mut recovering = Recovering::new(group, None);
            recovering.replay(write.clone(), &mut self.state)?;
            self.add_written(recovering, write, Life::New, now)?;
            if leader == self.settings.member {
                self.replica_mut(group).expect("just added").be_eager(now);
            }
        }
        self.adopt(map, mine, now)
    }

    /// Switches to a newer map: removes unassigned replicas, creates newly assigned ones, and updates the target
    /// configuration of each. A replica is kept if its group has already acted on this epoch or a later one. A map that
    /// is not newer is ignored. Call [`Self::take_output`] afterwards.
    ///
    /// The caller must persist the map first. A member that restarts with an older map would delete the replicas it has
    /// received since.
    ///
    /// New replicas are blank. If one replaces a removed replica, it inherits the term and vote, and does not vote
    /// before it has received a snapshot.
    pub fn adopt(&mut self, map: &Arc<Map>, mine: impl Fn(GroupId) -> bool, now: Instant) -> Result<(), Error> {
        let is_newer = self.map.as_ref().is_none_or(|known| known.epoch < map.epoch);
        if !is_newer {
            return Ok(());
        }
        self.map = Some(Arc::clone(map));
        self.state.set_format_level(map.level);
        let me = self.settings.member;
        let is_obsolete =
            |replica: &&Replica| !map.holds(me, replica.group()) && replica.configuration().epoch < map.epoch;
        for group in self.replicas().filter(is_obsolete).map(Replica::group).collect::<Vec<_>>() {
            self.remove(group);
        }
        for group in map.groups_of(me).into_iter().filter(|group| mine(*group)) {
            if self.replica(group).is_some() {
                continue;
            }
            let tombstone_record = self.tombstones.remove(&group);
            self.add(Recovering::new(group, tombstone_record), Life::Recovered, now)?;
            let round = self.number + 1;
            self.replica_mut(group).expect("just added").begins_blank_in(round);
        }
        for replica in self.replicas.iter_mut().flatten() {
            replica.follow(map);
            mark(&mut self.dirty, &mut self.is_dirty, replica.group());
        }
        Ok(())
    }

    /// Removes a replica and replies to its pending requests.
    fn remove(&mut self, group: GroupId) {
        let Some(mut replica) = self.replicas[group.0 as usize].take() else { return };
        self.waiting_chunks.forget(group);
        replica.abandon(&mut self.round);
        // Otherwise the router would keep sending requests to this member.
        self.round.leaders.push(LeaderChange { group, leader: None, term: replica.term() });
        let (write, tombstone_record) = replica.remove(&mut self.state);
        self.round.add_write(write);
        self.tombstones.insert(group, tombstone_record);
    }

    /// The newest map that this lane was given.
    pub fn map(&self) -> Option<&Arc<Map>> {
        self.map.as_ref()
    }

    /// While `evicted` is set, transfers all leaderships and accepts no new ones. Call [`Self::take_output`]
    /// afterwards.
    pub fn evict(&mut self, now: Instant, evicted: bool) {
        self.evicted = evicted;
        for replica in self.replicas.iter_mut().flatten() {
            if evicted {
                replica.record_clock(now);
            }
            replica.evict(evicted);
            mark(&mut self.dirty, &mut self.is_dirty, replica.group());
        }
    }

    /// Sets the ranks by which the next tick moves leaderships.
    pub fn set_ranking(&mut self, ranking: &Arc<Ranking>) {
        if !Arc::ptr_eq(&self.ranking, ranking) {
            self.ranking = Arc::clone(ranking);
            self.replicas.iter_mut().flatten().for_each(|replica| replica.set_ranking(ranking));
        }
    }

    /// Returns the rank of this member.
    pub fn rank(&self) -> Rank {
        self.ranking.of(self.settings.member)
    }

    fn is_hung(&self, group: GroupId) -> bool {
        self.ranking.of_replica(self.settings.member, group) == Rank::Hung
    }

    /// Makes each partition reject clients until it has finished a restore.
    pub fn await_restore(&mut self, awaits: bool) {
        self.awaits_restore = awaits;
        self.replicas.iter_mut().flatten().for_each(|replica| replica.await_restore(awaits));
    }

    /// Sets the Unix time in milliseconds. It timestamps events and schedules checks. No guarantee depends on it.
    pub fn set_wall_clock(&mut self, wall_ms: u64) {
        self.replicas.iter_mut().flatten().for_each(|replica| replica.set_wall_clock(wall_ms));
    }

    /// Sets the format levels that connected members support. The map group's leader may raise the store's level.
    pub fn set_member_levels(&mut self, levels: &MemberLevels) {
        if let Some(replica) = self.replica_mut(GroupId::MAP)
            && replica.set_member_levels(levels)
        {
            self.mark(GroupId::MAP);
        }
    }

    /// Processes one input. `now` must be read after the input arrived, because reads check the lease against it. After
    /// an error the round is incomplete, and the lane must not be used again.
    pub fn step(&mut self, now: Instant, input: Input) -> Result<(), Error> {
        match input {
            Input::Peer { .. } | Input::Tick if self.mode == Mode::Paused => Ok(()),
            // The responses would collect in memory, and leaders would count on a replica that stores nothing.
            Input::Peer { message, .. } if self.is_hung(message.group) => Ok(()),
            Input::Request(request) => self.request(now, request),
            Input::Peer { from, message } => self.peer(now, from, message),
            Input::Tick => self.tick(now),
            Input::Persisted(durable) => {
                self.persisted(&durable);
                Ok(())
            }
            Input::Cancel { group, request } => {
                let Some(replica) = self.replicas.get_mut(group.0 as usize).and_then(Option::as_mut) else {
                    return Ok(());
                };
                replica.cancel(request, &mut self.round);
                self.mark(group);
                Ok(())
            }
            Input::Unreachable(member) => {
                self.replicas.iter_mut().flatten().for_each(|replica| replica.unreachable(member));
                Ok(())
            }
        }
    }

    fn peer(&mut self, now: Instant, from: MemberId, message: PeerMessage) -> Result<(), Error> {
        let group = message.group;
        let entries = match &message.body {
            Body::Raft { message, .. } => !message.entries.is_empty(),
            Body::Chunk(_) | Body::Diverged { .. } | Body::Lineage(_) => false,
            Body::ChunkAck { .. } | Body::Report(_) | Body::Applied(_) | Body::Check { .. } => false,
        };
        let is_unknown_member = self.map.as_ref().is_some_and(|map| map.member(from).is_none());
        if is_unknown_member {
            return Ok(());
        }
        if let (Body::Report(report), Some(map)) = (&message.body, &self.map)
            && report.epoch < map.epoch
            && !self.outdated.contains(&from)
        {
            self.outdated.push(from);
        }
        if entries && self.pressure >= Pressure::RefuseEntries {
            return Ok(());
        }
        // If this lane has no such replica, the sender has a newer map and will send it.
        let Some(replica) = self.replicas.get_mut(group.0 as usize).and_then(Option::as_mut) else { return Ok(()) };
        if entries && replica.backlog_bytes() >= self.overlay_limit {
            // The leader sends them again.
            return Ok(());
        }
        let body = match message.body {
            Body::Chunk(chunk) if self.pressure >= Pressure::HoldSnapshots => {
                self.waiting_chunks.push(from, group, chunk);
                return Ok(());
            }
            body => body,
        };
        replica.step(&mut Context { now, state: &mut self.state, round: &mut self.round }, from, body)?;
        self.mark(group);
        Ok(())
    }

    fn tick(&mut self, now: Instant) -> Result<(), Error> {
        let tick = self.settings.tick();
        let mut ticks = 0;
        while self.last_tick + tick <= now && ticks < MAX_TICKS_AT_ONCE {
            self.last_tick = self.last_tick + tick;
            ticks += 1;
        }
        if ticks == MAX_TICKS_AT_ONCE {
            self.last_tick = now;
        }
        self.round.pace.tick(now);
        if ticks == 0 {
            return Ok(());
        }
        let first = self.ticks + 1;
        self.ticks += u64::from(ticks);
        let Self { replicas, round, dirty, is_dirty, state, .. } = self;
        for replica in replicas.iter_mut().flatten() {
            replica.tick(&mut Context { now, state, round }, first, ticks);
            if replica.has_ready() || replica.is_moving() {
                mark(dirty, is_dirty, replica.group());
            }
        }
        self.tick_checks(now);
        self.cold.expire(now, &mut self.round);
        if self.rank() == Rank::Hung {
            let (ranking, member) = (&self.ranking, self.settings.member);
            self.cold.reject(&mut self.round, Refusal::NotLeader { leader: None }, |request| {
                ranking.of_replica(member, request.group) == Rank::Hung
            });
        }
        let every = report_ticks(&self.settings);
        if self.ticks / every != (first - 1) / every {
            self.report(now, None)?;
        }
        Ok(())
    }

    fn persisted(&mut self, durable: &Durable) {
        while let Some(done) = self.in_flight.pop_front_if(|round| round.number <= durable.round) {
            for (group, last_entry) in done.last_entries {
                if let Some(replica) = self.replicas[group.0 as usize].as_mut()
                    && replica.persisted(done.number, last_entry)
                {
                    mark(&mut self.dirty, &mut self.is_dirty, group);
                }
            }
            if self.round.sends.is_empty() {
                self.round.sends = done.gated;
            } else {
                self.round.sends.extend(done.gated);
            }
        }
    }

    /// Ends the round and returns the effects of all inputs since the previous round.
    pub fn take_output(&mut self, now: Instant, stopwatch: Stopwatch) -> Result<Output, Error> {
        let number = self.number + 1;
        while self.pressure < Pressure::HoldSnapshots
            && let Some((from, message)) = self.waiting_chunks.pop()
        {
            self.peer(now, from, message)?;
        }
        self.drain_replicas(now, number, stopwatch)?;
        self.cold.end_round(now, &mut self.round);
        let Round {
            mut sends,
            gated,
            replies,
            holds,
            cold: _,
            writes,
            last_entries,
            leaders,
            moved: _,
            abandoned,
            mut recorded,
            map_changed,
            pace,
            chunk_pages,
            snapshots,
            has_stored_entries_due: _,
            is_disk_behind: _,
            overlay_limit: _,
            has_work_left,
        } = std::mem::take(&mut self.round);
        (self.round.pace, self.round.chunk_pages, self.has_work_left) = (pace, chunk_pages, has_work_left);
        self.watches.limit_histories(&mut recorded, &mut self.replicas);
        self.round.recorded = recorded;
        self.next_chunk = snapshots.then_some(Purpose::Repair).or(self.next_chunk);
        let map = self.replica(GroupId::MAP).filter(|_| map_changed).and_then(Replica::map).cloned();
        let writes = if writes.is_empty() {
            match self.in_flight.back_mut() {
                Some(round) => round.gated.extend(gated),
                None => sends.extend(gated),
            }
            None
        } else {
            self.number = number;
            self.in_flight.push_back(InFlight { number, gated, last_entries });
            Some(Writes { round: number, groups: writes })
        };
        let mut outdated = std::mem::take(&mut self.outdated);
        outdated.retain(|member| *member != self.settings.member);
        Ok(Output { sends, replies, holds, writes, leaders, map, outdated, abandoned })
    }

    fn drain_replicas(&mut self, now: Instant, number: u64, stopwatch: Stopwatch) -> Result<(), Error> {
        let mut has_sent_stored = false;
        self.continue_backlogs();
        self.round.reserve(self.dirty.len());
        self.round.is_disk_behind = self.pressure > Pressure::None;
        self.round.has_stored_entries_due |= self.stored_pages.is_done();
        loop {
            while let Some(group) = self.dirty.pop() {
                self.is_dirty[group.0 as usize] = false;
                if let Some(replica) = self.replicas.get_mut(group.0 as usize).and_then(Option::as_mut)
                    && self.mode != Mode::Paused
                {
                    let cx = &mut Context { now, state: &mut self.state, round: &mut self.round };
                    replica.drain(cx, number, stopwatch)?;
                    self.schedule.has_inspections |= replica.has_inspection();
                }
            }
            if self.round.has_stored_entries_due && !std::mem::replace(&mut has_sent_stored, true) {
                self.send_stored_entries(now);
                continue;
            }
            let moved = std::mem::take(&mut self.round.moved);
            if moved.is_empty() {
                return Ok(());
            }
            self.report(now, Some(&moved))?;
        }
    }

    /// Updates the state for a checkpoint and returns the base, the first record of the new WAL segment. Call this
    /// right after `take_output`, and freeze the state before the next step.
    ///
    /// The base must be durable before the frozen state is. The state may contain a snapshot whose round is not durable
    /// yet, and a state that is ahead of its WAL looks the same as a truncated WAL.
    pub fn begin_checkpoint(&mut self) -> Vec<GroupWrite> {
        assert!(self.dirty.is_empty() && self.round.writes.is_empty(), "a checkpoint begins between two rounds");
        let Self { replicas, state, settings, .. } = self;
        let needs: Vec<usize> = replicas.iter().flatten().map(Replica::log_bytes_needed).collect();
        let share = settings.log_budget.share(needs.clone());
        let replicas = replicas.iter_mut().flatten().zip(needs);
        replicas.map(|(replica, need)| replica.begin_checkpoint(share(need), state)).collect()
    }

    /// Sets the memory for the latest changes of all replicas, from which watches continue.
    pub fn limit_history(&mut self, bytes: usize) {
        self.watches.max_bytes = bytes;
    }

    /// Returns whether this lane has seen no recent client writes.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.round.pace.is_idle(now)
    }

    /// Sets the level of backpressure from the disk.
    pub fn set_pressure(&mut self, pressure: Pressure) {
        self.pressure = pressure;
    }

    /// Sets the disk state and the free space of this member. Leaders reject requests that need more space, and
    /// followers report the state to their leaders.
    pub fn set_disk(&mut self, state: DiskState, free_bytes: u64) {
        if std::mem::replace(&mut self.disk, (state, free_bytes)) != (state, free_bytes) {
            self.replicas.iter_mut().flatten().for_each(|replica| replica.set_disk(state, free_bytes));
        }
    }

    /// Marks the disk as full, or as having unlimited space.
    pub fn set_disk_full(&mut self, full: bool) {
        let (state, free_bytes) = if full { (DiskState::Full, 0) } else { (DiskState::Enough, u64::MAX) };
        self.set_disk(state, free_bytes);
    }

    /// Returns the state, so that the runtime can freeze it.
    pub fn state_mut(&mut self) -> &mut S {
        &mut self.state
    }

    /// Returns the applied state of all replicas.
    pub fn state(&self) -> &S {
        &self.state
    }

    /// Returns the number of rounds whose writes are not durable yet.
    pub fn rounds_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns this lane's replica of `group`.
    pub fn replica(&self, group: GroupId) -> Option<&Replica> {
        self.replicas.get(group.0 as usize)?.as_ref()
    }

    /// Returns all replicas, ordered by group.
    pub fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().flatten()
    }

    fn replica_mut(&mut self, group: GroupId) -> Option<&mut Replica> {
        self.replicas.get_mut(group.0 as usize)?.as_mut()
    }

    fn mark(&mut self, group: GroupId) {
        mark(&mut self.dirty, &mut self.is_dirty, group);
    }

    /// Panics if an invariant of the lane or of a replica is violated.
    pub fn check(&self) -> Result<(), Error> {
        self.check_records_of(|_| true)
    }

    /// Like [`Lane::check`], but reads only the records of the selected replicas, because reading is slow.
    pub fn check_records_of(&self, mut is_read: impl FnMut(&Replica) -> bool) -> Result<(), Error> {
        assert!(self.in_flight.iter().map(|round| round.number).is_sorted(), "rounds are in order");
        self.waiting_chunks.check();
        self.replicas().try_for_each(|replica| {
            replica.check_log();
            if is_read(replica) { replica.check_records(&self.state) } else { Ok(()) }
        })
    }
}

fn mark(dirty: &mut Vec<GroupId>, is_dirty: &mut Vec<bool>, group: GroupId) {
    let at = group.0 as usize;
    if is_dirty.len() <= at {
        is_dirty.resize(at + 1, false);
    }
    if !std::mem::replace(&mut is_dirty[at], true) {
        dirty.push(group);
    }
}

/// Returns the number of ticks between full reports to the map group (about one second).
fn report_ticks(settings: &Settings) -> u64 {
    let ticks = REPORT_EVERY.as_millis() / settings.tick().as_millis().max(1);
    u64::try_from(ticks).map_or(1, |ticks| ticks.max(1))
}

fn slot<T>(slots: &mut Vec<Option<T>>, group: GroupId) -> &mut Option<T> {
    let at = group.0 as usize;
    if slots.len() <= at {
        slots.resize_with(at + 1, || None);
    }
    &mut slots[at]
}

/// A leader's stored entries are useless after a restart.
fn delete_stored_log(state: &mut dyn State, group: GroupId) {
    let (table, mut is_empty) = (TableId::log_of(group), true);
    let read = state.range(table, &[], None, &mut |_, _| {
        is_empty = false;
        std::ops::ControlFlow::Break(())
    });
    if read.is_err() || !is_empty {
        state.clear(table);
    }
}

fn group_records(state: &dyn State) -> Result<Vec<(GroupId, GroupRecord)>, Error> {
    let mut records = Vec::new();
    state.range(TableId::GROUPS, &[], None, &mut |key, value| {
        records.push((key.to_vec(), bytes::Bytes::copy_from_slice(value)));
        std::ops::ControlFlow::Continue(())
    })?;
    let read = |(key, value): (Vec<u8>, bytes::Bytes)| {
        let group = GroupRecord::group_of(&key).filter(|group| group.0 <= map::MAX_PARTITIONS);
        let damaged = |source| Error::Damaged { group: group.unwrap_or(TableId::GROUPS.group), source };
        let group = group.ok_or(damaged(crate::codec::Error::OutOfRange { what: "group number" }))?;
        Ok((group, GroupRecord::decode(value).map_err(damaged)?))
    };
    records.into_iter().map(read).collect()
}

/// Returns the initial snapshot of a new group. It is empty for a partition, and contains the map for the map group.
fn first_write(group: GroupId, voters: &[MemberId], map: &Map) -> GroupWrite {
    let records = match group.partition() {
        None => map::machine::Machine::first_records(map),
        Some(_) => Vec::new(),
    };
    let mut write = GroupWrite::new(group);
    write.staged = vec![Staged { generation: 1, first: true, records }];
    let configuration = configuration_of(voters, map);
    write.installed = Some(Installed { generation: 1, position: FIRST_POSITION, configuration });
    write
}

fn configuration_of(voters: &[MemberId], map: &Map) -> Configuration {
    let voters = voters.iter().map(|voter| voter.get()).collect();
    Configuration { state: raft::eraftpb::ConfState { voters, ..Default::default() }, epoch: map.epoch }
}
