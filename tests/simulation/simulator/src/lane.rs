//! Models the lane thread, WAL thread and checkpoint thread of a lane as steps of a single thread.
//!
//! ```text
//!  inbox ──▶ round ──Append, Rotate──▶ wal_queue ─▶ WAL thread ──Frozen──▶ checkpoint thread
//!  events ─▶   │ freeze                   ▲            │   │                    │
//!     ▲        ▼                          └────────────┼───┼────Checkpointed────┘
//!     │     frames, replies                            │   │
//!     └─────────────Persisted, Checkpointed, DiskFull──┘◀──┘
//! ```
//!
//! These steps take no time. The member calls `*_done` after a simulated delay, so a crash before that loses the work.
//! [`annulus_core::flow`] makes the decisions, as in the server.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use annulus_core::flow::{Admission, FlowControl, Incoming, payload};
use annulus_core::id::{GroupId, RequestId};
use annulus_core::lane::{DiskState, GroupWrite, Input, Inspection, Lane, Output, Refusal, Reply, Request, Writes};
use annulus_core::map::Map;
use annulus_core::partition;
use annulus_core::recovery::JUMP;
use annulus_core::replica::{self, Replica};
use annulus_core::state::{State, TableId};
use annulus_core::time::Instant;
use annulus_storage::{
    self as storage, Checkpointed, Checkpointer, Frozen, IdentityFile, LaneSpace, LaneState, Segment, Volume, Wal,
};
use bytes::Bytes;

use crate::faults::{Counters, Fault};
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::slow::flood::Flood;

/// Size of the records that an inspection reads per tick.
const INSPECTED_BYTES_PER_TICK: usize = 32 << 10;
/// Upper bound on the size of an entry without a payload.
const SHORT_ENTRY_BYTES: usize = 16;

/// Maximum number of reads in flight.
const READ_THREADS: usize = 8;

/// A fatal error of a lane.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Core(#[from] replica::Error),
    #[error(transparent)]
    Storage(#[from] storage::Error),
}

/// A lane with its storage, and the queues between its threads.
pub struct LaneThreads {
    pub number: u32,
    /// Number of lanes of the member.
    lanes: u32,
    pub lane: Lane<LaneState>,
    wal: Wal,
    checkpointer: Checkpointer,
    identity: Arc<IdentityFile>,
    volume: Volume,
    flow: FlowControl<LaneSpace, RequestId>,
    inbox: Vec<InboxMessage>,
    is_tick_due: bool,
    /// Replies to requests that were no input of a round: rejections and gets.
    direct_replies: Vec<(RequestId, Reply)>,
    events: Vec<LaneEvent>,
    wal_queue: VecDeque<WalCommand>,
    wal_work: Option<WalWork>,
    checkpoint: Option<(Frozen, Segment)>,
    inspections: Vec<Inspection>,
    running_reads: usize,
    /// Whether a map has added or removed a replica in this round. A second map can undo that.
    has_changed_replicas: bool,
    /// Whether a read has ended since the last round.
    has_read: bool,
    flood: Flood,
    /// CPU time of the last round.
    busy_us: u64,
    reported_full: bool,
    rounds: u64,
    layering: u64,
    round_scheduled: bool,
    ticked: Instant,
    /// Last time at which a round drained the inbox.
    drained_at: Instant,
    drained_before_tick: Instant,
    counters: Counters,
    /// If set, the index up to which the applied entries of each partition were collected.
    collected: Option<BTreeMap<GroupId, u64>>,
    applied_entries: Vec<(GroupId, u64, Bytes)>,
}

enum InboxMessage {
    Input(Input),
    Map(Arc<Map>),
    Evict(bool),
}

enum LaneEvent {
    Persisted(Vec<Writes>),
    Checkpointed(Checkpointed),
    DiskFull(bool),
}

enum WalCommand {
    Append(Writes),
    Rotate(Vec<GroupWrite>, Frozen),
    Checkpointed(Checkpointed),
}

enum WalWork {
    /// Rounds to append, and rounds that were appended and not synced yet.
    Append(VecDeque<Writes>, Vec<Writes>),
    Rotate(Vec<GroupWrite>, Frozen),
    Checkpointed(Checkpointed),
}

