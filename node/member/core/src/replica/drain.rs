//! The end of a round: moves Raft's `Ready` into the round, and starts to [apply](super::apply) the committed entries.

use annulus_types::id::MemberId;
use raft::eraftpb::{Message, MessageType};
use raft::{Ready, StateRole};

use crate::bugs::{Bug, planted};
use crate::group::LogPosition;
use crate::id::GroupId;
use crate::message::is_sendable;
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::round::{LeaderChange, Round};
use crate::replica::write::GroupWrite;
use crate::state::State;
use crate::time::Instant;

impl Replica {
    /// Adds all pending writes, messages and replies to round `number`.
    pub fn drain(&mut self, now: Instant, number: u64, state: &mut dyn State, round: &mut Round) -> Result<(), Error> {
        let mut write = GroupWrite::new(self.group);
        std::mem::swap(&mut write.staged, &mut self.staged);
        let mut written = !write.staged.is_empty();
        let (mut last_ready, first_send) = (None, round.sends.len());
        self.backlog.begin_round();
        self.accept_pending_transfer();
        round.has_stored_entries_due |= self.has_stored_entries_due();
        loop {
            self.send_proposals();
            while self.node.has_ready() {
                let mut ready = self.node.ready();
                last_ready = Some(ready.number());
                self.note_leadership(now, &ready, round);
                for read in ready.take_read_states() {
                    self.confirm_reads(&read.request_ctx, read.index);
                }
                written |= self.collect_write(now, &mut ready, &mut write, state, round)?;
                self.collect_messages(now, &mut ready, written, round);
                self.backlog.add(ready.committed_entries());
                self.node.advance_append_async(ready);
                self.apply(now, state, round)?;
            }
            // The backlog comes after the `Ready`, because that can have a snapshot which replaces it.
            self.apply(now, state, round)?;
            self.stop_if_damaged(now, state, round);
            self.accept_pending_transfer();
            // While the disk is behind, the background work of keyspaces continues only with each tick.
            if !(round.is_disk_behind && self.has_keyspace_work()) {
                self.propose_expiry(now);
            }
            self.reconfigure(now);
            self.propose_map_change(now, round);
            let resumed = self.resume_requests(now, state, round);
            self.unless_damaged(resumed, state)?;
            self.propose_finish_steps(now, round);
            if !self.node.has_ready() && !self.health.must_stop {
                break;
            }
        }
        self.keep_backlog(now, first_send, round);
        self.respond_to_waiters(now, round);
        self.send_keyspace_changes(now, state, round);
        self.notify_watched_followers(round);
        self.finish_write(number, write, written, last_ready, round);
        Ok(())
    }

    /// Continues the waiting requests. After an error, each one still waits or has its reply.
    fn resume_requests(&mut self, now: Instant, state: &dyn State, round: &mut Round) -> Result<(), Error> {
        if self.health.must_stop {
            return Ok(());
        }
        self.advance_reads(now, state, round)?;
        self.leave_places(now, state)?;
        self.resume_writes(now, state, round)?;
        self.retry_blocked(now, state, round)
    }

    fn finish_write(
        &mut self,
        number: u64,
        write: GroupWrite,
        written: bool,
        last_ready: Option<u64>,
        round: &mut Round,
    ) {
        if written {
            self.undurable = Some(number);
            round.writes.push(write);
            round.readies.push((self.group, last_ready));
        } else if let (None, Some(ready)) = (self.undurable, last_ready) {
            // Report the `Ready` as persisted although it had no writes. Otherwise Raft keeps a record of each one.
            self.node.on_persist_ready(ready);
        }
    }

    /// Marks all rounds up to `number` as durable. `ready` is the number of Raft's last `Ready` in that round. Returns
    /// whether the replica needs a [`Self::drain`]. Usually it does not, because its entries are not committed yet.
    pub fn persisted(&mut self, number: u64, ready: Option<u64>) -> bool {
        if number < self.created_in_round {
            return false;
        }
        if self.undurable.is_some_and(|undurable| undurable <= number) {
            self.undurable = None;
        }
        if let Some(ready) = ready {
            self.node.on_persist_ready(ready);
            self.reseed();
        }
        self.node.has_ready()
            || self.election.pending_transfer.is_some()
            || self.group == GroupId::MAP
            || self.is_moving()
    }

    fn note_leadership(&mut self, now: Instant, ready: &Ready, round: &mut Round) {
        let raft = &self.node.raft;
        let led_term = if raft.state == StateRole::Leader { raft.term } else { 0 };
        if led_term != self.led_term {
            self.led_term = led_term;
            self.leadership_changed(now);
            self.start_leading_map(now, round);
            if led_term > 0 && self.group != GroupId::MAP {
                self.pending.lock_waits.begin_leading(now);
                self.txns.recent.begin_leading(now, self.applied().index);
            }
        }
        if ready.ss().is_some() {
            let term = self.term();
            round.leaders.push(LeaderChange { group: self.group, leader: self.leader(), term });
        }
    }

    /// Moves the data to persist from `ready` to `write`. Returns whether there was any.
    fn collect_write(
        &mut self,
        now: Instant,
        ready: &mut Ready,
        write: &mut GroupWrite,
        state: &mut dyn State,
        round: &mut Round,
    ) -> Result<bool, Error> {
        if let Some(hard_state) = ready.hs() {
            self.node.mut_store().set_hard_state(hard_state.clone());
        }
        if !ready.must_sync() {
            // A new commit index alone needs no write, because the leader resends it after a restart.
            return Ok(false);
        }
        if !ready.snapshot().is_empty() {
            let metadata = ready.snapshot().get_metadata();
            let position = LogPosition { index: metadata.index, term: metadata.term };
            let installed = self.install(now, position, metadata.get_conf_state().clone(), state, round)?;
            round.map_changed |= self.group == GroupId::MAP;
            write.installed = Some(installed);
            // The snapshot replaces all earlier entries.
            write.entries.clear();
        }
        if !planted(Bug::VoteNotPersisted) {
            write.hard_state = Some(self.node.store().hard_state().clone());
        }
        let entries = ready.take_entries();
        let appended = self.node.mut_store().append(entries.iter().cloned());
        appended.expect("Raft appends contiguous entries");
        if write.entries.is_empty() {
            write.entries = entries;
        } else {
            write.entries.extend(entries);
        }
        Ok(true)
    }

    fn collect_messages(&mut self, now: Instant, ready: &mut Ready, written: bool, round: &mut Round) {
        for message in ready.take_messages() {
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.want_snapshot(now, &message, round);
            } else if is_sendable(message.get_msg_type()) {
                let send = self.send(now, message);
                round.sends.push(send);
            }
        }
        let gated = (written || self.undurable.is_some()) && !planted(Bug::AcknowledgeBeforeSync);
        // Drop snapshot messages of a leader that stepped down in this round.
        for message in ready.take_persisted_messages().into_iter().filter(|m| is_sendable(m.get_msg_type())) {
            let send = self.send(now, message);
            if gated { round.gated.push(send) } else { round.sends.push(send) }
        }
    }

    /// Builds a Raft message locally, as if `from` had sent it. For example, Raft expects a chunked snapshot as a
    /// single message.
    pub(super) fn raft_message(&self, kind: MessageType, from: MemberId, term: u64) -> Message {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.from = from.get();
        message.to = self.settings.member.get();
        message.term = term;
        message
    }
}
