//! Stops a replica whose records are damaged, and replaces them with a snapshot from the leader.
//!
//! ```text
//!  healthy ──a read fails, or a check finds it different──▶ damaged ──installs a snapshot──▶ healthy
//!                                                             │ ▲
//!                                      "send me a snapshot"   ▼ │ every heartbeat and append
//!                                                            leader
//! ```
//!
//! # Invariants
//!
//! - A damaged replica serves no request, applies and accepts no entry, sends no snapshot, and does not vote or campaign.
//! - It keeps its log, term and vote. It accepts only a snapshot that is at least as recent as the end of its log, so it
//!   never forgets an entry that it has acknowledged and that may be committed.
//! - Its table is replaced only when the new one is complete. Without a leader, nothing changes.
//! - The [`Damage`] record is written in the same round as a partly applied entry, so no checkpoint has only the entry.
//!
//! # Why the replica keeps its member id
//!
//! Raft's promises are in the WAL, which is intact. A new id would discard all replicas of the volume. Two members with one
//! bad page each would then be a lost majority, although the pages belong to different partitions.

use annulus_types::id::MemberId;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use crate::group::LogPosition;
use crate::replica::Replica;
use crate::replica::damage::Damage;
use crate::replica::error::Error;
use crate::replica::machine::Machine;
use crate::replica::round::Round;
use crate::replica::stream::Sending;
use crate::state::State;
use crate::time::Instant;

impl Replica {
    /// Whether the replica waits for its repair.
    pub fn is_damaged(&self) -> bool {
        self.damage().is_some_and(|damage| damage.generation == self.generation)
    }

    /// Returns the latest damage, which may be repaired.
    pub fn damage(&self) -> Option<&Damage> {
        self.health.damage.as_ref()
    }

    /// Marks the replica as damaged. The next `drain` stops it.
    pub(super) fn set_damaged(&mut self, reason: &str) {
        if !self.is_damaged() {
            let (generation, found_ms, reason) = (self.generation, self.wall_ms(), reason.to_owned());
            self.health.damage = Some(Damage { generation, found_ms, reason });
            self.health.must_stop = true;
        }
    }

    /// Marks the replica as damaged if the storage has found damage in its table, for example in a checkpoint.
    pub(crate) fn notice_damage(&mut self, state: &dyn State) {
        if let Some(reason) = state.damage(self.table()) {
            self.set_damaged(reason);
        }
    }

    /// Turns an error that damage of this replica's table explains into `None`. Any other error stops the lane.
    pub(super) fn unless_damaged<T>(
        &mut self,
        result: Result<T, Error>,
        state: &dyn State,
    ) -> Result<Option<T>, Error> {
        result.map(Some).or_else(|error| {
            self.notice_damage(state);
            if self.is_damaged() { Ok(None) } else { Err(error) }
        })
    }

    /// Loads the state machine from the current table. That of a damaged replica is empty.
    pub(super) fn load_machine(&mut self, state: &dyn State) -> Result<(), Error> {
        self.machine = Machine::empty(self.table());
        if !self.is_damaged()
            && let Some(machine) = self.unless_damaged(Machine::load(state, self.table()), state)?
        {
            self.machine = machine;
        }
        Ok(())
    }

    /// Records new damage, hands the leadership over, and replies to all waiting requests.
    pub(super) fn stop_if_damaged(&mut self, now: Instant, state: &mut dyn State, round: &mut Round) {
        if !std::mem::take(&mut self.health.must_stop) {
            return;
        }
        if let Some(damage) = self.damage() {
            damage.store(state, self.group);
        }
        // Without this message, the followers would wait for their election timeout.
        if let Some(successor) = self.longest_log().filter(|_| self.leads()) {
            let mut message = self.raft_message(MessageType::MsgTimeoutNow, self.settings.member, self.term());
            message.to = successor.get();
            round.gated.push(self.send(now, message));
        }
        if self.node.raft.state != raft::StateRole::Follower {
            let term = self.term();
            self.node.raft.become_follower(term, raft::INVALID_ID);
            self.reseed();
        }
        self.abandon(round);
        self.sending.clear();
        self.machine = Machine::empty(self.table());
        (self.health.own, self.health.inspection, self.election.pending_transfer) = (None, None, None);
    }