/// The result of one step of the WAL thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalDone {
    /// Rounds are durable.
    Persisted,
    /// A new segment was started, so the checkpoint can be written.
    Rotated,
    /// The WAL behind a checkpoint is dropped.
    Checkpointed,
    /// The disk is full, and the remaining work must be retried.
    Full,
}

impl LaneThreads {
    /// The threads of a lane that has just been opened.
    pub fn new(
        number: u32,
        mut lane: Lane<LaneState>,
        wal: Wal,
        checkpointer: Checkpointer,
        identity: Arc<IdentityFile>,
        scenario: &Scenario,
        now: Instant,
    ) -> Self {
        let space = checkpointer.space();
        lane.state().read_pool().limit(scenario.budgets().fetched_pages);
        Self {
            number,
            lanes: scenario.lanes,
            volume: space.volume().clone(),
            flow: FlowControl::new(&mut lane, space, scenario.budgets(), scenario.limits, now),
            lane,
            wal,
            checkpointer,
            identity,
            inbox: Vec::new(),
            is_tick_due: false,
            direct_replies: Vec::new(),
            events: Vec::new(),
            wal_queue: VecDeque::new(),
            wal_work: None,
            checkpoint: None,
            inspections: Vec::new(),
            running_reads: 0,
            has_changed_replicas: false,
            has_read: false,
            flood: Flood::default(),
            busy_us: 0,
            reported_full: false,
            rounds: 0,
            layering: 0,
            round_scheduled: false,
            ticked: now,
            drained_at: now,
            drained_before_tick: now,
            counters: Counters::default(),
            collected: None,
            applied_entries: Vec::new(),
        }
    }

    /// Queues an input for the next round, if there is memory for it.
    pub fn push(&mut self, input: Input) {
        match &input {
            Input::Tick => self.is_tick_due = true,
            Input::Request(request) if !self.flow.queued().add_request(&request.operation) => {
                self.counters.add(Fault::WriteQueueFull, 1);
                self.direct_replies.push((request.id, Reply::Refused(Refusal::Busy)));
            }
            Input::Peer { message, .. } if !self.flow.queued().add_message(message) => {
                self.counters.add(Fault::AppendQueueFull, 1)
            }
            _ => self.inbox.push(InboxMessage::Input(input)),
        }
    }

    /// Makes a tick due. With `is_flooded`, also queues the requests of a flood, for a partition that the lane leads if there is one.
    pub fn push_tick(&mut self, now: Instant, is_flooded: bool) {
        self.push(Input::Tick);
        let partitions = self.lane.replicas().filter(|replica| is_flooded && replica.group() != GroupId::MAP);
        if let Some(group) = partitions.max_by_key(|replica| replica.leads()).map(Replica::group) {
            self.flood.requests(now, group).into_iter().for_each(|request| self.push(Input::Request(request)));
        }
    }

    /// Returns and resets the CPU time of the last round, for which the next one waits.
    pub fn take_busy_us(&mut self) -> u64 {
        std::mem::take(&mut self.busy_us)
    }

    /// Returns the number of reads that start now.
    pub fn begin_reads(&mut self) -> usize {
        let started = self.lane.state().read_pool().waiting().min(READ_THREADS).saturating_sub(self.running_reads);
        self.running_reads += started;
        started
    }

    /// Completes one of the reads in flight.
    pub fn read_done(&mut self, rng: &mut Rng) {
        let pool = self.lane.state().read_pool();
        pool.run_job(rng.index(pool.waiting().clamp(1, self.running_reads)));
        self.running_reads -= 1;
        self.has_read = true;
        self.counters.add(Fault::PageFetched, 1);
    }

    /// Puts a newer map into the inbox.
    pub fn push_map(&mut self, map: Arc<Map>) {
        self.inbox.push(InboxMessage::Map(map));
    }

    /// Starts or ends a leader eviction.
    pub fn push_evict(&mut self, evicted: bool) {
        self.inbox.push(InboxMessage::Evict(evicted));
    }

