//! Keeps replicas apart whose logs have diverged, and finds the log that a majority continues.
//!
//! A member with an old copy of its volume can form a majority with one that lags. They then commit other entries than a third
//! member has, maybe in the same terms. Raft would mix the two logs.
//!
//! ```text
//!  message with an outline ──it contradicts the receiver's log──▶ dropped, and `Body::Diverged` is returned
//!
//!  in agreement ──▶ diverged ──a leader has a majority without it, for four election timeouts──▶ outvoted
//!        ▲─────────────┴──────────────── no such message for three election timeouts ───────────────┘
//! ```
//!
//! All messages of an election have an outline. So have those between a leader and a follower, until the follower has
//! acknowledged an entry to that leader. Later messages have none, so writes don't pay for the comparison.
//!
//! # Invariants
//!
//! - Only a proof marks a replica as diverged (see [`lineage`]). A stale leader or a late message is none.
//! - A candidate or a leader gets no support from a replica whose committed entries it lacks.
//! - This part only drops messages, which a network may do too. It changes no log and no record of the group.
//!
//! # Why the member sets its whole volume aside
//!
//! The repair of a damaged replica relies on its log, which is the wrong one here. The lost writes are also spread over many
//! partitions and the WAL, and only a complete volume can be started to read them.

pub mod lineage;

use std::collections::BTreeMap;

use annulus_types::id::{GroupId, MemberId};
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};

use crate::bugs::{Bug, planted};
use crate::group::LogPosition;
use crate::message::{Body, PeerMessage};
use crate::replica::divergence::lineage::{Lineage, Outline};
use crate::replica::error::Error;
use crate::replica::leadership::Leadership;
use crate::replica::node::Node;
use crate::replica::round::Context;
use crate::state::State;
use crate::time::Instant;

/// Format level from which replicas store their lineages, and send outlines.
const LINEAGE_LEVEL: u16 = 16;
/// Election timeouts after which a finding expires. A replica without a leader campaigns more often, which renews it.
const EXPIRY_TIMEOUTS: u32 = 3;
/// Election timeouts after which a replica is outvoted. It exceeds the expiry, so that a single message is not enough.
const OUTVOTED_TIMEOUTS: u32 = 4;

/// The finding that the log of a replica has diverged from that of another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Divergence {
    pub other: MemberId,
    /// The logs differ at this index, and maybe earlier.
    pub index: u64,
    /// Whether a majority continues the other log.
    pub is_outvoted: bool,
}

/// The findings of several replicas of one member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Divergences {
    pub groups: BTreeMap<GroupId, Divergence>,
    /// Whether one of the replicas leads a group that has no majority without it.
    pub(super) is_needed: bool,
}

impl Divergences {
    /// Adds the findings of other replicas.
    pub fn add(&mut self, part: Self) {
        self.groups.extend(part.groups);
        self.is_needed |= part.is_needed;
    }

    /// Whether the member must give up its volume. It keeps a volume that has the winning log of any group.
    pub fn must_yield(&self) -> bool {
        !self.is_needed && !self.groups.is_empty() && self.groups.values().all(|found| found.is_outvoted)
    }
}

impl std::iter::Sum for Divergences {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let mut all = Self::default();
        parts.for_each(|part| all.add(part));
        all
    }
}

/// A replica's comparison of its log with the other logs of its group.
pub struct LogComparison {
    /// The terms of the applied entries.
    lineage: Lineage,
    is_stored: bool,
    /// The lineage of the snapshot that this replica receives.
    incoming: Option<Lineage>,
    /// Whether the last message of a leader had an outline.
    is_asked: bool,
    /// The latest finding, and its time.
    found: Option<(Divergence, Instant)>,
    /// The first and the last time at which a leader had a majority for the other log.
    outvoted: Option<(Instant, Instant)>,
}

impl LogComparison {
    /// Loads the lineage of a replica that starts.
    pub fn load(node: &Node, state: &dyn State) -> Result<Self, Error> {
        let lineage = Lineage::load(state, node.group(), node.applied())?;
        Ok(Self { lineage, is_stored: false, incoming: None, is_asked: false, found: None, outvoted: None })
    }

    /// Adds the entry that was just applied to the lineage.
    pub fn note_applied(&mut self, node: &Node) {
        let applied = node.applied();
        self.is_stored &= !self.lineage.push(applied, || node.log().at(applied.index).map(|entry| &entry.data));
    }

    /// Returns the message that precedes a snapshot. Without it, the receiver could not compare the entries that it skips.
    pub fn introduce_snapshot(&self, node: &Node) -> Option<PeerMessage> {
        (node.format_level() >= LINEAGE_LEVEL)
            .then(|| PeerMessage { group: node.group(), body: Body::Lineage(self.lineage.encode()) })
    }

    /// Keeps the lineage of a snapshot until that is installed.
    pub fn expect_snapshot(&mut self, lineage: Bytes) {
        self.incoming = Lineage::decode(lineage).ok();
    }

    /// Continues with the lineage of the snapshot, or with a gap if that message was lost.
    pub fn snapshot_installed(&mut self, node: &Node) {
        match self.incoming.take().filter(|lineage| lineage.last() == node.applied()) {
            Some(lineage) => (self.lineage, self.is_stored) = (lineage, false),
            None => self.note_applied(node),
        }
    }

