//! The rounds of a lane: drain the inbox, step the core, and execute its output.
//!
//! ```text
//!  events (persisted, checkpointed, …) ─▶ step first
//!  inbox ─────────────────────────────────▶ step, step … ─▶ take_output ─▶ writes to the WAL thread, frames to peers,
//!  clock ─────────────────────────────────────▶ tick, if one is due        replies to I/O threads
//! ```
//!
//! A round runs on the thread that has locked the lane (`super::driver`). On the lane's own thread, it also sends the
//! snapshot chunks that are due.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_core::frame::{FrameWriter, Item};
use annulus_core::id::{GroupId, MemberId, RequestId};
use annulus_core::lane::{DiskState, Input, Inspection, Lane, Operation, Output, Pressure, Refusal, Reply, Request};
use annulus_core::map::Map;
use annulus_core::map::level::INSIGHT_LEVEL;
use annulus_core::message::PeerMessage;
use annulus_core::partition::check::CHECK_LEVEL;
use annulus_core::phases::Stopwatch;
use annulus_core::replica::Replica;
use annulus_core::state::State;
use annulus_core::time::Instant;
use annulus_storage::{FollowUp, Frozen, LaneSpace, LaneState, PacingBypass};
use crossbeam_channel::{Receiver, Sender};
use slab::Slab;
use tokio::sync::{mpsc, oneshot};

use super::clock::Clock;
use super::health::LaneHealth;
use super::inbox::Inbox;
use super::intake::Intake;
use super::links::Links;
use super::messages::{Found, LaneEvent, LaneFailure, LaneInput, ROUNDS_IN_FLIGHT, RecoveryStep, ReplyTo, WalCommand};
use super::replies::{ReplyBatch, ReplyQueue, thread_of};
use super::shared::{LaneGauges, Shared};

/// Minimum sleep of the lane's own thread between checks for due snapshot chunks.
const STREAM_PAUSE: Duration = Duration::from_millis(2);
/// A frame is sent when it reaches this size, and the round continues with a new one.
const FRAME_BYTES: usize = 1024 * 1024;

/// A lane and all state that its rounds use. The driver keeps it behind a mutex.
pub(super) struct Rounds {
    pub(super) number: u32,
    pub(super) lane: Lane<LaneState>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) intake: Intake,
    pub(super) events: Receiver<LaneEvent>,
    pub(super) wal: Sender<WalCommand>,
    pub(super) inspections: Sender<Inspection>,
    /// Destinations of the pending requests, indexed by request id.
    pub(super) waiting: Slab<ReplyTo>,
    pub(super) stopwatch: Stopwatch,
    /// A reply that has taken this time in the lane reports its phases. It is only a part of the threshold, because a
    /// request can have several steps.
    pub(super) timed_from: Duration,
    /// Pending lock waits, which their clients can cancel.
    pub(super) cancellable: HashMap<ReplyTo, RequestId>,
    /// The last round that has written something.
    pub(super) written: u64,
    /// Bootstraps and steps of a recovery that wait for a round to be durable.
    pub(super) sync_waiters: VecDeque<(u64, oneshot::Sender<()>)>,
    pub(super) next_tick: Instant,
    pub(super) tick: Duration,
    /// Time since which the active overlay is not empty.
    pub(super) overlay_since: Instant,
    pub(super) checkpointing: bool,
    /// As of the last round.
    pub(super) checkpoint_due: bool,
    /// The overlay became three quarters full during the last checkpoint, so the next checkpoint starts immediately.
    pub(super) behind: bool,
    /// Whether a checkpoint without changes would return space.
    pub(super) follow_up: FollowUp,
    pub(super) space: LaneSpace,
    /// As of the last round.
    pub(super) disk: DiskState,
    /// The WAL thread waits for space.
    pub(super) wal_waits: bool,
    /// A checkpoint waits for space.
    pub(super) checkpoint_waits: bool,
    pub(super) pacing_bypass: PacingBypass,
    pub(super) overlay_max_bytes: usize,
    pub(super) overlay_max_age: Duration,
    pub(super) shared: Arc<Shared>,
    pub(super) clock: Clock,
    pub(super) links: Links,
    pub(super) replies: Vec<ReplyQueue>,
    pub(super) maps: mpsc::Sender<Arc<Map>>,
    pub(super) abandoned: mpsc::Sender<Vec<Found>>,
    pub(super) map_lane: Option<Arc<Inbox>>,
    /// Outgoing frames of the current round.
    pub(super) frames: BTreeMap<MemberId, FrameWriter>,
    /// A checkpointed overlay. Dropping it can be slow, so the lane's own thread does that after it unlocks the lane.
    pub(super) spent: Option<Frozen>,
    /// Latest time at which the lane's own thread wakes up.
    pub(super) own_thread_wakes_at: Instant,
}

