//! Schedules moves: records those that have ended and starts new ones. It is a pure function from the map and the
//! reports to the next map.
//!
//! The planner never chooses where replicas go ([`super::command::retarget`] and [`super::balance`] do), and never changes more than one
//! voter of a group at a time. It leaves a settled map unchanged.

use std::collections::BTreeMap;

use annulus_types::id::{GroupId, MemberId};
use annulus_types::member::MemberState;

use crate::bugs::{Bug, planted};
use crate::group::Configuration;
use crate::map::change::Reason;
use crate::map::gate::{Gate, GateKind};
use crate::map::model::{Map, Member, Move};
use crate::map::moves::{choose_interim_leaders, loses_zone, pair_spread, same, voter_to_replace};
use crate::map::report::Reports;
use crate::time::Instant;

/// Maximum number of concurrent moves per member, counted separately for sending and receiving.
pub const MOVES_PER_MEMBER: usize = 2;
/// Maximum number of concurrent moves in the store.
pub const MOVES_AT_ONCE: usize = 64;
/// The reason in the history if only the interim leaders have changed.
const OTHER_LEADERS: &str = "partitions that must still move have other preferred leaders";

/// Returns the next map, or `None` if nothing has ended and nothing can start.
pub fn next(map: &Map, reports: &Reports, now: Instant) -> Option<(Map, Reason)> {
    if map.is_settled() {
        return None;
    }
    let mut next = map.clone();
    let (finished, cancelled) = end_moves(&mut next, reports, now);
    let blocked = cancel_blocked_removals(&mut next, reports, now);
    let message = match (update_member_states(&mut next), blocked) {
        (message, 0) => message,
        (message, _) if message.is_empty() => format!("{blocked} being cancelled: too few replicas respond"),
        (message, _) => format!("{blocked} being cancelled: too few replicas respond, {message}"),
    };
    let started = begin_moves(&mut next, reports, now);
    choose_interim_leaders(&mut next);
    let has_other_reason = started + finished + cancelled > 0 || !message.is_empty();
    let message = if has_other_reason { message } else { OTHER_LEADERS.to_owned() };
    (next != *map).then_some((next, Reason::Moves { started, finished, cancelled, message }))
}

/// Ends each move whose group reports a final configuration from the move's epoch or later. The map records the
/// reported voters, even if they are not the intended ones. Returns the numbers of finished and cancelled moves.
fn end_moves(map: &mut Map, reports: &Reports, now: Instant) -> (u32, u32) {
    let (mut finished, mut cancelled) = (0, 0);
    for (group, moving) in map.moves.clone() {
        let Some((_, report)) = reports.group(now, group) else { continue };
        let Some(voters) = final_voters(map, group, &moving, &report.configuration) else { continue };
        let target = map.target(group).to_vec();
        let before = map.group(group).map(|(voters, _)| voters.to_vec()).unwrap_or_default();
        let unchanged = same(&voters, &before);
        if unchanged && !moving.cancelled {
            // The move has not started, and a later leader of the group could still start it.
            continue;
        }
        cancelled += u32::from(unchanged);
        finished += u32::from(!unchanged);
        let arrived = same(&voters, &target);
        let in_order = |voters: Vec<MemberId>| {
            let (mut known, rest): (Vec<_>, Vec<_>) = voters.into_iter().partition(|id| target.contains(id));
            known.sort_by_key(|id| target.iter().position(|other| other == id));
            known.into_iter().chain(rest).collect::<Vec<_>>()
        };
        match group.partition() {
            None => map.map_voters = in_order(voters),
            Some(partition) => {
                let assignment = &mut map.assignments[partition.0 as usize];
                // A cancelled move may have completed anyway. The old assignment then becomes the target.
                let target = map.targets.remove(&partition).unwrap_or_else(|| assignment.clone());
                assignment.replicas = in_order(voters);
                if arrived {
                    *assignment = target;
                } else {
                    if !assignment.replicas.contains(&assignment.leader) {
                        assignment.leader = assignment.replicas[0];
                    }
                    map.targets.insert(partition, target);
                }
            }
        }
        map.moves.remove(&group);
    }
    (finished, cancelled)
}

