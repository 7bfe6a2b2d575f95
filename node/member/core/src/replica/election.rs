//! Elections, voting and leadership transfer.
//!
//! # Invariants
//!
//! - A replica does not vote within one election timeout after it accepted a heartbeat or restarted, except in a
//!   leadership transfer.
//!
//! # Why votes are withheld by the clock
//!
//! The leader's lease depends on that promise, and raft-rs keeps it only while it remembers the leader. A restart, or a
//! late response with a higher term, makes it forget. It would then vote immediately, while the old leader still serves
//! reads. So the replica enforces the promise with its own monotonic clock.

use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};
use annulus_types::ring::first_eight;
use raft::eraftpb::{Message, MessageType};
use raft::{CAMPAIGN_TRANSFER, StateRole};
use sha2::{Digest, Sha256};

use crate::bugs::{Bug, planted};
use crate::replica::error::Error;
use crate::replica::health::Leading;
use crate::replica::round::Round;
use crate::replica::settings::{FIRST_CANDIDACY_TICK, HEARTBEAT_TICKS, LAST_RANK, RANK_TICKS};
use crate::replica::{DiskState, Replica};
use crate::time::Instant;

/// Time for which a leader must be stable before it transfers leadership to the preferred leader.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// Timeout of a leadership transfer.
const HANDING_OVER: Duration = Duration::from_millis(150);
/// Maximum lag, in entries, at which the preferred leader is given the leadership.
const HAND_OVER_LAG: u64 = 256;
/// Time during which the preferred leader of a new group campaigns without waiting for its timeout.
const EAGER_FOR: Duration = Duration::from_secs(1);

impl Replica {
    /// Sets the preferred leader and the election order of the other replicas.
    pub fn set_preference(&mut self, replicas: &[MemberId], leader: MemberId) {
        let has_changed = self.election.preferred.is_some_and(|preferred| preferred != leader);
        self.election.preferred = Some(leader);
        if has_changed {
            // The preference was changed on purpose, so skip the `SETTLED_AFTER` delay.
            self.election.leading_since = Instant(0);
        }
        let others = replicas.iter().filter(|id| **id != leader);
        let order = std::iter::once(&leader).chain(others);
        let rank = order.into_iter().position(|id| *id == self.settings.member).unwrap_or(LAST_RANK);
        if std::mem::replace(&mut self.election.rank, rank) == rank {
            return;
        }
        // Force a new timeout, because each rank has its own range.
        self.election.seen.0 = u64::MAX;
        self.reseed();
    }

    /// Campaigns on every heartbeat tick until there is a leader or `EAGER_FOR` has passed. The preferred leader of a
    /// new group does this because the other replicas may not exist yet.
    pub(super) fn campaign_eagerly(&mut self, now: Instant, number: u64) {
        let Some(until) = self.election.eager_until else { return };
        if now >= until || self.leader().is_some() {
            self.election.eager_until = None;
        } else if number.is_multiple_of(HEARTBEAT_TICKS as u64) && self.may_campaign(now) {
            self.campaign();
        }
    }

    /// Makes the replica campaign repeatedly for a short time.
    pub fn be_eager(&mut self, now: Instant) {
        self.election.eager_until = Some(now + EAGER_FOR);
    }

    /// Starts an election immediately.
    pub fn campaign(&mut self) {
        // This fails only if the replica is already the leader.
        let _ = self.node.campaign();
        self.reseed();
    }

    /// Replaces the random election timeout that raft-rs draws on each change of role or term. The new value depends
    /// only on the seed, the replica and the number of changes, so runs are reproducible.
    pub(super) fn reseed(&mut self) {
        let raft = &mut self.node.raft;
        let seen = (raft.term, raft.state);
        if seen != self.election.seen {
            self.election.seen = seen;
            self.election.draws += 1;
            let mut hash = Sha256::new();
            for number in [self.settings.seed, self.settings.member.get(), u64::from(self.group.0), self.election.draws]
            {
                hash.update(number.to_be_bytes());
            }
            // Each rank has its own range. The preferred replica then usually wins, and split votes are avoided.
            let first = FIRST_CANDIDACY_TICK + RANK_TICKS * self.election.rank.min(LAST_RANK);
            let last = first + RANK_TICKS - 1;
            let span = (last - first + 1) as u64;
            self.election.timeout_ticks =
                first + usize::try_from(first_eight(&hash.finalize()) % span).expect("a small number");
        }
        raft.set_randomized_election_timeout(self.election.timeout_ticks);
    }

    /// Returns whether Raft may tick. A tick that would start an election is withheld while the replica has promised
    /// not to vote, because ticks replayed after a pause can predate the last heartbeat. It is also withheld while the
    /// log is not durable, which Raft requires of a candidate.
    pub(super) fn may_tick(&self, now: Instant) -> bool {
        let raft = &self.node.raft;
        let would_campaign =
            raft.state != StateRole::Leader && raft.election_elapsed + 1 >= self.election.timeout_ticks;
        !would_campaign || self.may_campaign(now)
    }