/// The thread that runs a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundThread {
    /// The lane's own thread, which may do slow work.
    Own,
    /// An I/O thread or the WAL thread.
    Other,
}

impl Rounds {
    /// Steps the core with the queued events and inputs, and executes its output.
    pub(super) fn round(&mut self, thread: RoundThread) -> Result<(), LaneFailure> {
        let events: Vec<LaneEvent> = self.events.try_iter().collect();
        let inputs = if self.takes_inputs() { self.inbox.take() } else { Vec::new() };
        // Read the clock after taking the inputs: no read may be checked against a time before its arrival.
        let now = self.clock.now();
        for event in events {
            self.event(now, event)?;
        }
        let mut sync_waiters = Vec::new();
        self.admit(now, inputs, &mut sync_waiters)?;
        let ticked = now >= self.next_tick;
        if ticked {
            self.lane.set_wall_clock(Clock::wall_ms());
            if self.lane.replica(GroupId::MAP).is_some_and(Replica::may_raise_level) {
                self.lane.set_member_levels(&self.links.member_levels());
            }
            self.lane.step(now, Input::Tick)?;
            self.next_tick = now + self.tick;
            self.update_gauges(now);
            self.resend_map();
            self.check_repairable()?;
        }
        self.update_backpressure();
        let mut output = self.lane.take_output(now)?;
        self.add_phases(now, &mut output);
        if let Some(writes) = &output.writes {
            self.written = writes.round();
        }
        self.intake.end_round(&mut self.lane, output.writes.as_ref());
        self.dispatch(output);
        for inspection in self.lane.take_inspections(now)? {
            // The queue has room for all replicas, and the thread empties it several times a second.
            let _ = self.inspections.send(inspection);
        }
        if thread == RoundThread::Own && self.lane.sends_snapshots_in(now).is_some_and(|wait| wait.is_zero()) {
            for (to, chunk) in self.lane.send_snapshots(now)? {
                self.push(to, &Item::Group(chunk));
            }
            self.send_frames();
        }
        for done in sync_waiters {
            if self.lane.rounds_in_flight() == 0 {
                // All writes are already durable.
                let _ = done.send(());
            } else {
                self.sync_waiters.push_back((self.written, done));
            }
        }
        self.update_checkpoint_due(now);
        self.wake_for_waiting();
        Ok(())
    }

    /// Returns the reply to a get that needs no round. While a tick is due, gets wait for it, so that they can't delay it.
    pub(super) fn get(&self, group: GroupId, operation: &Operation) -> Option<Reply> {
        let now = Some(self.clock.now()).filter(|now| *now < self.next_tick)?;
        let mut reply = self.lane.get(now, group, operation)?;
        self.intake.queued.add_reply(&mut reply);
        Some(reply)
    }

    /// Whether another round takes inputs; if not, the lane waits for the disk.
    pub(super) fn takes_inputs(&self) -> bool {
        self.lane.rounds_in_flight() < ROUNDS_IN_FLIGHT
    }

    /// Whether the next round can send to the WAL thread without blocking. The only other message in that queue is the
    /// end of a checkpoint.
    pub(super) fn has_room(&self) -> bool {
        self.wal.len() < ROUNDS_IN_FLIGHT
    }

    /// Whether slow work is due: sending snapshot chunks, starting a checkpoint, or dropping an overlay.
    pub(super) fn has_long_work(&self) -> bool {
        let chunk_is_due = self.lane.sends_snapshots_in(self.clock.now()).is_some_and(|wait| wait.is_zero());
        chunk_is_due || self.checkpoint_due || self.spent.is_some()
    }

