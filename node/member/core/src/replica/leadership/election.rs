//! Decides when a replica may vote and campaign, from its contact with a leader.
//!
//! # Invariants
//!
//! - A replica does not vote within one election timeout after it accepted a heartbeat or restarted, except in a
//!   leadership transfer.
//!
//! # Why votes are withheld by the clock
//!
//! The leader's lease depends on that promise, and raft-rs keeps it only while it remembers the leader. A restart, or a
//! late response with a higher term, makes it forget. It would then vote immediately, while the old leader still serves
//! reads. So the replica enforces the promise with its own monotonic clock.

use std::time::Duration;

use annulus_types::id::MemberId;
use raft::eraftpb::{Message, MessageType};
use raft::{CAMPAIGN_TRANSFER, StateRole};

use crate::bugs::{Bug, planted};
use crate::health::Rank;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::settings::{HEARTBEAT_TICKS, Life};
use crate::time::Instant;

/// Time during which the preferred leader of a new group campaigns without waiting for its timeout.
const EAGER_FOR: Duration = Duration::from_secs(1);
/// Number of election timeouts without a leader after which a replica counts as cut off.
const ELECTIONS_WITHOUT_CONTACT: u32 = 6;

/// State for elections that Raft does not have.
#[derive(Debug)]
pub struct Election {
    /// The replica does not vote before this time. Leader leases depend on it.
    no_vote_until: Instant,
    /// Latest accepted heartbeat of the current leader: its term, and the time when it was sent by the leader's clock.
    accepted: (u64, u64),
    /// Time of the last heartbeat of a leader, or of the last response to one of this replica.
    last_contact: Option<Instant>,
    /// The leader's commit index when this replica came back into contact. `None` before the first heartbeat.
    missed_until: Option<u64>,
    /// Until this time, the replica starts elections without waiting for its timeout.
    eager_until: Option<Instant>,
    /// Term and leader of a request to take over that this replica could not follow yet.
    pending_transfer: Option<(u64, MemberId)>,
    evicted: bool,
    /// Term and time of the latest requests for votes.
    asked_for_votes: (u64, Instant),
}

impl Election {
    /// A restarted replica waits before it votes, because it may have accepted a heartbeat before. A new one does not.
    pub fn new(node: &Node, life: Life, now: Instant) -> Self {
        let silent = match life {
            Life::Recovered if !planted(Bug::VoteRightAfterRestart) => node.election_timeout(),
            _ => Duration::ZERO,
        };
        Self {
            no_vote_until: now + silent,
            accepted: (0, 0),
            last_contact: None,
            missed_until: None,
            eager_until: None,
            pending_transfer: None,
            evicted: false,
            asked_for_votes: (0, now),
        }
    }

    /// Sets whether this replica gives up and declines leadership.
    pub fn evict(&mut self, evicted: bool) {
        self.evicted = evicted;
    }

    /// Whether this member transfers its leaderships and accepts none, because it will stop soon.
    pub fn is_evicted(&self) -> bool {
        self.evicted
    }

    /// Makes the replica campaign repeatedly for a short time.
    pub fn be_eager(&mut self, now: Instant) {
        self.eager_until = Some(now + EAGER_FOR);
    }

    /// Passes the lane's tick `number` to Raft. A tick that would start an election is withheld while the replica has promised
    /// not to vote, because ticks replayed after a pause can predate the last heartbeat. It is also withheld while the
    /// log is not durable, which Raft requires of a candidate.
    pub fn tick(&mut self, node: &mut Node, records: &Records, now: Instant, number: u64) {
        if node.raft().state == StateRole::Candidate && (self.asked_for_votes.0 != node.term() || !node.is_durable()) {
            self.asked_for_votes = (node.term(), now);
        }
        if !node.would_campaign() || self.may_campaign(node, records, now) {
            node.tick(number, |node| self.is_eager(node, now, number) && self.may_campaign(node, records, now));
        }
    }

    /// Whether to campaign without a timeout: on every heartbeat tick until there is a leader or `EAGER_FOR` has passed. The
    /// preferred leader of a new group does this because the other replicas may not exist yet.
    fn is_eager(&mut self, node: &Node, now: Instant, number: u64) -> bool {
        self.eager_until.take_if(|until| now >= *until || node.leader().is_some());
        self.eager_until.is_some() && number.is_multiple_of(HEARTBEAT_TICKS as u64)
    }

    /// A member with a fault lets the others try first. A candidate waits for the votes from slow disks, which a new term would void.
    /// A follower waits for the heartbeats of a busy leader.
    fn may_campaign(&self, node: &Node, records: &Records, now: Instant) -> bool {
        let delay = if node.rank() == Rank::Healthy { Duration::ZERO } else { node.election_timeout() };
        let others = node.voters().filter(|id| *id != node.member());
        let awaits_votes = node.raft().state == StateRole::Candidate
            && now.since(self.asked_for_votes.1) < node.ranking().vote_time(node.group(), others);
        now >= self.no_vote_until + delay + delay_of_leader(node)
            && !awaits_votes
            && self.is_ready_to_lead(node, records)
    }

