//! Delays committed entries, so that they are applied only as fast as the lane's memory and time allow.
//!
//! The memory budgets count the size of entries. But some small entries change much: a delete of a range, an expiry, a put that
//! keeps its value, or a write whose old value a moment saves. A replica that catches up can get thousands of them at once.
//!
//! An entry **expands** if it adds much more than its size to the overlay. The entries after it stay in the log, as the **backlog**:
//!
//! | the replica | applies its next entry |
//! | --- | --- |
//! | has just applied an entry that expanded | in a later round, when the overlay is below its limit |
//! | has missed pages of that entry | when they have arrived: see `read_ahead` |
//! | has keyspaces, and has used up its time slice | in a later round; new writes wait until then |
//! | has keyspaces or moments | when the overlay is below twice its limit |
//! | otherwise | at once |
//!
//! # Invariants
//!
//! - A backlog waits only for the rounds, reads and checkpoints of its own lane.
//! - A leader's messages report no commit of its backlog, so no follower applies an entry before its leader.
//! - A follower with a backlog does not campaign. If the backlog lasts, it also declines the leadership, and watches use other replicas.

use std::time::Duration;

use annulus_types::id::MemberId;
use raft::eraftpb::MessageType;

use crate::message::{Body, PeerMessage};
use crate::partition::Partition;
use crate::state::State;
use crate::time::Instant;

/// An entry expands if it adds this much more than twice its size. With a low limit of the overlay, it needs less.
const EXPANSION_BYTES: usize = 64 * 1024;

/// The state of a replica's backlog.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The last committed entry that Raft has released.
    last_index: u64,
    /// An entry of the backlog, and the time since which it waits. A replica that is always a few entries behind has no lasting backlog.
    since: Option<(u64, Instant)>,
    /// Whether the last applied entry has expanded.
    has_expanded: bool,
    has_expanded_in_round: bool,
    /// Whether the next entry was left for a later round, because the slice had ended.
    pub(super) is_out_of_time: bool,
}

impl Backlog {
    pub(super) fn begin_round(&mut self) {
        self.has_expanded_in_round = false;
    }

    pub(super) fn extend_to(&mut self, index: u64) {
        self.last_index = index;
    }

    /// The last committed entry that Raft has released.
    pub(super) fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Whether the next entry fits into the overlay.
    pub(super) fn has_room(&self, state: &dyn State, overlay_limit: usize, partition: Option<&Partition>) -> bool {
        match self.has_expanded {
            true => state.overlay_bytes() < overlay_limit,
            false => state.overlay_bytes() / 2 < overlay_limit || !partition.is_some_and(can_copy_values),
        }
    }

    /// Records that an applied entry has added `added_bytes` to the overlay.
    pub(super) fn note_applied(&mut self, entry_bytes: usize, added_bytes: usize, overlay_limit: usize) {
        self.has_expanded = added_bytes > 2 * entry_bytes + EXPANSION_BYTES.min(overlay_limit / 32);
        self.has_expanded_in_round = self.has_expanded;
    }

    pub(super) fn waits_for_next_round(&self) -> bool {
        self.has_expanded_in_round
    }

    pub(super) fn end_round(&mut self, now: Instant, has_entries: bool, applied: u64) {
        let waiting = self.since.filter(|(index, _)| *index > applied);
        self.since = has_entries.then(|| waiting.unwrap_or((self.last_index, now)));
    }

    pub(super) fn has_begun(&self) -> bool {
        self.since.is_some()
    }

    pub(super) fn has_lasted(&self, now: Instant, time: Duration) -> bool {
        self.since.is_some_and(|(_, since)| now.since(since) >= time)
    }
}

/// Whether small entries can copy stored values. Many small copies fill the overlay too, although none of them expands.
fn can_copy_values(partition: &Partition) -> bool {
    partition.has_keyspaces() || partition.moments_at(partition.clock_ms()).next().is_some()
}

/// Lowers the commit index in a leader's messages to the index that it has applied.
pub(super) fn hide_from_followers(sends: &mut [(MemberId, PeerMessage)], applied: u64) {
    for (_, sent) in sends {
        if let Body::Raft { message, .. } = &mut sent.body
            && matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat)
        {
            message.commit = message.commit.min(applied);
        }
    }
}