    /// Whether slow work becomes due before the lane's own thread wakes up.
    pub(super) fn has_long_work_soon(&self) -> bool {
        let now = self.clock.now();
        let soon = |wait| now + wait + STREAM_PAUSE < self.own_thread_wakes_at;
        self.has_long_work() || self.lane.sends_snapshots_in(now).is_some_and(soon)
    }

    /// Returns the time for which the lane's own thread may sleep.
    pub(super) fn idle_for(&mut self) -> Duration {
        let now = self.clock.now();
        let until_tick = self.next_tick.since(now);
        let idle = match self.lane.sends_snapshots_in(now) {
            Some(wait) => until_tick.min(wait.max(STREAM_PAUSE)),
            None => until_tick,
        };
        self.own_thread_wakes_at = now + idle;
        idle
    }

    fn event(&mut self, now: Instant, event: LaneEvent) -> Result<(), LaneFailure> {
        match event {
            LaneEvent::Persisted(proofs) => {
                self.gauges().syncs.fetch_add(1, Ordering::Relaxed);
                for proof in proofs {
                    while let Some((_, done)) = self.sync_waiters.pop_front_if(|(round, _)| *round <= proof.round()) {
                        let _ = done.send(());
                    }
                    self.intake.persisted(proof.round());
                    self.stopwatch.synced(now, proof.round());
                    self.lane.step(now, Input::Persisted(proof))?;
                }
            }
            LaneEvent::Checkpointed(checkpointed) => {
                self.follow_up = checkpointed.follow_up();
                self.spent = Some(self.lane.state_mut().checkpointed(checkpointed));
                self.checkpointing = false;
                self.gauges().checkpoints.fetch_add(1, Ordering::Relaxed);
            }
            LaneEvent::DiskFull(full) => {
                self.wal_waits = full;
                if full {
                    self.lane.set_disk(DiskState::Full, 0);
                }
            }
            LaneEvent::Failed(error) => return Err(LaneFailure::Storage(error)),
        }
        Ok(())
    }

    pub(super) fn input(
        &mut self,
        now: Instant,
        input: LaneInput,
        sync_waiters: &mut Vec<oneshot::Sender<()>>,
    ) -> Result<(), LaneFailure> {
        match input {
            LaneInput::Request {
                operation: operation @ (Operation::Write(_) | Operation::Lock(_) | Operation::Txn(_)),
                reply_to,
                ..
                // Operations that need space go to the lane, which rejects them or replays an earlier result.
            } if self.wal_waits && operation.added_bytes().is_none() => self.refuse(reply_to, Refusal::DiskFull),
            LaneInput::Request { group, operation, deadline, reply_to } => {
                let id = RequestId(self.waiting.insert(reply_to) as u64);
                self.stopwatch.start(now, id, operation.is_write(), self.written);
                if operation.waits_for_lock() {
                    self.cancellable.insert(reply_to, id);
                }
                self.lane.step(now, Input::Request(Request { id, group, deadline, operation }))?;
            }
            LaneInput::Peer { from, messages } => {
                for message in messages {
                    self.lane.step(now, Input::Peer { from, message })?;
                }
            }
            LaneInput::Cancel { group, reply_to } => {
                // The request may already have its reply.
                if let Some(&request) = self.cancellable.get(&reply_to) {
                    self.lane.step(now, Input::Cancel { group, request })?;
                }
            }
            LaneInput::Unreachable(member) => self.lane.step(now, Input::Unreachable(member))?,
            LaneInput::Bootstrap(map, done) => {
                let shared = Arc::clone(&self.shared);
                let number = self.number as usize;
                self.lane.bootstrap(&map, |group| shared.lane_of(group) == number, now)?;
                sync_waiters.push(done);
            }
            LaneInput::Adopt(map) => {
                let shared = Arc::clone(&self.shared);
                let number = self.number as usize;
                self.lane.adopt(&map, |group| shared.lane_of(group) == number, now)?;
            }
            LaneInput::Evict(evicted) => self.lane.evict(evicted),
            LaneInput::Recovery(step, done) => {
                let mine = |group| self.shared.lane_of(group) == self.number as usize;
                match step {
                    RecoveryStep::Quiesce => self.lane.quiesce(),
                    RecoveryStep::Pause => self.lane.pause(),
                    RecoveryStep::Rebase(plan) => self.lane.rebase(&plan, mine, now)?,
                    RecoveryStep::Resume => self.lane.resume(now),
                }
                sync_waiters.push(done);
            }
            LaneInput::Survey(reply) => drop(reply.send(self.lane.survey(now))),
            LaneInput::Inspected(inspected) => self.lane.inspected(now, inspected)?,
            LaneInput::Close(done) => drop(self.wal.send(WalCommand::Close(done))),
        }
        Ok(())
    }

