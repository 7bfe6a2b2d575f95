//! Delays the inputs that add data, until the lane has memory for them.
//!
//! ```text
//!  inbox ─┬─ writes of clients ──▶ wait while much is not applied ─┬─▶ core
//!         │                           └─ after MAX_WAIT: 429       │
//!         ├─ appends of leaders ─▶ wait while much is not durable ─┤
//!         └─ reads, heartbeats, acknowledgements ──────────────────┘
//! ```
//!
//! Both kinds also wait while the changes that follow a running checkpoint have reached their limit. The budgets count entries, not
//! requests, because an entry stays in memory after its request has timed out. `queued` limits the inputs that wait.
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

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Lane, Writes};
use annulus_core::message::PeerMessage;
use annulus_core::time::Instant;
use annulus_storage::LaneState;

use super::messages::{LaneInput, ReplyTo};
use super::payload::{self, fits};
use super::queued::Queued;
use crate::budgets::LaneBudgets;

/// A write is rejected after it has waited for this time, or for half of its timeout.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The logs are measured after this many written bytes. Measuring them in each round would slow down small rounds.
const MEASURE_EVERY_BYTES: usize = 256 * 1024;

/// The state of a lane's disk at the start of a round.
#[derive(Debug, Clone, Copy)]
pub(super) struct DiskLoad {
    /// Size of the active overlay while a checkpoint runs.
    pub(super) overlay_bytes: Option<usize>,
    /// Whether the lane accepts writes again only after that checkpoint.
    pub(super) pauses_writes: bool,
    /// A full disk rejects writes, so they don't wait.
    pub(super) is_full: bool,
}

/// The inputs of a lane that wait for memory, and the use of that memory.
pub(super) struct Intake {
    budgets: LaneBudgets,
    overlay_max_bytes: usize,
    pub(super) queued: Arc<Queued>,
    writes: VecDeque<WaitingWrite>,
    appends: VecDeque<(MemberId, PeerMessage, usize)>,
    /// Upper bound on the unapplied entries of the groups led here.
    proposed_bytes: usize,
    /// Upper bound on the unapplied entries of all groups.
    unapplied_bytes: usize,
    /// Unapplied entries that each group may have, whatever the others have.
    group_share_bytes: usize,
    /// Number and size of each round that is not durable.
    undurable: VecDeque<(u64, usize)>,
    /// Their total size, and that of the appends of the current round.
    undurable_bytes: usize,
    round_append_bytes: usize,
    /// Written since the last checkpoint began.
    segment_bytes: usize,
    /// Written since the logs were measured.
    unmeasured_bytes: usize,
}

struct WaitingWrite {
    input: LaneInput,
    group: GroupId,
    reply_to: ReplyTo,
    bytes: usize,
    until: Instant,
}

impl Intake {
    pub(super) fn new(budgets: LaneBudgets, overlay_max_bytes: usize, queued: Arc<Queued>) -> Self {
        Self {
            budgets,
            overlay_max_bytes,
            queued,
            writes: VecDeque::new(),
            appends: VecDeque::new(),
            proposed_bytes: 0,
            unapplied_bytes: 0,
            group_share_bytes: 0,
            undurable: VecDeque::new(),
            undurable_bytes: 0,
            round_append_bytes: 0,
            segment_bytes: 0,
            // The first round measures the recovered logs.
            unmeasured_bytes: MEASURE_EVERY_BYTES,
        }
    }

    /// Whether any input waits.
    pub(super) fn has_waiting(&self) -> bool {
        !self.writes.is_empty() || !self.appends.is_empty()
    }

