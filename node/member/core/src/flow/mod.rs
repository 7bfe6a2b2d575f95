//! Flow control of a lane: decides which inputs it processes now, and when it writes a checkpoint.
//!
//! ```text
//!  any thread   Queued ─▶ inbox                                                full: 429, or the leader sends it again
//!  a round      persisted, checkpointed, set_wal_full                          events of the disk
//!               begin_inputs ─▶ release × n ─▶ take_expired                    inputs that have waited
//!               (admit_message, enqueue or cancel) × n                         new inputs
//!               serve                                                          a slice of the requests, by fair shares
//!               take_output ─▶ end_round
//!  afterwards   begin_checkpoint, needs_round
//! ```
//!
//! The server and the simulator make these calls in this order. `intake` and `checkpoints` have the rules and their invariants.
//! `lane/mod.rs` says which inputs each level of pressure rejects.
//!
//! # Invariants
//!
//! - Each request reaches the lane or is rejected, exactly once. A rejected request has changed nothing.
//! - An input counts in [`Queued`] from its arrival until then.

mod budgets;
mod checkpoints;
mod intake;
pub mod payload;
mod queued;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};

use crate::flow::checkpoints::{Checkpoints, DiskLoad};
use crate::flow::intake::Intake;
use crate::lane::{DiskState, Durable, GroupWrite, Input, Lane, Operation, Output, Refusal, Reply};
use crate::message::PeerMessage;
use crate::replica::{Error, Replica, Slice, Stopwatch};
use crate::routing::REPLY_GRACE;
use crate::shares::FairQueue;
use crate::time::Instant;

pub use budgets::Budgets;
pub use checkpoints::{CheckpointSpace, FULL_PROGRESS, FollowUp, Limits};
pub use intake::{Admission, Incoming};
pub use queued::Queued;

/// While this many rounds are not durable, a lane takes inputs only with each tick. So heartbeats continue during a slow sync.
pub const ROUNDS_IN_FLIGHT: usize = 64;
/// At this number, it takes no inputs. Ticks may still write a little.
pub const MAX_ROUNDS_IN_FLIGHT: usize = 320;

/// The stopwatch is too coarse for the shortest requests.
const MIN_COST: Duration = Duration::from_micros(1);

/// The flow control of one lane. `R` is the destination of a reply.
pub struct FlowControl<D, R> {
    queued: Arc<Queued>,
    /// The requests that wait for the lane's time.
    requests: FairQueue<Incoming<R>>,
    /// Those whose clients have disconnected since the last slice.
    cancelled: BTreeSet<R>,
    intake: Intake<R>,
    checkpoints: Checkpoints<D>,
    /// As of the start of the round's inputs.
    disk: DiskLoad,
    /// Number of the round's replies whose values are counted.
    counted_replies: usize,
}

impl<D: CheckpointSpace, R: Copy + Ord> FlowControl<D, R> {
    /// Sets the limits of a lane that has not run a round yet, and returns its flow control.
    pub fn new(lane: &mut Lane<D::State>, space: D, budgets: Budgets, limits: Limits, now: Instant) -> Self {
        lane.limit_snapshot_chunks(budgets.snapshot_chunks);
        lane.limit_overlay(limits.overlay_bytes);
        let queued = Arc::new(Queued::new(&budgets));
        Self {
            intake: Intake::new(budgets, limits.overlay_bytes, Arc::clone(&queued)),
            queued,
            requests: FairQueue::default(),
            cancelled: BTreeSet::new(),
            checkpoints: Checkpoints::new(space, limits, budgets.segment, now).resumed(lane.state()),
            disk: DiskLoad::default(),
            counted_replies: 0,
        }
    }

    /// Returns the counters to which each request and message must be added when it arrives.
    pub fn queued(&self) -> &Arc<Queued> {
        &self.queued
    }

    /// Like [`Lane::get`], but rejects the get if there is no memory for its value.
    pub fn get(&self, now: Instant, lane: &Lane<D::State>, group: GroupId, operation: &Operation) -> Option<Reply> {
        let mut reply = lane.get(now, group, operation)?;
        self.queued.add_reply(&mut reply);
        Some(reply)
    }

    /// Whether a round takes inputs. If not, the lane waits for the disk.
    pub fn takes_inputs(&self) -> bool {
        self.intake.undurable_rounds() < ROUNDS_IN_FLIGHT
    }

    /// Like [`Self::takes_inputs`], for a round with a tick.
    pub fn takes_inputs_with_tick(&self) -> bool {
        self.intake.undurable_rounds() < MAX_ROUNDS_IN_FLIGHT
    }

    /// Passes the proof of a sync to the lane.
    pub fn persisted(&mut self, now: Instant, lane: &mut Lane<D::State>, proof: Durable) -> Result<(), Error> {
        self.intake.persisted(proof.round());
        lane.step(now, Input::Persisted(proof))
    }

