//! The decisions of a member about its place in a store: which maps it accepts and passes on, and whether it is ready.
//!
//! ```text
//!  no map ── a first map that names this member ──▶ starting ── all replicas have caught up ──▶ serving
//!                                                      ▲─── most replicas have had no leader for seconds ───┘
//! ```
//!
//! A member forwards the requests for other leaders. So it can serve while some of its replicas elect a leader or move.
//!
//! # Invariants
//!
//! - A member never follows a map of another cluster, or one that is older than its own.
//! - After an interrupted join, it accepts no other map of epoch 1, because its replicas may have been created from the stored one.

use std::time::Duration;

use annulus_types::id::{ClusterId, MemberId};

use crate::map::{Map, MemberState};
use crate::recovery::Phase;

/// Maximum time that an eviction waits in total, and without progress.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(5);
const EVICTION_STALLS_AFTER: Duration = Duration::from_millis(600);

/// The relation of a received map to the member's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// The member has no map. It joins if [`check_first`] succeeds.
    First,
    /// The member follows it.
    Newer,
    NotNewer,
    OtherCluster {
        ours: ClusterId,
    },
}

impl Received {
    /// Compares a map with the member's own.
    pub fn of(map: &Map, own: Option<&Map>) -> Self {
        match own {
            None => Self::First,
            Some(own) if own.cluster != map.cluster => Self::OtherCluster { ours: own.cluster },
            Some(own) if own.epoch < map.epoch => Self::Newer,
            Some(_) => Self::NotNewer,
        }
    }
}

/// Whether the member skips a queued map for the next one. A map of another cluster never replaces one of ours, whatever its epoch.
pub fn replaces(next: &Map, queued: &Map, own: Option<&Map>) -> bool {
    let is_ours = |map: &Map| own.is_none_or(|own| own.cluster == map.cluster);
    !is_ours(queued) || is_ours(next) && next.epoch > queued.epoch
}

/// Returns the members to which `member` sends a newer map. The leader of the map group sends it to all others, including those that it
/// removes.
pub fn recipients(member: MemberId, map_leader: Option<MemberId>, own: &Map, newer: &Map) -> Vec<MemberId> {
    if map_leader != Some(member) {
        return Vec::new();
    }
    let removed = own.members.iter().filter(|known| newer.member(known.id).is_none());
    newer.members.iter().chain(removed).map(|other| other.id).filter(|other| *other != member).collect()
}

/// The reason why a member rejects a first map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinRejection {
    /// The map does not name this member.
    NotAMember(MemberId),
    /// The member has a different map. The two ids are equal if only the content differs.
    Conflict { ours: ClusterId, theirs: ClusterId },
}

/// Checks that a first map contains this member, and does not conflict with the map that an interrupted join has stored.
pub fn check_first(member: MemberId, map: &Map, stored: Option<&Map>) -> Result<(), JoinRejection> {
    if map.member(member).is_none() {
        return Err(JoinRejection::NotAMember(member));
    }
    match stored.filter(|stored| stored.cluster != map.cluster || map.epoch == 1 && *stored != map) {
        Some(stored) => Err(JoinRejection::Conflict { ours: stored.cluster, theirs: map.cluster }),
        None => Ok(()),
    }
}

/// Checks that a bootstrap repeats the one that has created the member's store.
pub fn check_repeated_bootstrap(map: &Map, own: &Map) -> Result<(), JoinRejection> {
    // After the first change, the first map is gone. Only the cluster id can be compared.
    let is_the_same = if own.epoch == 1 { own == map } else { own.cluster == map.cluster };
    if is_the_same { Ok(()) } else { Err(JoinRejection::Conflict { ours: own.cluster, theirs: map.cluster }) }
}

/// The numbers of a member's voting replicas.
#[derive(Debug, Clone, Copy, Default)]
pub struct Voters {
    pub all: usize,
    /// Those that have a leader and have caught up with it.
    pub settled: usize,
    /// Those that have had a leader recently.
    pub in_contact: usize,
}

