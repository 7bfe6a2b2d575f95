//! Connects snapshot transfers to Raft and to the state. [`super::stream`] has the protocol.

use annulus_types::id::{GroupId, MemberId};
use raft::eraftpb::{ConfState, Message, MessageType};
use raft::{ProgressState, SnapshotStatus};

use crate::bugs::{Bug, planted};
use crate::group::{Configuration, LogPosition};
use crate::message::{Body, Chunk, PeerMessage, Stream};
use crate::partition::check::Report;
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::pace::{Pace, Purpose};
use crate::replica::round::Round;
use crate::replica::stream::{Arrival, Progress, Receiving, Sending};
use crate::replica::write::{Installed, Staged};
use crate::request::{Reply, UnknownCause};
use crate::state::{State, TableId};
use crate::time::Instant;

impl Replica {
    fn next_table(&self) -> TableId {
        TableId { group: self.group, generation: self.generation + 1 }
    }

    /// Queues a snapshot that Raft requested for a follower (see `Lane::send_snapshots`).
    pub(super) fn want_snapshot(&mut self, now: Instant, message: &Message, round: &mut Round) {
        let to = MemberId::new(message.to).expect("Raft sends to members");
        self.sending.insert(to, Sending::new(now));
        round.snapshots = true;
    }

    /// Starts a queued snapshot from the current state.
    fn begin_snapshot(&mut self, now: Instant, to: MemberId, state: &dyn State) -> Result<(), Error> {
        let position = if planted(Bug::SnapshotRacesCompaction) {
            LogPosition { index: self.committed().max(self.applied().index), term: self.applied().term }
        } else {
            self.applied()
        };
        let view = state.view(self.table())?;
        let configuration = self.configuration().clone();
        self.sent_streams += 1;
        let stream = Stream { term: self.term(), position, attempt: self.sent_streams };
        let progress = self.node.raft.mut_prs().get_mut(to.get());
        if let (Some(sending), Some(progress)) = (self.sending.get_mut(&to), progress) {
            // Raft must resume from this position, not from the one at which it requested the snapshot.
            progress.pending_snapshot = position.index;
            sending.begin(stream, configuration, view, now);
        }
        Ok(())
    }

    pub(super) fn chunk_acknowledged(
        &mut self,
        now: Instant,
        from: MemberId,
        stream: Stream,
        next: u32,
        round: &mut Round,
    ) {
        let Some(sending) = self.sending.get_mut(&from).filter(|sending| sending.stream() == Some(stream)) else {
            return;
        };
        let status = match sending.acknowledged(next, now) {
            Progress::Finished => Some(SnapshotStatus::Finish),
            Progress::GivenUp => Some(SnapshotStatus::Failure),
            Progress::Underway => None,
        };
        if let Some(status) = status {
            self.sending.remove(&from);
            self.node.report_snapshot(from.get(), status);
        }
        round.snapshots = true;
    }

    /// Returns the purpose, request time, group and receiver of each queued or active snapshot.
    pub fn wanted_snapshots(&self, now: Instant) -> impl Iterator<Item = (Purpose, Instant, GroupId, MemberId)> {
        self.sending.iter().map(move |(to, sending)| (self.purpose(now), sending.wanted_since(), self.group, *to))
    }

    fn purpose(&self, now: Instant) -> Purpose {
        let has_lost_voter = self.voters().any(|id| id != self.settings.member && self.is_behind(now, id));
        if has_lost_voter { Purpose::Repair } else { Purpose::Rebalance }
    }

    /// Adds the chunks for `to` that may be sent now to `sends`. Returns whether more chunks wait only for the rate
    /// limit.
    pub fn take_chunks(
        &mut self,
        now: Instant,
        to: MemberId,
        state: &dyn State,
        pace: &mut Pace,
        sends: &mut Vec<(MemberId, PeerMessage)>,
    ) -> Result<bool, Error> {
        let sent = self.send_chunks(now, to, state, pace, sends);
        Ok(self.unless_damaged(sent, state)?.unwrap_or_default())
    }

