//! Commands that change the map. Each is a pure function from the current map to the next one.
//!
//! ```text
//!  Intent ─▶ fence? epoch? ─▶ update members ───▶ would it lose data? ─▶ retarget: solver, moves, leaders ─▶ next map
//!               │                                      │
//!               └──────────────▶ Refusal ◀─────────────┘         nothing was changed
//! ```
//!
//! Commands are declarative and idempotent. If a command is reverted while its moves are in progress, the moves are
//! cancelled.
//!
//! # Invariants
//!
//! - A command is rejected if its operator fence is older than the highest one seen.

use std::collections::BTreeMap;

use annulus_types::id::{GroupId, MemberId, PartitionId};
use annulus_types::member::{MAX_MEMBERS, MAX_REPLICATION_FACTOR, MemberState};

use crate::bugs::{Bug, planted};
use crate::map::change::Reason;
use crate::map::model::{
    Assignment, Error, MAX_MAP_VOTERS, Map, Member, Move, check_members, check_texts, check_zones,
};
use crate::map::moves::{choose_interim_leaders, loses_zone, same, voter_to_replace};
use crate::map::report::Reports;
use crate::ring::solver;
use crate::time::Instant;

/// Maximum number of groups that a [`Refusal`] lists.
pub const MAX_NAMED: usize = 16;

/// A command with its preconditions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Intent {
    /// The operator's lease generation, or 0 for a manual change. Must be at least the highest fence seen.
    pub fence: u64,
    /// If set, the command applies only to the map with this epoch.
    pub epoch: Option<u64>,
    pub command: Command,
}

/// A requested change of the map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Sets the member list. New members join, and members that are not listed leave.
    Members(Vec<Desired>),
    /// Moves all replicas off the member.
    Drain(MemberId),
    /// Cancels a drain.
    Undrain(MemberId),
    /// Removes a member that holds no replicas (DELETE, or `annulus members remove --now`). Without `--now`, the CLI
    /// sends a member list without it, and the member leaves after its replicas have moved.
    Remove(MemberId),
    /// Number of replicas that each partition gets. Only from format level [`RESIZE_LEVEL`](crate::map::RESIZE_LEVEL) on.
    ReplicationFactor(usize),
}

/// The desired attributes of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Desired {
    pub id: MemberId,
    pub name: String,
    /// Empty if the store does not use zones.
    pub zone: String,
    /// Relative share of the partitions, from 1 to 1000.
    pub weight: u32,
    /// `host:port` for clients.
    pub client_address: String,
    /// `host:port` for other members.
    pub peer_address: String,
    /// `host:port` for the operator.
    pub admin_address: String,
}

/// The reason why a command was rejected. The map is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A newer operator has taken over.
    #[error(
        "the operator fence {given} is older than {highest}, the highest seen: another operator has taken over \
         (to make a manual change, use fence {highest})"
    )]
    StaleFence { given: u64, highest: u64 },
    /// The map no longer has the expected epoch.
    #[error("the map has epoch {current}, but the change expects epoch {given}; read the map again")]
    MapChanged { given: u64, current: u64 },
    /// Another command is not committed yet.
    #[error("another change is being committed; check the plan and retry")]
    ChangeInProgress,
    #[error("there is no member {0}")]
    UnknownMember(MemberId),
    /// Fewer members could hold replicas than each partition would have.
    #[error(
        "{factor} replicas need {factor} members, and the store has {left} that can hold replicas; add members first"
    )]
    TooFewMembers {
        /// Number of members that could hold replicas.
        left: usize,
        /// Number of replicas of each partition.
        factor: usize,
    },
    #[error(
        "member {member} still holds {count} replicas (of {}); drain it, and wait until the plan is settled",
        list_groups(.groups, *.count)
    )]
    HoldsReplicas {
        member: MemberId,
        /// Up to [`MAX_NAMED`] of the `count` groups.
        groups: Vec<GroupId>,
        count: usize,
    },
    /// Leaving members hold replicas of partitions that have no quorum.
    #[error(
        "{count} partitions ({}) have no quorum now, and the leaving members may hold the only copies of their \
         newest data; bring a majority of their members back first",
        list_groups(.groups, *.count)
    )]
    QuorumAtRisk {
        /// Up to [`MAX_NAMED`] of the `count` groups.
        groups: Vec<GroupId>,
        count: usize,
    },
    /// The member list or the replication factor is invalid.
    #[error("{0}")]
    Invalid(String),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Invalid(error.to_string())
    }
}

