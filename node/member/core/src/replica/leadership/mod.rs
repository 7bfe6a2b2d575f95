//! A leader's view of its followers: its lease, their disks, their damage and their health. It decides when a follower is the better leader.
//!
//! [`election`] is the side of a follower. A leader also resigns if `reconfiguration` removes it, or if `checks` finds it damaged.

mod disk_space;
pub mod election;
mod lease;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_types::id::MemberId;
use raft::ProgressState;

use crate::bugs::{Bug, planted};
use crate::health::Rank;
use crate::replica::disk_state::DiskState;
use crate::replica::leadership::disk_space::Disks;
use crate::replica::leadership::lease::Lease;
use crate::replica::node::Node;
use crate::time::Instant;

/// Time for which a leader must be stable before it transfers leadership to the preferred leader.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// Time between two attempts to hand over to a healthier member. The group accepts no writes during an attempt.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Timeout of a leadership transfer.
const HANDING_OVER: Duration = Duration::from_millis(150);
/// Maximum lag, in entries, at which a follower is given the leadership, or a learner is promoted.
const CAUGHT_UP_LAG: u64 = 256;

/// The state of a replica as a leader.
#[derive(Debug, Default)]
pub struct Leadership {
    /// The term that this replica leads in; 0 while it does not lead.
    led_term: u64,
    lease: Lease,
    disks: Disks,
    /// Followers that have reported that they do not accept the leadership.
    declining: BTreeSet<MemberId>,
    /// The damaged followers, each with the time of its last request for a snapshot.
    repairs: BTreeMap<MemberId, Instant>,
    /// Leader that the map prefers.
    preferred: Option<MemberId>,
    /// Voter that the map removes.
    leaving: Option<MemberId>,
    /// Time when this replica became leader, or last tried to transfer the leadership.
    leading_since: Instant,
    /// Start of the current transfer of the leadership.
    handing_over_since: Option<Instant>,
}

/// The followers.
impl Leadership {
    /// Creates the state of a replica that does not lead.
    pub fn new(now: Instant) -> Self {
        Self { leading_since: now, ..Self::default() }
    }

    /// Forgets the followers if the replica has started or stopped to lead, or leads in another term. Returns whether it did.
    pub fn update(&mut self, node: &Node, now: Instant) -> bool {
        let led_term = if node.leads() { node.term() } else { 0 };
        if led_term == self.led_term {
            return false;
        }
        let Self { preferred, leaving, handing_over_since, .. } = *self;
        *self = Self { led_term, preferred, leaving, handing_over_since, ..Self::new(now) };
        true
    }

    /// Whether the replica led at the last [`Self::update`].
    pub fn is_active(&self) -> bool {
        self.led_term != 0
    }

    /// Records the response to the heartbeat that was sent at `sent`. See [`response_priority`] for `priority`.
    pub fn follower_responded(&mut self, now: Instant, from: MemberId, sent: Instant, priority: i64) {
        self.lease.promise(from, sent, now);
        if priority < 0 {
            self.declining.insert(from);
        } else {
            self.declining.remove(&from);
        }
        self.disks.record(from, DiskState::from_priority(priority));
    }

    /// Returns whether this leader can serve reads without contacting a quorum.
    pub fn lease_holds(&self, node: &Node, now: Instant) -> bool {
        let state = node.conf_state();
        let timeout = node.election_timeout();
        let holds = |voters: &[u64]| self.lease.holds(now, node.member(), voters, timeout);
        if planted(Bug::LearnerCountedAsVoter) && !state.learners.is_empty() {
            // The bug counts learners toward the majority.
            return node.leads() && self.lease.holds_with(now, &state.voters, &state.learners, timeout);
        }
        // While the configuration is joint, a new leader needs a majority of both.
        node.leads() && holds(&state.voters) && (state.voters_outgoing.is_empty() || holds(&state.voters_outgoing))
    }

    /// Returns whether all acknowledged writes are applied here, and the lease rules out another leader.
    pub fn may_read(&self, node: &Node, now: Instant) -> bool {
        (node.holds_own_term() || planted(Bug::ReadBeforeOwnTerm)) && self.lease_holds(node, now)
    }

    /// Returns whether a majority of `voters` has acknowledged a heartbeat sent at `since` or later.
    pub fn has_quorum_since(&self, node: &Node, since: Instant, voters: &[u64]) -> bool {
        self.lease.has_quorum_since(since, node.member(), voters)
    }

    /// Returns whether a follower has acknowledged a heartbeat sent within the last election timeout.
    pub fn responds(&self, node: &Node, now: Instant, follower: MemberId) -> bool {
        self.lease.responded_within(now, follower, node.election_timeout())
    }