    fn may_campaign(&self, now: Instant) -> bool {
        now >= self.election.no_vote_until && self.is_ready_to_lead()
    }

    /// Returns whether this replica may campaign. With a log that is not durable or an outdated configuration, it could
    /// win with the wrong votes. An evicted or damaged replica never campaigns.
    pub(super) fn is_ready_to_lead(&self) -> bool {
        self.is_durable() && self.applied().index >= self.committed() && !self.election.evicted && !self.is_damaged()
    }

    /// Accepts a deferred leadership transfer once the replica is ready.
    pub(super) fn accept_pending_transfer(&mut self) {
        let Some((term, from)) = self.election.pending_transfer else { return };
        let raft = &self.node.raft;
        if raft.term != term || raft.leader_id != from.get() {
            self.election.pending_transfer = None;
        } else if self.is_ready_to_lead() {
            self.election.pending_transfer = None;
            let _ = self.node.step(self.raft_message(MessageType::MsgTimeoutNow, from, term));
            self.reseed();
        }
    }

    /// Aborts a leadership transfer that has timed out, because the leader accepts no proposals during a transfer.
    pub(super) fn give_up_handing_over(&mut self, now: Instant) {
        if self.node.raft.lead_transferee.is_none() {
            self.election.handing_over_since = None;
        } else if now.since(*self.election.handing_over_since.get_or_insert(now)) >= HANDING_OVER {
            self.node.raft.abort_leader_transfer();
            self.election.handing_over_since = None;
        }
    }

    /// Sets whether this replica gives up and declines leadership.
    pub fn evict(&mut self, evicted: bool) {
        self.election.evicted = evicted;
        self.hand_over_if_evicted();
    }

    /// Transfers the leadership of an evicted replica as soon as there is a successor.
    pub(super) fn hand_over_if_evicted(&mut self) {
        if self.election.evicted
            && self.leads()
            && self.node.raft.lead_transferee.is_none()
            && let Some(successor) = self.successor()
        {
            self.transfer(successor);
        }
    }

    pub(super) fn is_evicted(&self) -> bool {
        self.election.evicted
    }

    pub(super) fn preferred(&self) -> Option<MemberId> {
        self.election.preferred
    }

    /// Returns whether `member` has reported that it declines leadership.
    pub(super) fn avoids(&self, member: MemberId) -> bool {
        self.election.declines_leadership.contains(&member)
    }

    /// Passes a message to Raft, unless it is invalid or would break the promise not to vote.
    pub(super) fn step_raft(
        &mut self,
        now: Instant,
        from: MemberId,
        mut message: Message,
        stamp: u64,
        round: &mut Round,
    ) -> Result<(), Error> {
        message.from = from.get();
        message.to = self.settings.member.get();
        if !self.admits(from, &message) {
            return Ok(());
        }
        if self.is_blank() && message.commit > self.last_index() && message.get_msg_type() == MessageType::MsgHeartbeat
        {
            // A late heartbeat for the removed replica that this blank one replaced.
            return Ok(());
        }
        self.check_no_lost_entries(&message)?;
        if message.request_snapshot != 0 {
            self.repair_requested(now, from, &message, round);
        } else if message.get_msg_type() == MessageType::MsgTimeoutNow && !self.is_ready_to_lead() {
            // Defer the transfer. Usually the log is just about to become durable.
            self.election.pending_transfer = Some((message.term, from)).filter(|_| !self.is_damaged());
        } else {
            self.step_admitted(now, from, message, stamp);
        }
        Ok(())
    }

