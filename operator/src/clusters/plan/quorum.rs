//! Checks whether partitions keep their quorums.

use std::collections::BTreeSet;

use annulus_client::MemberId;
use annulus_client::admin::PlannedMember;

use super::damage::Damaged;
use super::faults::is_hung;
use crate::clusters::model::{Member, Observed};
use crate::stores::StoreView;

/// A member counts as unreachable after this time without a report to the map leader.
const UNREACHABLE_AFTER_MS: u64 = 5000;

/// Numbers of partitions that have too few voters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionsAtRisk {
    pub without_quorum: usize,
    /// One more failure would leave them without a quorum. With three replicas, every restart causes this.
    pub without_spare_voter: usize,
}

/// Returns whether the map leader has had recent contact with a member.
pub fn is_reachable(member: &PlannedMember) -> bool {
    member.heard_ms.is_some_and(|silent_ms| silent_ms < UNREACHABLE_AFTER_MS)
}

/// Returns whether a member is reachable or has just not reported yet, and can store what it receives.
pub(super) fn is_usable(observed: &Observed, member: &PlannedMember) -> bool {
    (is_reachable(member) || is_only_unreported(observed, member)) && !is_hung(observed, member)
}

/// Returns whether a member works, and only its first report to a new map leader is missing.
fn is_only_unreported(observed: &Observed, member: &PlannedMember) -> bool {
    let works = |actual: &Member| actual.is_ready_as(member.id) && actual.links_down().next().is_none();
    member.heard_ms.is_none() && observed.members.get(&member.name).is_some_and(works)
}

/// Returns whether a reachable member is caught up and is not terminating. Readiness is ignored if its node is down,
/// because Kubernetes cannot know it.
pub fn is_stable_voter(member: &Member) -> bool {
    let is_readiness_unknown = member.has_pod() && member.pod.as_ref().is_some_and(|pod| pod.node_is_down);
    member.has_volume() && (member.is_ready() || is_readiness_unknown)
}

/// Counts the partitions at risk. A damaged replica does not count as a voter.
pub fn partitions_at_risk(observed: &Observed, view: &StoreView) -> PartitionsAtRisk {
    let voters = member_ids(view, |member| can_vote(observed, member));
    let stable_voters = member_ids(view, |member| {
        voters.contains(&member.id) && observed.members.get(&member.name).is_some_and(is_stable_voter)
    });
    let damaged = Damaged::of(observed, view);
    let mut at_risk = PartitionsAtRisk::default();
    for (partition, assignment) in (0..).zip(view.ring.assignments()) {
        let replicas = &assignment.replicas;
        let votes_of = |members: &BTreeSet<MemberId>| {
            replicas.iter().filter(|id| members.contains(id) && !damaged.contains(**id, Some(partition))).count()
        };
        let stable_votes = votes_of(&stable_voters);
        // A partition with one replica never has a spare one, so it is not counted.
        let is_degraded = replicas.len() > 1 && stable_votes < replicas.len();
        if votes_of(&voters) < quorum(replicas) {
            at_risk.without_quorum += 1;
        } else if is_degraded && stable_votes <= quorum(replicas) {
            at_risk.without_spare_voter += 1;
        }
    }
    at_risk
}

/// Returns a partition that would have no quorum without `member`. Only members that match `is_healthy` count as voters.
pub(super) fn partition_that_needs(
    view: &StoreView,
    member: MemberId,
    is_healthy: impl Fn(&PlannedMember) -> bool,
) -> Option<u32> {
    let other_voters = member_ids(view, |other| other.id != member && is_healthy(other));
    (0..).zip(view.ring.assignments()).find_map(|(partition, assignment)| {
        let replicas = &assignment.replicas;
        // A partition with one replica is always unavailable during a restart, so it does not block one.
        (replicas.len() > 1 && replicas.contains(&member) && !has_quorum(replicas, &other_voters)).then_some(partition)
    })
}

pub(super) fn members_of_partitions_without_quorum(observed: &Observed, view: &StoreView) -> BTreeSet<MemberId> {
    let voters = member_ids(view, |member| can_vote(observed, member));
    let without_quorum = view.ring.assignments().iter().filter(|assignment| !has_quorum(&assignment.replicas, &voters));
    without_quorum.flat_map(|assignment| assignment.replicas.iter().copied()).collect()
}

/// A reachable member votes even if it is not ready, unless its disk hangs.
///
/// A new map leader has no reports yet. Until it does, members that respond to the operator count.
fn can_vote(observed: &Observed, member: &PlannedMember) -> bool {
    let responds_to_operator = observed.members.get(&member.name).is_some_and(Member::is_in_a_store);
    let is_running = is_reachable(member) || (member.heard_ms.is_none() && responds_to_operator);
    let is_heard_by_peers = observed.members.get(&member.name).is_some_and(|actual| actual.is_reported_by_peers);
    (is_running || is_heard_by_peers) && !is_hung(observed, member)
}

fn member_ids(view: &StoreView, is_included: impl Fn(&PlannedMember) -> bool) -> BTreeSet<MemberId> {
    view.plan.members.iter().filter(|member| is_included(member)).map(|member| member.id).collect()
}

fn has_quorum(replicas: &[MemberId], voters: &BTreeSet<MemberId>) -> bool {
    replicas.iter().filter(|id| voters.contains(id)).count() >= quorum(replicas)
}

/// The smallest majority of the replicas.
fn quorum(replicas: &[MemberId]) -> usize {
    replicas.len() / 2 + 1
}