    fn send_chunks(
        &mut self,
        now: Instant,
        to: MemberId,
        state: &dyn State,
        pace: &mut Pace,
        sends: &mut Vec<(MemberId, PeerMessage)>,
    ) -> Result<bool, Error> {
        let waits = self.sending.get(&to).is_some_and(|sending| sending.stream().is_none());
        if self.is_damaged() || waits && self.was_just_rejected(now) {
            return Ok(false);
        }
        let purpose = self.purpose(now);
        if waits && pace.allows(now, purpose) {
            self.begin_snapshot(now, to, state)?;
        }
        let Some(sending) = self.sending.get_mut(&to) else { return Ok(false) };
        let chunks = sending.fill_window(now, pace, purpose)?;
        sends.extend(chunks.into_iter().map(|chunk| (to, chunk_message(self.group, chunk))));
        Ok(sending.has_room())
    }

    pub(super) fn tick_streams(&mut self, now: Instant, round: &mut Round) {
        let mut given_up = Vec::new();
        let log_starts_after = self.node.store().start_with_stored().index;
        let mut again = Vec::new();
        let progress = self.node.raft.prs();
        // Stop sending to followers that no longer need a snapshot.
        self.sending.retain(|to, _| progress.get(to.get()).is_some_and(|peer| peer.state == ProgressState::Snapshot));
        for (to, sending) in &mut self.sending {
            if sending.stream().is_some_and(|stream| stream.position.index < log_starts_after) {
                // The log after the snapshot was compacted, so the follower would immediately need another one.
                round.pace.overtaken(now, sending.has_room());
                sending.start_over(now);
                round.snapshots = true;
                continue;
            }
            match sending.tick(now) {
                (Progress::GivenUp, _) => given_up.push(*to),
                (_, chunks) => again.push((*to, chunks)),
            }
        }
        for (to, chunks) in again {
            round.sends.extend(chunks.into_iter().map(|chunk| (to, chunk_message(self.group, chunk))));
        }
        for to in given_up {
            self.sending.remove(&to);
            self.node.report_snapshot(to.get(), SnapshotStatus::Failure);
        }
        // A snapshot can wait for the chunks of another one, which may have ended without an acknowledgement.
        round.snapshots |= self.sending.values().any(Sending::has_room);
    }

    pub(super) fn receive_chunk(&mut self, from: MemberId, chunk: Chunk, state: &mut dyn State, round: &mut Round) {
        // Ignore chunks while a complete snapshot waits to be installed. A duplicate of its first chunk would restart
        // it.
        if !self.admits_chunk(from, &chunk) || chunk.stream.term < self.term() || self.node.snap().is_some() {
            return;
        }
        if self.is_damaged() && !Self::may_replace(chunk.stream.position, self.last()) {
            return;
        }
        if !self.is_damaged() && self.log_covers(chunk.stream.position) {
            self.decline(from, &chunk, state);
            return;
        }
        let stream = chunk.stream;
        let next = match Receiving::arrive(&mut self.receiving, from, &chunk) {
            Arrival::Unwanted { next } => next,
            Arrival::Wanted { first } => {
                let is_complete = self.receiving.as_mut().is_some_and(|receiving| receiving.audit(&chunk.records));
                if chunk.last.is_some() && !is_complete && !planted(Bug::SnapshotNotVerified) {
                    self.receiving = None;
                    self.drop_staged(state);
                    return round
                        .sends
                        .push((from, self.check_message(stream.position.index, Report::SnapshotRejected)));
                }
                let next = chunk.number + 1;
                self.stage(from, chunk, first, state);
                next
            }
        };
        // Gated even when nothing was staged: an earlier chunk may not be durable yet.
        round.gated.push((from, PeerMessage { group: self.group, body: Body::ChunkAck { stream, next } }));
    }

