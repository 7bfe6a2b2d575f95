//! The input of the solver in the form that its steps use.

use std::collections::BTreeSet;

use annulus_types::id::MemberId;

use super::quota;
use crate::ring::solver::preference::Ring;

/// A member that may hold replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Determines the member's tokens on the ring.
    pub id: MemberId,
    /// The failure domain. The empty string is a zone like any other.
    pub zone: String,
    /// Its share relative to others, at least 1.
    pub weight: u32,
}

/// The solver's input, with dense indexes for members (sorted by id), zones (sorted by name) and partitions.
pub(super) struct Problem {
    pub(super) replication_factor: usize,
    pub(super) partitions: usize,
    pub(super) zones: usize,
    /// Maximum number of replicas of one partition in one zone.
    pub(super) per_zone: usize,
    pub(super) members: Vec<MemberId>,
    /// The zone of each member.
    pub(super) zone_of: Vec<usize>,
    /// Target number of replicas of each member.
    pub(super) quotas: Vec<usize>,
    /// For each partition, its previous members that are still candidates, in ring order.
    pub(super) before: Vec<Vec<usize>>,
    /// For each partition, the number of previous members that are no longer candidates.
    pub(super) gone: Vec<usize>,
    pub(super) ring: Ring,
}

impl Problem {
    pub(super) fn new(previous: &[Vec<MemberId>], candidates: &[Candidate], replication_factor: usize) -> Self {
        assert!((1..=candidates.len()).contains(&replication_factor), "1 <= RF <= candidates");
        let mut sorted: Vec<&Candidate> = candidates.iter().collect();
        sorted.sort_by_key(|candidate| candidate.id);
        assert!(sorted.is_sorted_by(|a, b| a.id < b.id), "candidates are distinct");
        let members: Vec<MemberId> = sorted.iter().map(|candidate| candidate.id).collect();
        let names: Vec<&str> =
            candidates.iter().map(|candidate| candidate.zone.as_str()).collect::<BTreeSet<_>>().into_iter().collect();
        let zone_of: Vec<usize> = sorted
            .iter()
            .map(|candidate| names.binary_search(&candidate.zone.as_str()).expect("the zone was collected above"))
            .collect();

        let ring = Ring::new(&members, previous.len());
        let mut before = Vec::with_capacity(previous.len());
        let mut gone = Vec::with_capacity(previous.len());
        for (partition, holders) in previous.iter().enumerate() {
            let mut stay: Vec<usize> = holders.iter().filter_map(|id| members.binary_search(id).ok()).collect();
            stay.sort_by_cached_key(|member| ring.rank(partition, *member));
            gone.push(holders.len() - stay.len());
            stay.dedup();
            before.push(stay);
        }

        let mut held = vec![0; members.len()];
        before.iter().flatten().for_each(|member| held[*member] += 1);
        let shares: Vec<quota::Share> = (0..members.len())
            .map(|member| quota::Share { zone: zone_of[member], weight: sorted[member].weight, held: held[member] })
            .collect();
        let (per_zone, quotas) = quota::quotas(&shares, names.len(), previous.len(), replication_factor);
        let (partitions, zones) = (previous.len(), names.len());
        Self { replication_factor, partitions, zones, per_zone, members, zone_of, quotas, before, gone, ring }
    }
}