/// Returns the voters of `configuration` if it is final for this move.
pub(super) fn final_voters(
    map: &Map,
    group: GroupId,
    moving: &Move,
    configuration: &Configuration,
) -> Option<Vec<MemberId>> {
    let is_fenced = configuration.epoch >= moving.epoch || planted(Bug::MoveEndedByStaleReport);
    let state = &configuration.state;
    let is_joint = !state.voters_outgoing.is_empty() && !planted(Bug::OldReplicaDroppedInJoint);
    if !is_fenced || is_joint || !state.learners.is_empty() || !state.learners_next.is_empty() {
        return None;
    }
    let voters: Option<Vec<MemberId>> =
        state.voters.iter().map(|id| MemberId::new(*id).filter(|id| map.member(*id).is_some())).collect();
    let is_count_valid =
        |voters: &Vec<MemberId>| group == GroupId::MAP || map.is_resizable() || voters.len() == map.replication_factor;
    voters.filter(|voters| !voters.is_empty() && is_count_valid(voters))
}

/// Cancels the removal of a voter if too few of the others respond. The group's leader would not start it, and an
/// unresponsive voter can be removed first. Returns the number of cancelled moves.
fn cancel_blocked_removals(map: &mut Map, reports: &Reports, now: Instant) -> usize {
    let epoch = map.epoch + 1;
    let is_blocked = |group: GroupId, moving: &Move| {
        let blocked = gate(map, group, None, moving.remove, reports, now);
        moving.add.is_none() && !moving.cancelled && blocked.is_some_and(|gate| gate.kind == GateKind::NoQuorum)
    };
    let moves = map.moves.iter().filter(|(group, moving)| is_blocked(**group, moving));
    let blocked: Vec<GroupId> = moves.map(|(group, _)| *group).collect();
    for group in &blocked {
        let moving = map.moves.get_mut(group).expect("it was just found");
        (moving.cancelled, moving.epoch) = (true, epoch);
    }
    blocked.len()
}

/// Activates joining members that have all their replicas, and removes leaving members that have none. Returns a
/// message for the history.
fn update_member_states(map: &mut Map) -> String {
    let mut events = Vec::new();
    let lacks = |map: &Map, id: MemberId| {
        map.targets.iter().any(|(partition, target)| {
            target.replicas.contains(&id) && !map.assignments[partition.0 as usize].replicas.contains(&id)
        })
    };
    for at in 0..map.members.len() {
        if map.members[at].state == MemberState::Joining && !lacks(map, map.members[at].id) {
            map.members[at].state = MemberState::Active;
            events.push(format!("{} is active", map.members[at].name));
        }
    }
    let gone: Vec<Member> = map
        .members
        .iter()
        .filter(|member| member.state == MemberState::Leaving && is_idle(map, member.id))
        .cloned()
        .collect();
    for member in gone {
        map.members.retain(|other| other.id != member.id);
        events.push(format!("{} is gone", member.name));
    }
    events.join(", ")
}

fn is_idle(map: &Map, id: MemberId) -> bool {
    let is_target = map.map_target.contains(&id) || map.targets.values().any(|target| target.replicas.contains(&id));
    !is_target && map.groups_of(id).is_empty()
}

/// Starts as many moves as the limits allow.
fn begin_moves(map: &mut Map, reports: &Reports, now: Instant) -> u32 {
    let mut slots = Slots::of(map, reports, now);
    let mut started = 0;
    for group in groups_by_urgency(map, reports, now) {
        if map.moves.contains_key(&group) {
            continue;
        }
        let voters = map.group(group).map_or(&[][..], |(voters, _)| voters);
        let is_reachable = |id| reports.is_reachable(now, id);
        let Some((add, remove)) = next_move(map, voters, map.target(group), behind(reports, now, group), is_reachable)
        else {
            continue;
        };
        if gate(map, group, add, remove, reports, now).is_some() || !slots.take(add, sender(reports, now, group)) {
            continue;
        }
        map.moves.insert(group, Move { add, remove, cancelled: false, epoch: map.epoch + 1 });
        started += 1;
    }
    started
}