/// The reason why a member is not settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unsettled {
    NoMap,
    Removed,
    /// Replicas have no leader or are behind it.
    Behind {
        replicas: usize,
        of: usize,
    },
    /// Replicas that vote according to the map are still being created.
    Creating {
        replicas: usize,
        of: usize,
    },
    Joining,
}

impl Unsettled {
    /// Returns `None` if the member is settled.
    pub fn of(member: MemberId, map: Option<&Map>, voters: Voters) -> Option<Self> {
        let Some(map) = map else { return Some(Self::NoMap) };
        let Some(listed) = map.member(member) else { return Some(Self::Removed) };
        if voters.settled < voters.all {
            return Some(Self::Behind { replicas: voters.all - voters.settled, of: voters.all });
        }
        let assigned =
            map.groups().filter_map(|group| map.group(group)).filter(|(ids, _)| ids.contains(&member)).count();
        if voters.all < assigned {
            return Some(Self::Creating { replicas: assigned - voters.all, of: assigned });
        }
        (listed.state == MemberState::Joining).then_some(Self::Joining)
    }
}

/// Remembers that a member has caught up. A timer updates it, so that no probe affects a later one.
#[derive(Debug, Clone, Copy, Default)]
pub struct Serving(bool);

impl Serving {
    /// Records the current state of the replicas.
    pub fn tick(&mut self, member: MemberId, map: Option<&Map>, voters: Voters) {
        self.0 = self.0 && voters.in_contact * 2 > voters.all || Unsettled::of(member, map, voters).is_none();
    }

    /// Returns whether the member can serve.
    pub fn can_serve(mut self, member: MemberId, map: Option<&Map>, voters: Voters, phase: Phase) -> bool {
        self.tick(member, map, voters);
        self.0 && phase == Phase::Normal && map.is_some_and(|map| map.member(member).is_some())
    }
}

/// The progress of a member that transfers all its leaderships.
#[derive(Debug, Default)]
pub struct EvictionProgress {
    leaderships: usize,
    /// Time from the start to the last transfer.
    moved_after: Duration,
}