    /// Returns true if the caller must schedule a round: there is work, and no round is scheduled yet.
    pub fn schedule_round(&mut self) -> bool {
        let has_work = self.flow.takes_inputs() && !self.inbox.is_empty()
            || !self.events.is_empty()
            || !self.direct_replies.is_empty()
            || self.wakes_own_thread()
            || self.flow.needs_round(&self.lane);
        has_work && !std::mem::replace(&mut self.round_scheduled, true)
    }

    /// Returns the number of rounds so far.
    pub fn rounds(&self) -> u64 {
        self.rounds
    }

    /// Number of changes to the state's layers. After each one, all records must be checked again.
    pub fn layering(&self) -> u64 {
        self.layering
    }

    /// Returns the time at which the last tick was processed.
    pub fn ticked(&self) -> Instant {
        self.ticked
    }

    /// Returns the time at which the inbox was last drained before the round of the last tick.
    pub fn drained_before_tick(&self) -> Instant {
        self.drained_before_tick
    }

    /// Returns and resets the counts of rare situations.
    pub fn take_counters(&mut self) -> Counters {
        std::mem::take(&mut self.counters)
    }

    /// Starts to collect the entries that partitions apply.
    pub fn collect_applied_entries(&mut self) {
        self.collected = Some(BTreeMap::new());
    }

    /// Removes the collected entries, each with its group and index.
    pub fn take_applied_entries(&mut self) -> Vec<(GroupId, u64, Bytes)> {
        std::mem::take(&mut self.applied_entries)
    }

    /// Collects the newly applied entries, before a checkpoint removes them from the logs.
    fn collect(&mut self) {
        let Some(collected) = &mut self.collected else { return };
        for replica in self.lane.replicas().filter(|replica| replica.group() != GroupId::MAP) {
            let (group, applied) = (replica.group(), replica.applied().index);
            // A recovery skips most indexes.
            let indexes = collected.insert(group, applied).unwrap_or_default().max(applied / JUMP * JUMP) + 1..=applied;
            self.applied_entries.extend(indexes.filter_map(|index| Some((group, index, replica.log_entry(index)?))));
        }
    }

    /// Whether the next round runs on the lane's own thread. Only that thread begins checkpoints.
    fn wakes_own_thread(&self) -> bool {
        self.is_tick_due || self.has_read || self.flow.is_checkpoint_due()
    }

    /// Runs one round. Panics if requests or entries of partitions make rounds wait for the disk.
    pub fn round(&mut self, now: Instant) -> Result<Output, Error> {
        let blocking_reads = |lane: &Lane<LaneState>| lane.state().read_pool().blocking_reads();
        let (before, reads) = (self.lane.state().is_cold().then(|| self.tables()), blocking_reads(&self.lane));
        let output = self.run_round(now)?;
        let has_waited = !std::mem::take(&mut self.has_changed_replicas)
            && blocking_reads(&self.lane) > reads
            && before == Some(self.tables());
        assert!(!has_waited, "a round has waited for the disk");
        Ok(output)
    }

    /// Returns the table of each replica, and the progress of the map. A round that changes them may wait for the disk.
    fn tables(&self) -> (Vec<TableId>, Option<u64>) {
        let of_map = self.lane.replica(GroupId::MAP).map(|replica| replica.applied().index);
        (self.lane.replicas().map(Replica::table).collect(), of_map)
    }