/// Returns the groups that must move, most urgent first:
///
/// 1. Groups that have lost a voter.
/// 2. Groups that temporarily have an even number of voters, because that lowers their fault tolerance.
/// 3. The map group.
/// 4. Groups with a leaving or draining member.
fn groups_by_urgency(map: &Map, reports: &Reports, now: Instant) -> Vec<GroupId> {
    let mut groups: Vec<GroupId> = map.groups_off_target().collect();
    groups.sort_by_cached_key(|group| {
        let is_degraded = reports.group(now, *group).is_some_and(|(_, report)| !report.behind.is_empty());
        let voters = map.group(*group).map_or(&[][..], |(voters, _)| voters);
        let left = voters.iter().any(|id| map.member(*id).is_some_and(|member| !member.stays()));
        let is_halfway = voters.len().is_multiple_of(2) && !map.target(*group).len().is_multiple_of(2);
        (!is_degraded, !is_halfway, *group != GroupId::MAP, !left, *group)
    });
    groups
}

/// Returns the voters of a group that do not respond to its leader.
pub(super) fn behind(reports: &Reports, now: Instant, group: GroupId) -> &[MemberId] {
    reports.group(now, group).map_or(&[], |(_, report)| &report.behind)
}

/// Picks the next `(add, remove)` pair of a group, keeping it spread over as many zones as possible. On a tie, voters
/// in `behind` are removed first, so that the rest keep a quorum. Unreachable members are added last, so that they do
/// not delay other moves. A growing group keeps the only voter of a zone for a later move.
pub(super) fn next_move(
    map: &Map,
    voters: &[MemberId],
    target: &[MemberId],
    behind: &[MemberId],
    is_reachable: impl Fn(MemberId) -> bool,
) -> Option<(Option<MemberId>, Option<MemberId>)> {
    let mut going: Vec<MemberId> = voters.iter().copied().filter(|id| !target.contains(id)).collect();
    going.sort_by_key(|id| !behind.contains(id));
    let coming = target.iter().copied().filter(|id| !voters.contains(id));
    let mut pairs = coming.map(|add| {
        let may_go = |id: &MemberId| !loses_zone(map, voters, target, Some(add), *id);
        (Some(add), voter_to_replace(map, voters, &going, add).filter(may_go))
    });
    let first = pairs.next().or_else(|| going.first().map(|remove| (None, Some(*remove))))?;
    let rank = |(add, remove): (Option<MemberId>, Option<MemberId>)| {
        (add.is_none_or(&is_reachable), pair_spread(map, voters, add, remove))
    };
    Some(pairs.fold(first, |best, pair| if rank(pair) > rank(best) { pair } else { best }))
}

fn sender(reports: &Reports, now: Instant, group: GroupId) -> Option<MemberId> {
    reports.group(now, group).map(|(leader, _)| leader)
}

/// Returns the gate that keeps a move from starting, ignoring the concurrency limits.
pub(super) fn gate(
    map: &Map,
    group: GroupId,
    add: Option<MemberId>,
    remove: Option<MemberId>,
    reports: &Reports,
    now: Instant,
) -> Option<Gate> {
    let gate = |kind, member| Some(Gate { kind, member });
    if group != GroupId::MAP && reports.group(now, group).is_none() {
        let kind = if reports.is_informed(now) { GateKind::NoLeader } else { GateKind::NotKnownYet };
        return gate(kind, None);
    }
    if let Some(add) = add.filter(|add| !reports.is_reachable(now, *add)) {
        return gate(GateKind::MemberUnreachable, Some(add));
    }
    // After the move, a majority of the voters must be responsive. The added member counts as responsive.
    let answering = reports.answering(now, map, group);
    let voters = map.group(group).map_or(0, |(voters, _)| voters.len());
    let stays =
        answering.map(|ids| ids.into_iter().filter(|id| Some(*id) != remove).count() + usize::from(add.is_some()));
    let voters_after = voters + usize::from(add.is_some()) - usize::from(remove.is_some());
    if stays.is_some_and(|stays| stays <= voters_after / 2) {
        return gate(GateKind::NoQuorum, behind(reports, now, group).first().copied());
    }
    None
}

