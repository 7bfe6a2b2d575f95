//! Checks of the ring: every applied map, every group configuration, and the final placement of replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::map::history::Event as Past;
use annulus_core::map::{Map, Reason, Reports, command, planner};
use annulus_core::replica::Replica;
use annulus_core::state::{State, TableId};
use annulus_core::time::Instant;

use crate::faults::{Counters, Fault};
use crate::names::members_index;
use crate::node::Member;

/// Number of table generations to search. No run reaches this number.
const GENERATIONS: u32 = 60;

/// A violated invariant of the ring.
#[derive(Debug, thiserror::Error)]
pub enum Violation {
    #[error("a command with fence {fence} was accepted, although fence {highest} was accepted before it was sent")]
    StaleFenceAccepted { fence: u64, highest: u64 },
    #[error("unexpected response to a command: {0}")]
    WrongAnswer(String),
    #[error("map {epoch} has format level {level}, which member {member} has never supported")]
    LevelTooEarly { member: usize, level: u16, epoch: u64 },
    #[error("two maps have epoch {0}")]
    TwoMaps(u64),
    #[error("the fence fell from {before} to {after} with map {epoch}")]
    FenceFell { epoch: u64, before: u64, after: u64 },
    #[error("members {0} and {1} have both led {2} in term {3}")]
    TwoLeaders(usize, usize, GroupId, u64),
    #[error("member {member} still has a lease of {group}, although term {term} has another leader")]
    LeaseOutlivesTerm { group: GroupId, term: u64, member: usize },
    /// A replica that lacks committed entries could be elected.
    #[error(
        "{group}: member {member} could be elected by {by:?}, with a log that ends at {last}, when {committed} is committed"
    )]
    StaleReplicaElectable { group: GroupId, member: MemberId, by: Vec<u64>, last: u64, committed: u64 },
    /// A group's voters differ from the map, although the group has no move.
    #[error("{group} has voters {voters:?} at entry {applied}, but map {epoch} has {wanted:?} and no move")]
    VotersDiffer { group: GroupId, voters: Vec<u64>, applied: u64, epoch: u64, wanted: Vec<u64> },
    /// The loss of a single voter would leave a healthy group permanently without a leader.
    #[error("{group} could not elect a leader without member {lost}: {others}")]
    NotFaultTolerant { group: GroupId, lost: u64, others: String },
    #[error("the history of the map has a gap, or gives no reason: {0}")]
    History(String),
}

/// The maps, leaders and configurations observed so far.
#[derive(Debug, Default)]
pub struct Ring {
    maps: BTreeMap<u64, Arc<Map>>,
    leaders: BTreeMap<(GroupId, u64), usize>,
    /// For each group, the highest applied index and the voters at that index.
    configurations: BTreeMap<GroupId, (u64, Vec<u64>)>,
}

impl Ring {
    /// Records and checks a map that a member has applied.
    pub fn observe(&mut self, map: &Arc<Map>, counters: &mut Counters) -> Result<(), Violation> {
        map.check();
        if let Some(known) = self.maps.get(&map.epoch) {
            return if known == map { Ok(()) } else { Err(Violation::TwoMaps(map.epoch)) };
        }
        let (before, after) = (self.maps.range(..map.epoch).next_back(), self.maps.range(map.epoch..).next());
        let (low, high) = (before.map_or(0, |(_, map)| map.fence), after.map_or(u64::MAX, |(_, map)| map.fence));
        if !(low..=high).contains(&map.fence) {
            return Err(Violation::FenceFell { epoch: map.epoch, before: low, after: map.fence });
        }
        if let Some((_, before)) = before {
            count(before, map, counters);
        }
        self.maps.insert(map.epoch, Arc::clone(map));
        Ok(())
    }

    /// Records a leader, and checks that its term has no other.
    pub fn lead(&mut self, group: GroupId, term: u64, member: usize) -> Result<(), Violation> {
        let first = *self.leaders.entry((group, term)).or_insert(member);
        if first == member { Ok(()) } else { Err(Violation::TwoLeaders(first, member, group, term)) }
    }

    /// Checks that a member can't serve reads once a later term has a leader. The histories of the clients show this
    /// fault only if a write and a read both fall into the overlap.
    pub fn check_leases(&self, member: &Member, map: &Map, now: u64) -> Result<(), Violation> {
        for replica in map.groups().filter_map(|group| member.replica(group)).filter(|replica| replica.leads()) {
            let group = replica.group();
            if let Some((&(_, term), _)) = self.leaders.range((group, replica.term() + 1)..=(group, u64::MAX)).next()
                && replica.may_read(member.clock_at(now))
            {
                return Err(Violation::LeaseOutlivesTerm { group, term, member: member.index });
            }
        }
        Ok(())
    }

    /// Forgets the voters of all groups, because a recovery has replaced them.
    pub fn forget_configurations(&mut self) {
        self.configurations.clear();
    }