fn list_groups(groups: &[GroupId], count: usize) -> String {
    let names: Vec<String> = groups.iter().map(ToString::to_string).collect();
    let more = count - groups.len();
    let rest = if more == 0 { String::new() } else { format!(" and {more} more") };
    format!("{}{rest}", names.join(", "))
}

/// Returns the map that results from `intent`, and the reason for the history. The map is unchanged if there is nothing
/// to do.
pub fn next(map: &Map, intent: &Intent, reports: &Reports, now: Instant) -> Result<(Map, Reason), Refusal> {
    if intent.fence < map.fence {
        return Err(Refusal::StaleFence { given: intent.fence, highest: map.fence });
    }
    if let Some(given) = intent.epoch.filter(|given| *given != map.epoch) {
        return Err(Refusal::MapChanged { given, current: map.epoch });
    }
    let mut next = Map { fence: intent.fence, ..map.clone() };
    let reason = match &intent.command {
        Command::Members(desired) => set_members(&mut next, desired)?,
        Command::Drain(id) => Reason::Drain(set_state(&mut next, *id, MemberState::Draining)?),
        Command::Undrain(id) => {
            let drains = next.member(*id).is_some_and(|member| member.state == MemberState::Draining);
            let state =
                if drains { MemberState::Active } else { next.member(*id).map_or(MemberState::Active, |m| m.state) };
            Reason::Undrain(set_state(&mut next, *id, state)?)
        }
        Command::Remove(id) => Reason::Remove(remove(&mut next, *id)?),
        Command::ReplicationFactor(factor) => resize(&mut next, *factor)?,
    };
    if next.members != map.members {
        follow_member_count(&mut next);
    }
    let is_resized = next.replication_factor != map.replication_factor;
    if next.members == map.members && !is_resized {
        return Ok((next, reason));
    }
    let left = next.candidates().len();
    if left < next.replication_factor {
        return Err(Refusal::TooFewMembers { left, factor: next.replication_factor });
    }
    check_quorums(map, &next, reports, now)?;
    // An address change must not run the solver. During moves, it could pick different targets that are equally good.
    if is_resized || next.candidates() != map.candidates() {
        retarget(&mut next);
    }
    Ok((next, reason))
}

/// Moves the replication factor toward the wanted one. It falls only to cancel a rise that some partition has not completed.
fn follow_member_count(map: &mut Map) {
    if map.wanted_factor == 0 || !map.is_resizable() {
        return;
    }
    let fewest = map.assignments.iter().map(|assignment| assignment.replicas.len()).min().unwrap_or(1);
    map.replication_factor = map.wanted_factor.min(map.candidates().len()).max(fewest.min(map.replication_factor));
}

/// Checks a new replication factor, except the number of members that it needs.
pub fn check_factor(map: &Map, factor: usize) -> Result<(), Error> {
    if !map.is_resizable() {
        Err(Error::FixedReplicationFactor { level: map.level })
    } else if (1..=MAX_REPLICATION_FACTOR).contains(&factor) {
        Ok(())
    } else {
        Err(Error::NewReplicationFactor(factor))
    }
}

fn resize(map: &mut Map, factor: usize) -> Result<Reason, Refusal> {
    check_factor(map, factor)?;
    map.wanted_factor = 0;
    let before = std::mem::replace(&mut map.replication_factor, factor);
    let replicas = if factor == 1 { "replica" } else { "replicas" };
    // A change even if the factor is the same: the fence may be newer.
    let what = if factor == before { "as before".to_owned() } else { format!("instead of {before}") };
    Ok(Reason::Members(format!("each key gets {factor} {replicas} {what}")))
}

/// Validates a member list, independently of the current map.
pub fn check_desired(desired: &[Desired]) -> Result<(), Error> {
    if desired.is_empty() || desired.len() > MAX_MEMBERS {
        return Err(Error::MemberCount(desired.len()));
    }
    let as_members: Vec<Member> = desired.iter().map(|desired| desired.member(MemberState::Active)).collect();
    check_members(&as_members)?;
    check_texts(&as_members)?;
    check_zones(&as_members)
}

