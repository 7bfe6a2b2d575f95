//! Helpers for moves, shared by the commands and the planner.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use annulus_types::id::{MemberId, PartitionId};

use crate::map::model::Map;

/// Whether two lists have the same members.
pub(super) fn same(a: &[MemberId], b: &[MemberId]) -> bool {
    a.len() == b.len() && a.iter().all(|id| b.contains(id))
}

/// Picks interim leaders for partitions whose target leader has no replica yet. The current leader is kept if it stays
/// in the partition. Otherwise the remaining replica with the fewest leaderships is chosen.
pub(super) fn choose_interim_leaders(map: &mut Map) {
    let mut led: BTreeMap<MemberId, usize> = BTreeMap::new();
    let mut open = Vec::new();
    for (at, assignment) in map.assignments.iter_mut().enumerate() {
        let Some(target) = map.targets.get(&PartitionId(at as u32)) else {
            *led.entry(assignment.leader).or_default() += 1;
            continue;
        };
        if assignment.replicas.contains(&target.leader) {
            assignment.leader = target.leader;
        } else if !target.replicas.contains(&assignment.leader) || !assignment.replicas.contains(&assignment.leader) {
            open.push(at);
            continue;
        }
        *led.entry(assignment.leader).or_default() += 1;
    }
    for at in open {
        let target: BTreeSet<MemberId> = map.targets[&PartitionId(at as u32)].replicas.iter().copied().collect();
        let assignment = &mut map.assignments[at];
        let (staying, going): (Vec<_>, Vec<_>) =
            assignment.replicas.iter().copied().partition(|id| target.contains(id));
        let from = if staying.is_empty() { going } else { staying };
        let least = from.into_iter().min_by_key(|id| (led.get(id).copied().unwrap_or_default(), *id));
        assignment.leader = least.expect("a partition has replicas");
        *led.entry(assignment.leader).or_default() += 1;
    }
}

/// Picks the voter of `going` that `add` replaces, for the best spread over zones.
pub(super) fn voter_to_replace(map: &Map, voters: &[MemberId], going: &[MemberId], add: MemberId) -> Option<MemberId> {
    let first = going.first().copied()?;
    let spread = |remove: MemberId| pair_spread(map, voters, Some(add), Some(remove));
    Some(going[1..].iter().fold(first, |best, id| if spread(*id) > spread(best) { *id } else { best }))
}

/// Whether a move leaves a group in fewer zones than it has both now and at its target. An outage of one zone could
/// then take a majority, or all copies.
pub(super) fn loses_zone(
    map: &Map,
    voters: &[MemberId],
    target: &[MemberId],
    add: Option<MemberId>,
    remove: MemberId,
) -> bool {
    let zones = |ids, add, remove| pair_spread(map, ids, add, remove).0;
    zones(voters, add, Some(remove)) < zones(voters, None, None).min(zones(target, None, None))
}

/// Scores the zone spread of a group after a move. Higher is better. The score compares the number of zones, then the
/// size of the fullest zone, then whether `add` and `remove` share a zone.
pub(super) fn pair_spread(
    map: &Map,
    voters: &[MemberId],
    add: Option<MemberId>,
    remove: Option<MemberId>,
) -> (usize, Reverse<usize>, bool) {
    let zone = |id: MemberId| map.member(id).map_or("", |member| member.zone.as_str());
    let stay = voters.iter().copied().filter(|id| Some(*id) != remove);
    let zones: Vec<&str> = stay.chain(add).map(zone).collect();
    let in_zone = |of: &str| zones.iter().filter(|zone| **zone == of).count();
    let distinct = (0..zones.len()).filter(|at| !zones[..*at].contains(&zones[*at])).count();
    let fullest = zones.iter().map(|zone| in_zone(zone)).max().unwrap_or_default();
    (distinct, Reverse(fullest), add.map(zone) == remove.map(zone))
}
