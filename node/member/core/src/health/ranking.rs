//! The health of all members, as far as lanes need it to choose leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};

use crate::health::vitals::{Cause, Fault};

/// Longest time for which a candidate waits for a vote.
pub(super) const MAX_VOTE_TIME: Duration = Duration::from_secs(10);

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
}

impl Ranking {
    /// Returns the rank of a member.
    pub fn of(&self, member: MemberId) -> Rank {
        self.ranks.get(&member).copied().unwrap_or_default()
    }

    /// Returns the time that the slowest of these voters of a group may need.
    pub fn vote_time(&self, group: GroupId, voters: impl Iterator<Item = MemberId>) -> Duration {
        if self.stalled.contains(&group) {
            return MAX_VOTE_TIME;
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