    /// Returns whether this replica may campaign. With a log that is not durable or an outdated configuration, it could
    /// win with the wrong votes. An evicted, damaged or hung replica never campaigns.
    fn is_ready_to_lead(&self, node: &Node, records: &Records) -> bool {
        let is_able = !self.evicted && !records.is_damaged() && node.rank() != Rank::Hung;
        is_able && node.is_durable() && node.applied().index >= node.committed()
    }

    /// Returns whether Raft may get this message. It gets no request for a vote that the replica must not give, and a
    /// request to take over only when the replica is ready.
    pub fn admit(&mut self, node: &Node, records: &Records, now: Instant, from: MemberId, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgTimeoutNow if !self.is_ready_to_lead(node, records) => {
                // Defer the transfer. Usually the log is just about to become durable.
                self.pending_transfer = (!records.is_damaged()).then_some((message.term, from));
                false
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                let has_promised = now < self.no_vote_until && message.context[..] != CAMPAIGN_TRANSFER[..];
                !has_promised && records.has_vote(node)
            }
            _ => true,
        }
    }

    /// Whether a leadership transfer waits until the replica is ready.
    pub fn has_pending_transfer(&self) -> bool {
        self.pending_transfer.is_some()
    }

    /// Accepts a deferred leadership transfer once the replica is ready.
    pub fn accept_pending_transfer(&mut self, node: &mut Node, records: &Records) {
        let Some((term, from)) = self.pending_transfer else { return };
        if !node.follows(from, term) {
            self.pending_transfer = None;
        } else if self.is_ready_to_lead(node, records) {
            self.pending_transfer = None;
            node.step(node.raft_message(MessageType::MsgTimeoutNow, from, term));
        }
    }

    /// Declines a deferred leadership transfer.
    pub fn forget_pending_transfer(&mut self) {
        self.pending_transfer = None;
    }

    /// Promises not to vote, after a heartbeat of the current leader.
    pub fn heartbeat_accepted(&mut self, node: &Node, now: Instant, stamp: u64, leader_committed: u64) {
        let term = node.term();
        self.no_vote_until = now + node.election_timeout();
        if self.last_contact.is_none_or(|at| now.since(at) > node.election_timeout()) {
            self.missed_until = Some(leader_committed);
        }
        self.missed_until.get_or_insert(leader_committed);
        self.last_contact = Some(now);
        let earlier = if self.accepted.0 == term { self.accepted.1 } else { 0 };
        self.accepted = (term, stamp.max(earlier));
    }

    /// Notes that a follower has responded to a heartbeat of this replica.
    pub fn follower_responded(&mut self, now: Instant) {
        self.last_contact = Some(now);
    }

    /// Returns the stamp for an outgoing message (see [`crate::message::Body::Raft`]).
    pub fn stamp_for(&self, now: Instant, message: &Message) -> u64 {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat => now.0,
            MessageType::MsgHeartbeatResponse if message.term == self.accepted.0 => self.accepted.1,
            _ => 0,
        }
    }

    /// Returns the time of the last heartbeat or heartbeat response.
    pub fn last_contact(&self) -> Option<Instant> {
        self.last_contact
    }

    /// Returns whether this replica leads, or has heard from a leader so recently that an election may still be running.
    pub fn is_in_contact(&self, node: &Node, now: Instant) -> bool {
        let limit = node.election_timeout() * ELECTIONS_WITHOUT_CONTACT;
        node.leads() || self.last_contact.is_some_and(|at| now.since(at) < limit)
    }

    /// Returns whether this replica has a leader, and has applied an entry of its term and all that it missed while it was away.
    /// A damaged replica only needs a leader, because its member forwards the requests.
    pub fn is_settled(&self, node: &Node, records: &Records) -> bool {
        let applied = node.applied();
        let has_caught_up = node.leads() || self.missed_until.is_some_and(|index| applied.index >= index);
        node.leader().is_some() && (records.is_damaged() || (applied.term == node.term() && has_caught_up))
    }

    /// A follower usually forgets its leader when it campaigns, which it never does with damage or a backlog.
    pub fn forget_silent_leader(&self, node: &mut Node, records: &Records, now: Instant) {
        let is_silent = |contact| now.since(contact) > 2 * node.election_timeout() + delay_of_leader(node);
        if (records.is_damaged() || records.has_backlog(node))
            && !node.leads()
            && node.leader().is_some()
            && self.last_contact.is_some_and(is_silent)
        {
            node.step_down();
        }
    }
}

fn delay_of_leader(node: &Node) -> Duration {
    node.leader().map(|id| node.ranking().delay(id)).unwrap_or_default()
}