    /// Keeps a leader from stepping down while its own long rounds, or those of its followers, delay their responses. This does not extend
    /// its lease. Call it before each tick of Raft.
    pub fn excuse_late_responses(&self, node: &mut Node, now: Instant) {
        // Raft clears the flags with this check, so they never make a silent follower the target of a transfer.
        let checks_quorum = node.leads() && node.raft().election_elapsed + 1 >= node.raft().election_timeout();
        if !checks_quorum || node.ranking().delays.is_empty() {
            return;
        }
        for follower in Vec::from_iter(node.voters()) {
            let delay = node.ranking().delay(node.member()) + node.ranking().delay(follower);
            let is_excused =
                !delay.is_zero() && self.lease.responded_within(now, follower, node.election_timeout() + delay);
            if let Some(peer) = node.peer_mut(follower) {
                peer.recent_active |= is_excused;
            }
        }
    }

    /// Returns whether the majority depends on a voter that declines the leadership, as it does before it stops.
    pub fn needs_declining_voter(&self, node: &Node, now: Instant) -> bool {
        let stays =
            |id: &MemberId| *id == node.member() || !self.declining.contains(id) && self.responds(node, now, *id);
        !self.declining.is_empty() && 2 * node.voters().filter(stays).count() <= node.voters().count()
    }

    /// Returns whether this leader accepts a request that adds `bytes`.
    pub fn has_space(&self, node: &Node, bytes: usize) -> bool {
        self.disks.has_space(node, bytes)
    }

    /// Returns whether a voter is unresponsive, is damaged, or needs a snapshot or entries from the disk.
    pub fn is_behind(&self, node: &Node, now: Instant, voter: MemberId) -> bool {
        let silent = !self.lease.responded_within(now, voter, 2 * node.election_timeout());
        let progress = node.peer(voter);
        silent
            || self.repairs.contains_key(&voter)
            || progress.is_none_or(|peer| peer.state == ProgressState::Snapshot || node.needs_stored_entries(peer))
    }

    /// Returns the other voters that [are behind](Self::is_behind).
    pub fn voters_behind(&self, node: &Node, now: Instant) -> impl Iterator<Item = MemberId> {
        node.voters().filter(move |id| *id != node.member() && self.is_behind(node, now, *id))
    }

    /// Whether a follower responds, is not damaged, and has nearly all entries. Under load a follower always lags a little.
    /// A follower that needs a snapshot has not caught up, however few entries it lacks.
    pub fn has_caught_up(&self, node: &Node, follower: MemberId) -> bool {
        let is_near = node.peer(follower).is_some_and(|peer| {
            peer.recent_active && peer.matched + CAUGHT_UP_LAG >= node.last_index() && !node.needs_snapshot(peer)
        });
        is_near && !self.repairs.contains_key(&follower)
    }

    /// Notes that a damaged follower has asked for a snapshot.
    pub fn begin_repair(&mut self, now: Instant, follower: MemberId) {
        self.repairs.insert(follower, now);
    }

    /// Notes a response that no damaged follower sends. Returns whether the follower counted as damaged.
    pub fn end_repair(&mut self, follower: MemberId) -> bool {
        self.repairs.remove(&follower).is_some()
    }

    /// Whether a follower has recently asked for its repair.
    pub fn is_repairing(&self, node: &Node, now: Instant) -> bool {
        self.repairs.values().any(|asked| now.since(*asked) < 2 * node.election_timeout())
    }
}

/// Transfers.
impl Leadership {
    /// Sets the leader that the map prefers.
    pub fn prefer(&mut self, leader: MemberId) {
        if self.preferred.replace(leader).is_some_and(|preferred| preferred != leader) {
            // The preference was changed on purpose, so skip the `SETTLED_AFTER` delay.
            self.leading_since = Instant(0);
        }
    }

    /// Sets the voter that the map removes.
    pub fn set_leaving(&mut self, leaving: Option<MemberId>) {
        self.leaving = leaving;
    }

    /// Starts a leadership transfer. The lease is given up first, because voters ignore their promise in a transfer.
    pub fn transfer(&mut self, node: &mut Node, to: MemberId) {
        self.lease.forfeit();
        node.transfer(to);
    }

    /// Returns the other voters that stay, accept the leadership and have caught up.
    fn candidates(&self, node: &Node) -> impl Iterator<Item = MemberId> {
        let voters = node.conf_state().voters.iter().copied().filter_map(MemberId::new);
        let willing =
            voters.filter(|id| *id != node.member() && Some(*id) != self.leaving && !self.declining.contains(id));
        willing.filter(|id| self.has_caught_up(node, *id))
    }

    /// Picks the next leader. Prefers a disk that is not full, then a healthy member, then the map's preferred leader, then the
    /// longest log.
    pub fn successor(&self, node: &Node) -> Option<MemberId> {
        self.best_of(node, self.candidates(node))
    }

    fn best_of(&self, node: &Node, candidates: impl Iterator<Item = MemberId>) -> Option<MemberId> {
        candidates.max_by_key(|id| {
            let (rank, matched) = (node.ranking().of(*id), node.peer(*id).map(|peer| peer.matched));
            (!self.disks.is_known_full(node, *id), Reverse(rank), Some(*id) == self.preferred, matched, *id)
        })
    }