    /// Rejects a write that would wait for memory, or for space in the log, where it would block the reads behind it.
    pub(super) fn refuse(&mut self, reply_to: ReplyTo, refusal: Refusal) {
        let reply = Reply::Refused(refusal);
        match reply_to {
            ReplyTo::Local(number) => self.replies[thread_of(number)].send(vec![(number, reply)]),
            ReplyTo::Peer(member, ticket) => self.push(member, &Item::Forwarded { ticket, reply }),
        }
    }

    /// Applies backpressure while an overlay fills during a checkpoint. Snapshots wait from three quarters of the
    /// limit. Writes are rejected at the limit, and log entries at twice the limit.
    pub(super) fn update_backpressure(&mut self) {
        let (disk, free_bytes) = self.space.plan(self.lane.state());
        self.disk = if self.wal_waits || self.checkpoint_waits { DiskState::Full } else { disk };
        self.lane.set_disk(self.disk, free_bytes);
        self.lane.set_disk_size(self.space.volume().total_bytes());
        let bytes = self.lane.state().overlay_bytes();
        // A checkpoint that waits for space does not get it sooner if fewer keys are deleted.
        let load = if self.checkpoint_waits { bytes } else { self.overlay_bytes() };
        let is_written = self.checkpointing || self.checkpoint_waits;
        let pressure = if !is_written || load < self.overlay_max_bytes / 4 * 3 {
            Pressure::None
        } else if load < self.overlay_max_bytes {
            Pressure::HoldSnapshots
        } else if bytes < 2 * self.overlay_max_bytes {
            Pressure::RefuseWrites
        } else {
            Pressure::RefuseEntries
        };
        self.behind |= pressure != Pressure::None;
        self.lane.set_pressure(pressure);
    }

    /// Adds their phases to the slow replies of the round that began at this time.
    fn add_phases(&mut self, began: Instant, output: &mut Output) {
        for (request, hold) in output.holds.drain(..) {
            self.stopwatch.hold(began, request, hold, self.written);
        }
        if output.replies.is_empty() {
            return;
        }
        let (now, mut is_supported) = (self.clock.now(), None);
        for (request, reply) in &mut output.replies {
            let phases = self.stopwatch.phases(began, now, *request);
            let has_level = || self.shared.map().is_some_and(|map| map.level >= INSIGHT_LEVEL);
            if phases.total() >= self.timed_from && *is_supported.get_or_insert_with(has_level) {
                *reply = Reply::Slow(phases, Box::new(std::mem::replace(reply, Reply::Get(None))));
            }
        }
    }

