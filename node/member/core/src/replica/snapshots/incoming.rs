//! The snapshot that a follower receives. Its records are staged in the group's next table.

use annulus_types::id::MemberId;
use raft::eraftpb::{ConfState, Message, MessageType};

use crate::bugs::{Bug, planted};
use crate::group::{Configuration, LogPosition};
use crate::message::{Body, Chunk, PeerMessage};
use crate::partition::check::Report;
use crate::replica::checks::repair;
use crate::replica::node::{Node, validate};
use crate::replica::records::Records;
use crate::replica::round::Context;
use crate::replica::snapshots::stream::{Arrival, Receiving};
use crate::replica::write::{Installed, Staged};
use crate::state::State;

/// The progress of the snapshot that a replica receives.
#[derive(Default)]
pub struct Incoming {
    receiving: Option<Receiving>,
    /// Configuration epoch of the last received snapshot, kept until Raft installs it.
    installing_epoch: u64,
    /// Received snapshot records that the next round must write.
    staged: Vec<Staged>,
}

impl Incoming {
    /// Whether the next round must write records.
    pub fn has_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Removes the records that the next round must write.
    pub fn take_staged(&mut self) -> Vec<Staged> {
        std::mem::take(&mut self.staged)
    }

    /// Describes the snapshot, if Raft has accepted one.
    pub fn accepted(&self, node: &Node, records: &Records) -> Option<Installed> {
        let metadata = node.accepted_snapshot()?;
        Some(Installed {
            generation: records.next_table().generation,
            position: LogPosition { index: metadata.index, term: metadata.term },
            configuration: Configuration { state: metadata.get_conf_state().clone(), epoch: self.installing_epoch },
        })
    }

    /// Stages and acknowledges a chunk. After the last one, it passes the snapshot to Raft.
    pub fn receive(&mut self, cx: &mut Context, node: &mut Node, records: &Records, from: MemberId, chunk: Chunk) {
        // Ignore chunks while a complete snapshot waits to be installed. A duplicate of its first chunk would restart
        // it.
        if !validate::is_plausible_chunk(node, from, &chunk) || chunk.stream.term < node.term() || node.has_snapshot() {
            return;
        }
        if records.is_damaged() && !repair::may_replace(chunk.stream.position, node.last()) {
            return;
        }
        if !records.is_damaged() && log_covers(node, chunk.stream.position) {
            self.decline(node, records, from, &chunk, cx.state);
            return;
        }
        let stream = chunk.stream;
        let next = match Receiving::arrive(&mut self.receiving, from, &chunk) {
            Arrival::Unwanted { next } => next,
            Arrival::Wanted { first } => {
                let is_complete = self.receiving.as_mut().is_some_and(|receiving| receiving.audit(&chunk.records));
                if chunk.last.is_some() && !is_complete && !planted(Bug::SnapshotNotVerified) {
                    self.receiving = None;
                    self.drop_staged(records, cx.state);
                    let body = Body::Check { index: stream.position.index, report: Report::SnapshotRejected };
                    return cx.round.sends.push((from, PeerMessage { group: node.group(), body }));
                }
                let next = chunk.number + 1;
                self.stage(node, records, from, chunk, first, cx.state);
                next
            }
        };
        // Gated even when nothing was staged: an earlier chunk may not be durable yet.
        cx.round.gated.push((from, PeerMessage { group: node.group(), body: Body::ChunkAck { stream, next } }));
    }

    /// Declines an unneeded snapshot. Drops staged records, and lets Raft report the log position to the leader.
    fn decline(&mut self, node: &mut Node, records: &Records, from: MemberId, chunk: &Chunk, state: &mut dyn State) {
        if self.receiving.take().is_some() {
            self.drop_staged(records, state);
        }
        let position = chunk.stream.position;
        if position.index == node.committed() && !node.raft().raft_log.match_term(position.index, position.term) {
            // No correct leader sends a different term for a committed index. Raft would try to install that snapshot.
            return;
        }
        let mut known = node.raft_message(MessageType::MsgSnapshot, from, chunk.stream.term);
        fill_snapshot(&mut known, position, node.conf_state().clone());
        node.step(known);
    }

    fn drop_staged(&mut self, records: &Records, state: &mut dyn State) {
        let table = records.next_table();
        state.clear(table);
        self.staged.push(Staged { generation: table.generation, first: true, records: Vec::new() });
    }

    fn stage(
        &mut self,
        node: &mut Node,
        records: &Records,
        from: MemberId,
        chunk: Chunk,
        first: bool,
        state: &mut dyn State,
    ) {
        let table = records.next_table();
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
            let mut whole = node.raft_message(MessageType::MsgSnapshot, from, chunk.stream.term);
            fill_snapshot(&mut whole, chunk.stream.position, configuration.state);
            node.update_snapshot_request(records.is_damaged());
            // If Raft accepts the snapshot, `Replica::install` follows.
            node.step(whole);
            if !node.has_snapshot() {
                self.drop_staged(records, state);
            }
        }
    }
}

/// Returns whether the log already covers `position`, so that a snapshot of it is not needed.
fn log_covers(node: &Node, position: LogPosition) -> bool {
    position.index <= node.committed() || node.raft().raft_log.match_term(position.index, position.term)
}

fn fill_snapshot(message: &mut Message, position: LogPosition, conf_state: ConfState) {
    let metadata = message.mut_snapshot().mut_metadata();
    metadata.index = position.index;
    metadata.term = position.term;
    metadata.set_conf_state(conf_state);
}