    /// Checks that every group without a move has the voters of the newest map. A move may end only when no older map
    /// can change the configuration. Call this after each step of a member.
    pub fn check_configurations(&mut self, member: &Member, map: &Map) -> Result<(), Violation> {
        for group in map.groups() {
            let replica = member.replica(group).filter(|replica| !replica.is_blank());
            if let Some(replica) = replica {
                let (applied, voters) = self.configurations.entry(group).or_default();
                if *applied < replica.applied().index {
                    let state = &replica.configuration().state;
                    let all: BTreeSet<u64> = state.voters.iter().chain(&state.voters_outgoing).copied().collect();
                    (*applied, *voters) = (replica.applied().index, all.into_iter().collect());
                }
            }
            let Some((applied, voters)) = self.configurations.get(&group) else { continue };
            let mut wanted: Vec<u64> =
                map.group(group).map_or_else(Vec::new, |(voters, _)| voters.iter().map(|id| id.get()).collect());
            wanted.sort_unstable();
            if !map.moves.contains_key(&group) && wanted != *voters {
                let (voters, applied, epoch) = (voters.clone(), *applied, map.epoch);
                return Err(Violation::VotersDiffer { group, voters, applied, epoch, wanted });
            }
        }
        Ok(())
    }
}

/// Counts the changes between two maps.
fn count(before: &Map, after: &Map, counters: &mut Counters) {
    for (group, moving) in &after.moves {
        match before.moves.get(group) {
            None => counters.add(Fault::MoveStarted, 1),
            Some(known) => counters.add(Fault::MoveCancelled, u64::from(moving.cancelled && !known.cancelled)),
        }
    }
    let ended = before.moves.iter().filter(|(group, moving)| !after.moves.contains_key(group) && !moving.cancelled);
    counters.add(Fault::MoveFinished, ended.count() as u64);
    for member in after.members.iter().filter(|member| before.member(member.id).is_none()) {
        counters.add(Fault::MemberJoined, 1);
        let takes_name = before.members.iter().any(|other| other.name == member.name);
        counters.add(Fault::MemberReplaced, u64::from(takes_name));
    }
    let gone = before.members.iter().filter(|member| after.member(member.id).is_none());
    counters.add(Fault::MemberGone, gone.count() as u64);
    counters.add(Fault::ReplicasAdded, u64::from(after.replication_factor > before.replication_factor));
    counters.add(Fault::ReplicasRemoved, u64::from(after.replication_factor < before.replication_factor));
}

/// The replicas of a group that run and may vote, by member.
fn voting(members: &[Member], group: GroupId) -> BTreeMap<u64, &Replica> {
    let replicas = members.iter().filter_map(|member| Some((member.id().get(), member.replica(group)?)));
    replicas.filter(|(_, replica)| replica.has_vote()).collect()
}

/// Returns the voters whose logs allow them to vote for this replica, and whether they form a quorum.
fn votes_for(replica: &Replica, replicas: &BTreeMap<u64, &Replica>) -> (Vec<u64>, bool) {
    let last = replica.last();
    let votes = |voter: &u64| {
        replicas.get(voter).is_some_and(|other| {
            let other = other.last();
            (other.term, other.index) <= (last.term, last.index)
        })
    };
    let state = &replica.configuration().state;
    let is_quorum = |voters: &[u64]| voters.iter().filter(|voter| votes(voter)).count() > voters.len() / 2;
    let is_enough = is_quorum(&state.voters) && (state.voters_outgoing.is_empty() || is_quorum(&state.voters_outgoing));
    let voters = state.voters.iter().chain(&state.voters_outgoing).copied();
    (voters.filter(votes).collect(), is_enough)
}

fn may_campaign(id: u64, replica: &Replica) -> bool {
    let state = &replica.configuration().state;
    !replica.is_blank() && (state.voters.contains(&id) || state.voters_outgoing.contains(&id))
}

/// Checks that no replica that lacks a committed entry could win an election now, regardless of lost messages and
/// pauses. Considers only running replicas.
pub fn check_elections(members: &[Member], map: &Map) -> Result<(), Violation> {
    map.groups().try_for_each(|group| {
        let replicas = voting(members, group);
        let committed = replicas.values().map(|replica| replica.committed()).max().unwrap_or_default();
        for (id, replica) in &replicas {
            let last = replica.last().index;
            if last >= committed || replica.applied().index < replica.committed() || !may_campaign(*id, replica) {
                continue;
            }
            let (by, is_enough) = votes_for(replica, &replicas);
            if is_enough {
                let member = MemberId::new(*id).expect("ids are not 0");
                return Err(Violation::StaleReplicaElectable { group, member, by, last, committed });
            }
        }
        Ok(())
    })
}

