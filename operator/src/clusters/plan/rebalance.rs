//! Evens out the number of members per zone, for example after a drained node has returned.

use std::collections::BTreeMap;

use annulus_client::MemberState;
use annulus_client::admin::PlannedMember;

use super::damage::Damaged;
use super::membership::staying;
use super::quorum::is_reachable;
use super::roll;
use crate::clusters::model::{Member, Observed};
use crate::stores::StoreView;

/// Two zones between which a member should move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uneven {
    /// The zone with the most members, and their number.
    pub crowded: (String, usize),
    /// The zone with the fewest members, and their number.
    pub sparse: (String, usize),
}

/// Returns two zones if moving one member between them would improve the balance. The target zone must have usable
/// nodes.
pub fn uneven(observed: &Observed, view: &StoreView) -> Option<Uneven> {
    let mut zones: BTreeMap<&str, usize> = observed.zones.iter().map(|zone| (zone.as_str(), 0)).collect();
    for member in staying(view).into_iter().filter(|member| !member.zone.is_empty()) {
        *zones.entry(&member.zone).or_default() += 1;
    }
    let crowded = zones.iter().max_by_key(|(_, members)| **members)?;
    let sparse =
        zones.iter().filter(|(zone, _)| observed.zones.contains(**zone)).min_by_key(|(_, members)| **members)?;
    let owned = |(zone, members): (&&str, &usize)| ((*zone).to_owned(), *members);
    (*crowded.1 > sparse.1 + 1).then(|| Uneven { crowded: owned(crowded), sparse: owned(sparse) })
}

/// Returns a member to replace and the zone for its successor, if the spec allows it and nothing else is in progress.
pub(super) fn next<'a>(observed: &Observed, view: &'a StoreView) -> Option<(&'a PlannedMember, String)> {
    let cluster = &observed.cluster;
    let members = staying(view);
    let is_well = |member: &&PlannedMember| {
        let actual = observed.members.get(&member.name).filter(|actual| actual.faults.is_empty());
        member.state == MemberState::Active && is_reachable(member) && actual.is_some_and(Member::is_settled)
    };
    let is_quiet = view.plan.settled
        && cluster.drain.is_empty()
        && cluster.remove.is_empty()
        && usize::try_from(cluster.spec.replicas) == Ok(members.len())
        && members.iter().all(is_well)
        && Damaged::of(observed, view).is_empty()
        && roll::next(observed, view).is_none();
    let uneven = uneven(observed, view).filter(|_| cluster.spec.topology.rebalance && is_quiet)?;
    let in_zone = members.into_iter().filter(|member| member.zone == uneven.crowded.0);
    // The same member in each round, until it is replaced.
    let victim = in_zone.max_by_key(|member| observed.members.get(&member.name).map_or(0, |actual| actual.ordinal))?;
    Some((victim, uneven.sparse.0))
}