    /// A follower usually forgets its leader when it campaigns, which it never does with damage or a backlog.
    pub(super) fn forget_silent_leader(&mut self, now: Instant) {
        let is_silent = |contact| now.since(contact) > 2 * self.settings.election_timeout;
        if (self.is_damaged() || self.has_backlog())
            && !self.leads()
            && self.leader().is_some()
            && self.election.last_contact.is_some_and(is_silent)
        {
            let term = self.term();
            self.node.raft.become_follower(term, raft::INVALID_ID);
            self.reseed();
        }
    }

    /// Returns the responsive voter with the longest log, which is the only one that is sure to win an election.
    fn longest_log(&self) -> Option<MemberId> {
        let others = self.voters().filter(|id| *id != self.settings.member);
        let able = others.filter(|id| !self.health.leading.repairs.contains_key(id) && !self.avoids(*id));
        let peers = able.filter_map(|id| Some((id, self.node.raft.prs().get(id.get())?)));
        peers.max_by_key(|(_, peer)| (peer.recent_active, peer.matched)).map(|(id, _)| id)
    }

    /// Makes Raft respond to the leader with a request for a snapshot, as long as the replica is damaged.
    ///
    /// Raft takes the value as the lowest acceptable index. Any snapshot meets 1, because [`Self::may_replace`] decides instead.
    pub(super) fn update_snapshot_request(&mut self) {
        self.node.raft.pending_request_snapshot = u64::from(self.is_damaged() && self.node.snap().is_none());
    }

    /// Whether a snapshot at this position may replace a log that ends at `last`.
    pub(super) fn may_replace(position: LogPosition, last: LogPosition) -> bool {
        (position.term, position.index) >= (last.term, last.index)
    }

    /// Handles a damaged follower's request for a snapshot.
    pub(super) fn repair_requested(&mut self, now: Instant, from: MemberId, request: &Message, round: &mut Round) {
        let last = LogPosition { index: request.reject_hint, term: request.log_term };
        let is_current = self.leads() && request.term == self.term();
        let Some(peer) = self.node.raft.mut_prs().get_mut(from.get()).filter(|_| is_current) else { return };
        peer.recent_active = true;
        // The snapshot must include the follower's log. This leader may need its acknowledgement to commit that.
        if last.term == request.term && last.index > peer.matched && last.index <= self.last_index() {
            let mut acknowledgement = self.raft_message(MessageType::MsgAppendResponse, from, request.term);
            acknowledgement.index = last.index;
            let _ = self.node.step(acknowledgement);
        }
        self.health.leading.repairs.insert(from, now);
        let applied = self.applied();
        if let Some(peer) = self.node.raft.mut_prs().get_mut(from.get())
            && peer.state != ProgressState::Snapshot
            && Self::may_replace(applied, last)
        {
            peer.become_snapshot(applied.index);
            self.sending.insert(from, Sending::new(now));
            round.snapshots = true;
        }
    }

    /// Notes a response that no damaged follower sends. Cancels a snapshot that a late request has started.
    pub(super) fn follower_is_healthy(&mut self, follower: MemberId) {
        if self.health.leading.repairs.remove(&follower).is_some() && self.sending.remove(&follower).is_some() {
            self.node.report_snapshot(follower.get(), raft::SnapshotStatus::Failure);
        }
    }

    /// Whether a follower has recently asked for its repair.
    pub(super) fn is_repairing(&self, now: Instant) -> bool {
        self.health.leading.repairs.values().any(|asked| now.since(*asked) < 2 * self.settings.election_timeout)
    }
}