/// Checks that each group without a move could elect a leader after permanently losing any one voter. Skips a group
/// unless all its voters are running and have applied their committed entries.
pub fn check_survival(members: &[Member], map: &Map) -> Result<(), Violation> {
    for group in map.groups().filter(|group| !map.moves.contains_key(group)) {
        let voters = map.group(group).map_or(&[][..], |(voters, _)| voters);
        let replicas = voting(members, group);
        let is_idle = |voter: &MemberId| {
            replicas.get(&voter.get()).is_some_and(|replica| replica.applied().index >= replica.committed())
        };
        if voters.len() < 3 || !voters.iter().all(is_idle) {
            continue;
        }
        for lost in voters {
            let mut left = replicas.clone();
            left.remove(&lost.get());
            if !left.iter().any(|(id, replica)| may_campaign(*id, replica) && votes_for(replica, &left).1) {
                let show = |(id, replica): (&u64, &&Replica)| {
                    format!("{id} is at {:?} with {:?}", replica.last(), replica.configuration().state)
                };
                let others: Vec<String> = left.iter().map(show).collect();
                return Err(Violation::NotFaultTolerant { group, lost: lost.get(), others: others.join("; ") });
            }
        }
    }
    Ok(())
}

/// Returns the difference if the planner would change a settled map. Slow.
pub fn planner_diff(map: &Map) -> Option<String> {
    let mut planned = map.clone();
    command::retarget(&mut planned);
    let otherwise = planned != *map || planner::next(map, &Reports::default(), Instant(0)).is_some();
    otherwise.then(|| format!("the planner would change map {} to {planned:?} from {map:?}", map.epoch))
}

/// Returns the first difference between the members and the map.
pub fn unsettled(members: &[Member], map: &Map) -> Option<String> {
    if !map.is_settled() {
        return Some(format!("map {} is not settled: {:?}, {:?}", map.epoch, map.moves, map.members));
    }
    for member in members.iter().filter(|member| member.process.is_some()) {
        let known = member.process.as_ref().and_then(|process| process.map.as_ref());
        let runs = |id: MemberId| id != member.id() && members[members_index(id)].process.is_some();
        // A member that never joined has no map. A removed member gets the new map only if it knows a remaining member.
        let gets_maps =
            |known: &Map| known.members.iter().any(|other| map.member(other.id).is_some() && runs(other.id));
        let gets_maps = map.member(member.id()).is_some() || known.is_some_and(|known| gets_maps(known));
        if gets_maps && known.is_none_or(|known| known.epoch != map.epoch) {
            return Some(format!("member {} has not received map {}", member.index, map.epoch));
        }
        let stray = map
            .groups()
            .filter(|_| gets_maps)
            .find(|group| !map.holds(member.id(), *group) && holds_something(member, *group));
        if let Some(group) = stray {
            return Some(format!("member {} still has data of {group}", member.index));
        }
    }
    map.groups().find_map(|group| configuration_mismatch(members, map, group))
}

/// Describes how a group's replicas differ from the map, if they do.
fn configuration_mismatch(members: &[Member], map: &Map, group: GroupId) -> Option<String> {
    let (voters, _) = map.group(group)?;
    let mut wanted: Vec<u64> = voters.iter().map(|id| id.get()).collect();
    wanted.sort_unstable();
    for voter in voters {
        let Some(replica) = members[members_index(*voter)].replica(group) else {
            return Some(format!("member {voter} has no replica of {group}"));
        };
        let state = &replica.configuration().state;
        let mut found = state.voters.clone();
        found.sort_unstable();
        let others = [&state.learners, &state.voters_outgoing, &state.learners_next];
        if found != wanted || others.iter().any(|ids| !ids.is_empty()) {
            return Some(format!("{group} on member {voter} has {state:?}, but the map has {wanted:?}"));
        }
    }
    None
}

fn holds_something(member: &Member, group: GroupId) -> bool {
    let Some(lane) = member.lane(group) else { return false };
    let has_records = |generation: u32| {
        let mut found = false;
        let read = lane.state().range(TableId { group, generation }, &[], None, &mut |_, _| {
            found = true;
            std::ops::ControlFlow::Break(())
        });
        read.expect("the state is readable");
        found
    };
    lane.replica(group).is_some() || (0..GENERATIONS).any(has_records)
}

/// Checks that the history (newest first) covers every epoch up to the map's, each with a reason.
pub fn check_history(events: &[Past], map: &Map) -> Result<(), Violation> {
    let failure = |what: String| Err(Violation::History(what));
    let Some(newest) = events.first() else { return failure("it is empty".to_owned()) };
    if newest.epoch != map.epoch {
        return failure(format!("it ends at {}, and the map is {}", newest.epoch, map.epoch));
    }
    for pair in events.windows(2) {
        if pair[1].epoch + 1 != pair[0].first_epoch || pair[0].first_epoch > pair[0].epoch {
            return failure(format!("{:?} after {:?}", pair[0], pair[1]));
        }
    }
    let lacks_reason = |event: &&Past| match &event.reason {
        Reason::Bootstrap => event.epoch != 1,
        Reason::Level(level) => *level == 0,
        Reason::Members(message) => message.is_empty() && event.fence == 0,
        Reason::Drain(message) | Reason::Undrain(message) | Reason::Remove(message) | Reason::Balance(message) => {
            message.is_empty()
        }
        Reason::Moves { started, finished, cancelled, message } => {
            started + finished + cancelled == 0 && message.is_empty()
        }
    };
    events.iter().find(lacks_reason).map_or(Ok(()), |event| failure(format!("{event:?}")))
}