/// Enforces the limits on concurrent moves.
pub(super) struct Slots {
    receiving: BTreeMap<MemberId, usize>,
    sending: BTreeMap<MemberId, usize>,
    left: usize,
}

impl Slots {
    pub(super) fn of(map: &Map, reports: &Reports, now: Instant) -> Self {
        let mut slots = Self { receiving: BTreeMap::new(), sending: BTreeMap::new(), left: MOVES_AT_ONCE };
        for (group, moving) in &map.moves {
            // A move to an unreachable member transfers no data, so it does not use a slot of the sender.
            let sends = moving.add.is_none_or(|add| reports.is_reachable(now, add));
            slots.count(moving.add, sender(reports, now, *group).filter(|_| sends));
        }
        slots
    }

    fn count(&mut self, receiver: Option<MemberId>, sender: Option<MemberId>) {
        self.left = self.left.saturating_sub(1);
        receiver.inspect(|id| *self.receiving.entry(*id).or_default() += 1);
        sender.filter(|_| receiver.is_some()).inspect(|id| *self.sending.entry(*id).or_default() += 1);
    }

    /// Reserves slots for a move. Returns `false` if a limit is reached.
    pub(super) fn take(&mut self, receiver: Option<MemberId>, sender: Option<MemberId>) -> bool {
        let busy = |counts: &BTreeMap<MemberId, usize>, id: Option<MemberId>| {
            id.is_some_and(|id| counts.get(&id).copied().unwrap_or_default() >= MOVES_PER_MEMBER)
        };
        if self.left == 0 || busy(&self.receiving, receiver) || (receiver.is_some() && busy(&self.sending, sender)) {
            return false;
        }
        self.count(receiver, sender);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::RESIZE_LEVEL;
    use super::super::model::tests::{bootstrap, members};
    use super::super::{MemberState, Report, command};
    use super::*;
    use crate::map::plan::Plan;
    use crate::map::report::REPORT_EVERY;
    use crate::replica::Configuration;

    fn id(number: u64) -> MemberId {
        MemberId::new(number).unwrap()
    }

    /// Members 1 to 6, of which 1 drains.
    fn draining() -> Map {
        let mut map = bootstrap(members(6)).unwrap();
        map.members[0].state = MemberState::Draining;
        command::retarget(&mut map);
        map.epoch += 1;
        map
    }

    /// Returns reports from all members in which nothing has moved and each group has its preferred leader.
    fn idle_reports(map: &Map, now: Instant) -> Reports {
        let mut reports = Reports::new(now, REPORT_EVERY);
        for member in &map.members {
            let led = map.groups().filter(|group| map.group(*group).unwrap().1 == member.id);
            let groups = led.map(|group| {
                let voters = map.group(group).unwrap().0.iter().map(|id| id.get()).collect();
                let state = raft::eraftpb::ConfState { voters, ..Default::default() };
                let configuration = Configuration { state, epoch: 1 };
                let (behind, bytes, sent) = (Vec::new(), 0, None);
                super::super::GroupReport { group, term: 2, configuration, behind, bytes, sent }
            });
            reports.take(now, member.id, Report { epoch: map.epoch, groups: groups.collect(), usage: None });
        }
        reports
    }

    #[test]
    fn settled_map_is_unchanged() {
        let map = bootstrap(members(6)).unwrap();
        assert_eq!(next(&map, &idle_reports(&map, Instant(0)), Instant(0)), None);
        assert!(Plan::of(&map, &idle_reports(&map, Instant(0)), Instant(0)).settled);
    }

    #[test]
    fn moves_per_member_are_limited() {
        let map = draining();
        let (reports, now) = (idle_reports(&map, Instant(0)), Instant(0));
        let (planned, reason) = next(&map, &reports, now).unwrap();
        assert_eq!(
            reason,
            Reason::Moves {
                started: u32::try_from(planned.moves.len()).unwrap(),
                finished: 0,
                cancelled: 0,
                message: String::new()
            }
        );
        let mut sides: BTreeMap<(bool, MemberId), usize> = BTreeMap::new();
        for (group, moving) in &planned.moves {
            assert_eq!((moving.remove, moving.epoch), (Some(id(1)), map.epoch + 1));
            *sides.entry((true, moving.add.unwrap())).or_default() += 1;
            *sides.entry((false, reports.group(now, *group).unwrap().0)).or_default() += 1;
        }
        assert!(sides.values().all(|count| *count <= MOVES_PER_MEMBER), "{sides:?}");
        assert_eq!(next(&Map { epoch: map.epoch + 1, ..planned }, &reports, now), None, "all slots are taken");
    }

    #[test]
    fn a_change_of_only_the_interim_leaders_has_a_reason() {
        let map = draining();
        let (reports, now) = (idle_reports(&map, Instant(0)), Instant(0));
        let mut planned = Map { epoch: map.epoch + 1, ..next(&map, &reports, now).unwrap().0 };
        let moving = planned.targets.keys().next().unwrap().0 as usize;
        planned.assignments[moving].leader = id(1);
        let (_, reason) = next(&planned, &reports, now).unwrap();
        assert_eq!(reason, Reason::Moves { started: 0, finished: 0, cancelled: 0, message: OTHER_LEADERS.to_owned() });
    }

    #[test]
    fn degraded_groups_move_first_then_the_map_group() {
        let map = draining();
        let now = Instant(0);
        let mut reports = idle_reports(&map, now);
        let degraded = *map.targets.last_key_value().unwrap().0;
        let (leader, mut report) =
            reports.group(now, degraded.group()).map(|(id, report)| (id, report.clone())).unwrap();
        report.behind = vec![id(1)];
        reports.take(now, leader, Report { epoch: map.epoch, groups: vec![report], usage: None });
        assert_eq!(groups_by_urgency(&map, &reports, now)[..2], [degraded.group(), GroupId::MAP]);
    }

    #[test]
    fn next_move_keeps_the_best_zone_spread() {
        // Zones by number: 1 2 0 1 2 0.
        let map = bootstrap(members(6)).unwrap();
        let step = |voters: &[u64], target: &[u64]| {
            let ids = |ids: &[u64]| ids.iter().copied().map(id).collect::<Vec<_>>();
            next_move(&map, &ids(voters), &ids(target), &[], |id| id.get() != 6)
                .map(|(add, remove)| (add.map(MemberId::get), remove.map(MemberId::get)))
        };
        assert_eq!(step(&[1, 2, 3], &[4, 5, 3]), Some((Some(4), Some(1))));
        assert_eq!(step(&[1, 2, 3], &[5, 4, 3]), Some((Some(5), Some(2))));
        assert_eq!(step(&[1, 4, 3], &[1, 2, 3]), Some((Some(2), Some(4))));
        assert_eq!(step(&[1, 2], &[1]), Some((None, Some(2))));
        assert_eq!(step(&[1], &[1, 2]), Some((Some(2), None)));
        assert_eq!(step(&[1], &[1, 6, 2]), Some((Some(2), None)), "member 6 can't be reached");
        assert_eq!(step(&[1, 2], &[1, 6, 2]), Some((Some(6), None)));
        assert_eq!(step(&[1, 2], &[2, 1]), None);
    }

    #[test]
    fn a_growing_group_keeps_a_zone_whose_next_voter_is_unreachable() {
        // Members 1 and 4 share a zone, and so do 3 and 6.
        let map = bootstrap(members(6)).unwrap();
        let target = [1, 4, 6].map(id);
        let step = |voters: &[_], behind: &[_]| next_move(&map, voters, &target, behind, |member| member != id(6));
        assert_eq!(step(&[1, 3].map(id), &[]), Some((Some(id(4)), None)));
        assert_eq!(step(&[1, 3, 4].map(id), &[]), Some((Some(id(6)), Some(id(3)))));
        assert_eq!(step(&[1, 3].map(id), &[id(3)]), Some((Some(id(4)), None)), "member 3 may only lag");
    }

    /// Returns a map whose replication factor has just changed.
    fn resized(count: u64, from: usize, to: usize) -> Map {
        let map = Map::bootstrap(crate::id::ClusterId([1; 16]), 16, from, members(count)).unwrap();
        let mut map = Map { level: RESIZE_LEVEL, replication_factor: to, ..map };
        command::retarget(&mut map);
        map.epoch += 1;
        map.check();
        map
    }

    #[test]
    fn a_group_gains_or_loses_one_voter_at_a_time() {
        for (from, to) in [(1, 3), (3, 1), (2, 3), (3, 5), (5, 1)] {
            let map = resized(6, from, to);
            assert_eq!(map.targets.len(), 16, "{from} to {to}");
            let (planned, _) = next(&map, &idle_reports(&map, Instant(0)), Instant(0)).unwrap();
            Map { epoch: map.epoch + 1, ..planned.clone() }.check();
            assert!(!planned.moves.is_empty());
            for moving in planned.moves.values() {
                assert_eq!((moving.add.is_some(), moving.remove.is_some()), (to > from, to < from), "{from} to {to}");
            }
        }
    }

    #[test]
    fn unresponsive_voter_is_removed_first() {
        let map = resized(3, 3, 1);
        for partition in map.targets.keys() {
            let group = partition.group();
            let kept = map.target(group)[0];
            let going: Vec<MemberId> = map.members.iter().map(|member| member.id).filter(|id| *id != kept).collect();
            for silent in going {
                let mut reports = idle_reports(&map, Instant(0));
                let (_, mut report) = reports.group(Instant(0), group).map(|(id, it)| (id, it.clone())).unwrap();
                (report.behind, report.term) = (vec![silent], 3);
                reports.take(Instant(0), kept, Report { epoch: map.epoch, groups: vec![report], usage: None });
                let (planned, _) = next(&map, &reports, Instant(0)).unwrap();
                assert_eq!(planned.moves[&group].remove, Some(silent), "the other two remain a quorum");
            }
        }
    }

    #[test]
    fn removal_that_breaks_the_quorum_is_replaced() {
        let map = resized(3, 3, 1);
        let (mut planned, _) = next(&map, &idle_reports(&map, Instant(0)), Instant(0)).unwrap();
        planned.epoch += 1;
        let (group, moving) = planned.moves.iter().next().map(|(group, moving)| (*group, *moving)).unwrap();
        let (voters, kept) = (planned.group(group).unwrap().0.to_vec(), planned.target(group)[0]);
        let silent = voters.into_iter().find(|id| Some(*id) != moving.remove && *id != kept).unwrap();
        let report = |map: &Map, epoch| {
            let mut reports = idle_reports(map, Instant(0));
            let mut report = reports.group(Instant(0), group).unwrap().1.clone();
            (report.behind, report.term, report.configuration.epoch) = (vec![silent], 3, epoch);
            reports.take(Instant(0), kept, Report { epoch: map.epoch, groups: vec![report], usage: None });
            reports
        };
        let (mut cancelled, reason) = next(&planned, &report(&planned, 1), Instant(0)).unwrap();
        assert!(
            matches!(reason, Reason::Moves { message, .. } if message == "1 being cancelled: too few replicas respond")
        );
        assert_eq!(cancelled.moves[&group], Move { cancelled: true, epoch: planned.epoch + 1, ..moving });
        cancelled.epoch += 1;
        cancelled.check();
        let fenced = report(&cancelled, cancelled.epoch);
        let (replaced, _) = next(&cancelled, &fenced, Instant(0)).unwrap();
        assert_eq!(replaced.moves[&group].remove, Some(silent));
    }

    #[test]
    fn group_with_two_voters_has_priority() {
        let mut map = resized(3, 1, 3);
        let last = *map.targets.last_key_value().unwrap().0;
        let replicas = map.targets[&last].replicas.clone();
        let assignment = &mut map.assignments[last.0 as usize];
        let second = replicas.into_iter().find(|id| !assignment.replicas.contains(id)).unwrap();
        assignment.replicas.push(second);
        map.check();
        assert_eq!(groups_by_urgency(&map, &idle_reports(&map, Instant(0)), Instant(0))[0], last.group());
    }
}
