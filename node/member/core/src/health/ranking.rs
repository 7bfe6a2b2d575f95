//! The health of all members, as far as lanes need it to choose leaders and timeouts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};

use crate::bugs::{Bug, planted};
use crate::health::vitals::{Cause, Fault, Vitals};
use crate::map::Map;

/// Longest expected time to store a vote or an entry, or to send a message.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// That time is rounded down to a multiple of this, so that the ranking rarely changes.
const WAIT_STEP: Duration = Duration::from_millis(250);

/// The fitness of a member to lead, from the best to the worst. A leader hands over to a follower with a better rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Rank {
    #[default]
    Healthy,
    Probation,
    Slow,
    /// Its replicas take no requests and no messages, unless their groups need them.
    Hung,
}

impl Rank {
    pub(super) fn of(fault: Option<Fault>) -> Self {
        match fault.map(Fault::current_cause) {
            None => Self::Healthy,
            Some(None) => Self::Probation,
            Some(Some(Cause::HungDisk)) => Self::Hung,
            Some(Some(_)) => Self::Slow,
        }
    }
}

/// The ranks of all members.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ranking {
    /// The members that are not healthy.
    pub ranks: BTreeMap<MemberId, Rank>,
    /// The groups that have no majority without a hung disk. They keep their leaders, which can still serve reads.
    pub stalled: BTreeSet<GroupId>,
    /// The time that a member may need to store a vote, if its syncs are slow.
    pub vote_times: BTreeMap<MemberId, Duration>,
    /// The time that a write may take in the slowest group. It is zero while each group has a majority with fast disks.
    pub write_time: Duration,
    /// The time by which the messages of a healthy member may be late, if it has long rounds.
    pub delays: BTreeMap<MemberId, Duration>,
}

impl Ranking {
    /// Ranks the members by their `last` vitals. `recent` has those that still count, and `running` those of the members with a path.
    pub(super) fn new<'a>(
        map: &Map,
        last: impl Iterator<Item = (MemberId, &'a Vitals)>,
        recent: impl Iterator<Item = (MemberId, &'a Vitals)>,
        running: impl Iterator<Item = (MemberId, &'a Vitals)>,
    ) -> Self {
        let ranks = last.map(|(id, vitals)| (id, Rank::of(vitals.fault))).filter(|(_, rank)| *rank != Rank::Healthy);
        let vote_times = recent.map(|(id, vitals)| (id, vote_time(vitals))).filter(|(_, time)| !time.is_zero());
        let running = BTreeMap::from_iter(running);
        let delays =
            running.iter().map(|(id, vitals)| (*id, delay(vitals))).filter(|(_, time)| !time.is_zero()).collect();
        let mut ranking = Self { ranks: ranks.collect(), vote_times: vote_times.collect(), delays, ..Self::default() };
        if ranking == Self::default() {
            return ranking;
        }
        for (group, voters) in voters_by_group(map) {
            let mut vitals = Vec::from_iter(voters.iter().filter_map(|id| running.get(id).copied()));
            ranking.stalled.extend(is_stalled(&vitals, voters.len()).then_some(group));
            vitals.sort_by_key(|it| it.measurements.disk_time());
            if let Some(slowest_of_majority) = vitals.get(voters.len() / 2) {
                ranking.write_time = ranking.write_time.max(longest_wait(slowest_of_majority.measurements.disk_time()));
            }
        }
        ranking
    }

    /// Returns the members that have stopped serving a group because their disks hang.
    pub(super) fn stopped_since(&self, before: &Self, map: &Map) -> Vec<MemberId> {
        let has_stopped =
            |id, group| self.of_replica(id, group) == Rank::Hung && before.of_replica(id, group) != Rank::Hung;
        let has_stopped_any =
            |id: &MemberId| voters_by_group(map).any(|(group, voters)| voters.contains(id) && has_stopped(*id, group));
        self.ranks.keys().copied().filter(has_stopped_any).collect()
    }

    /// Returns the rank of a member.
    pub fn of(&self, member: MemberId) -> Rank {
        self.ranks.get(&member).copied().unwrap_or_default()
    }

    /// Returns the time by which the messages of a member may be late.
    pub fn delay(&self, member: MemberId) -> Duration {
        self.delays.get(&member).copied().unwrap_or_default()
    }

    /// Returns the time that the slowest of these voters of a group may need.
    pub fn vote_time(&self, group: GroupId, voters: impl Iterator<Item = MemberId>) -> Duration {
        if self.stalled.contains(&group) {
            return MAX_WAIT;
        }
        voters.filter_map(|id| self.vote_times.get(&id).copied()).max().unwrap_or_default()
    }

    /// Returns the rank of a member's replica. A sync that seems to hang may still end, so a stalled group waits for it.
    pub fn of_replica(&self, member: MemberId, group: GroupId) -> Rank {
        match self.of(member) {
            Rank::Hung if self.stalled.contains(&group) => Rank::Slow,
            rank => rank,
        }
    }
}

/// Whether no majority of a group is much faster than a hung disk. Ranks are not enough: of disks that hang together, one is found first.
fn is_stalled(running: &[&Vitals], voters: usize) -> bool {
    let age = running.iter().filter(|it| it.is_hung()).map(|it| it.measurements.unfinished).max();
    let faster = |age| running.iter().filter(|it| !it.is_hung() && it.measurements.is_much_faster_than(age)).count();
    age.is_some_and(|age| faster(age) <= voters / 2) && !planted(Bug::NeededMemberLeaves)
}

fn vote_time(vitals: &Vitals) -> Duration {
    // Only a stalled group waits for a sync that hangs.
    longest_wait(if vitals.is_hung() {
        vitals.measurements.sync.unwrap_or_default()
    } else {
        vitals.measurements.disk_time()
    })
}

/// Another leader would have the same work, so an election would gain nothing.
fn delay(vitals: &Vitals) -> Duration {
    let is_healthy = Rank::of(vitals.fault) < Rank::Slow && !planted(Bug::BusyMemberSeemsLost);
    if is_healthy { longest_wait(vitals.measurements.busy_round) } else { Duration::ZERO }
}

/// Work waits for the running sync or round, and for its own. A third one is the margin.
fn longest_wait(each: Duration) -> Duration {
    let steps = u32::try_from(3 * each.as_millis() / WAIT_STEP.as_millis()).unwrap_or(u32::MAX);
    (WAIT_STEP * steps).min(MAX_WAIT)
}

fn voters_by_group(map: &Map) -> impl Iterator<Item = (GroupId, &[MemberId])> {
    map.groups().filter_map(|group| Some((group, map.group(group)?.0)))
}