    /// Records that the running checkpoint has ended.
    pub fn checkpointed(&mut self, follow_up: FollowUp) {
        self.checkpoints.end(follow_up);
    }

    /// Records whether the WAL waits for space.
    pub fn set_wal_full(&mut self, lane: &mut Lane<D::State>, is_full: bool) {
        self.checkpoints.set_wal_full(is_full);
        if is_full {
            lane.set_disk(DiskState::Full, 0);
        }
    }

    /// Measures the load by which the inputs of this round are admitted.
    pub fn begin_inputs(&mut self, now: Instant, lane: &mut Lane<D::State>) {
        self.intake.begin_inputs(now);
        if self.intake.has_waiting() {
            // If a checkpoint has just ended, the lane must no longer reject inputs.
            self.checkpoints.apply_backpressure(lane);
        }
        self.disk = self.checkpoints.disk_load(lane.state());
    }

    /// Removes the next waiting input for which the lane has memory. The lane must process it before the next call.
    pub fn release(&mut self, lane: &Lane<D::State>) -> Option<Admission<R>> {
        if self.takes_inputs() { self.intake.release(lane, self.disk) } else { None }
    }

    /// Removes the requests that have waited too long, and returns their rejections.
    pub fn take_expired(&mut self, now: Instant) -> Vec<Admission<R>> {
        let mut rejections = self.intake.take_expired(now);
        for request in self.requests.take_expired(now) {
            rejections.push(self.reject(&request, Refusal::after_wait(now, request.deadline)));
        }
        rejections
    }

    /// Queues a new request. Returns its rejection if its client has too many others.
    pub fn enqueue(&mut self, now: Instant, request: Incoming<R>) -> Option<Admission<R>> {
        let place = request.place(now);
        if !self.requests.has_room(place) {
            return Some(self.reject(&request, Refusal::Busy));
        }
        self.requests.push(place, request);
        None
    }

    /// Drops a request whose client has disconnected, if it has not reached the lane.
    pub fn cancel(&mut self, reply_to: R) {
        self.cancelled.insert(reply_to);
    }

    /// Passes the decisions on the next requests to `execute`, for one slice. Returns the number of writes that wait for memory instead.
    pub fn serve(
        &mut self,
        now: Instant,
        stopwatch: Stopwatch,
        lane: &mut Lane<D::State>,
        mut execute: impl FnMut(&mut Lane<D::State>, Admission<R>) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        if !self.cancelled.is_empty() {
            let cancelled = std::mem::take(&mut self.cancelled);
            let is_cancelled = |request: &Incoming<R>| cancelled.contains(&request.reply_to);
            self.intake.take_cancelled(is_cancelled).into_iter().try_for_each(|rejection| execute(lane, rejection))?;
            for request in self.requests.take_if(is_cancelled) {
                execute(lane, self.reject(&request, Refusal::TimedOut))?;
            }
        }
        if self.requests.is_empty() {
            return Ok(0);
        }
        let (mut requests, mut slice) =
            (std::mem::take(&mut self.requests), Slice::of_requests(stopwatch, !self.takes_inputs()));
        let (mut time, mut delayed) = (stopwatch(), 0);
        while !requests.is_empty() && slice.admits_at(time) {
            let served = requests.serve(|request| {
                let later_cost = payload::later_cost(&request.operation);
                let admission = self.admit_request(now, lane, request);
                delayed += u64::from(admission.is_none());
                let result = admission.map_or(Ok(()), |admission| execute(lane, admission));
                self.count_replies(lane);
                let began = std::mem::replace(&mut time, stopwatch());
                (result, time.since(began).max(MIN_COST) + later_cost)
            });
            served.transpose()?;
        }
        self.requests = requests;
        Ok(delayed)
    }

    /// Whether requests are queued.
    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    fn reject(&self, request: &Incoming<R>, refusal: Refusal) -> Admission<R> {
        self.queued.remove_writes(payload::of_write(&request.operation).unwrap_or(0));
        Admission::Rejected(request.reply_to, refusal)
    }

    /// Admits or rejects a request that has left the queue. Returns `None` if it waits for memory.
    fn admit_request(&mut self, now: Instant, lane: &Lane<D::State>, request: Incoming<R>) -> Option<Admission<R>> {
        // Its sender has stopped waiting. Such reads would keep the lane busy long after an overload.
        if now >= request.deadline + REPLY_GRACE && !request.operation.is_write() {
            return Some(Admission::Rejected(request.reply_to, Refusal::TimedOut));
        }
        // A write that waited for space in the log would block the reads behind it. Operations that add data go to the lane, which
        // rejects them or replays an earlier result.
        if self.checkpoints.is_wal_full()
            && matches!(request.operation, Operation::Write(_) | Operation::Lock(_) | Operation::Txn(_))
            && request.operation.added_bytes().is_none()
        {
            return Some(Admission::Rejected(request.reply_to, Refusal::DiskFull));
        }
        self.intake.admit_request(now, lane, request, self.disk)
    }

