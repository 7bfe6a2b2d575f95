//! Passes the messages of other replicas to the parts, and adds the facts of the parts to Raft's messages.

use annulus_types::id::{GroupId, MemberId};
use raft::SnapshotStatus;
use raft::eraftpb::{Message, MessageType};

use crate::bugs::{Bug, planted};
use crate::message::{Body, PeerMessage};
use crate::partition::check::Report;
use crate::replica::Replica;
use crate::replica::checks::repair;
use crate::replica::error::Error;
use crate::replica::leadership::response_priority;
use crate::replica::node::validate;
use crate::replica::round::Context;
use crate::time::Instant;

impl Replica {
    /// Processes a message from another replica.
    pub fn step(&mut self, cx: &mut Context, from: MemberId, body: Body) -> Result<(), Error> {
        let Self { node, records, .. } = self;
        match body {
            Body::Raft { message, stamp } => self.step_raft(cx, from, message, stamp)?,
            Body::Chunk(chunk) => self.incoming_snapshot.receive(cx, node, records, from, chunk),
            Body::ChunkAck { stream, next } => self.outgoing_snapshots.acknowledged(cx, node, from, stream, next),
            Body::Report(report) => self.map_leader.take_report(node, cx.now, from, report),
            Body::Applied(position) => self.watchers.leader_has_applied(node, cx.now, from, position),
            Body::Check { index, report: Report::SnapshotRejected } => {
                // No check can be requested during a pause. The follower also rejects the next snapshot.
                if self.outgoing_snapshots.rejected(node, cx.now, from, index) && !self.requests.is_paused(cx.now) {
                    self.checks.snapshot_rejected(node, records, &mut self.leadership, cx.now, from);
                }
            }
            Body::Check { index, report } => self.checks.take_report(cx, node, from, index, report),
            Body::Lineage(lineage) => self.comparison.expect_snapshot(lineage),
            Body::Diverged { index, has_majority: true } => self.comparison.take_verdict(cx.now, from, index),
            Body::Diverged { index, .. } => self.comparison.take_report(cx, node, &self.leadership, from, index),
        }
        Ok(())
    }

    /// Reports an unreachable peer to Raft, which stops pipelining entries to it.
    pub fn unreachable(&mut self, member: MemberId) {
        self.node.unreachable(member);
    }

    /// Passes a message to Raft, unless it is invalid or would break the promise not to vote.
    fn step_raft(&mut self, cx: &mut Context, from: MemberId, mut message: Message, stamp: u64) -> Result<(), Error> {
        let node = &mut self.node;
        message.from = from.get();
        message.to = node.member().get();
        if !validate::is_safe(node, from, &message) || validate::is_for_predecessor(node, &message) {
            return Ok(());
        }
        if !self.comparison.admit(cx, node, &self.leadership, from, &mut message) {
            return Ok(());
        }
        validate::check_no_lost_entries(node, &message)?;
        if message.request_snapshot != 0 {
            if repair::take_request(node, &mut self.leadership, cx.now, from, &message) {
                self.outgoing_snapshots.queue(cx, from);
            }
        } else if self.election.admit(node, &self.records, cx.now, from, &message) {
            node.update_snapshot_request(self.records.is_damaged());
            match message.get_msg_type() {
                MessageType::MsgHeartbeat => self.step_heartbeat(cx.now, from, message, stamp),
                MessageType::MsgHeartbeatResponse => self.step_heartbeat_response(cx.now, from, message, stamp),
                _ => node.step(message),
            }
        }
        Ok(())
    }

    fn step_heartbeat(&mut self, now: Instant, from: MemberId, mut message: Message, stamp: u64) {
        let (term, leader_committed) = (message.term, message.commit.max(message.reject_hint));
        // From format level 2 on, heartbeats of partitions carry the partition's clock in a field that Raft does not use in them.
        let leaders_clock_ms = (self.group() != GroupId::MAP).then(|| std::mem::take(&mut message.index));
        self.node.step(message);
        if !self.node.follows(from, term) {
            return;
        }
        if let Some(clock_ms) = leaders_clock_ms {
            // Adopt the leader's clock even if it is behind the local estimate, so that a fast local clock expires
            // nothing early. Below format level 2, heartbeats carry no clock, and the applied entries provide it. An
            // old estimate would accumulate clock drift.
            self.records.follow_clock_of_term(now, &self.node);
            self.records.set_clock(now, clock_ms);
        }
        self.election.heartbeat_accepted(&self.node, now, stamp, leader_committed);
    }

    fn step_heartbeat_response(&mut self, now: Instant, from: MemberId, message: Message, stamp: u64) {
        let Message { term, priority, commit, .. } = message;
        let is_watched = message.index == 1;
        self.node.step(message);
        if self.term() != term || !self.leads() || stamp == 0 {
            return;
        }
        self.election.follower_responded(now);
        self.leadership.follower_responded(now, from, Instant(stamp), priority);
        self.watchers.follower_responded(from, is_watched, commit);
        if self.leadership.end_repair(from) {
            // Cancel a snapshot that a late request has started.
            self.outgoing_snapshots.end(&mut self.node, from, SnapshotStatus::Failure);
        }
    }

    /// Completes a message of Raft, and returns it with its receiver.
    pub(super) fn complete_message(&self, now: Instant, mut message: Message) -> (MemberId, PeerMessage) {
        let to = MemberId::new(message.to).expect("Raft sends to members");
        let stamp = self.election.stamp_for(now, &message);
        self.comparison.attach(&self.node, to, &mut message);
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        if is_heartbeat && self.node.group() != GroupId::MAP && self.node.format_level() >= 2 {
            message.index = self.records.clock_ms(now);
        }
        let is_append = message.get_msg_type() == MessageType::MsgAppend;
        if (is_heartbeat || is_append) && !planted(Bug::FollowerAppliesFirst) {
            // Two followers can commit an entry that is not durable here. This leader applies it only when it is.
            message.commit = message.commit.min(self.node.raft().raft_log.persisted);
        }
        if is_heartbeat && message.commit < self.node.applied().index {
            // Raft limits `commit` to the entries that the follower has, which hides how far it is behind.
            message.reject_hint = self.node.applied().index;
        }
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
            message.index = u64::from(self.watchers.is_watched(&self.node, now));
            let declines = self.election.is_evicted() || self.checks.is_suspect();
            let has_backlog = self.records.has_backlog_for(now, self.node.tick_interval());
            message.priority = response_priority(self.node.disk(), declines, has_backlog);
        }
        (to, PeerMessage { group: self.node.group(), body: Body::Raft { message, stamp } })
    }
}
