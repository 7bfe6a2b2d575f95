//! The rounds of a lane: step the core with the queued messages and a slice of the requests, and execute its output.
//!
//! ```text
//!  events (persisted, checkpointed, …) ─▶ step first
//!  inbox ─────────▶ flow control ─────────▶ step, step … ─▶ take_output ─▶ writes to the WAL thread, frames to peers,
//!  clock ─────────────────────────────────────▶ tick, if one is due        replies to I/O threads
//! ```
//!
//! A round runs on the thread that has locked the lane (`super::driver`). On the lane's own thread, it also sends the
//! snapshot chunks that are due.

use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_core::flow::{Admission, FlowControl, Incoming};
use annulus_core::health::Rank;
use annulus_core::id::GroupId;
use annulus_core::lane::{Input, Lane, Operation, Output, Reply};
use annulus_core::map::level::INSIGHT_LEVEL;
use annulus_core::replica::{Error, Replica};
use annulus_core::time::Instant;
use annulus_storage::{Frozen, LaneSpace, LaneState};

use super::clock::Clock;
use super::disk_queues::DiskQueues;
use super::inbox::Inbox;
use super::messages::{LaneEvent, LaneFailure, LaneInput, RecoveryStep, ReplyTo};
use super::outbox::Outbox;
use super::pending::PendingRequests;
use super::shared_lane::SharedLane;
use super::timer::Timer;

/// A lane and all state that its rounds use. The driver keeps it behind a mutex.
pub(super) struct Rounds {
    lane: Lane<LaneState>,
    flow: FlowControl<LaneSpace, ReplyTo>,
    pending: PendingRequests,
    disk: DiskQueues,
    outbox: Outbox,
    shared: SharedLane,
    timer: Timer,
    /// A checkpointed overlay.
    spent: Option<Frozen>,
}

