//! The snapshots that a leader sends to its followers.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};
use raft::{ProgressState, SnapshotStatus};

use crate::bugs::{Bug, planted};
use crate::group::LogPosition;
use crate::message::{Body, Chunk, PeerMessage, Stream};
use crate::replica::error::Error;
use crate::replica::node::Node;
use crate::replica::pace::Purpose;
use crate::replica::round::Context;
use crate::replica::snapshots::stream::{Progress, Sending};
use crate::state::TableId;
use crate::time::Instant;

/// Time after a rejected snapshot in which a replica starts no other.
const REJECTION_PAUSE: Duration = Duration::from_secs(5);

/// The queued and active snapshots of a leader, at most one for each follower.
#[derive(Default)]
pub struct Outgoing {
    sending: BTreeMap<MemberId, Sending>,
    sent_streams: u32,
    /// The last time at which a follower rejected a snapshot.
    rejected_at: Option<Instant>,
}

impl Outgoing {
    /// Whether no snapshot is queued or active.
    pub fn is_empty(&self) -> bool {
        self.sending.is_empty()
    }

    /// Returns the receiver and the request time of each snapshot.
    pub fn wanted(&self) -> impl Iterator<Item = (MemberId, Instant)> {
        self.sending.iter().map(|(to, sending)| (*to, sending.wanted_since()))
    }

    /// Returns the log index of a follower's snapshot, unless it is still queued.
    pub fn index_for(&self, to: MemberId) -> Option<u64> {
        Some(self.sending.get(&to)?.stream()?.position.index)
    }

    /// Returns the size of the records that a follower has acknowledged.
    pub fn sent_bytes(&self, to: MemberId) -> Option<u64> {
        self.sending.get(&to).map(Sending::sent_bytes)
    }

    /// Returns the size of the snapshot chunks that a member has not acknowledged.
    pub fn unacknowledged_bytes(&self, to: MemberId) -> usize {
        self.sending.get(&to).map_or(0, Sending::unacknowledged_bytes)
    }

    /// Queues a snapshot for a follower (see `Lane::send_snapshots`).
    pub fn queue(&mut self, cx: &mut Context, to: MemberId) {
        self.sending.insert(to, Sending::new(cx.now));
        cx.round.snapshots = true;
    }

    /// Ends a follower's snapshot, if it has one.
    pub fn end(&mut self, node: &mut Node, to: MemberId, status: SnapshotStatus) {
        if self.sending.remove(&to).is_some() {
            node.report_snapshot(to, status);
        }
    }

    /// Drops all snapshots, because the leadership has ended.
    pub fn clear(&mut self) {
        self.sending.clear();
    }

    /// Starts a queued snapshot from the current state.
    fn begin(&mut self, cx: &Context, node: &mut Node, table: TableId, to: MemberId) -> Result<(), Error> {
        let position = if planted(Bug::SnapshotRacesCompaction) {
            LogPosition { index: node.committed().max(node.applied().index), term: node.applied().term }
        } else {
            node.applied()
        };
        let view = cx.state.view(table)?;
        let configuration = node.configuration().clone();
        self.sent_streams += 1;
        let stream = Stream { term: node.term(), position, attempt: self.sent_streams };
        let progress = node.peer_mut(to);
        if let (Some(sending), Some(progress)) = (self.sending.get_mut(&to), progress) {
            // Raft must resume from this position, not from the one at which it requested the snapshot.
            progress.pending_snapshot = position.index;
            sending.begin(stream, configuration, view, cx.now);
        }
        Ok(())
    }

    /// Adds the chunks for `to` that may be sent now to `sends`. Returns whether more chunks wait only for the rate limit.
    pub fn take_chunks(
        &mut self,
        cx: &mut Context,
        node: &mut Node,
        table: TableId,
        to: MemberId,
        purpose: Purpose,
        sends: &mut Vec<(MemberId, PeerMessage)>,
    ) -> Result<bool, Error> {
        let waits = self.sending.get(&to).is_some_and(|sending| sending.stream().is_none());
        if waits && self.was_just_rejected(cx.now) {
            return Ok(false);
        }
        if waits && cx.round.pace.allows(cx.now, purpose) {
            self.begin(cx, node, table, to)?;
        }
        let Some(sending) = self.sending.get_mut(&to) else { return Ok(false) };
        let chunks = sending.fill_window(cx.now, &mut cx.round.pace, purpose, &mut cx.round.chunk_pages)?;
        sends.extend(chunks.into_iter().map(|chunk| (to, chunk_message(node.group(), chunk))));
        Ok(sending.has_room())
    }

    /// Handles the acknowledgement of all chunks before `next`.
    pub fn acknowledged(&mut self, cx: &mut Context, node: &mut Node, from: MemberId, stream: Stream, next: u32) {
        let Some(sending) = self.sending.get_mut(&from).filter(|sending| sending.stream() == Some(stream)) else {
            return;
        };
        match sending.acknowledged(next, cx.now) {
            Progress::Finished => self.end(node, from, SnapshotStatus::Finish),
            Progress::GivenUp => self.end(node, from, SnapshotStatus::Failure),
            Progress::Underway => {}
        }
        cx.round.snapshots = true;
    }

    /// Ends the snapshot at `index`, which a follower has rejected. Returns `false` if the follower has no such snapshot.
    pub fn rejected(&mut self, node: &mut Node, now: Instant, follower: MemberId, index: u64) -> bool {
        let is_current = self.index_for(follower) == Some(index);
        if is_current {
            self.end(node, follower, SnapshotStatus::Failure);
            self.rejected_at = Some(now);
        }
        is_current
    }

    /// Whether new snapshots wait, because they would probably be rejected like the last one.
    fn was_just_rejected(&self, now: Instant) -> bool {
        self.rejected_at.is_some_and(|at| now.since(at) < REJECTION_PAUSE)
    }

    /// Resends chunks, and restarts or ends the snapshots that can't succeed.
    pub fn tick(&mut self, cx: &mut Context, node: &mut Node) {
        let mut given_up = Vec::new();
        let log_starts_after = node.log().start_with_stored().index;
        // Stop sending to followers that no longer need a snapshot.
        self.sending.retain(|to, _| node.peer(*to).is_some_and(|peer| peer.state == ProgressState::Snapshot));
        for (to, sending) in &mut self.sending {
            if sending.stream().is_some_and(|stream| stream.position.index < log_starts_after) {
                // The log after the snapshot was compacted, so the follower would immediately need another one.
                cx.round.pace.overtaken(cx.now, sending.has_room());
                sending.start_over(cx.now);
                cx.round.snapshots = true;
                continue;
            }
            match sending.tick(cx.now) {
                (Progress::GivenUp, _) => given_up.push(*to),
                (_, chunks) => {
                    cx.round.sends.extend(chunks.into_iter().map(|chunk| (*to, chunk_message(node.group(), chunk))))
                }
            }
        }
        for to in given_up {
            self.end(node, to, SnapshotStatus::Failure);
        }
        // A snapshot can wait for the chunks of another one, which may have ended without an acknowledgement.
        cx.round.snapshots |= self.sending.values().any(Sending::has_room);
    }
}

fn chunk_message(group: GroupId, chunk: Chunk) -> PeerMessage {
    PeerMessage { group, body: Body::Chunk(chunk) }
}
