//! Computes quotas: the number of replicas of each member, in proportion to its weight.
//!
//! Replicas are divided among the zones first, and then among the members of each zone. A zone's share is capped by the
//! zone rule, and the excess goes to the other zones. Fractions round up for those that currently hold the most, so a
//! settled placement matches its quotas exactly.

/// A member's input to the quota computation.
#[derive(Clone, Copy)]
pub(super) struct Share {
    pub(super) zone: usize,
    pub(super) weight: u32,
    /// Replicas that it holds now.
    pub(super) held: usize,
}

/// Returns `per_zone` and the quota of each member. The quotas add up to `partitions × replication_factor`. No member
/// exceeds `partitions`, and no zone exceeds `partitions × per_zone`.
pub(super) fn quotas(
    members: &[Share],
    zones: usize,
    partitions: usize,
    replication_factor: usize,
) -> (usize, Vec<usize>) {
    let mut in_zone: Vec<Vec<usize>> = vec![Vec::new(); zones];
    for (member, share) in members.iter().enumerate() {
        assert!(share.weight > 0, "a weight is at least 1");
        in_zone[share.zone].push(member);
    }
    let per_zone = least_per_zone(&in_zone, replication_factor);
    let claims: Vec<Claim> = in_zone
        .iter()
        .map(|inside| Claim {
            weight: inside.iter().map(|member| u64::from(members[*member].weight)).sum(),
            most: partitions * per_zone.min(inside.len()),
            held: inside.iter().map(|member| members[*member].held).sum(),
        })
        .collect();
    let mut quotas = vec![0; members.len()];
    for (inside, total) in in_zone.iter().zip(apportion(partitions * replication_factor, &claims)) {
        let claims: Vec<Claim> = inside
            .iter()
            .map(|member| members[*member])
            .map(|share| Claim { weight: u64::from(share.weight), most: partitions, held: share.held })
            .collect();
        for (member, quota) in inside.iter().zip(apportion(total, &claims)) {
            quotas[*member] = quota;
        }
    }
    (per_zone, quotas)
}

/// Returns the smallest zone limit that leaves room for all replicas of a partition.
fn least_per_zone(in_zone: &[Vec<usize>], replication_factor: usize) -> usize {
    let room = |per_zone: usize| in_zone.iter().map(|inside| inside.len().min(per_zone)).sum::<usize>();
    (1..=replication_factor).find(|per_zone| room(*per_zone) >= replication_factor).expect("RF <= candidates")
}

/// The weight, cap and current replica count of a zone or a member.
struct Claim {
    weight: u64,
    most: usize,
    held: usize,
}

/// Divides `total` into whole shares by weight, each capped at its `most`. The caps must add up to at least `total`.
fn apportion(total: usize, claims: &[Claim]) -> Vec<usize> {
    let mut shares = vec![0; claims.len()];
    let mut left = total as u64;
    let mut sharing: Vec<usize> = (0..claims.len()).collect();
    loop {
        let weight: u64 = sharing.iter().map(|at| claims[*at].weight).sum();
        let (full, rest): (Vec<usize>, Vec<usize>) =
            sharing.into_iter().partition(|at| left * claims[*at].weight >= claims[*at].most as u64 * weight);
        sharing = rest;
        if full.is_empty() {
            round(left, weight, &sharing, claims, &mut shares);
            return shares;
        }
        for at in full {
            shares[at] = claims[at].most;
            left -= claims[at].most as u64;
        }
    }
}

/// Divides `left` among the uncapped claims. Each exact share is below its cap, so rounding up is safe.
fn round(left: u64, weight: u64, sharing: &[usize], claims: &[Claim], shares: &mut [usize]) {
    let mut spare = left as usize;
    for at in sharing {
        shares[*at] = (left * claims[*at].weight / weight) as usize;
        spare -= shares[*at];
    }
    let remainder = |at: usize| left * claims[at].weight % weight;
    let mut order: Vec<usize> = sharing.iter().copied().filter(|at| remainder(*at) > 0).collect();
    order.sort_by_key(|at| {
        let surplus = claims[*at].held.saturating_sub(shares[*at]);
        (std::cmp::Reverse((surplus, remainder(*at))), *at)
    });
    assert!(spare <= order.len(), "the spare units equal the sum of the fractions");
    order.into_iter().take(spare).for_each(|at| shares[at] += 1);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quotas_of(zones_and_weights: &[(usize, u32)], partitions: usize, factor: usize) -> (usize, Vec<usize>) {
        let shares: Vec<Share> =
            zones_and_weights.iter().map(|(zone, weight)| Share { zone: *zone, weight: *weight, held: 0 }).collect();
        let zones = zones_and_weights.iter().map(|(zone, _)| zone + 1).max().unwrap();
        quotas(&shares, zones, partitions, factor)
    }

    #[test]
    fn equal_members_hold_the_same() {
        assert_eq!(quotas_of(&[(0, 1); 4], 8, 3), (3, vec![6; 4]));
        assert_eq!(quotas_of(&[(0, 7), (1, 7), (2, 7)], 8, 3), (1, vec![8; 3]));
    }

    #[test]
    fn heavy_zone_is_capped_and_the_rest_is_shared() {
        let (per_zone, quotas) = quotas_of(&[(0, 900), (0, 300), (1, 100), (2, 100), (3, 200)], 16, 3);
        assert_eq!((per_zone, quotas), (1, vec![12, 4, 8, 8, 16]));
    }

    #[test]
    fn zone_limit_is_minimal_with_fewer_zones_than_replicas() {
        assert_eq!(quotas_of(&[(0, 1), (0, 1), (1, 1), (1, 1)], 8, 3).0, 2);
        // Zone 0 has one member, so zone 1 must take three of four copies.
        assert_eq!(quotas_of(&[(0, 1), (1, 1), (1, 1), (1, 1), (1, 1)], 8, 4), (3, vec![8, 6, 6, 6, 6]));
    }

    #[test]
    fn rounding_favors_members_that_hold_the_most() {
        let held = [3, 2, 3, 2, 2];
        let shares: Vec<Share> = held.iter().map(|held| Share { zone: 0, weight: 10, held: *held }).collect();
        assert_eq!(quotas(&shares, 1, 4, 3).1, held);
    }
}