/// The parts of [`Rounds`] that execute the decisions of the flow control.
struct Executor<'a> {
    pending: &'a mut PendingRequests,
    disk: &'a DiskQueues,
    outbox: &'a mut Outbox,
    shared: &'a SharedLane,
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
    pub(super) fn new(
        lane: Lane<LaneState>,
        flow: FlowControl<LaneSpace, ReplyTo>,
        pending: PendingRequests,
        disk: DiskQueues,
        outbox: Outbox,
        shared: SharedLane,
        timer: Timer,
    ) -> Self {
        Self { lane, flow, pending, disk, outbox, shared, timer, spent: None }
    }

    /// Steps the core with the queued events and inputs, and executes its output.
    pub(super) fn round(&mut self, inbox: &Inbox, thread: RoundThread) -> Result<(), LaneFailure> {
        let events = self.disk.take_events();
        let takes_inputs =
            self.takes_inputs() || self.flow.takes_inputs_with_tick() && self.timer.is_tick_due(self.timer.now());
        let inputs = takes_inputs.then(|| (inbox.requests(), inbox.messages()));
        // Read the clock after choosing the inputs: no read may be checked against a time before its arrival.
        let now = self.timer.now();
        self.shared.gauges().round.begin(now);
        for event in events {
            self.event(now, event)?;
        }
        self.flow.begin_inputs(now, &mut self.lane);
        while let Some(admission) = self.flow.release(&self.lane) {
            self.execute(now, admission)?;
        }
        for rejection in self.flow.take_expired(now) {
            self.execute(now, rejection)?;
        }
        if let Some((requests, messages)) = inputs {
            messages.chain(requests).try_for_each(|input| self.input(now, input))?;
            let Self { lane, flow, pending, disk, outbox, shared, timer, .. } = self;
            let mut executor = Executor { pending, disk, outbox, shared };
            flow.serve(now, &|| timer.now(), lane, |lane, admission| executor.execute(now, lane, admission))?;
        }
        if self.timer.is_tick_due(now) {
            let began = self.timer.now();
            self.tick(now)?;
            self.timer.ticked(now, began..self.timer.now());
        }
        let output = self.flow.take_output(now, &|| self.timer.now(), &mut self.lane)?;
        self.dispatch(now, output);
        for inspection in self.lane.take_inspections(now)? {
            self.disk.inspect(inspection);
        }
        if thread == RoundThread::Own && self.is_chunk_due(now) {
            self.outbox.send_chunks(self.lane.send_snapshots(now)?);
        }
        self.disk.end_round(self.lane.rounds_in_flight());
        self.flow.end_round(now, &mut self.lane);
        if thread == RoundThread::Own && self.flow.is_checkpoint_due() {
            self.begin_checkpoint();
        }
        if self.flow.needs_round(&self.lane) {
            inbox.wake();
        }
        self.shared.gauges().round.end();
        Ok(())
    }

    /// Returns the reply to a get that needs no round. While a tick is due, gets wait for it, so that they can't delay it.
    pub(super) fn get(&self, group: GroupId, operation: &Operation) -> Option<Reply> {
        let now = Some(self.timer.now()).filter(|now| !self.timer.is_tick_due(*now))?;
        self.flow.get(now, &self.lane, group, operation)
    }

    /// Whether another round takes inputs; if not, the lane waits for the disk.
    pub(super) fn takes_inputs(&self) -> bool {
        self.flow.takes_inputs()
    }

    /// Whether the next round could wait for the WAL's queue, or for a slow disk.
    pub(super) fn may_block(&self) -> bool {
        !self.disk.has_room() || self.lane.rank() >= Rank::Slow
    }

    /// Whether slow work is due: sending snapshot chunks, starting a checkpoint, dropping an overlay, or the rest of an earlier round.
    pub(super) fn has_long_work(&self) -> bool {
        self.is_chunk_due(self.timer.now())
            || self.flow.is_checkpoint_due()
            || self.spent.is_some()
            || self.flow.has_requests()
            || self.lane.can_continue()
    }

    /// Whether slow work becomes due before the lane's own thread wakes up.
    pub(super) fn has_long_work_soon(&self) -> bool {
        let now = self.timer.now();
        self.has_long_work() || self.lane.sends_snapshots_in(now).is_some_and(|wait| self.timer.sleeps_past(now + wait))
    }

    /// Returns the time for which the lane's own thread may sleep.
    pub(super) fn idle_for(&mut self) -> Duration {
        let now = self.timer.now();
        self.timer.begin_sleep(now, self.lane.sends_snapshots_in(now))
    }

    /// Removes a checkpointed overlay. Dropping it can be slow, so the lane's own thread does that after it unlocks the lane.
    pub(super) fn take_spent(&mut self) -> Option<Frozen> {
        self.spent.take()
    }

    fn is_chunk_due(&self, now: Instant) -> bool {
        self.lane.sends_snapshots_in(now).is_some_and(|wait| wait.is_zero())
    }

    fn event(&mut self, now: Instant, event: LaneEvent) -> Result<(), LaneFailure> {
        match event {
            LaneEvent::Persisted(proofs) => {
                self.shared.gauges().syncs.fetch_add(1, Ordering::Relaxed);
                for proof in proofs {
                    self.disk.synced(proof.round());
                    self.pending.synced(now, proof.round());
                    self.flow.persisted(now, &mut self.lane, proof)?;
                }
            }
            LaneEvent::Checkpointed(checkpointed) => {
                self.flow.checkpointed(checkpointed.follow_up());
                self.spent = Some(self.lane.state_mut().checkpointed(checkpointed));
                self.shared.gauges().checkpoints.fetch_add(1, Ordering::Relaxed);
            }
            LaneEvent::DiskFull(full) => self.flow.set_wal_full(&mut self.lane, full),
            LaneEvent::Failed(error) => return Err(LaneFailure::Storage(error)),
        }
        Ok(())
    }

    fn input(&mut self, now: Instant, input: LaneInput) -> Result<(), LaneFailure> {
        let mine = |group| self.shared.has_group(group);
        match input {
            LaneInput::Request { group, client, operation, deadline, reply_to } => {
                let request = Incoming { group, client, operation, deadline, reply_to };
                if let Some(admission) = self.flow.enqueue(now, request) {
                    self.execute(now, admission)?;
                }
            }
            LaneInput::Peer { from, messages } => {
                for message in messages {
                    if let Some(admission) = self.flow.admit_message(from, message) {
                        self.execute(now, admission)?;
                    }
                }
            }
            LaneInput::Cancel { group, reply_to } => {
                self.flow.cancel(reply_to);
                if let Some(request) = self.pending.fetching(reply_to) {
                    self.lane.cancel_fetch(request);
                }
                if let Some(request) = self.pending.lock_wait(reply_to) {
                    self.lane.step(now, Input::Cancel { group, request })?;
                }
            }
            LaneInput::Unreachable(member) => self.lane.step(now, Input::Unreachable(member))?,
            LaneInput::Bootstrap(map, done) => {
                self.lane.bootstrap(&map, mine, now)?;
                self.disk.await_sync(done);
            }
            LaneInput::Adopt(map) => self.lane.adopt(&map, mine, now)?,
            LaneInput::Evict(evicted) => self.lane.evict(now, evicted),
            LaneInput::Recovery(step, done) => {
                match step {
                    RecoveryStep::Quiesce => self.lane.quiesce(),
                    RecoveryStep::Pause => self.lane.pause(),
                    RecoveryStep::Rebase(plan) => self.lane.rebase(&plan, mine, now)?,
                    RecoveryStep::Resume => self.lane.resume(now),
                }
                self.disk.await_sync(done);
            }
            LaneInput::Survey(reply) => drop(reply.send(self.lane.survey(now))),
            LaneInput::Inspected(inspected) => self.lane.inspected(now, inspected)?,
            LaneInput::Close(done) => self.disk.close(done),
        }
        Ok(())
    }

    fn execute(&mut self, now: Instant, admission: Admission<ReplyTo>) -> Result<(), LaneFailure> {
        let Self { lane, pending, disk, outbox, shared, .. } = self;
        Ok(Executor { pending, disk, outbox, shared }.execute(now, lane, admission)?)
    }

    fn tick(&mut self, now: Instant) -> Result<(), LaneFailure> {
        self.lane.set_wall_clock(Clock::wall_ms());
        self.lane.set_ranking(&self.shared.ranking());
        if self.lane.replica(GroupId::MAP).is_some_and(Replica::may_raise_level) {
            self.lane.set_member_levels(&self.shared.member_levels());
        }
        self.lane.step(now, Input::Tick)?;
        self.lane.state().read_pool().pace_checkpoint(self.flow.measure_checkpoint_urgency(now, &self.lane));
        self.lane.state().allow_checkpoint_pauses(self.flow.may_checkpoint_pause(now, &self.lane));
        self.shared.update_gauges(now, self.timer.tick(), &self.lane);
        if let Some(map) = self.lane.replica(GroupId::MAP).and_then(Replica::map) {
            self.outbox.resend_map(map);
        }
        self.shared.check_repairable(&self.lane)
    }

    /// Executes the output of the round that began at this time.
    fn dispatch(&mut self, began: Instant, mut output: Output) {
        self.pending.record_holds(began, &output.holds, self.disk.written());
        if !output.replies.is_empty() {
            let has_level = || self.shared.has_level(INSIGHT_LEVEL);
            self.pending.add_phases(began, self.timer.now(), &mut output.replies, has_level);
        }
        if let Some(writes) = output.writes.take() {
            self.shared.gauges().written_rounds.fetch_add(1, Ordering::Relaxed);
            self.disk.append(writes);
        }
        self.outbox.send(output, |request| self.pending.finish(request));
    }

    /// Freezes the overlay and starts a checkpoint, if the disk has space for it.
    fn begin_checkpoint(&mut self) {
        let (lane, has_waited) = (self.shared.number(), self.flow.checkpoint_waits());
        match self.flow.begin_checkpoint(self.timer.now(), &mut self.lane) {
            Some(base) => {
                if has_waited {
                    tracing::info!(lane, "the disk has space for the checkpoint now");
                }
                self.disk.checkpoint(base, self.lane.state_mut().freeze().expect("no other overlay is frozen"));
            }
            None if has_waited => {}
            None => tracing::error!(lane, "a checkpoint waits until the disk has space for it"),
        }
    }

    #[cfg(test)]
    pub(super) fn set_timer(&mut self, timer: Timer) {
        self.timer = timer;
    }
}

impl Executor<'_> {
    fn execute(
        &mut self,
        now: Instant,
        lane: &mut Lane<LaneState>,
        admission: Admission<ReplyTo>,
    ) -> Result<(), Error> {
        match admission {
            Admission::Request(request) => {
                lane.step(now, Input::Request(self.pending.start(now, request, self.disk.written())))
            }
            Admission::Message { from, message } => lane.step(now, Input::Peer { from, message }),
            Admission::Rejected(reply_to, refusal) => {
                self.shared.gauges().dropped_requests.fetch_add(1, Ordering::Relaxed);
                self.outbox.refuse(reply_to, refusal);
                Ok(())
            }
        }
    }
}
