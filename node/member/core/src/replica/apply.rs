//! Applies committed entries, as fast as the lane's memory allows.
//!
//! The memory budgets count the size of entries. But some small entries change much: a delete of a range, an expiry, a put that
//! keeps its value, or a write whose old value a moment saves. A replica that catches up can get thousands of them at once.
//!
//! An entry **expands** if it adds much more than its size to the overlay. The entries after it stay in the log, as the **backlog**:
//!
//! | the replica | applies its next entry |
//! | --- | --- |
//! | has just applied an entry that expanded | in a later round, when the overlay is below its limit |
//! | has keyspaces or moments | when the overlay is below twice its limit |
//! | otherwise | at once |
//!
//! # Invariants
//!
//! - A backlog waits only for the checkpoints of its own lane.
//! - A leader's messages report no commit of its backlog, so no follower applies an entry before its leader.
//! - A follower with a backlog does not campaign. If the backlog lasts, it also declines the leadership, and watches use other replicas.

use std::time::Duration;

use raft::eraftpb::MessageType;

use crate::group::LogPosition;
use crate::message::Body;
use crate::partition::Partition;
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::machine::Applied;
use crate::replica::round::Round;
use crate::state::State;
use crate::time::Instant;

/// An entry expands if it adds this much more than twice its size. With a low limit of the overlay, it needs less.
const EXPANSION_BYTES: usize = 64 * 1024;

impl Replica {
    /// Whether committed entries wait to be applied. A damaged replica skips them, because the snapshot of its repair includes them.
    pub fn has_backlog(&self) -> bool {
        self.applied().index < self.backlog.last_index && !self.is_damaged()
    }

    /// Whether there has been a backlog for at least this time.
    pub(super) fn has_backlog_for(&self, now: Instant, time: Duration) -> bool {
        self.backlog.since.is_some_and(|since| now.since(since) >= time)
    }

    /// Returns the size of the entries in the backlog.
    pub(crate) fn backlog_bytes(&self) -> usize {
        let (log, applied) = (self.node.store(), self.applied().index);
        if self.has_backlog() { log.bytes_after(applied) - log.bytes_after(self.backlog.last_index) } else { 0 }
    }

    /// Whether there is a next entry, and the overlay has room for it.
    pub(crate) fn can_apply(&self, state: &dyn State, overlay_limit: usize) -> bool {
        self.has_backlog()
            && match self.backlog.has_expanded {
                true => state.overlay_bytes() < overlay_limit,
                false => state.overlay_bytes() / 2 < overlay_limit || !self.partition().is_some_and(can_copy_values),
            }
    }

    /// Applies the entries that this round has room for.
    pub(super) fn apply(&mut self, now: Instant, state: &mut dyn State, round: &mut Round) -> Result<(), Error> {
        let first_index = self.applied().index;
        while !self.backlog.has_expanded_in_round && self.can_apply(state, round.overlay_limit) {
            let applied = self.apply_next(now, state, round);
            self.unless_damaged(applied, state)?;
        }
        if self.applied().index > first_index && !self.is_damaged() {
            self.write_back_if_urgent(state);
            self.node.advance_apply_to(self.applied().index);
        }
        Ok(())
    }

    fn apply_next(&mut self, now: Instant, state: &mut dyn State, round: &mut Round) -> Result<(), Error> {
        let entry = self.node.store().at(self.applied().index + 1).expect("the log has all unapplied entries");
        let (position, data) = (LogPosition { index: entry.index, term: entry.term }, entry.data.clone());
        let expands_above = state.overlay_bytes() + 2 * data.len() + EXPANSION_BYTES.min(round.overlay_limit / 32);
        let was_restoring = self.is_restoring();
        self.unrecorded = true;
        // The first entry of a new leader is an empty no-op.
        let (mut applied, steps) = match data.is_empty() {
            true => (Applied::Nothing, None),
            false => self.machine.apply(state, position.index, data)?,
        };
        self.backlog.has_expanded = state.overlay_bytes() > expands_above;
        self.backlog.has_expanded_in_round = self.backlog.has_expanded;
        self.node.mut_store().set_applied(position);
        self.record_changes(position, was_restoring, round);
        match &mut applied {
            Applied::Keyspace(applied) => {
                round.pace.record_write();
                self.add_pages(applied, state);
            }
            Applied::Configure(configure) => self.configure(*configure, round)?,
            Applied::Map(changed) => {
                round.map_changed |= changed.is_some();
                self.map_has_changed();
            }
            Applied::Write(_) | Applied::Lock(_) | Applied::Txn(_) => round.pace.record_write(),
            Applied::Check(applied) => self.check_applied(now, applied, state)?,
            Applied::Nothing | Applied::Expired(_) | Applied::Policy(_) => {}
            Applied::Moment(_) | Applied::Restore(_) | Applied::Restoring => {}
        }
        self.entry_applied(now, position, (&applied, steps.as_ref()), round);
        Ok(())
    }

    /// Records a backlog at the end of a round, and hides it from followers. This replica's messages start at `first_send`.
    pub(super) fn keep_backlog(&mut self, now: Instant, first_send: usize, round: &mut Round) {
        if !self.has_backlog() {
            self.backlog.since = None;
            return;
        }
        self.backlog.since.get_or_insert(now);
        round.has_backlog = true;
        if self.has_backlog_for(now, self.settings.tick()) {
            // The leader would have given up the transfer by the time that this replica could accept it.
            self.election.pending_transfer = None;
        }
        for (_, sent) in &mut round.sends[first_send..] {
            if let Body::Raft { message, .. } = &mut sent.body
                && matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat)
            {
                message.commit = message.commit.min(self.applied().index);
            }
        }
    }
}

/// Whether small entries can copy stored values. Many small copies fill the overlay too, although none of them expands.
fn can_copy_values(partition: &Partition) -> bool {
    partition.has_keyspaces() || partition.moments_at(partition.clock_ms()).next().is_some()
}
