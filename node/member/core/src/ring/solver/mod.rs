//! Assigns partitions to members. The result depends only on the previous assignments and the set of members,
//! regardless of their order.
//!
//! The solver never reads the map, the network or a clock. It has four steps, each in its own module:
//!
//! ```text
//! members, zones, weights ──▶ quota    computes the exact number of replicas per member
//! previous assignments ─────▶ keep     keeps every replica that fits its quota and its zone
//!                             fill     places the missing replicas with as few moves as possible
//!                             leaders  balances the preferred leaders
//! ```
//!
//! # Zones
//!
//! `per_zone` limits the replicas of one partition in one zone. It is the smallest value that leaves room for all
//! replicas. With at least as many zones as replicas it is 1. Otherwise the spread is as even as the members allow, for
//! example 2 for three replicas in two zones.
//!
//! # Why quotas can always be met
//!
//! A member's quota is at most P, a zone's is at most P × `per_zone`, and all quotas add up to P × RF. Giving each
//! partition `quota / P` of every member is a fractional solution. The limits are nested (member in zone in partition),
//! so an integer solution exists too.
//!
//! # Why moves count before displacements
//!
//! The path with the fewest displacements does not always move the fewest replicas. A short path can displace a kept
//! replica that a longer path would leave in place (13 moves instead of 12, when one member of a small ring changes its
//! zone). So `fill` minimizes moves first, as a min-cost flow. For the given quotas, no assignment moves less.
//! `tests/integration/ring_solver.rs` checks this against an independent solver. It also limits the time to place
//! 4,096 partitions on 1,000 members.

mod fill;
mod keep;
mod leaders;
mod preference;
mod problem;
mod quota;

use annulus_types::id::MemberId;

use crate::ring::solver::keep::Holdings;
use crate::ring::solver::problem::Problem;

pub use problem::Candidate;

/// The replicas and the preferred leader of each partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// For each partition its members, in the ring's order of preference.
    pub replicas: Vec<Vec<MemberId>>,
    /// For each partition the member that should lead it.
    pub leaders: Vec<MemberId>,
}

/// Places every partition on `replication_factor` members, moving as few replicas as possible. In `previous`, a new
/// partition has an empty list. Members that are not candidates lose their replicas.
///
/// # Panics
///
/// Panics if `replication_factor` is 0 or exceeds the number of candidates, if an id is duplicated, if a weight is 0,
/// or if the number of partitions is not a power of two.
pub fn place(previous: &[Vec<MemberId>], candidates: &[Candidate], replication_factor: usize) -> Placement {
    let problem = Problem::new(previous, candidates, replication_factor);
    let mut holdings = Holdings::keep(&problem);
    fill::fill(&problem, &mut holdings);
    holdings.check(&problem);
    let replicas = holdings.into_replicas(&problem);
    let leaders = leaders::choose(&replicas, problem.members.len(), replication_factor);
    let id = |member: usize| problem.members[member];
    Placement {
        replicas: replicas.iter().map(|members| members.iter().map(|member| id(*member)).collect()).collect(),
        leaders: leaders.into_iter().map(id).collect(),
    }
}

/// Chooses the voters of the map group, most preferred first. Takes the largest possible odd number of candidates up to
/// `most`, spread over as many zones as possible.
///
/// An even number would need a larger quorum without tolerating more failures. Voters are chosen by a hash of their
/// ids, so a member that joins or leaves rarely changes more than one voter.
pub fn spread(candidates: &[Candidate], most: usize) -> Vec<MemberId> {
    let fits = candidates.len().min(most);
    let voters = if fits.is_multiple_of(2) { fits.saturating_sub(1) } else { fits };
    let mut by_token: Vec<(u64, &Candidate)> =
        candidates.iter().map(|candidate| (preference::token(candidate.id, 0), candidate)).collect();
    by_token.sort_by_key(|(token, candidate)| (*token, candidate.id));
    // Round-robin over the zones: each zone gets one voter before any gets a second.
    let turn = |at: usize| by_token[..at].iter().filter(|(_, other)| other.zone == by_token[at].1.zone).count();
    let mut order: Vec<usize> = (0..by_token.len()).collect();
    order.sort_by_cached_key(|at| (turn(*at), *at));
    order.into_iter().take(voters).map(|at| by_token[at].1.id).collect()
}

impl Placement {
    /// Panics unless each partition has RF distinct members, no zone exceeds its limit, every member holds exactly its
    /// quota, and each leader has a replica.
    pub fn check(&self, candidates: &[Candidate], replication_factor: usize) {
        // Quotas round up for the members that hold the most, so a settled placement matches its own quotas.
        let problem = Problem::new(&self.replicas, candidates, replication_factor);
        Holdings::keep(&problem).check(&problem);
        assert_eq!(self.leaders.len(), self.replicas.len(), "each partition has a leader");
        for (replicas, leader) in self.replicas.iter().zip(&self.leaders) {
            assert_eq!(replicas.len(), replication_factor, "each partition has RF replicas");
            assert!(replicas.contains(leader), "the leader holds a replica");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn candidate(id: u64, zone: &str) -> Candidate {
        Candidate { id: MemberId::new(id).unwrap(), zone: zone.to_owned(), weight: 100 }
    }

    #[test]
    fn map_voters_are_an_odd_number_in_as_many_zones_as_possible() {
        for (members, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (100, 5)] {
            let candidates: Vec<_> = (1..=members).map(|id| candidate(id, "")).collect();
            assert_eq!(spread(&candidates, 5).len(), voters, "{members} members");
        }
        let mut candidates: Vec<_> = (1..=20).map(|id| candidate(id, "a")).collect();
        candidates.extend([candidate(21, "b"), candidate(22, "c"), candidate(23, "c")]);
        let zone = |id: &MemberId| candidates.iter().find(|candidate| candidate.id == *id).unwrap().zone.clone();
        let mut zones: Vec<String> = spread(&candidates, 5).iter().map(zone).collect();
        assert_eq!(
            zones[..3].iter().collect::<BTreeSet<_>>().len(),
            3,
            "the first three voters are in different zones"
        );
        zones.sort();
        assert_eq!(zones, ["a", "a", "b", "c", "c"]);
    }

    #[test]
    fn map_voters_are_stable_under_reordering_and_removal() {
        let candidates: Vec<_> = (1..=50).map(|id| candidate(id, ["a", "b", "c"][id as usize % 3])).collect();
        let voters = spread(&candidates, 5);
        assert_eq!(spread(&candidates.iter().rev().cloned().collect::<Vec<_>>(), 5), voters);
        for leaving in &candidates {
            let rest: Vec<_> = candidates.iter().filter(|other| *other != leaving).cloned().collect();
            let stayed = spread(&rest, 5).iter().filter(|id| voters.contains(id)).count();
            assert_eq!(stayed, if voters.contains(&leaving.id) { 4 } else { 5 });
        }
    }
}
