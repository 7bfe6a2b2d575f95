//! A member's knowledge of leaders and links, and the choice of a target from it.

use std::sync::atomic::{AtomicU64, Ordering};

use annulus_types::id::{GroupId, MemberId};

use crate::health::Rank;
use crate::map::Map;

/// The last known leader of each group. Lanes set it for local replicas, and replies set it for other groups. All threads of a member
/// share one cache.
#[derive(Debug)]
pub struct LeaderCache {
    /// The leader's id for each group, or 0 if it is unknown.
    leaders: Box<[AtomicU64]>,
}

impl LeaderCache {
    /// Creates an empty cache for this number of groups.
    pub fn new(groups: usize) -> Self {
        Self { leaders: (0..groups).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Returns the last known leader of a group.
    pub fn get(&self, group: GroupId) -> Option<MemberId> {
        MemberId::new(self.leaders.get(group.0 as usize)?.load(Ordering::Relaxed))
    }

    /// Records a leader change that a local lane has observed.
    pub fn set(&self, group: GroupId, leader: Option<MemberId>) {
        if let Some(cached) = self.leaders.get(group.0 as usize) {
            cached.store(leader.map_or(0, MemberId::get), Ordering::Relaxed);
        }
    }

    /// Replaces `old`, unless another thread has done so. Its update is newer.
    fn replace(&self, group: GroupId, old: Option<MemberId>, new: Option<MemberId>) {
        let [old, new] = [old, new].map(|leader| leader.map_or(0, MemberId::get));
        if let Some(cached) = self.leaders.get(group.0 as usize) {
            let _ = cached.compare_exchange(old, new, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

/// The state of a member that routing depends on.
pub trait View {
    /// Returns the id of this member.
    fn member(&self) -> MemberId;
    /// Returns the cached leaders.
    fn leaders(&self) -> &LeaderCache;
    /// Whether the link to another member is up, or has a relay.
    fn is_up(&self, member: MemberId) -> bool;
    /// Returns the health of a replica, which can be on this member.
    fn rank(&self, member: MemberId, group: GroupId) -> Rank;
    /// Whether the store was recovered without this member.
    fn is_given_up(&self) -> bool;

    /// Whether a member, which can be this one, replies to requests for a group. If not, an attempt ends as not sent.
    fn is_reachable(&self, member: MemberId, group: GroupId) -> bool {
        (member == self.member() || self.is_up(member)) && self.rank(member, group) != Rank::Hung
    }

    /// Chooses the group's leader, or else a member that may know it. `attempt` rotates through the replicas. Returns `None` if the map
    /// has no such group.
    fn choose_target(&self, map: &Map, group: GroupId, is_stale_read: bool, attempt: usize) -> Option<MemberId> {
        let (replicas, preferred) = map.group(group)?;
        let (own, rotated) = (self.member(), || replicas[attempt % replicas.len()]);
        // A slow replica is late with its records and with the name of the leader.
        let has_replica = replicas.contains(&own) && self.rank(own, group) < Rank::Slow;
        if has_replica && is_stale_read {
            // The local replica rejects the read if it is damaged.
            return Some(if attempt == 0 { own } else { rotated() });
        }
        Some(match self.leaders().get(group) {
            Some(leader) if self.is_reachable(leader, group) => leader,
            // The local replica is the first to learn of a new leader.
            _ if has_replica => own,
            None if attempt == 0 => preferred,
            _ => rotated(),
        })
    }
}

/// Updates the cache after `responder` has not served a request. Returns whether its hint names a reachable leader.
pub(super) fn learn_from_hint(view: &impl View, group: GroupId, responder: MemberId, hint: Option<MemberId>) -> bool {
    let leader = hint.filter(|leader| *leader != responder);
    // The local lane announces a leader only once. If a reply from another member has since cleared the cache, only a hint from the
    // local lane restores it.
    if responder != view.member() || leader.is_some() {
        learn(view, group, responder, leader);
    }
    leader.is_some_and(|leader| view.is_reachable(leader, group))
}

/// Records the leader according to `responder`. A third member stays in the cache while it is reachable, because a lane may have set it
/// since the request was sent.
pub(super) fn learn(view: &impl View, group: GroupId, responder: MemberId, leader: Option<MemberId>) {
    let cached = view.leaders().get(group);
    let is_outdated = |cached| cached == responder || (leader.is_some() && !view.is_reachable(cached, group));
    if cached != leader && cached.is_none_or(is_outdated) {
        view.leaders().replace(group, cached, leader);
    }
}