    fn dispatch(&mut self, output: Output) {
        if let Some(writes) = output.writes {
            self.gauges().written_rounds.fetch_add(1, Ordering::Relaxed);
            // Either the queue has space (`has_room`), or this is the lane's own thread, which may block. A WAL thread
            // that has exited has already reported its error.
            let _ = self.wal.send(WalCommand::Append(writes));
        }
        for (to, message) in output.sends {
            if to == self.shared.member {
                self.send_to_local_map_group(message);
            } else {
                self.push(to, &Item::Group(message));
            }
        }
        if let Some(map) = output.map {
            // If the queue is full, the next tick sends the map again.
            let _ = self.maps.try_send(map);
        }
        if let Some(map) = self.shared.map().filter(|_| !output.outdated.is_empty()) {
            let encoded = map.encode();
            for member in output.outdated {
                self.push(member, &Item::Map(encoded.clone()));
            }
        }
        if !output.abandoned.is_empty() {
            // If the queue is full, the next tick reports them again.
            let _ = self.abandoned.try_send(output.abandoned);
        }
        for change in output.leaders {
            self.shared.note_leader(change);
        }
        let mut batches: BTreeMap<usize, ReplyBatch> = BTreeMap::new();
        for (request, reply) in output.replies {
            let at = usize::try_from(request.0).expect("the lane names requests by their slot");
            let reply_to = self.waiting.remove(at);
            if !self.cancellable.is_empty() {
                self.cancellable.remove(&reply_to);
            }
            match reply_to {
                ReplyTo::Local(number) => batches.entry(thread_of(number)).or_default().push((number, reply)),
                ReplyTo::Peer(member, ticket) => {
                    let reply = reply.for_level(|| self.shared.map().map_or(0, |map| map.level));
                    self.push(member, &Item::Forwarded { ticket, reply });
                }
            }
        }
        for (thread, batch) in batches {
            self.replies[thread].send(batch);
        }
        self.send_frames();
    }

    fn send_frames(&mut self) {
        for (member, frame) in std::mem::take(&mut self.frames) {
            self.links.send(member, frame.finish());
        }
    }

    /// Sends a message to this member's replica of the map group.
    fn send_to_local_map_group(&self, message: PeerMessage) {
        if let Some(lane) = &self.map_lane {
            // If the inbox is full, the message is dropped, as by the network.
            let _ = lane.send(LaneInput::Peer { from: self.shared.member, messages: vec![message] });
        }
    }

    /// Fails if a damaged replica has a leader of an older release, which never repairs it.
    fn check_repairable(&self) -> Result<(), LaneFailure> {
        if self.lane.map().is_none_or(|map| map.level >= CHECK_LEVEL) {
            return Ok(());
        }
        let is_older =
            |leader| self.links.is_up(leader) && self.links.member_levels().get(&leader) < Some(&CHECK_LEVEL);
        let stuck = self.lane.replicas().find(|replica| replica.is_damaged() && replica.leader().is_some_and(is_older));
        let Some(damage) = stuck.and_then(Replica::damage) else { return Ok(()) };
        let (file, reason) = (format!("lane-{}/state.redb", self.number), damage.reason.clone());
        Err(LaneFailure::Storage(Box::new(annulus_storage::Error::Corrupt { file, offset: 0, reason })))
    }

    /// Sends the applied map again, in case the map queue was full the first time.
    fn resend_map(&self) {
        let Some(map) = self.lane.replica(GroupId::MAP).and_then(Replica::map) else { return };
        if self.shared.map().is_some_and(|known| known.epoch < map.epoch) {
            let _ = self.maps.try_send(Arc::clone(map));
        }
    }

    fn push(&mut self, to: MemberId, item: &Item) {
        if let Some(bytes) = Links::large_bytes(item) {
            // The earlier items go first.
            if let Some(frame) = self.frames.remove(&to) {
                self.links.send(to, frame.finish());
            }
            return self.links.send_large(to, item, bytes);
        }
        let frame = self.frames.entry(to).or_default();
        frame.push(item);
        if frame.len() >= FRAME_BYTES {
            let full = std::mem::take(frame).finish();
            self.links.send(to, full);
            self.frames.remove(&to);
        }
    }

    pub(super) fn overlay_bytes(&self) -> usize {
        self.intake.checkpoint_load(self.space.overlay_bytes(self.lane.state(), self.overlay_max_bytes))
    }

    /// Marks a checkpoint as due if the overlay is large or old enough.
    fn update_checkpoint_due(&mut self, now: Instant) {
        let bytes = self.overlay_bytes();
        let has_work = bytes > 0 || self.follow_up != FollowUp::NotNeeded;
        if !has_work {
            self.overlay_since = now;
        }
        let old = now.since(self.overlay_since) >= self.follow_up.max_age(self.disk, self.overlay_max_age);
        self.checkpoint_due =
            !self.checkpointing && has_work && (self.behind || bytes >= self.overlay_max_bytes || old);
    }

