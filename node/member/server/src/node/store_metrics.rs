//! Metrics of this member's readiness, and of its view of the whole store. Monitoring needs them if no operator runs.

use std::fmt;
use std::sync::Arc;

use annulus_core::id::MemberId;
use annulus_core::map::Map;
use annulus_core::membership::Unsettled;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::routing::NodeParts;
use crate::runtime::{Clock, Links, Shared};

/// The name of a gauge, its help and its value.
type Figure = (&'static str, &'static str, usize);

/// Reads the replicas, the map and the links at each scrape.
#[derive(Debug)]
pub(super) struct StoreMetrics {
    shared: Arc<Shared>,
    links: Links,
    clock: Clock,
}

impl StoreMetrics {
    pub(super) fn new(parts: &NodeParts) -> Self {
        Self { shared: Arc::clone(&parts.shared), links: parts.links.clone(), clock: parts.clock }
    }
}

impl Collector for StoreMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let own = self.shared.member;
        // A node outside the store must not count as one of its members.
        let Some(map) = self.shared.map().filter(|map| map.member(own).is_some()) else { return Ok(()) };
        let now = self.clock.now();
        let can_serve = self.shared.can_serve(now);
        let is_ready = can_serve && Unsettled::of(own, Some(&map), self.shared.voters(now)).is_none();
        let readiness = [
            (
                "ready",
                "Whether this member serves, and all its replicas have a leader and have caught up",
                is_ready.into(),
            ),
            ("serving", "Whether this member can serve clients", can_serve.into()),
        ];
        let store = store_figures(&map, |member| member == own || self.links.is_up(member));
        for (name, help, value) in readiness.into_iter().chain(store) {
            ConstGauge::new(value as u64).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}

fn store_figures(map: &Map, is_linked: impl Fn(MemberId) -> bool) -> [Figure; 5] {
    // The members of a map are sorted by id.
    let reachable: Vec<MemberId> = map.members.iter().map(|member| member.id).filter(|id| is_linked(*id)).collect();
    let (mut without_quorum, mut at_risk, mut moves) = (0, 0, 0);
    for group in map.groups() {
        let Some((voters, _)) = map.group(group) else { continue };
        let (up, majority) =
            (voters.iter().filter(|id| reachable.binary_search(id).is_ok()).count(), voters.len() / 2 + 1);
        without_quorum += usize::from(up < majority);
        // A single replica is a choice of the user.
        at_risk += usize::from(up == majority && voters.len() > 1);
        // One move can both add and remove a voter.
        let target = map.target(group);
        moves += voters.len().max(target.len()) - voters.iter().filter(|id| target.contains(id)).count();
    }
    [
        ("store_members", "Members of the store", map.members.len()),
        ("store_reachable_members", "Members that this member reaches, including itself", reachable.len()),
        ("store_groups_without_quorum", "Groups of which this member reaches no majority", without_quorum),
        (
            "store_groups_at_risk",
            "Groups with several replicas, of which this member reaches only a bare majority",
            at_risk,
        ),
        ("store_moves_left", "Remaining replica moves", moves),
    ]
}

#[cfg(test)]
mod tests {
    use annulus_core::id::{ClusterId, PartitionId};
    use annulus_core::map::{Assignment, Member, MemberState};

    use super::*;

    fn id(number: u64) -> MemberId {
        MemberId::new(number).unwrap()
    }

    /// Returns a map with two partitions.
    fn map(members: u64, replicas: usize) -> Map {
        let member = |number| Member {
            id: id(number),
            name: format!("node-{number}"),
            zone: String::new(),
            weight: 100,
            state: MemberState::Active,
            client_address: format!("node-{number}:1"),
            peer_address: format!("node-{number}:2"),
            admin_address: format!("node-{number}:3"),
        };
        Map::bootstrap(ClusterId([7; 16]), 2, replicas, (1..=members).map(member).collect()).unwrap()
    }

    fn values(map: &Map, reachable: u64) -> [usize; 5] {
        store_figures(map, |member| member.get() <= reachable).map(|(_, _, value)| value)
    }

    #[test]
    fn groups_are_counted_by_their_reachable_voters() {
        assert_eq!(values(&map(3, 3), 3), [3, 3, 0, 0, 0]);
        assert_eq!(values(&map(3, 3), 2), [3, 2, 0, 3, 0]);
        assert_eq!(values(&map(3, 3), 1), [3, 1, 3, 0, 0]);
        assert_eq!(values(&map(1, 1), 1), [1, 1, 0, 0, 0]);
    }

    #[test]
    fn a_replaced_voter_is_one_move() {
        let (mut map, on) =
            (map(4, 3), |ids: &[u64]| Assignment { replicas: ids.iter().copied().map(id).collect(), leader: id(1) });
        map.assignments = vec![on(&[1, 2, 3]); 2];
        map.targets = [(PartitionId(0), on(&[1, 2, 4])), (PartitionId(1), on(&[1]))].into();
        assert_eq!(values(&map, 4), [4, 4, 0, 0, 3]);
    }
}
