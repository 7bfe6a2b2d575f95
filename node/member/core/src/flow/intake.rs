//! Delays the inputs that add data, until the lane has memory for them.
//!
//! ```text
//!  inbox ─┬─ writes of clients ──▶ wait while much is not applied ─┬─▶ lane
//!         │                           └─ after MAX_WAIT: 429       │
//!         ├─ appends of leaders ─▶ wait while much is not durable ─┤
//!         └─ reads, heartbeats, acknowledgements ──────────────────┘
//! ```
//!
//! Both kinds also wait while the changes that follow a running checkpoint have reached their limit. The budgets count entries, not
//! requests, because an entry stays in memory after its request has timed out. `queued` limits the inputs that wait.
//!
//! Before that limit, writes follow the progress of a long checkpoint. That alone never rejects a write.
//!
//! Writes and deletes in a keyspace also wait while their leader is behind with earlier ones. That keeps the log short for renewals.
//! Waiting writes continue by [fair shares](crate::shares). Appends also wait while many committed entries wait for their pages.
//!
//! # Invariants
//!
//! - Appends keep their order, and wait only for this member's disk. A follower that waited for a commit could wait forever, because the
//!   commit can need its next append.
//! - Each group has a small share of its own. So a group that can't commit does not delay the small writes of other groups.
//!
//! # Why inputs wait
//!
//! A rejected write is sent again, and a dropped append makes its leader send all later ones again. With large values, these transfers
//! would take the CPU time that the checkpoint needs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};

use crate::bugs::{Bug, planted, tunable};
use crate::flow::budgets::Budgets;
use crate::flow::checkpoints::{DiskLoad, ENTRIES_FACTOR};
use crate::flow::payload::{self, fits};
use crate::flow::queued::Queued;
use crate::lane::{Client, Lane, Operation, Refusal};
use crate::message::PeerMessage;
use crate::partition::keyspace;
use crate::replica::Replica;
use crate::shares::{FairQueue, Place};
use crate::state::State;
use crate::time::Instant;

/// A write is rejected after it has waited for this time, or for half of its timeout.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The progress of a checkpoint is an estimate, so a write waits for it only this long.
const MAX_PACED_WAIT: Duration = Duration::from_millis(400);
/// The logs are measured after this many written bytes. Measuring them in each round would slow down small rounds.
const MEASURE_EVERY_BYTES: usize = 256 * 1024;

/// A request that has not reached its lane yet.
#[derive(Debug)]
pub struct Incoming<R> {
    pub group: GroupId,
    pub client: Client,
    pub operation: Operation,
    pub deadline: Instant,
    pub reply_to: R,
}

impl<R> Incoming<R> {
    pub(super) fn place(&self, now: Instant) -> Place {
        Place::new(now, self.client, &self.operation, self.deadline)
    }
}

/// The decision on an input that does not wait.
#[derive(Debug)]
pub enum Admission<R> {
    /// The caller passes the request to the lane.
    Request(Incoming<R>),
    /// The caller passes the message to the lane.
    Message { from: MemberId, message: PeerMessage },
    /// The caller sends this reply.
    Rejected(R, Refusal),
}

/// The inputs of a lane that wait for memory, and the use of that memory.
pub(super) struct Intake<R> {
    budgets: Budgets,
    overlay_max_bytes: usize,
    queued: Arc<Queued>,
    /// A group that is behind has its own queue, so that it delays no other one. No queue is empty.
    writes: BTreeMap<Option<GroupId>, FairQueue<WaitingWrite<R>>>,
    appends: VecDeque<WaitingAppend>,
    /// From this time, the waiting writes ignore the progress of the checkpoint, until none is left.
    paced_until: Option<Instant>,
    is_overdue: bool,
    /// Upper bound on the unapplied entries of the groups led here.
    proposed_bytes: usize,
    /// Upper bound on the unapplied entries of all groups.
    unapplied_bytes: usize,
    /// Committed entries behind one that has missed pages.
    cold_bytes: usize,
    /// Unapplied entries that each group may have, whatever the others have.
    group_share_bytes: usize,
    /// Number and size of each round that is not durable.
    undurable: VecDeque<(u64, usize)>,
    /// Their total size, and that of the appends of the current round.
    undurable_bytes: usize,
    round_append_bytes: usize,
    /// Written since the logs were measured.
    unmeasured_bytes: usize,
}

struct WaitingWrite<R> {
    request: Incoming<R>,
    bytes: usize,
}

struct WaitingAppend {
    from: MemberId,
    message: PeerMessage,
    bytes: usize,
}

impl<R: Copy> Intake<R> {
    pub(super) fn new(budgets: Budgets, overlay_max_bytes: usize, queued: Arc<Queued>) -> Self {
        Self {
            budgets,
            overlay_max_bytes,
            queued,
            writes: BTreeMap::new(),
            appends: VecDeque::new(),
            paced_until: None,
            is_overdue: false,
            proposed_bytes: 0,
            unapplied_bytes: 0,
            cold_bytes: 0,
            group_share_bytes: 0,
            undurable: VecDeque::new(),
            undurable_bytes: 0,
            round_append_bytes: 0,
            // The first round measures the recovered logs.
            unmeasured_bytes: MEASURE_EVERY_BYTES,
        }
    }