    fn run_round(&mut self, now: Instant) -> Result<Output, Error> {
        self.round_scheduled = false;
        self.rounds += 1;
        // In the server, a get waits for a round if a tick is due, or if another thread has locked the lane.
        if !self.is_tick_due && self.rounds.is_multiple_of(2) {
            self.serve_gets(now);
        }
        let takes = self.flow.takes_inputs() || self.is_tick_due && self.flow.takes_inputs_with_tick();
        let is_own_thread = self.wakes_own_thread();
        self.has_read = false;
        let inputs = if takes { std::mem::take(&mut self.inbox) } else { Vec::new() };
        let drained_at = self.drained_at;
        self.drained_at = if takes { now } else { drained_at };
        for event in std::mem::take(&mut self.events) {
            self.event(now, event)?;
        }
        self.flow.begin_inputs(now, &mut self.lane);
        while let Some(admission) = self.flow.release(&self.lane) {
            self.execute(now, admission)?;
        }
        for rejection in self.flow.take_expired(now) {
            self.counters.add(Fault::WriteDelayedTooLong, 1);
            self.execute(now, rejection)?;
        }
        for message in inputs {
            self.input(now, message)?;
        }
        if takes {
            self.serve_requests(now)?;
        }
        if std::mem::take(&mut self.is_tick_due) {
            (self.ticked, self.drained_before_tick) = (now, drained_at);
            self.volume.tend();
            self.lane.set_wall_clock(now.0 / 1000);
            self.inspect(now)?;
            self.lane.step(now, Input::Tick)?;
            self.lane.state().read_pool().pace_checkpoint(self.flow.measure_checkpoint_urgency(now, &self.lane));
        }
        let output = self.end_round(now)?;
        if is_own_thread && let Some(base) = self.flow.begin_checkpoint(now, &mut self.lane) {
            let frozen = self.lane.state_mut().freeze().expect("no other overlay is frozen");
            self.layering += 1;
            // In the WAL's order the base comes before everything that is applied from now on.
            self.wal_queue.push_back(WalCommand::Rotate(base, frozen));
        }
        Ok(output)
    }

    /// Serves the gets that need no round. They overtake all inputs and disk events that have arrived since the last round.
    fn serve_gets(&mut self, now: Instant) {
        self.inbox.retain(|message| {
            let InboxMessage::Input(Input::Request(request)) = message else { return true };
            let Some(reply) = self.flow.get(now, &self.lane, request.group, &request.operation) else { return true };
            self.direct_replies.push((request.id, reply));
            false
        });
    }

    fn input(&mut self, now: Instant, message: InboxMessage) -> Result<(), Error> {
        match message {
            InboxMessage::Input(Input::Request(Request { id, group, client, deadline, operation })) => {
                if let Some(rejection) =
                    self.flow.enqueue(now, Incoming { group, client, operation, deadline, reply_to: id })
                {
                    self.execute(now, rejection)?;
                }
            }
            InboxMessage::Input(input @ Input::Cancel { request, .. }) => {
                self.flow.cancel(request);
                self.lane.cancel_fetch(request);
                self.lane.step(now, input)?;
            }
            InboxMessage::Input(Input::Peer { from, message }) => match self.flow.admit_message(from, message) {
                Some(admission) => self.execute(now, admission)?,
                None => self.counters.add(Fault::AppendDelayed, 1),
            },
            InboxMessage::Input(input) => self.lane.step(now, input)?,
            InboxMessage::Map(map) => {
                let (number, lanes, before) = (self.number, self.lanes, self.tables());
                let mine = |group: GroupId| group.0 % lanes == number;
                match self.lane.map() {
                    None if map.epoch == 1 => self.lane.bootstrap(&map, mine, now)?,
                    _ => self.lane.adopt(&map, mine, now)?,
                }
                self.has_changed_replicas |= before != self.tables();
            }
            InboxMessage::Evict(evicted) => self.lane.evict(now, evicted),
        }
        Ok(())
    }

    fn execute(&mut self, now: Instant, admission: Admission<RequestId>) -> Result<(), Error> {
        Ok(execute(now, &mut self.lane, admission, &mut self.direct_replies).map(drop)?)
    }

    fn serve_requests(&mut self, now: Instant) -> Result<(), Error> {
        let time = Cell::new(now);
        let delayed = self.flow.serve(now, &|| time.get(), &mut self.lane, |lane, admission| {
            execute(now, lane, admission, &mut self.direct_replies).map(|took| time.set(time.get() + took))
        })?;
        self.counters.add(Fault::WriteDelayed, delayed);
        self.busy_us = time.get().0 - now.0;
        Ok(())
    }

    /// Panics if an invariant of the flow control is violated.
    pub fn check_flow(&self) {
        let sizes = self.inbox.iter().filter_map(|message| match message {
            InboxMessage::Input(Input::Request(request)) => payload::of_write(&request.operation),
            InboxMessage::Input(Input::Peer { message, .. }) => payload::of_append(message),
            _ => None,
        });
        self.flow.check(&self.lane, sizes.sum());
    }

