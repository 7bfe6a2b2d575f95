//! The work that a lane schedules for its replicas: ticks, checkpoints, lagging followers, and checks.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};

use crate::fetch::Background;
use crate::health::Rank;
use crate::message::PeerMessage;
use crate::replica::checks::inspection::{Inspected, Inspection};
use crate::replica::checks::repair;
use crate::replica::error::Error;
use crate::replica::pace::Purpose;
use crate::replica::round::Context;
use crate::replica::write::GroupWrite;
use crate::replica::{Replica, checks};
use crate::state::State;
use crate::time::Instant;

/// Ticks, checkpoints and memory.
impl Replica {
    /// Advances time by `ticks` ticks. `first` is the lane's number of the first one.
    pub fn tick(&mut self, cx: &mut Context, first: u64, ticks: u32) {
        // Only a proposed write can expire.
        self.requests.propose_gathered(cx, &mut self.node, &self.records);
        // A usual transfer waits for responses, which the lane drops while its disk hangs.
        if self.node.rank() == Rank::Hung
            && let Some(message) = repair::resign(&mut self.node, &self.leadership)
        {
            cx.round.sends.push(self.complete_message(cx.now, message));
        }
        let Self { node, records, leadership, .. } = self;
        records.notice_damage(cx.state);
        records.write_back_if_idle(cx.state);
        node.trim_stored_log(cx.state, |to| self.outgoing_snapshots.index_for(to));
        self.expiry.tick(ticks);
        self.comparison.tick(node, cx.now);
        for number in first..first + u64::from(ticks) {
            leadership.excuse_late_responses(node, cx.now);
            self.election.tick(node, records, cx.now, number);
        }
        self.election.forget_silent_leader(node, records, cx.now);
        let is_paused = self.requests.is_paused(cx.now);
        if !is_paused {
            let may_stop = self.election.is_evicted() || leadership.needs_declining_voter(node, cx.now);
            self.expiry.propose(node, records, cx.now, may_stop);
        }
        self.requests.tick(cx, node, records);
        leadership.tick(node, cx.now, self.election.is_evicted());
        self.reconfiguration.advance(node, records, leadership, cx.now);
        if !is_paused {
            self.checks.compare(cx, node, records, leadership);
        }
        if self.waiting() > 0 {
            self.requests.reply_to_expired(cx, &self.node, self.map_leader.expired(cx.now));
        }
        self.watchers.tick(cx, &self.node, &self.records);
        if !self.outgoing_snapshots.is_empty() {
            self.outgoing_snapshots.tick(cx, &mut self.node);
        }
    }

    /// Logs the partition clock before an eviction. The next leader may stop, too, before it can do that.
    pub fn record_clock(&mut self, now: Instant) {
        if !self.requests.is_paused(now) {
            self.expiry.propose(&mut self.node, &self.records, now, true);
        }
    }

    /// Completes the state for a checkpoint, and compacts the log to `budget_bytes`. Returns the first write of the new WAL segment.
    pub fn begin_checkpoint(&mut self, budget_bytes: usize, state: &mut dyn State) -> GroupWrite {
        self.records.prepare_checkpoint(&self.node, state);
        self.comparison.prepare_checkpoint(&self.node, state);
        let mut write = GroupWrite::new(self.node.group());
        self.node.log().base(&mut write);
        self.compact(budget_bytes, state);
        write
    }

    /// Removes applied entries from memory until the log fits into `budget_bytes`. Stores those that a follower needs.
    pub(crate) fn compact(&mut self, budget_bytes: usize, state: &mut dyn State) {
        self.node.compact(state, budget_bytes, self.bytes(), |to| self.outgoing_snapshots.index_for(to));
    }

    /// Returns the size of the entries in memory that followers still need.
    pub fn log_bytes_needed(&self) -> usize {
        self.node.log_bytes_needed(|to| self.outgoing_snapshots.index_for(to))
    }

    /// Removes the changes of all entries up to `index` from the history.
    pub fn forget_changes(&mut self, index: u64) {
        self.watchers.forget_changes(index);
    }
}

/// Lagging followers.
impl Replica {
    /// Adds the size of the stored entries that responsive followers have not acknowledged yet.
    pub(crate) fn count_stored_in_flight(&self, now: Instant, in_flight: &mut BTreeMap<MemberId, u64>) {
        self.node.count_stored_in_flight(in_flight, |follower| self.leadership.responds(&self.node, now, follower));
    }