    /// Returns the part of an input that the lane can process now, and keeps the rest.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        mut input: LaneInput,
        lane: &Lane<LaneState>,
        disk: DiskLoad,
    ) -> Option<LaneInput> {
        match input {
            LaneInput::Request { group, ref operation, deadline, reply_to } => {
                let Some(bytes) = payload::of_write(operation) else { return Some(input) };
                if !self.has_room_for_write(group, bytes, self.writes.is_empty(), lane, disk) {
                    let until = now + MAX_WAIT.min(deadline.since(now) / 2);
                    self.writes.push_back(WaitingWrite { input, group, reply_to, bytes, until });
                    return None;
                }
                self.count_write(bytes);
            }
            LaneInput::Peer { from, ref mut messages } => {
                let mut waiting = !self.appends.is_empty();
                let delayed: Vec<PeerMessage> = messages
                    .extract_if(.., |message| {
                        let Some(bytes) = payload::of_append(message) else { return false };
                        waiting = waiting || !self.has_room_for_append(bytes, disk);
                        if !waiting {
                            self.count_append(bytes);
                        }
                        waiting
                    })
                    .collect();
                for message in delayed {
                    let bytes = payload::of_append(&message).expect("only appends are delayed");
                    self.appends.push_back((from, message, bytes));
                }
            }
            _ => {}
        }
        Some(input)
    }

    /// Removes the next waiting input that has room now.
    pub(super) fn release(&mut self, lane: &Lane<LaneState>, disk: DiskLoad) -> Option<LaneInput> {
        if self.has_room_for_first_write(lane, disk) {
            let write = self.writes.pop_front()?;
            self.count_write(write.bytes);
            return Some(write.input);
        }
        if self.has_room_for_first_append(disk) {
            let (from, message, bytes) = self.appends.pop_front()?;
            self.count_append(bytes);
            return Some(LaneInput::Peer { from, messages: vec![message] });
        }
        None
    }

    /// Whether [`Self::release`] would return an input.
    pub(super) fn can_release(&self, lane: &Lane<LaneState>, disk: DiskLoad) -> bool {
        self.has_room_for_first_write(lane, disk) || self.has_room_for_first_append(disk)
    }

    /// Removes the writes that have waited too long. The caller rejects them.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<ReplyTo> {
        let mut expired = Vec::new();
        self.writes.retain(|write| {
            if write.until <= now {
                self.queued.writes.remove(write.bytes);
                expired.push(write.reply_to);
            }
            write.until > now
        });
        expired
    }

    fn has_room_for_first_write(&self, lane: &Lane<LaneState>, disk: DiskLoad) -> bool {
        self.writes.front().is_some_and(|write| self.has_room_for_write(write.group, write.bytes, true, lane, disk))
    }

    fn has_room_for_first_append(&self, disk: DiskLoad) -> bool {
        self.appends.front().is_some_and(|(_, _, bytes)| self.has_room_for_append(*bytes, disk))
    }

    /// A write that is not the first one may use only the share of its group. Otherwise small writes could delay a large one forever.
    fn has_room_for_write(
        &self,
        group: GroupId,
        bytes: usize,
        is_first: bool,
        lane: &Lane<LaneState>,
        disk: DiskLoad,
    ) -> bool {
        // The lane rejects these writes itself, and names the reason.
        let Some(replica) = lane.replica(group).filter(|replica| replica.leads() && !disk.is_full) else { return true };
        if disk.pauses_writes || self.waits_for_checkpoint(disk) {
            return false;
        }
        let LaneBudgets { proposed, unapplied, .. } = self.budgets;
        is_first && fits(self.proposed_bytes, bytes, proposed) && fits(self.unapplied_bytes, bytes, unapplied)
            || replica.unapplied_bytes() + bytes <= self.group_share_bytes
    }

    fn has_room_for_append(&self, bytes: usize, disk: DiskLoad) -> bool {
        fits(self.undurable_bytes, bytes, self.budgets.undurable) && !self.waits_for_checkpoint(disk)
    }

    /// Whether a checkpoint runs, and the overlay or the WAL segment after it is full. Unapplied entries will be part of that overlay.
    fn waits_for_checkpoint(&self, disk: DiskLoad) -> bool {
        let most = 2 * self.overlay_max_bytes;
        disk.overlay_bytes.is_some_and(|bytes| {
            bytes >= most
                || bytes + self.unapplied_bytes >= most.max(self.budgets.unapplied)
                || self.segment_bytes >= 2 * self.segment_max_bytes()
        })
    }

    fn count_write(&mut self, bytes: usize) {
        self.queued.writes.remove(bytes);
        self.proposed_bytes += bytes;
        self.unapplied_bytes += bytes;
    }

    fn count_append(&mut self, bytes: usize) {
        self.queued.appends.remove(bytes);
        self.unapplied_bytes += bytes;
        self.undurable_bytes += bytes;
        self.round_append_bytes += bytes;
    }

    /// Counts the writes of a round. If enough has changed, also measures and compacts the logs.
    pub(super) fn end_round(&mut self, lane: &mut Lane<LaneState>, writes: Option<&Writes>) {
        self.undurable_bytes -= std::mem::take(&mut self.round_append_bytes);
        if let Some(writes) = writes {
            let bytes = payload::of_round(writes);
            self.undurable.push_back((writes.round(), bytes));
            self.undurable_bytes += bytes;
            self.segment_bytes += bytes;
            self.unmeasured_bytes += bytes;
        }
        if self.unmeasured_bytes < MEASURE_EVERY_BYTES && !self.has_waiting() {
            return;
        }
        lane.limit_logs(self.budgets.log.needed_bytes / 4);
        (self.proposed_bytes, self.unapplied_bytes, self.unmeasured_bytes) = (0, 0, 0);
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

    /// Records that a checkpoint has begun, and with it a WAL segment.
    pub(super) fn begin_segment(&mut self) {
        self.segment_bytes = 0;
    }

    /// Returns the size of the overlay, or more if the WAL segment is closer to its limit. Writes that replace the same keys don't grow
    /// the overlay, but a restart reads all of them into memory.
    pub(super) fn checkpoint_load(&self, overlay_bytes: usize) -> usize {
        if overlay_bytes == 0 {
            return 0;
        }
        let scaled = self.segment_bytes as u128 * self.overlay_max_bytes as u128 / self.segment_max_bytes() as u128;
        overlay_bytes.max(usize::try_from(scaled).unwrap_or(usize::MAX))
    }

    fn segment_max_bytes(&self) -> usize {
        self.budgets.segment.max(self.overlay_max_bytes + self.overlay_max_bytes / 2)
    }
}
