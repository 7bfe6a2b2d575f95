//! Checks whether partitions keep their quorums.

use std::collections::{BTreeMap, BTreeSet};

use annulus_client::MemberId;
use annulus_client::admin::PlannedMember;

use super::damage::Damaged;
use crate::model::{Member, Observed, StoreView};

/// A member counts as unreachable after this time without a report to the map leader.
pub const HEARD_MS: u64 = 5000;

/// Returns whether the map leader has had recent contact with a member.
pub fn is_heard(member: &PlannedMember) -> bool {
    member.heard_ms.is_some_and(|ms| ms < HEARD_MS)
}

/// Returns a partition that would lose its quorum without `victim`. Only members that match `is_healthy` count as
/// voters.
pub(super) fn lost_without(
    view: &StoreView,
    victim: MemberId,
    is_healthy: impl Fn(&PlannedMember) -> bool,
) -> Option<u32> {
    let healthy: BTreeSet<MemberId> =
        view.plan.members.iter().filter(|member| is_healthy(member)).map(|member| member.id).collect();
    let lost = view.ring.assignments().iter().position(|assignment| {
        let voters = &assignment.replicas;
        let left = voters.iter().filter(|id| **id != victim && healthy.contains(id)).count();
        // A partition with one replica is always unavailable during a restart, so it does not block one.
        voters.len() > 1 && voters.contains(&victim) && left < voters.len() / 2 + 1
    });
    lost.map(|partition| u32::try_from(partition).unwrap_or(u32::MAX))
}

/// Returns the members that can vote now, each with the result of [`lasts`]. A reachable member votes even if it is not
/// ready.
///
/// A new map leader has no reports yet. Until it does, members that respond to the operator count.
fn voting(observed: &Observed, view: &StoreView) -> BTreeMap<MemberId, bool> {
    let answers = |member: &PlannedMember| observed.members.get(&member.name).is_some_and(Member::is_in_a_store);
    let votes = |member: &&PlannedMember| is_heard(member) || (member.heard_ms.is_none() && answers(member));
    let lasts = |member: &PlannedMember| observed.members.get(&member.name).is_some_and(lasts);
    view.plan.members.iter().filter(votes).map(|member| (member.id, lasts(member))).collect()
}

/// Counts the partitions without a quorum, and those that one more failure would leave without one. With three
/// replicas, every restart puts partitions in the second group.
pub fn at_risk(observed: &Observed, view: &StoreView) -> (usize, usize) {
    let voting = voting(observed, view);
    let (mut lost, mut last) = (0, 0);
    let damaged = Damaged::of(observed, view);
    for (partition, assignment) in (0..).zip(view.ring.assignments()) {
        let voters = assignment.replicas.len();
        let (mut left, mut lasting) = (0, 0);
        let undamaged = assignment.replicas.iter().filter(|id| !damaged.contains(**id, Some(partition)));
        for lasts in undamaged.filter_map(|id| voting.get(id)) {
            left += 1;
            lasting += usize::from(*lasts);
        }
        let needed = voters / 2 + 1;
        lost += usize::from(left < needed);
        // A partition with one replica never has a spare one, so it is not counted.
        last += usize::from(left >= needed && lasting <= needed && lasting < voters && voters > 1);
    }
    (lost, last)
}

/// Returns the members with a replica of a partition that has no quorum.
pub(super) fn holders_of_lost(observed: &Observed, view: &StoreView) -> BTreeSet<MemberId> {
    let voting = voting(observed, view);
    let has_quorum =
        |replicas: &[MemberId]| replicas.iter().filter(|id| voting.contains_key(id)).count() * 2 > replicas.len();
    let lost = view.ring.assignments().iter().filter(|assignment| !has_quorum(&assignment.replicas));
    lost.flat_map(|assignment| assignment.replicas.iter().copied()).collect()
}

/// Returns whether a reachable member is caught up and is not terminating. Readiness is ignored if its node is down,
/// because Kubernetes cannot know it.
pub fn lasts(member: &Member) -> bool {
    let is_out_of_sight = member.has_pod() && member.pod.as_ref().is_some_and(|pod| pod.node_is_down);
    member.has_volume() && (member.is_ready() || is_out_of_sight)
}
