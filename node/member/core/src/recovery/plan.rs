//! Chooses the copies that a store continues with. Every function here needs at least one survey.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_types::id::{GroupId, MemberId};

use crate::codec::encodings;
use crate::group::LogPosition;
use crate::map::command::retarget;
use crate::map::level::UPDATED_LEVEL;
use crate::map::{Assignment, MAX_MAP_VOTERS, Map, Member, MemberState};
use crate::recovery::survey::{GroupCopy, Surveys};

/// Increase of log indexes and terms. No lost copy is this far ahead of all copies that are left.
pub const JUMP: u64 = 1 << 32;
/// Format level of a WAL with rebased groups. Every member that responds to a survey supports it.
const LEVEL: u16 = 4;

/// Acknowledged writes that a group loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// None: every majority included a copy that is left.
    Nothing,
    /// Those that only lost members had, if there are any.
    LatestWrites,
    /// All: no copy is left.
    Everything,
}

/// The surviving copies of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remains<'a> {
    /// The newest first.
    pub copies: Vec<(MemberId, &'a GroupCopy)>,
    /// Whether the group can continue without a recovery.
    pub has_quorum: bool,
    /// Result of continuing from the newest copy.
    pub loss: Loss,
}

/// Examines the copies of a group.
pub fn remains(surveys: &Surveys, group: GroupId) -> Remains<'_> {
    let mut copies: Vec<_> =
        surveys.iter().filter_map(|(id, survey)| Some((*id, survey.copies.get(&group)?))).collect();
    copies.sort_by_key(|(_, copy)| Reverse((copy.last.term, copy.last.index)));
    let Some((_, newest)) = copies.first() else {
        return Remains { copies, has_quorum: false, loss: Loss::Everything };
    };
    let left = |voters: &[MemberId]| copies.iter().filter(|(id, _)| voters.contains(id)).count();
    let has_quorum = newest.voter_sets.iter().all(|voters| 2 * left(voters) > voters.len());
    let is_complete = newest.voter_sets.iter().all(|voters| 2 * left(voters) >= voters.len());
    Remains { copies, has_quorum, loss: if is_complete { Loss::Nothing } else { Loss::LatestWrites } }
}

/// The map with the highest epoch.
pub fn newest_map(surveys: &Surveys) -> &Map {
    surveys.values().map(|survey| &survey.map).max_by_key(|map| map.epoch).expect("the coordinator has a survey")
}

/// A number that none of the members has seen.
pub fn next_number(surveys: &Surveys) -> u32 {
    surveys.values().map(|survey| survey.phase.number(&survey.map)).max().unwrap_or_default().saturating_add(1)
}

/// The state that a store continues from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Its voters are the members with the newest copies.
    pub map: Arc<Map>,
    /// New start of all logs.
    pub position: LogPosition,
    /// Time for the history of the map, in milliseconds since 1970.
    pub at_ms: u64,
    /// Text for the history of the map.
    pub message: String,
}

impl Plan {
    /// Plans with the surveys of members that have paused for this number. All of them must be in the newest map.
    pub fn new(surveys: &Surveys, number: u32, at_ms: u64) -> Self {
        let before = newest_map(surveys);
        let (members, lost): (Vec<_>, Vec<_>) =
            before.members.iter().cloned().partition(|member| surveys.contains_key(&member.id));
        assert_eq!(members.len(), surveys.len(), "only members of the newest map take part");
        let epoch = u64::from(number) * JUMP;
        let mut map = Map { epoch, level: before.level.max(LEVEL), members, moves: BTreeMap::new(), ..before.clone() };
        keep_enough_members(&mut map);
        let staying: Vec<MemberId> = map.candidates().iter().map(|candidate| candidate.id).collect();
        if staying.len() < map.replication_factor && map.level >= UPDATED_LEVEL {
            map.wanted_factor = map.wanted_factor.max(map.replication_factor);
        }
        map.replication_factor = map.replication_factor.min(staying.len());
        let voters = |group: GroupId, most: usize| {
            let copies = remains(surveys, group).copies;
            let Some((_, newest)) = copies.first() else { return vec![staying[group.0 as usize % staying.len()]] };
            copies.iter().filter(|(_, copy)| copy.last == newest.last).map(|(id, _)| *id).take(most).collect()
        };
        map.map_voters = voters(GroupId::MAP, MAX_MAP_VOTERS);
        for (group, assignment) in before.groups().skip(1).zip(&mut map.assignments) {
            let replicas = voters(group, map.replication_factor);
            *assignment = Assignment { leader: replicas[0], replicas };
        }
        retarget(&mut map);
        map.check();

        // The epoch is a lower limit, because lost members may have finished a recovery that the others did not finish.
        let above = |part: fn(&GroupCopy) -> u64| {
            let ends = surveys.values().flat_map(|survey| survey.copies.values()).map(part);
            ends.max().unwrap_or_default().saturating_add(JUMP).max(epoch)
        };
        // A partition that has lost all copies has no version base, so its index must exceed the earlier versions.
        let index = above(|copy| copy.last.index.saturating_add(copy.version_base));
        let position = LogPosition { index, term: above(|copy| copy.last.term) };
        let lost: Vec<&str> = lost.iter().map(|member| member.name.as_str()).collect();
        let without = if lost.is_empty() { String::new() } else { format!(" without {}", lost.join(", ")) };
        Self { map: Arc::new(map), position, at_ms, message: format!("the store was recovered{without}") }
    }
}

// For the WAL and for other members.
encodings! {
    struct Plan { map: Arc<Map>, position: LogPosition, at_ms: u64, message: String }
}

/// Makes members that drain or leave active again while too few others can hold replicas.
fn keep_enough_members(map: &mut Map) {
    for at in 0..map.members.len() {
        let member = &map.members[at];
        let replaces_it = |other: &Member| {
            let shares = other.name == member.name
                || other.client_address == member.client_address
                || other.peer_address == member.peer_address
                || other.admin_address == member.admin_address;
            shares && other.id != member.id && other.state != MemberState::Leaving
        };
        if !member.stays() && map.candidates().len() < map.replication_factor && !map.members.iter().any(replaces_it) {
            map.members[at].state = MemberState::Active;
        }
    }
}