    /// Stores a lineage that has changed. The record of the group has its last index.
    pub fn prepare_checkpoint(&mut self, node: &Node, state: &mut dyn State) {
        if node.format_level() >= LINEAGE_LEVEL && !std::mem::replace(&mut self.is_stored, true) {
            self.lineage.store(state, node.group());
        }
    }

    fn outline(&self, node: &Node) -> Outline {
        let (log, mut lineage) = (&node.raft().raft_log, self.lineage.clone());
        if let Some(snapshot) = log.unstable_snapshot() {
            let metadata = snapshot.get_metadata();
            lineage.push(LogPosition { index: metadata.index, term: metadata.term }, || None);
        }
        let taken = (lineage.last().index + 1..log.unstable.offset).map_while(|index| node.log().at(index));
        for entry in taken.chain(log.unstable_entries()) {
            lineage.push(LogPosition { index: entry.index, term: entry.term }, || Some(&entry.data));
        }
        let (index, term) = log.commit_info();
        Outline { committed: LogPosition { index, term }, lineage }
    }

    /// Adds the outline to an outgoing message, if its receiver may not have compared the logs yet.
    pub fn attach(&self, node: &Node, to: MemberId, message: &mut Message) {
        let is_due = match message.get_msg_type() {
            MessageType::MsgAppend | MessageType::MsgHeartbeat => node.peer(to).is_none_or(|peer| peer.matched == 0),
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => self.is_asked,
            _ => true,
        };
        if is_due && (node.format_level() >= LINEAGE_LEVEL || self.is_asked) && !planted(Bug::LogsNotCompared) {
            message.mut_snapshot().data = self.outline(node).encode();
        }
    }

    /// Removes the outline from a message, and returns whether Raft may get the message.
    pub fn admit(
        &mut self,
        cx: &mut Context,
        node: &Node,
        leadership: &Leadership,
        from: MemberId,
        message: &mut Message,
    ) -> bool {
        let kind = message.get_msg_type();
        if matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat) && message.term >= node.term() {
            self.is_asked = message.has_snapshot();
        }
        if !message.has_snapshot() {
            return true;
        }
        let Ok(theirs) = Outline::decode(message.take_snapshot().data) else { return false };
        let (ours, last) = (self.outline(node), theirs.lineage.last());
        // Only this leader can have written entries of its term.
        let is_ahead = node.leads() && last.term == node.term() && last.index > node.last_index();
        if let Some(index) = ours.divergence(&theirs).or(is_ahead.then(|| node.last_index() + 1)) {
            self.note(cx.now, from, index);
            report(cx, node, from, index, has_majority_without(node, leadership, cx.now, from));
            return false;
        }
        let is_support = match kind {
            MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => !message.reject,
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => message.term == node.term(),
            _ => false,
        };
        // This proves nothing, because a stale leader also lacks committed entries.
        !(is_support && ours.lineage.lacks(theirs.committed))
    }

    /// Handles the finding of a replica that does not lead a majority.
    pub fn take_report(&mut self, cx: &mut Context, node: &Node, leadership: &Leadership, from: MemberId, index: u64) {
        self.note(cx.now, from, index);
        if has_majority_without(node, leadership, cx.now, from) {
            report(cx, node, from, index, true);
        }
    }

    /// Handles the finding of a leader that has a majority without this replica.
    pub fn take_verdict(&mut self, now: Instant, from: MemberId, index: u64) {
        self.note(now, from, index);
        self.outvoted.get_or_insert((now, now)).1 = now;
    }

    fn note(&mut self, now: Instant, other: MemberId, index: u64) {
        self.found = Some((Divergence { other, index, is_outvoted: false }, now));
    }

    /// Forgets the findings that no message has renewed.
    pub fn tick(&mut self, node: &Node, now: Instant) {
        let is_old = |at: Instant| now.since(at) >= node.election_timeout() * EXPIRY_TIMEOUTS;
        self.found.take_if(|(_, at)| is_old(*at));
        self.outvoted.take_if(|(_, last)| is_old(*last));
    }

    /// Whether a leader has recently had a majority for another log.
    pub fn is_in_minority(&self) -> bool {
        self.outvoted.is_some()
    }

    /// Returns the current finding.
    pub fn divergence(&self, node: &Node) -> Option<Divergence> {
        let has_lasted =
            |times: (Instant, Instant)| times.1.since(times.0) >= node.election_timeout() * OUTVOTED_TIMEOUTS;
        self.found.map(|(found, _)| Divergence { is_outvoted: self.outvoted.is_some_and(has_lasted), ..found })
    }
}

fn report(cx: &mut Context, node: &Node, to: MemberId, index: u64, has_majority: bool) {
    cx.round.sends.push((to, PeerMessage { group: node.group(), body: Body::Diverged { index, has_majority } }));
}

/// Whether this replica leads, and a majority of the voters follows its log without `absent`.
pub fn has_majority_without(node: &Node, leadership: &Leadership, now: Instant, absent: MemberId) -> bool {
    let counts = |id: &MemberId| *id != absent && (*id == node.member() || !leadership.is_behind(node, now, *id));
    let is_majority = |voters: &[u64]| {
        voters.is_empty() || voters.iter().copied().filter_map(MemberId::new).filter(counts).count() > voters.len() / 2
    };
    let state = node.conf_state();
    node.leads() && node.holds_own_term() && is_majority(&state.voters) && is_majority(&state.voters_outgoing)
}