    /// Does the work of the inspection thread since the last tick.
    fn inspect(&mut self, now: Instant) -> Result<(), Error> {
        for mut inspection in std::mem::take(&mut self.inspections).into_iter().filter(Inspection::is_wanted) {
            match inspection.advance(INSPECTED_BYTES_PER_TICK) {
                (_, Some(inspected)) => self.lane.inspected(now, inspected)?,
                (_, None) => self.inspections.push(inspection),
            }
        }
        Ok(())
    }

    /// Marks the WAL as durable, as a clean stop does. Returns the end of its last segment, or `None` while it is busy.
    pub fn close(&mut self) -> Option<u64> {
        let is_closed = self.wal_work.is_none() && self.wal.prove_durable(&self.identity, self.number).is_ok();
        is_closed.then(|| self.wal.segment_bytes())
    }

    fn event(&mut self, now: Instant, event: LaneEvent) -> Result<(), Error> {
        match event {
            LaneEvent::Persisted(rounds) => {
                for writes in rounds {
                    self.flow.persisted(now, &mut self.lane, writes.into_durable())?;
                }
            }
            LaneEvent::Checkpointed(checkpointed) => {
                self.flow.checkpointed(checkpointed.follow_up());
                let before = self.lane.state().statistics().runs;
                self.lane.state_mut().checkpointed(checkpointed);
                let after = self.lane.state().statistics().runs;
                self.counters.add(Fault::RunAdded, u64::from(after > before));
                self.counters.add(Fault::RunsMerged, u64::from(after < before));
                self.counters
                    .add(Fault::RunsOnFullDisk, u64::from(before > 0 && self.volume.state() == DiskState::Full));
                self.layering += 1;
            }
            LaneEvent::DiskFull(full) => self.flow.set_wal_full(&mut self.lane, full),
        }
        Ok(())
    }

    /// Finishes a round and returns its output. Also used for the first round, which has no inputs.
    pub fn end_round(&mut self, now: Instant) -> Result<Output, Error> {
        let mut output = self.flow.take_output(now, &|| now, &mut self.lane)?;
        output.replies.append(&mut self.direct_replies);
        self.flood.take_replies(now, &mut output.replies);
        if self.lane.sends_snapshots_in(now).is_some() {
            output.sends.extend(self.lane.send_snapshots(now)?);
        }
        if let Some(writes) = output.writes.take() {
            self.counters.add(Fault::LeasesExtended, self.count_extensions(&writes));
            self.wal_queue.push_back(WalCommand::Append(writes));
        }
        self.inspections.extend(self.lane.take_inspections(now)?);
        self.collect();
        self.flow.end_round(now, &mut self.lane);
        Ok(output)
    }

    /// Counts the `ExtendLeases` entries written by leaders in this lane.
    fn count_extensions(&self, writes: &Writes) -> u64 {
        let leads = |group: GroupId| group != GroupId::MAP && self.lane.replica(group).is_some_and(Replica::leads);
        let entries = writes.groups().iter().filter(|write| leads(write.group)).flat_map(|write| &write.entries);
        let short = entries.filter(|entry| !entry.data.is_empty() && entry.data.len() <= SHORT_ENTRY_BYTES);
        let extends = |entry: partition::Entry| entry.command == partition::Command::ExtendLeases;
        short.filter(|entry| partition::Entry::decode(entry.data.clone()).is_ok_and(extends)).count() as u64
    }

    /// Starts the next queued work if the WAL thread is idle. Returns whether work was started.
    pub fn begin_wal_work(&mut self) -> bool {
        if self.wal_work.is_some() {
            return false;
        }
        let work = match self.wal_queue.pop_front() {
            None => return false,
            Some(WalCommand::Rotate(base, frozen)) => WalWork::Rotate(base, frozen),
            Some(WalCommand::Checkpointed(checkpointed)) => WalWork::Checkpointed(checkpointed),
            Some(WalCommand::Append(first)) => {
                let mut rounds = VecDeque::from([first]);
                let is_append = |command: &mut WalCommand| matches!(command, WalCommand::Append(_));
                while let Some(WalCommand::Append(writes)) = self.wal_queue.pop_front_if(is_append) {
                    rounds.push_back(writes);
                }
                WalWork::Append(rounds, Vec::new())
            }
        };
        self.wal_work = Some(work);
        true
    }