/// Updates the members of `map` to match `desired`.
fn set_members(map: &mut Map, desired: &[Desired]) -> Result<Reason, Refusal> {
    check_desired(desired)?;
    let wanted: BTreeMap<MemberId, &Desired> = desired.iter().map(|desired| (desired.id, desired)).collect();
    let (mut joined, mut leaving, mut updated) = (Vec::new(), Vec::new(), Vec::new());
    for member in &mut map.members {
        let before = member.clone();
        match wanted.get(&member.id) {
            None => member.state = MemberState::Leaving,
            Some(desired) => {
                let state = if member.state == MemberState::Leaving { MemberState::Active } else { member.state };
                *member = desired.member(state);
            }
        }
        if before.state != MemberState::Leaving && member.state == MemberState::Leaving {
            leaving.push(member.name.clone());
        } else if before != *member {
            updated.push(member.name.clone());
        }
    }
    for (id, desired) in &wanted {
        if map.member(*id).is_none() {
            joined.push(desired.name.clone());
            let at = map.members.partition_point(|member| member.id < *id);
            map.members.insert(at, desired.member(MemberState::Joining));
        }
    }
    if map.members.len() > 2 * MAX_MEMBERS {
        return Err(Error::MemberCount(map.members.len()).into());
    }
    check_members(&map.members)?;
    let summary =
        [(joined, ["joins", "join"]), (leaving, ["leaves", "leave"]), (updated, ["is changed", "are changed"])];
    let summary = summary.into_iter().filter(|(names, _)| !names.is_empty());
    let summary: Vec<String> = summary.map(|(names, what)| summarize(&names, what)).collect();
    // This is still a change if the fence is newer.
    Ok(Reason::Members(if summary.is_empty() { "unchanged".to_owned() } else { summary.join("; ") }))
}

/// `node-4 joins`, `node-4, node-5 join`, `node-4, … and 3 more join`.
fn summarize(names: &[String], [one, many]: [&str; 2]) -> String {
    const SHOWN: usize = 10;
    let shown = names.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    let what = if names.len() == 1 { one } else { many };
    let more = names.len().saturating_sub(SHOWN);
    if more == 0 { format!("{shown} {what}") } else { format!("{shown} and {more} more {what}") }
}

impl Desired {
    fn member(&self, state: MemberState) -> Member {
        Member {
            id: self.id,
            name: self.name.clone(),
            zone: self.zone.clone(),
            weight: self.weight,
            state,
            client_address: self.client_address.clone(),
            peer_address: self.peer_address.clone(),
            admin_address: self.admin_address.clone(),
        }
    }
}

fn set_state(map: &mut Map, id: MemberId, state: MemberState) -> Result<String, Refusal> {
    let member = map.members.iter_mut().find(|member| member.id == id).ok_or(Refusal::UnknownMember(id))?;
    // A leaving member is already being drained.
    if member.state != MemberState::Leaving {
        member.state = state;
    }
    Ok(member.name.clone())
}

pub(super) fn remove(map: &mut Map, id: MemberId) -> Result<String, Refusal> {
    let name = map.member(id).ok_or(Refusal::UnknownMember(id))?.name.clone();
    let groups = map.groups_of(id);
    if !groups.is_empty() {
        let count = groups.len();
        return Err(Refusal::HoldsReplicas { member: id, groups: groups.into_iter().take(MAX_NAMED).collect(), count });
    }
    map.members.retain(|member| member.id != id);
    Ok(name)
}

/// Rejects the removal of members from groups without a quorum, because those members may hold the newest data.
fn check_quorums(before: &Map, next: &Map, reports: &Reports, now: Instant) -> Result<(), Refusal> {
    let is_leaving = |id: &MemberId| {
        let stayed = before.member(*id).is_some_and(Member::stays);
        stayed && !next.member(*id).is_some_and(Member::stays)
    };
    if !reports.is_informed(now) {
        // A new leader does not have all reports yet. The planner's gate still blocks each move that could break a
        // quorum.
        return Ok(());
    }
    let at_risk: Vec<GroupId> = before
        .groups()
        .filter(|group| before.group(*group).is_some_and(|(voters, _)| voters.iter().any(is_leaving)))
        .filter(|group| *group != GroupId::MAP && reports.group(now, *group).is_none())
        .collect();
    let count = at_risk.len();
    if count == 0 {
        return Ok(());
    }
    Err(Refusal::QuorumAtRisk { groups: at_risk.into_iter().take(MAX_NAMED).collect(), count })
}

/// Recomputes the target assignment and redirects the moves in progress toward it.
pub fn retarget(map: &mut Map) {
    let previous: Vec<Vec<MemberId>> = map.assignments.iter().map(|assignment| assignment.replicas.clone()).collect();
    retarget_from(map, &previous);
}