    /// Returns whether the log already covers `position`, so that a snapshot of it is not needed.
    fn log_covers(&self, position: LogPosition) -> bool {
        position.index <= self.committed() || self.node.raft.raft_log.match_term(position.index, position.term)
    }

    /// Declines an unneeded snapshot. Drops staged records, and lets Raft report the log position to the leader.
    fn decline(&mut self, from: MemberId, chunk: &Chunk, state: &mut dyn State) {
        if self.receiving.take().is_some() {
            self.drop_staged(state);
        }
        let position = chunk.stream.position;
        if position.index == self.committed() && !self.node.raft.raft_log.match_term(position.index, position.term) {
            // No correct leader sends a different term for a committed index. Raft would try to install that snapshot.
            return;
        }
        let mut known = self.raft_message(MessageType::MsgSnapshot, from, chunk.stream.term);
        fill_snapshot(&mut known, position, self.conf_state().clone());
        let _ = self.node.step(known);
        self.reseed();
    }

    fn drop_staged(&mut self, state: &mut dyn State) {
        let table = self.next_table();
        state.clear(table);
        self.staged.push(Staged { generation: table.generation, first: true, records: Vec::new() });
    }

    fn stage(&mut self, from: MemberId, chunk: Chunk, first: bool, state: &mut dyn State) {
        let table = self.next_table();
        if first {
            state.clear(table);
        }
        for (key, value) in &chunk.records {
            state.put(table, key.clone(), value.clone());
        }
        self.staged.push(Staged { generation: table.generation, first, records: chunk.records });
        if let Some(configuration) = chunk.last {
            self.receiving = None;
            self.installing_epoch = configuration.epoch;
            let mut whole = self.raft_message(MessageType::MsgSnapshot, from, chunk.stream.term);
            fill_snapshot(&mut whole, chunk.stream.position, configuration.state);
            self.update_snapshot_request();
            // If Raft accepts the snapshot, `install` follows.
            let _ = self.node.step(whole);
            self.reseed();
            if self.node.snap().is_none() {
                self.drop_staged(state);
            }
        }
    }

    /// Makes the staged records the current state, after Raft has accepted the snapshot.
    pub(super) fn install(
        &mut self,
        now: Instant,
        position: LogPosition,
        conf_state: ConfState,
        state: &mut dyn State,
        round: &mut Round,
    ) -> Result<Installed, Error> {
        if self.is_damaged() {
            state.set_aside(self.table())
        } else {
            state.clear(self.table())
        }
        // The damage can be from this round, so it may have no record yet.
        self.stop_if_damaged(now, state, round);
        self.generation += 1;
        self.is_recreated = false;
        (self.health.own, self.health.inspection, self.health.is_suspect) = (None, None, false);
        self.load_machine(state)?;
        let configuration = Configuration { state: conf_state, epoch: self.installing_epoch };
        self.node.mut_store().install(position, configuration.clone());
        // Raft applies only persisted entries, and panics if it campaigns with a state that is not persisted. Marking
        // it early is safe, because `drain` holds back all dependent messages until the write is durable.
        self.node.raft.raft_log.persisted = position.index;
        self.node.advance_apply_to(position.index);
        self.restart_history();
        self.unrecorded = true;
        // The snapshot may include pending proposals, but not their outcomes.
        let unknown = Reply::OutcomeUnknown(UnknownCause::SnapshotInstalled);
        self.pending.proposals.applied(position, |gone, _| round.replies.push((gone.request, unknown.clone())));
        Ok(Installed { generation: self.generation, position, configuration })
    }
}

fn chunk_message(group: GroupId, chunk: Chunk) -> PeerMessage {
    PeerMessage { group, body: Body::Chunk(chunk) }
}

fn fill_snapshot(message: &mut Message, position: LogPosition, conf_state: ConfState) {
    let metadata = message.mut_snapshot().mut_metadata();
    metadata.index = position.index;
    metadata.term = position.term;
    metadata.set_conf_state(conf_state);
}