impl EvictionProgress {
    /// Records the remaining leaderships, `elapsed` after the start. Returns whether the wait for their transfer ends.
    pub fn update(&mut self, elapsed: Duration, leaderships: usize) -> bool {
        if leaderships < std::mem::replace(&mut self.leaderships, leaderships) {
            self.moved_after = elapsed;
        }
        leaderships == 0 || elapsed >= EVICTION_TIMEOUT.min(self.moved_after + EVICTION_STALLS_AFTER)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::map::Member;

    pub(crate) fn id(number: u64) -> MemberId {
        MemberId::new(number).unwrap()
    }

    /// Returns a map with two partitions, which are on all members.
    pub(crate) fn map(cluster: u8, epoch: u64, members: &[u64]) -> Map {
        let member = |number: &u64| Member {
            id: id(*number),
            name: format!("member-{number}"),
            zone: String::new(),
            weight: 100,
            state: MemberState::Active,
            client_address: format!("client-{number}:1"),
            peer_address: format!("peer-{number}:1"),
            admin_address: format!("admin-{number}:1"),
        };
        let mut map =
            Map::bootstrap(ClusterId([cluster; 16]), 2, members.len(), members.iter().map(member).collect()).unwrap();
        map.epoch = epoch;
        map
    }

    #[test]
    fn only_a_newer_map_of_the_same_cluster_is_followed() {
        let (own, newer, foreign) = (map(1, 2, &[1]), map(1, 3, &[1]), map(2, 9, &[1]));
        let received = [&own, &newer, &foreign].map(|map| Received::of(map, Some(&own)));
        assert_eq!(received, [Received::NotNewer, Received::Newer, Received::OtherCluster { ours: own.cluster }]);
        assert!(replaces(&newer, &foreign, Some(&own)) && !replaces(&foreign, &newer, Some(&own)));
        assert!(replaces(&newer, &own, None) && !replaces(&own, &newer, None));
    }

    #[test]
    fn only_the_leader_sends_a_map_and_includes_removed_members() {
        let (own, newer) = (map(1, 1, &[1, 2, 3]), map(1, 2, &[1, 2, 4]));
        assert_eq!(recipients(id(1), Some(id(1)), &own, &newer), [2, 4, 3].map(id));
        assert!(recipients(id(2), Some(id(1)), &own, &newer).is_empty());
    }

    #[test]
    fn a_member_accepts_only_one_map_of_the_first_epoch() {
        let (first, other, later) = (map(1, 1, &[1]), map(1, 1, &[1, 2, 3]), map(1, 2, &[1, 2, 3]));
        let conflict = Err(JoinRejection::Conflict { ours: first.cluster, theirs: first.cluster });
        let maps = [&first, &other, &later];
        assert_eq!(maps.map(|map| check_first(id(1), map, Some(&first))), [Ok(()), conflict, Ok(())]);
        assert_eq!(maps.map(|own| check_repeated_bootstrap(&first, own)), [Ok(()), conflict, Ok(())]);
        assert_eq!(check_first(id(2), &first, None), Err(JoinRejection::NotAMember(id(2))));
    }

    #[test]
    fn a_member_is_settled_when_all_its_replicas_have_caught_up() {
        let of = |member, all, settled| {
            Unsettled::of(id(member), Some(&map(1, 1, &[1])), Voters { all, settled, in_contact: all })
        };
        assert_eq!(of(1, 2, 2), Some(Unsettled::Creating { replicas: 1, of: 3 }));
        assert_eq!(of(1, 3, 1), Some(Unsettled::Behind { replicas: 2, of: 3 }));
        assert_eq!((of(1, 3, 3), of(2, 0, 0)), (None, Some(Unsettled::Removed)));
    }

    #[test]
    fn a_member_serves_from_its_first_settled_state_until_it_loses_most_leaders() {
        let (mut serving, map) = (Serving::default(), map(1, 1, &[1]));
        let steps = [(128, 129), (129, 129), (128, 128), (65, 65), (64, 64), (128, 129), (129, 129)];
        let results = steps.map(|(settled, in_contact)| {
            let voters = Voters { all: 129, settled, in_contact };
            serving.tick(id(1), Some(&map), voters);
            serving.can_serve(id(1), Some(&map), voters, Phase::Normal)
        });
        assert_eq!(results, [false, true, true, true, false, false, true]);
    }

    #[test]
    fn a_member_does_not_serve_during_a_recovery_or_after_its_removal() {
        let (serving, voters) = (Serving(true), Voters { all: 3, settled: 3, in_contact: 3 });
        let phases = [Phase::Normal, Phase::Paused(1), Phase::GivenUp, Phase::Normal];
        let results = phases.map(|phase| serving.can_serve(id(1), Some(&map(1, 1, &[1])), voters, phase));
        assert_eq!(results, [true, false, false, true]);
        assert!(!serving.can_serve(id(1), Some(&map(1, 2, &[2])), voters, Phase::Normal));
    }

    #[test]
    fn an_eviction_waits_while_it_makes_progress() {
        let ends_after_ms = |leaderships: fn(usize) -> usize| {
            let mut progress = EvictionProgress::default();
            (0..10_000).find(|ms| progress.update(Duration::from_millis(*ms as u64), leaderships(*ms)))
        };
        assert_eq!(ends_after_ms(|ms| 3 - ms / 500), Some(1500));
        assert_eq!(ends_after_ms(|ms| if ms < 100 { 3 } else { 2 }), Some(700));
        assert_eq!(ends_after_ms(|ms| 100 - ms / 500), Some(5000));
    }
}