    fn step_admitted(&mut self, now: Instant, from: MemberId, mut message: Message, stamp: u64) {
        let (kind, term) = (message.get_msg_type(), message.term);
        // Heartbeat responses report whether the follower accepts the leadership, and how full its disk is (see `send`).
        let (declines_leadership, disk) = (message.priority < 0, DiskState::from_priority(message.priority));
        let (is_watched, committed) = (message.index == 1, message.commit);
        let leader_committed = committed.max(message.reject_hint);
        let is_vote_request = matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote);
        let has_promised = now < self.election.no_vote_until && message.context[..] != CAMPAIGN_TRANSFER[..];
        if is_vote_request && (has_promised || !self.has_vote()) {
            return;
        }
        // From format level 2 on, heartbeats of partitions carry the partition's clock in a field that Raft does not use in them.
        let carries_clock = kind == MessageType::MsgHeartbeat && self.group != GroupId::MAP;
        let leaders_clock_ms = if carries_clock { std::mem::take(&mut message.index) } else { 0 };
        self.update_snapshot_request();
        // Raft rejects unusable messages, for example from unknown peers. They can be ignored.
        let _ = self.node.step(message);
        self.reseed();
        let raft = &self.node.raft;
        if carries_clock && raft.term == term && raft.leader_id == from.get() {
            // Adopt the leader's clock even if it is behind the local estimate, so that a fast local clock expires
            // nothing early. Below format level 2, heartbeats carry no clock, and the applied entries provide it. An
            // old estimate would accumulate clock drift.
            self.clock = (now, leaders_clock_ms.max(self.machine.clock_ms()));
        }
        match kind {
            MessageType::MsgHeartbeat if raft.term == term && raft.leader_id == from.get() => {
                self.election.no_vote_until = now + self.settings.election_timeout;
                if self.election.last_contact.is_none_or(|at| now.since(at) > self.settings.election_timeout) {
                    self.election.missed_until = Some(leader_committed);
                }
                self.election.missed_until.get_or_insert(leader_committed);
                self.election.last_contact = Some(now);
                let earlier = if self.election.accepted.0 == term { self.election.accepted.1 } else { 0 };
                self.election.accepted = (term, stamp.max(earlier));
            }
            MessageType::MsgHeartbeatResponse if raft.term == term && raft.state == StateRole::Leader && stamp > 0 => {
                self.election.last_contact = Some(now);
                self.lease.promise(from, Instant(stamp), now);
                if declines_leadership {
                    self.election.declines_leadership.insert(from);
                } else {
                    self.election.declines_leadership.remove(&from);
                }
                self.disks.record(from, disk);
                self.note_watched_follower(from, is_watched, committed);
                self.follower_is_healthy(from);
            }
            _ => {}
        }
    }

    /// Returns the stamp for an outgoing message (see [`crate::message::Body::Raft`]).
    pub(super) fn stamp_for(&self, now: Instant, message: &Message) -> u64 {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat => now.0,
            MessageType::MsgHeartbeatResponse if message.term == self.election.accepted.0 => self.election.accepted.1,
            _ => 0,
        }
    }

    /// Returns whether this leader can serve reads without contacting a quorum.
    pub(super) fn lease_holds(&self, now: Instant) -> bool {
        let state = self.conf_state();
        let timeout = self.settings.election_timeout;
        let holds = |voters: &[u64]| self.lease.holds(now, self.settings.member, voters, timeout);
        if planted(Bug::LearnerCountedAsVoter) && !state.learners.is_empty() {
            // The bug counts learners toward the majority.
            return self.leads() && self.lease.holds_with(now, &state.voters, &state.learners, timeout);
        }
        // While the configuration is joint, a new leader needs a majority of both.
        self.leads() && holds(&state.voters) && (state.voters_outgoing.is_empty() || holds(&state.voters_outgoing))
    }

    /// Resets all leader state after a change of term or role.
    pub(super) fn leadership_changed(&mut self, now: Instant) {
        self.lease.reset();
        self.sending.clear();
        self.health.leading = Leading::default();
        self.last_expiry_index = 0;
        self.last_configure_index = 0;
        self.voters_pinged = None;
        self.handed_over_at = None;
        self.election.declines_leadership.clear();
        self.disks.forget_followers();
        self.election.leading_since = now;
        // Include the time since the last contact with the previous leader.
        self.clock = (now, self.clock_ms(now));
    }

    /// Aligns a new leader's heartbeats with those of the other leaders in the lane, so that they share a frame. This
    /// can shorten the first interval by one tick. `number` is the lane's tick count.
    pub(super) fn align_heartbeats(&mut self, number: u64) {
        if !self.leads() || self.election.aligned_in == self.term() {
            return;
        }
        self.election.aligned_in = self.term();
        // A heartbeat interval is two ticks from the election, so one extra tick ends it now.
        if number.is_multiple_of(HEARTBEAT_TICKS as u64) {
            self.node.tick();
        }
    }

    /// Transfers leadership to the preferred leader, once this leader is stable and the other has caught up.
    pub(super) fn rebalance(&mut self, now: Instant) {
        self.give_up_handing_over(now);
        self.hand_over_if_evicted();
        self.hand_over_if_full();
        let fits = |preferred: &MemberId| {
            !self.avoids(*preferred)
                && !self.is_fuller(*preferred)
                && !self.health.leading.repairs.contains_key(preferred)
        };
        let Some(preferred) = self.election.preferred.filter(fits) else { return };
        if !self.leads() || preferred == self.settings.member || now.since(self.election.leading_since) < SETTLED_AFTER
        {
            return;
        }
        // Under load a follower always lags a little. Raft sends it the rest before the transfer.
        let last = self.last_index();
        let progress = self.node.raft.prs().get(preferred.get());
        let caught_up = progress.is_some_and(|peer| peer.recent_active && peer.matched + HAND_OVER_LAG >= last);
        if caught_up {
            self.election.leading_since = now;
            self.transfer(preferred);
        }
    }

    /// Starts a leadership transfer. The lease is given up first, because voters ignore their promise in a transfer.
    pub fn transfer(&mut self, to: MemberId) {
        self.lease.forfeit();
        self.node.transfer_leader(to.get());
        self.reseed();
    }
}
