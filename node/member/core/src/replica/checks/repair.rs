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
//! - The `Damage` record is written in the same round as a partly applied entry, so no checkpoint has only the entry.
//!
//! # Why the replica keeps its member id
//!
//! Raft's promises are in the WAL, which is intact. A new id would discard all replicas of the volume. Two members with one
//! bad page each would then be a lost majority, although the pages belong to different partitions.

use annulus_types::id::MemberId;
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use crate::group::LogPosition;
use crate::replica::leadership::Leadership;
use crate::replica::node::Node;
use crate::time::Instant;

/// Ends the leadership or the candidacy of a replica whose disk is damaged or hangs. Returns the message that hands the leadership
/// over. Without it, the followers would wait for their election timeout.
pub fn resign(node: &mut Node, leadership: &Leadership) -> Option<Message> {
    let message = leadership.longest_log(node).filter(|_| node.leads()).map(|successor| Message {
        to: successor.get(),
        ..node.raft_message(MessageType::MsgTimeoutNow, node.member(), node.term())
    });
    if node.raft().state != StateRole::Follower {
        node.step_down();
    }
    message
}

/// Whether a snapshot at this position may replace a log that ends at `last`.
pub fn may_replace(position: LogPosition, last: LogPosition) -> bool {
    (position.term, position.index) >= (last.term, last.index)
}

/// Handles a damaged follower's request for a snapshot. Returns whether the caller must queue one.
pub fn take_request(
    node: &mut Node,
    leadership: &mut Leadership,
    now: Instant,
    from: MemberId,
    request: &Message,
) -> bool {
    let last = LogPosition { index: request.reject_hint, term: request.log_term };
    let is_current = node.leads() && request.term == node.term();
    let Some(peer) = node.peer_mut(from).filter(|_| is_current) else { return false };
    peer.recent_active = true;
    // The snapshot must include the follower's log. This leader may need its acknowledgement to commit that.
    if last.term == request.term && last.index > peer.matched && last.index <= node.last_index() {
        let mut acknowledgement = node.raft_message(MessageType::MsgAppendResponse, from, request.term);
        acknowledgement.index = last.index;
        node.step(acknowledgement);
    }
    leadership.begin_repair(now, from);
    let applied = node.applied();
    if let Some(peer) = node.peer_mut(from)
        && peer.state != ProgressState::Snapshot
        && may_replace(applied, last)
    {
        peer.become_snapshot(applied.index);
        return true;
    }
    false
}