    /// Picks a leader that can send the snapshot that `follower` has rejected from this one. The voter that a move
    /// removes is the last choice: the move itself may wait for that snapshot.
    pub fn other_sender(&self, node: &Node, follower: MemberId) -> Option<MemberId> {
        let is_able = |id: &MemberId| {
            *id != node.member()
                && *id != follower
                && node.conf_state().voters.contains(&id.get())
                && !self.declining.contains(id)
                && self.has_caught_up(node, *id)
        };
        self.best_of(node, self.candidates(node).filter(is_able)).or(self.leaving.filter(is_able))
    }

    /// Returns the responsive voter with the longest log, which is the only one that is sure to win an election.
    pub fn longest_log(&self, node: &Node) -> Option<MemberId> {
        let others = node.voters().filter(|id| *id != node.member());
        let able = others.filter(|id| !self.repairs.contains_key(id) && !self.declining.contains(id));
        let peers = able.filter_map(|id| Some((id, node.peer(id)?)));
        peers.max_by_key(|(_, peer)| (peer.recent_active, peer.matched)).map(|(id, _)| id)
    }

    /// Ends a transfer that has timed out, and starts one if another replica should lead.
    pub fn tick(&mut self, node: &mut Node, now: Instant, is_evicted: bool) {
        self.give_up_handing_over(node, now);
        if is_evicted {
            self.hand_over(node);
        }
        self.hand_over_if_full(node);
        if node.leads() && !self.needs_slow_vote(node, now) {
            self.hand_over_if_slow(node, now);
            self.hand_over_to_preferred(node, now);
        }
    }

    /// Aborts a leadership transfer that has timed out, because the leader accepts no proposals during a transfer.
    fn give_up_handing_over(&mut self, node: &mut Node, now: Instant) {
        if !node.is_transferring() {
            self.handing_over_since = None;
        } else if now.since(*self.handing_over_since.get_or_insert(now)) >= HANDING_OVER {
            node.abort_transfer();
            self.handing_over_since = None;
        }
    }

    /// Transfers the leadership, if there is a successor and no transfer is running.
    pub fn hand_over(&mut self, node: &mut Node) {
        if node.leads()
            && !node.is_transferring()
            && let Some(successor) = self.successor(node)
        {
            self.transfer(node, successor);
        }
    }

    /// Transfers leadership if the local disk is full and the group can continue without it. A new leader waits for the
    /// followers' reports first. Otherwise leadership would circulate forever when all disks are full.
    fn hand_over_if_full(&mut self, node: &mut Node) {
        if node.disk() == DiskState::Full
            && node.leads()
            && self.disks.voters_have_space(node, DiskState::Full)
            && !node.is_transferring()
            && let Some(successor) = self.successor(node)
            && self.disks.disk_or(node, successor, DiskState::Full) != DiskState::Full
        {
            self.transfer(node, successor);
        }
    }

    /// Whether a successor would need the vote of a hung disk, or of this member's slow one. The group would have no leader meanwhile.
    fn needs_slow_vote(&self, node: &Node, now: Instant) -> bool {
        let others = || node.voters().filter(|id| *id != node.member() && self.responds(node, now, *id)).count();
        node.ranking().stalled.contains(&node.group())
            || node.ranking().vote_times.contains_key(&node.member()) && others() <= node.voters().count() / 2
    }

    /// Transfers leadership to one of the healthiest followers, if this member is worse. The groups choose different ones.
    fn hand_over_if_slow(&mut self, node: &mut Node, now: Instant) {
        let is_due = node.leads() && !node.is_transferring() && now.since(self.leading_since) >= RETRY_AFTER;
        if node.rank() == Rank::Healthy || !is_due {
            return;
        }
        let is_better = |id: &MemberId| {
            node.ranking().of(*id) < node.rank() && self.responds(node, now, *id) && !self.disks.is_fuller(node, *id)
        };
        let order = |id: &MemberId| (node.ranking().of(*id), Some(*id) != self.preferred);
        let mut best: Vec<MemberId> = self.candidates(node).filter(is_better).collect();
        let Some(first) = best.iter().map(order).min() else { return };
        best.retain(|id| order(id) == first);
        best.sort_unstable();
        self.leading_since = now;
        self.transfer(node, best[node.group().0 as usize % best.len()]);
    }

    /// Transfers leadership to the preferred leader, once this leader is stable and the other has caught up. Raft sends it the
    /// remaining entries before the transfer.
    fn hand_over_to_preferred(&mut self, node: &mut Node, now: Instant) {
        let Some(preferred) = self.preferred.filter(|id| node.leads() && *id != node.member()) else { return };
        let fits = !self.declining.contains(&preferred)
            && !self.disks.is_fuller(node, preferred)
            && node.ranking().of(preferred) == Rank::Healthy;
        if fits && now.since(self.leading_since) >= SETTLED_AFTER && self.has_caught_up(node, preferred) {
            self.leading_since = now;
            self.transfer(node, preferred);
        }
    }
}

/// Returns the `priority` of a heartbeat response. It reports whether the follower accepts the leadership, and how full its disk is.
pub fn response_priority(disk: DiskState, declines: bool, has_backlog: bool) -> i64 {
    // The field holds only one reason. A leader already avoids a follower whose disk is fuller.
    if declines || has_backlog && disk == DiskState::Enough { -1 } else { disk.to_priority() }
}