    /// Whether any input waits.
    pub(super) fn has_waiting(&self) -> bool {
        !self.writes.is_empty() || !self.appends.is_empty()
    }

    pub(super) fn begin_inputs(&mut self, now: Instant) {
        self.paced_until.take_if(|_| self.writes.is_empty());
        self.is_overdue = self.paced_until.is_some_and(|until| until <= now);
    }

    /// Returns the size of the inputs that wait.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.writes
            .values()
            .flat_map(FairQueue::iter)
            .map(|write| write.bytes)
            .chain(self.appends.iter().map(|append| append.bytes))
            .sum()
    }

    pub(super) fn undurable_rounds(&self) -> usize {
        self.undurable.len()
    }

    /// Returns the request if the lane can process it now. Otherwise keeps it.
    pub(super) fn admit_request(
        &mut self,
        now: Instant,
        lane: &Lane<impl State>,
        request: Incoming<R>,
        disk: DiskLoad,
    ) -> Option<Admission<R>> {
        let waits_for_time =
            || lane.replica(request.group).is_some_and(|replica| is_behind(replica, &request.operation));
        if let Some(bytes) = payload::of_write(&request.operation).or_else(|| waits_for_time().then_some(0)) {
            if !self.has_room_for_write(&request, bytes, !self.writes.contains_key(&None), lane, disk) {
                let place = request.place(now).within(MAX_WAIT);
                let queue = self.writes.entry(waits_for_time().then_some(request.group)).or_default();
                if !queue.has_room(place) || self.queued.has_many_writes() && queue.has_many(place) {
                    self.queued.remove_writes(bytes);
                    return Some(Admission::Rejected(request.reply_to, Refusal::Busy));
                }
                let until = place.within(MAX_PACED_WAIT).until();
                self.paced_until = Some(self.paced_until.map_or(until, |earlier| earlier.min(until)));
                queue.push(place, WaitingWrite { request, bytes });
                return None;
            }
            self.count_write(bytes);
        }
        Some(Admission::Request(request))
    }

    /// Returns the message if the lane can process it now. Otherwise keeps it.
    pub(super) fn admit_message(
        &mut self,
        from: MemberId,
        message: PeerMessage,
        disk: DiskLoad,
    ) -> Option<Admission<R>> {
        if let Some(bytes) = payload::of_append(&message) {
            if !self.appends.is_empty() || !self.has_room_for_append(bytes, disk) {
                self.appends.push_back(WaitingAppend { from, message, bytes });
                return None;
            }
            self.count_append(bytes);
        }
        Some(Admission::Message { from, message })
    }

    /// Removes the next waiting input that fits now.
    pub(super) fn release(&mut self, lane: &Lane<impl State>, disk: DiskLoad) -> Option<Admission<R>> {
        if let Some(queue) = self.queue_with_room(lane, disk) {
            let write = self.writes.get_mut(&queue)?.serve(|write| {
                let cost = payload::later_cost(&write.request.operation);
                (write, cost)
            })?;
            self.writes.retain(|_, queue| !queue.is_empty());
            self.count_write(write.bytes);
            return Some(Admission::Request(write.request));
        }
        if self.has_room_for_first_append(disk) {
            let WaitingAppend { from, message, bytes } = self.appends.pop_front()?;
            self.count_append(bytes);
            return Some(Admission::Message { from, message });
        }
        None
    }

    /// Whether [`Self::release`] would return an input.
    pub(super) fn can_release(&self, lane: &Lane<impl State>, disk: DiskLoad) -> bool {
        self.queue_with_room(lane, disk).is_some() || self.has_room_for_first_append(disk)
    }

    /// Removes the writes that have waited too long, and returns their rejections.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<Admission<R>> {
        self.reject(|queue| queue.take_expired(now))
    }

    /// Removes the writes whose clients have disconnected, and returns their rejections.
    pub(super) fn take_cancelled(&mut self, is_cancelled: impl Fn(&Incoming<R>) -> bool) -> Vec<Admission<R>> {
        self.reject(|queue| queue.take_if(|write| is_cancelled(&write.request)))
    }

    fn reject(
        &mut self,
        take: impl FnMut(&mut FairQueue<WaitingWrite<R>>) -> Vec<WaitingWrite<R>>,
    ) -> Vec<Admission<R>> {
        let taken = self.writes.values_mut().flat_map(take).inspect(|write| self.queued.remove_writes(write.bytes));
        let rejections = taken.map(|write| Admission::Rejected(write.request.reply_to, Refusal::Busy)).collect();
        self.writes.retain(|_, queue| !queue.is_empty());
        rejections
    }

    /// Returns the key of a queue whose next write fits.
    fn queue_with_room(&self, lane: &Lane<impl State>, disk: DiskLoad) -> Option<Option<GroupId>> {
        let has_room = |write: &WaitingWrite<R>| self.has_room_for_write(&write.request, write.bytes, true, lane, disk);
        self.writes.iter().find(|(_, queue)| queue.first().is_some_and(has_room)).map(|(key, _)| *key)
    }

    fn has_room_for_first_append(&self, disk: DiskLoad) -> bool {
        self.appends.front().is_some_and(|append| self.has_room_for_append(append.bytes, disk))
    }

    /// A write that is not the first one may use only the share of its group. Otherwise small writes could delay a large one forever.
    fn has_room_for_write(
        &self,
        request: &Incoming<R>,
        bytes: usize,
        is_first: bool,
        lane: &Lane<impl State>,
        disk: DiskLoad,
    ) -> bool {
        // The lane rejects these writes itself, and names the reason.
        let Some(replica) = lane.replica(request.group).filter(|replica| replica.leads() && !disk.is_full) else {
            return true;
        };
        let is_paused = disk.pauses_writes || disk.paces_writes && !self.is_overdue;
        if is_paused || is_behind(replica, &request.operation) || self.waits_for_checkpoint(disk) {
            return false;
        }
        let Budgets { proposed, unapplied, .. } = self.budgets;
        is_first && fits(self.proposed_bytes, bytes, proposed) && fits(self.unapplied_bytes, bytes, unapplied)
            || replica.unapplied_bytes() + bytes <= self.group_share_bytes
    }

    fn has_room_for_append(&self, bytes: usize, disk: DiskLoad) -> bool {
        if planted(Bug::AppendWaitsForCommit) && !fits(self.unapplied_bytes, bytes, self.budgets.unapplied) {
            return false;
        }
        fits(self.undurable_bytes, bytes, self.budgets.undurable)
            && self.cold_bytes < self.budgets.unapplied
            && !self.waits_for_checkpoint(disk)
    }

    /// Whether a checkpoint runs or is due, and the overlay or the WAL segment after it is full.
    /// Unapplied entries will be part of that overlay.
    fn waits_for_checkpoint(&self, disk: DiskLoad) -> bool {
        let most = ENTRIES_FACTOR * self.overlay_max_bytes;
        disk.overlay_bytes.is_some_and(|bytes| {
            bytes >= most || bytes + self.unapplied_bytes >= most.max(self.budgets.unapplied) || disk.is_segment_full
        })
    }

    fn count_write(&mut self, bytes: usize) {
        self.queued.remove_writes(bytes);
        self.proposed_bytes += bytes;
        self.unapplied_bytes += bytes;
    }

    fn count_append(&mut self, bytes: usize) {
        self.queued.remove_appends(bytes);
        self.unapplied_bytes += bytes;
        self.undurable_bytes += bytes;
        self.round_append_bytes += bytes;
    }

    /// Counts the bytes that a round adds to the WAL.
    pub(super) fn count_round(&mut self, round: u64, bytes: usize) {
        self.undurable.push_back((round, bytes));
        self.undurable_bytes += bytes;
        self.unmeasured_bytes += bytes;
    }

    /// Measures and compacts the logs, if enough has changed.
    pub(super) fn end_round(&mut self, lane: &mut Lane<impl State>) {
        self.undurable_bytes -= std::mem::take(&mut self.round_append_bytes);
        if self.unmeasured_bytes < tunable(MEASURE_EVERY_BYTES, 1024) && !self.has_waiting() {
            return;
        }
        lane.limit_logs(self.budgets.log_slack);
        (self.proposed_bytes, self.unapplied_bytes, self.unmeasured_bytes) = (0, 0, 0);
        self.cold_bytes = lane.replicas().filter(|replica| replica.has_cold_entry()).map(Replica::backlog_bytes).sum();
        for replica in lane.replicas() {
            let bytes = replica.unapplied_bytes();
            self.unapplied_bytes += bytes;
            self.proposed_bytes += if replica.leads() { bytes } else { 0 };
        }
        self.group_share_bytes = self.budgets.proposed / lane.replicas().count().max(1);
    }

    /// Records that all rounds up to this one are durable.
    pub(super) fn persisted(&mut self, round: u64) {
        while let Some((_, bytes)) = self.undurable.pop_front_if(|(number, _)| *number <= round) {
            self.undurable_bytes -= bytes;
        }
    }

    pub(super) fn check(&self, disk: DiskLoad) {
        let round_bytes: usize = self.undurable.iter().map(|(_, bytes)| bytes).sum();
        assert_eq!(self.undurable_bytes, round_bytes, "only the rounds in flight are not durable");
        let is_blocked = !self.appends.is_empty() && !self.has_room_for_first_append(disk);
        let is_disk_busy = !self.undurable.is_empty() || disk.overlay_bytes.is_some() || self.cold_bytes > 0;
        assert!(!is_blocked || is_disk_busy, "an append waits only for a sync, a checkpoint or a read");
    }
}

/// Whether a request must wait until the replica has applied earlier entries.
fn is_behind(replica: &Replica, operation: &Operation) -> bool {
    match operation {
        Operation::Keyspace(keyspace::Request::Write(_, command @ keyspace::Command::Txn(_))) => {
            replica.is_out_of_time() || replica.has_many_ranges() && command.reads_ranges()
        }
        _ => replica.is_out_of_time() && payload::of_write(operation).is_some(),
    }
}