    /// Admits a new message of a replica. Returns `None` if it waits.
    pub fn admit_message(&mut self, from: MemberId, message: PeerMessage) -> Option<Admission<R>> {
        self.intake.admit_message(from, message, self.disk)
    }

    /// Counts the values of the lane's new replies, and rejects the reads for which there is no memory. One round can have a thousand
    /// reads, so their values count before it ends.
    fn count_replies(&mut self, lane: &mut Lane<D::State>) {
        let replies = lane.replies_mut();
        replies[self.counted_replies..].iter_mut().for_each(|(_, reply)| self.queued.add_reply(reply));
        self.counted_replies = replies.len();
    }

    /// Like [`Lane::take_output`], but first continues the requests whose pages have arrived, and applies backpressure. Counts the writes.
    pub fn take_output(
        &mut self,
        now: Instant,
        stopwatch: Stopwatch,
        lane: &mut Lane<D::State>,
    ) -> Result<Output, Error> {
        let mut slice = Slice::new(stopwatch);
        while lane.can_resume() && slice.admits() {
            lane.resume_request(now)?;
            self.count_replies(lane);
        }
        self.checkpoints.apply_backpressure(lane);
        let output = lane.take_output(now, stopwatch)?;
        self.counted_replies = 0;
        if let Some(writes) = &output.writes {
            let bytes = payload::of_round(writes);
            self.intake.count_round(writes.round(), bytes);
            self.checkpoints.count_round(bytes);
        }
        Ok(output)
    }

    /// Compacts the logs if they are too large, and decides whether a checkpoint is due.
    pub fn end_round(&mut self, now: Instant, lane: &mut Lane<D::State>) {
        self.intake.end_round(lane);
        self.checkpoints.pace_writes(now, lane.state());
        self.checkpoints.update_due(now, lane.state());
    }

    /// Whether another round would process a waiting input, entry or read. Call this after each round, and after a checkpoint has
    /// begun.
    pub fn needs_round(&self, lane: &Lane<D::State>) -> bool {
        let has_input = self.intake.has_waiting() && self.takes_inputs();
        has_input && self.intake.can_release(lane, self.checkpoints.disk_load(lane.state()))
            || self.has_requests() && self.takes_inputs()
            || lane.can_continue()
            || lane.can_resume()
    }

    /// Whether [`Self::begin_checkpoint`] must be called, as of the last round.
    pub fn is_checkpoint_due(&self) -> bool {
        self.checkpoints.is_due()
    }

    /// Calls [`Lane::begin_checkpoint`] if a checkpoint is due and the disk has space for it. The caller must then freeze the state.
    pub fn begin_checkpoint(&mut self, now: Instant, lane: &mut Lane<D::State>) -> Option<Vec<GroupWrite>> {
        let base_bytes = self.is_checkpoint_due().then(|| lane.replicas().map(Replica::unapplied_bytes).sum())?;
        self.checkpoints.begin(now, lane.state(), base_bytes).then(|| lane.begin_checkpoint())
    }

    /// Whether a checkpoint has begun and not ended.
    pub fn is_checkpointing(&self) -> bool {
        self.checkpoints.is_running()
    }

    /// Returns whether a running checkpoint competes with writes, and has more time than it needs.
    pub fn may_checkpoint_pause(&self, now: Instant, lane: &Lane<D::State>) -> bool {
        self.checkpoints.may_pause(now, lane.state()) && !self.intake.has_waiting() && !lane.has_waiting_chunks()
    }

    /// Returns whether a running checkpoint needs parallel reads, even if that delays those of requests. Call this with each tick.
    pub fn measure_checkpoint_urgency(&mut self, now: Instant, lane: &Lane<D::State>) -> bool {
        self.checkpoints.measure_urgency(now, lane.state()) || self.intake.has_waiting() || lane.has_waiting_chunks()
    }

    /// Whether the disk had no space for the last checkpoint that was due.
    pub fn checkpoint_waits(&self) -> bool {
        self.checkpoints.waits_for_space()
    }

    /// Panics if an invariant is violated. Call this between rounds. `inbox_bytes` is the [size](payload) of the inputs that no round has
    /// taken yet.
    pub fn check(&self, lane: &Lane<D::State>, inbox_bytes: usize) {
        let request_bytes: usize =
            self.requests.iter().filter_map(|request| payload::of_write(&request.operation)).sum();
        assert_eq!(
            self.queued.input_bytes(),
            inbox_bytes + request_bytes + self.intake.waiting_bytes(),
            "only waiting inputs count"
        );
        assert_eq!(self.intake.undurable_rounds(), lane.rounds_in_flight(), "each round counts until it is durable");
        self.intake.check(self.checkpoints.disk_load(lane.state()));
        self.checkpoints.check(lane.state());
    }
}