/// Like [`retarget`], but stays as close as possible to these replicas of each partition.
pub(super) fn retarget_from(map: &mut Map, previous: &[Vec<MemberId>]) {
    let candidates = map.candidates();
    let placement = solver::place(previous, &candidates, map.replication_factor);
    map.targets.clear();
    let targets = placement.replicas.into_iter().zip(placement.leaders);
    for (partition, (replicas, leader)) in (0..).map(PartitionId).zip(targets) {
        let forgotten = planted(Bug::DrainForgetsPartition) && partition.0 == 0;
        let assignment = &mut map.assignments[partition.0 as usize];
        let target = Assignment { replicas, leader };
        if same(&assignment.replicas, &target.replicas) {
            *assignment = target;
        } else if !forgotten {
            map.targets.insert(partition, target);
        }
    }
    map.map_target = solver::spread(&candidates, MAX_MAP_VOTERS);
    if same(&map.map_voters, &map.map_target) {
        map.map_voters.clone_from(&map.map_target);
    }
    redirect_moves(map);
    choose_interim_leaders(map);
}

/// Keeps each move that still leads to the target, and cancels the others.
fn redirect_moves(map: &mut Map) {
    let mut moves = std::mem::take(&mut map.moves);
    for (group, moving) in &mut moves {
        let (voters, target) = (map.group(*group).expect("moves refer to existing groups").0, map.target(*group));
        let adds_target = moving.add.is_none_or(|id| target.contains(&id));
        let is_surplus = |id: &MemberId| voters.contains(id) && !target.contains(id);
        let mut wanted = *moving;
        if adds_target && moving.remove.is_some() {
            // Keep the voter that the move removes, unless another choice is better. There may be none left to remove.
            let mut surplus: Vec<MemberId> = voters.iter().copied().filter(is_surplus).collect();
            surplus.retain(|id| !loses_zone(map, voters, target, moving.add, *id));
            surplus.sort_by_key(|id| Some(*id) != moving.remove);
            wanted.remove = match moving.add {
                Some(add) => voter_to_replace(map, voters, &surplus, add),
                None => surplus.first().copied(),
            };
        }
        let useful = adds_target
            && wanted.remove.is_none_or(|id| is_surplus(&id))
            && (wanted.add.is_some() || wanted.remove.is_some())
            && (*group == GroupId::MAP || map.is_resizable() || wanted.remove.is_some());
        wanted.cancelled = !useful;
        if !useful {
            wanted.remove = moving.remove;
        }
        if wanted != *moving {
            *moving = Move { epoch: map.epoch + 1, ..wanted };
        }
    }
    map.moves = moves;
}

#[cfg(test)]
mod tests {
    use super::super::model::tests::{bootstrap, members};
    use super::super::{MAX_PARTITIONS, Move, RESIZE_LEVEL};
    use super::*;

    fn new_map(count: u64) -> Map {
        bootstrap(members(count)).unwrap()
    }

    fn id(number: u64) -> MemberId {
        MemberId::new(number).unwrap()
    }

    fn apply(map: &Map, command: Command) -> Result<Map, Refusal> {
        let intent = Intent { fence: map.fence, epoch: None, command };
        next(map, &intent, &Reports::new(Instant(0), std::time::Duration::ZERO), Instant(0)).map(|(map, _)| map)
    }

    #[test]
    fn the_replication_factor_rises_with_the_members_unless_the_owner_has_chosen_one() {
        let all = desired(&new_map(4));
        let with = |map: &Map, count: usize| apply(map, Command::Members(all[..count].to_vec())).unwrap();
        let new = |factor| Map { level: 17, ..Map::of_new_store(new_map(3).cluster, 16, factor, members(1)).unwrap() };
        let factors = |map: &Map| [2, 3, 4].map(|count| with(map, count).replication_factor);
        assert_eq!(factors(&new(None)), [2, 3, 3]);
        assert_eq!(with(&with(&new(None), 3), 1).replication_factor, 1, "the joins are cancelled");
        assert_eq!(factors(&new(Some(1))), [1; 3]);
        assert_eq!(factors(&apply(&new(None), Command::ReplicationFactor(1)).unwrap()), [1; 3]);
        let grown = Map { level: 17, wanted_factor: 3, ..new_map(3) };
        let shrunk = apply(&grown, Command::Members(all[..2].to_vec()));
        assert_eq!(shrunk, Err(Refusal::TooFewMembers { left: 2, factor: 3 }));
    }