    /// Freezes the overlay and starts a checkpoint, if one is due.
    pub(super) fn checkpoint_if_due(&mut self) {
        if !std::mem::take(&mut self.checkpoint_due) {
            return;
        }
        let waits = !self.space.has_space(self.lane.state());
        if waits != std::mem::replace(&mut self.checkpoint_waits, waits) {
            let lane = self.number;
            if waits {
                tracing::error!(lane, "a checkpoint waits until the disk has space for it");
            } else {
                tracing::info!(lane, "the disk has space for the checkpoint now");
            }
        }
        if waits {
            return;
        }
        let base = self.lane.begin_checkpoint();
        let frozen = self.lane.state_mut().freeze().expect("no other overlay is frozen");
        // In the WAL's order the base comes before everything that is applied from now on.
        let _ = self.wal.send(WalCommand::Rotate(base, frozen));
        self.checkpointing = true;
        self.intake.begin_segment();
        self.wake_for_waiting();
        self.behind = false;
        self.overlay_since = self.clock.now();
    }

    fn gauges(&self) -> &LaneGauges {
        &self.shared.gauges[self.number as usize]
    }

    fn update_gauges(&self, now: Instant) {
        let (mut replicas, mut moves_in, mut leaders, mut settled, mut log_bytes) = (0, 0, 0, 0, 0);
        let (mut locks, mut lock_waiters, mut in_contact) = (0, 0, 0);
        let (mut open_txns, mut oldest_txn_ms) = (0, 0);
        let (mut moments, mut moment_bytes) = (0, 0);
        let mut keyspaces = Vec::new();
        for replica in self.lane.replicas() {
            let (count, saved_bytes) = replica.moments(now);
            (moments, moment_bytes) = (count.max(moments), moment_bytes + saved_bytes);
            log_bytes += replica.log_bytes();
            if !replica.is_voter() {
                moves_in += 1;
                continue;
            }
            replicas += 1;
            if replica.leads() {
                leaders += 1;
                keyspaces.extend(replica.partition().into_iter().flat_map(|partition| partition.keyspaces()));
                let (held, waiting) = replica.locks();
                locks += held;
                lock_waiters += waiting;
                // Gauges ignore an unreadable record. The code that needs the record reports the error.
                let (open, oldest_ms) = replica.open_txns(now, self.lane.state()).unwrap_or_default();
                open_txns += open as u64;
                oldest_txn_ms = oldest_ms.max(oldest_txn_ms);
            }
            settled += usize::from(replica.is_settled());
            in_contact += usize::from(replica.is_in_contact(now));
        }
        let gauges = self.gauges();
        *gauges.keyspaces() = keyspaces;
        gauges.set_health(LaneHealth::of(self.lane.replicas()));
        gauges.hears_writes.store(!self.lane.is_idle(now), Ordering::Relaxed);
        // Lanes share the disk.
        self.pacing_bypass.set(self.shared.gauges.iter().all(|lane| !lane.hears_writes.load(Ordering::Relaxed)));
        gauges.move_rate.store(self.lane.move_rate(), Ordering::Relaxed);
        gauges.moves_in.store(moves_in, Ordering::Relaxed);
        gauges.replicas.store(replicas, Ordering::Relaxed);
        gauges.leaders.store(leaders, Ordering::Relaxed);
        gauges.settled.store(settled, Ordering::Relaxed);
        gauges.in_contact.store(in_contact, Ordering::Relaxed);
        gauges.locks.store(locks, Ordering::Relaxed);
        gauges.lock_waiters.store(lock_waiters, Ordering::Relaxed);
        gauges.open_txns.store(open_txns, Ordering::Relaxed);
        gauges.oldest_txn_seconds.store(oldest_txn_ms / 1000, Ordering::Relaxed);
        gauges.moments.store(moments as u64, Ordering::Relaxed);
        gauges.moment_bytes.store(moment_bytes, Ordering::Relaxed);
        gauges.log_bytes.store(log_bytes, Ordering::Relaxed);
        gauges.stored_log_bytes.store(self.lane.replicas().map(Replica::stored_log_bytes).sum(), Ordering::Relaxed);
        gauges.snapshots_overtaken.store(self.lane.snapshots_overtaken(), Ordering::Relaxed);
        gauges.overlay_bytes.store(self.lane.state().overlay_bytes(), Ordering::Relaxed);
    }
}