    /// Completes the WAL thread's current work.
    pub fn wal_done(&mut self) -> Result<WalDone, Error> {
        let work = self.wal_work.take().expect("the WAL thread has work");
        let (result, left) = self.do_wal_work(work);
        self.wal_work = left;
        match result {
            Ok(done) => {
                if std::mem::take(&mut self.reported_full) {
                    self.events.push(LaneEvent::DiskFull(false));
                }
                Ok(done)
            }
            Err(error) if error.is_disk_full() => {
                if !std::mem::replace(&mut self.reported_full, true) {
                    self.events.push(LaneEvent::DiskFull(true));
                }
                Ok(WalDone::Full)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Performs the work. On failure, also returns the unfinished part.
    fn do_wal_work(&mut self, work: WalWork) -> (storage::Result<WalDone>, Option<WalWork>) {
        match work {
            WalWork::Append(mut rounds, mut appended) => {
                while let Some(writes) = rounds.pop_front() {
                    if let Err(error) = self.wal.append(writes.groups()) {
                        rounds.push_front(writes);
                        return (Err(error), Some(WalWork::Append(rounds, appended)));
                    }
                    appended.push(writes);
                }
                if let Err(error) = self.wal.sync() {
                    return (Err(error), Some(WalWork::Append(rounds, appended)));
                }
                self.events.push(LaneEvent::Persisted(appended));
                (Ok(WalDone::Persisted), None)
            }
            WalWork::Rotate(base, frozen) => match self.wal.rotate(&base) {
                Ok(segment) => {
                    self.checkpoint = Some((frozen, segment));
                    (Ok(WalDone::Rotated), None)
                }
                Err(error) => (Err(error), Some(WalWork::Rotate(base, frozen))),
            },
            WalWork::Checkpointed(checkpointed) => {
                let marked = self.identity.set_mark(self.number, self.wal.mark(&checkpointed));
                match marked.and_then(|()| self.wal.drop_before(checkpointed.segment())) {
                    Ok(()) => {
                        self.events.push(LaneEvent::Checkpointed(checkpointed));
                        (Ok(WalDone::Checkpointed), None)
                    }
                    Err(error) => (Err(error), Some(WalWork::Checkpointed(checkpointed))),
                }
            }
        }
    }

    /// Whether a checkpoint has started and not ended.
    pub fn is_checkpointing(&self) -> bool {
        self.flow.is_checkpointing()
    }

    /// Completes the checkpoint of the frozen overlay.
    pub fn checkpoint_done(&mut self) -> Result<(), Error> {
        let (frozen, segment) = self.checkpoint.take().expect("the checkpoint thread was given an overlay");
        let checkpointed = self.checkpointer.write(frozen, segment)?;
        self.wal_queue.push_back(WalCommand::Checkpointed(checkpointed));
        Ok(())
    }

    /// Simulates a power loss during pending WAL and checkpoint work. `limit` is called before each of them, to
    /// schedule the power loss.
    pub fn crash_during_work(mut self, mut limit: impl FnMut()) {
        if let Some(work) = self.wal_work.take() {
            limit();
            // The process is dying, so the result is irrelevant.
            let _ = self.do_wal_work(work);
        }
        if let Some((frozen, segment)) = self.checkpoint.take() {
            limit();
            let _ = self.checkpointer.write(frozen, segment);
        }
    }
}

/// Executes a decision of the flow control, and returns its CPU time.
fn execute(
    now: Instant,
    lane: &mut Lane<LaneState>,
    admission: Admission<RequestId>,
    rejections: &mut Vec<(RequestId, Reply)>,
) -> Result<Duration, replica::Error> {
    match admission {
        Admission::Request(Incoming { group, client, operation, deadline, reply_to: id }) => {
            let request = Request { id, group, client, deadline, operation };
            let took = Flood::time_of(&request);
            return lane.step(now, Input::Request(request)).map(|()| took);
        }
        Admission::Message { from, message } => lane.step(now, Input::Peer { from, message })?,
        Admission::Rejected(id, refusal) => rejections.push((id, Reply::Refused(refusal))),
    }
    Ok(Duration::ZERO)
}