    /// Sends followers their next stored entries, while they have less than `max_bytes` in flight. Returns whether it has tried any.
    pub(crate) fn send_stored_entries(
        &mut self,
        state: &mut dyn State,
        pages: &mut Background,
        in_flight: &mut BTreeMap<MemberId, u64>,
        max_bytes: u64,
    ) -> bool {
        self.node.send_stored_entries(state, pages, in_flight, max_bytes)
    }

    /// Returns the purpose, request time, group and receiver of each queued or active snapshot.
    pub fn wanted_snapshots(&self, now: Instant) -> impl Iterator<Item = (Purpose, Instant, GroupId, MemberId)> {
        self.outgoing_snapshots.wanted().map(move |(to, since)| (self.snapshot_purpose(now), since, self.group(), to))
    }

    fn snapshot_purpose(&self, now: Instant) -> Purpose {
        let has_lost_voter = self.leadership.voters_behind(&self.node, now).next().is_some();
        if has_lost_voter { Purpose::Repair } else { Purpose::Rebalance }
    }

    /// Returns the size of the snapshot chunks that a member has not acknowledged.
    pub(crate) fn unacknowledged_bytes(&self, to: MemberId) -> usize {
        self.outgoing_snapshots.unacknowledged_bytes(to)
    }

    /// Adds the chunks for `to` that may be sent now to `sends`. Returns whether more chunks wait only for the rate
    /// limit.
    pub fn take_chunks(
        &mut self,
        cx: &mut Context,
        to: MemberId,
        sends: &mut Vec<(MemberId, PeerMessage)>,
    ) -> Result<bool, Error> {
        self.records.write_back(cx.state);
        if self.is_damaged() {
            return Ok(false);
        }
        let purpose = self.snapshot_purpose(cx.now);
        let (first, was_queued) = (sends.len(), self.outgoing_snapshots.index_for(to).is_none());
        let sent = self.outgoing_snapshots.take_chunks(cx, &mut self.node, self.records.table(), to, purpose, sends);
        if was_queued
            && self.outgoing_snapshots.index_for(to).is_some()
            && let Some(message) = self.comparison.introduce_snapshot(&self.node)
        {
            sends.insert(first, (to, message));
        }
        Ok(self.records.unless_damaged(sent, cx.state)?.unwrap_or_default())
    }
}

/// Checks.
impl Replica {
    /// Proposes to count more records, if some are not in the tallies yet. Returns whether it did.
    pub(crate) fn count_more(&mut self, now: Instant) -> bool {
        !self.requests.is_paused(now) && self.checks.count_more(&mut self.node, &self.records, &self.leadership, now)
    }

    /// Starts a check that was requested or interrupted, or that is due by `interval`. Returns whether it did.
    pub(crate) fn start_check(&mut self, now: Instant, interval: Option<Duration>) -> bool {
        !self.requests.is_paused(now)
            && self.checks.start(&mut self.node, &self.records, &self.leadership, now, interval)
    }

    /// Whether this leader is comparing its replicas.
    pub(crate) fn is_checking(&self) -> bool {
        self.checks.is_checking()
    }

    /// Whether this leader has a check that a person or a repair waits for.
    pub(crate) fn wants_urgent_check(&self) -> bool {
        checks::is_urgent(&self.node, &self.records)
    }

    /// Whether this replica of the map group has records, and has not read them recently for the same check.
    pub(crate) fn wants_inspection(&self, now: Instant, is_next_check: bool) -> bool {
        !self.records.are_missing(&self.node) && self.checks.wants_inspection(now, is_next_check)
    }

    /// Prepares the inspection of the current records. For the map group, it only verifies their pages.
    pub(crate) fn inspect(&mut self, cx: &Context, is_urgent: bool) -> Result<(), Error> {
        self.checks.inspect(cx, &self.node, &self.records, is_urgent)
    }

    /// Whether the runtime must take an inspection.
    pub(crate) fn has_inspection(&self) -> bool {
        self.checks.has_inspection()
    }

    /// Removes the inspection that the runtime must run.
    pub(crate) fn take_inspection(&mut self) -> Option<Inspection> {
        self.checks.take_inspection()
    }

    /// Gives up this replica's part in the running check.
    pub(crate) fn forget_inspection(&mut self) {
        self.checks.forget_inspection();
    }

    /// Takes the result of an inspection.
    pub(crate) fn inspected(&mut self, cx: &mut Context, inspected: Inspected) -> Result<(), Error> {
        if self.checks.inspected(cx, &self.node, &mut self.records, inspected)? && !self.requests.is_paused(cx.now) {
            self.checks.compare(cx, &mut self.node, &self.records, &self.leadership);
        }
        Ok(())
    }
}