    fn desired(map: &Map) -> Vec<Desired> {
        let members = map.members.iter().cloned();
        let desired =
            members.map(|Member { id, name, zone, weight, client_address, peer_address, admin_address, .. }| Desired {
                id,
                name,
                zone,
                weight,
                client_address,
                peer_address,
                admin_address,
            });
        desired.collect()
    }

    #[test]
    fn undrain_restores_the_map() {
        let before = new_map(5);
        for member in 1..=5 {
            let drained = apply(&before, Command::Drain(id(member))).unwrap();
            assert!(drained.targets.values().all(|target| !target.replicas.contains(&id(member))));
            assert!(!drained.map_target.contains(&id(member)));
            assert_eq!(apply(&drained, Command::Drain(id(member))).unwrap(), drained, "a drain is idempotent");
            assert_eq!(apply(&drained, Command::Undrain(id(member))).unwrap(), before);
        }
    }

    #[test]
    fn address_change_does_not_redirect_moves() {
        let mut map = apply(&new_map(5), Command::Drain(id(2))).unwrap();
        let (partition, target) = map.targets.first_key_value().map(|(at, target)| (*at, target.clone())).unwrap();
        let held = &map.assignments[partition.0 as usize].replicas;
        let add = target.replicas.iter().copied().find(|id| !held.contains(id));
        map.moves.insert(partition.group(), Move { add, remove: Some(id(2)), cancelled: false, epoch: 1 });
        let mut members = desired(&map);
        members[0].client_address.insert(0, '0');
        let after = apply(&map, Command::Members(members)).unwrap();
        assert_eq!((&after.targets, &after.moves, &after.assignments), (&map.targets, &map.moves, &map.assignments));
    }

    #[test]
    fn a_redirected_move_keeps_the_only_voter_of_a_zone() {
        // Members 1 and 4 share a zone, and so do 3 and 6. Each move removes member 3.
        let redirect = |voters: &[u64], target: &[u64], add: Option<u64>| {
            let assignment =
                |ids: &[u64]| Assignment { replicas: ids.iter().copied().map(id).collect(), leader: id(1) };
            let mut map = Map { level: RESIZE_LEVEL, replication_factor: target.len(), ..new_map(6) };
            let group = PartitionId(0).group();
            map.assignments[0] = assignment(voters);
            map.targets.insert(PartitionId(0), assignment(target));
            map.moves.insert(group, Move { add: add.map(id), remove: Some(id(3)), cancelled: false, epoch: 1 });
            redirect_moves(&mut map);
            map.wanted(group).unwrap().voters.into_iter().map(MemberId::get).collect::<Vec<_>>()
        };
        assert_eq!(redirect(&[1, 3], &[1, 4, 6], Some(4)), [1, 3, 4], "the move only adds");
        assert_eq!(redirect(&[1, 3, 4], &[1, 6], None), [1, 3], "the move removes another voter");
        assert_eq!(redirect(&[1, 3], &[1, 6], None), [1, 3], "the move is cancelled");
        assert_eq!(redirect(&[1, 3], &[1, 4], Some(4)), [1, 4], "the target has only one zone");
    }

    #[test]
    fn leaving_member_can_share_its_name_with_its_replacement() {
        let before = new_map(4);
        let mut members = desired(&before);
        members[3].id = id(9);
        let after = apply(&before, Command::Members(members.clone())).unwrap();
        after.check();
        assert_eq!(after.member(id(4)).unwrap().state, MemberState::Leaving);
        assert_eq!(after.member(id(9)).unwrap().state, MemberState::Joining);
        // The old member cannot rejoin while the new one has its name.
        members.push(desired(&before).remove(3));
        assert!(matches!(apply(&after, Command::Members(members)), Err(Refusal::Invalid(_))));
    }

    #[test]
    fn a_refusal_names_a_few_groups_and_counts_all() {
        let map = Map::bootstrap(crate::id::ClusterId([1; 16]), MAX_PARTITIONS, 3, members(3)).unwrap();
        let refused = apply(&map, Command::Remove(id(1))).unwrap_err();
        let Refusal::HoldsReplicas { groups, count, .. } = &refused else { panic!("{refused}") };
        assert_eq!((groups.len(), *count), (MAX_NAMED, MAX_PARTITIONS as usize + 1));
        assert!(refused.to_string().contains("and 4081 more"), "{refused}");
    }
}
