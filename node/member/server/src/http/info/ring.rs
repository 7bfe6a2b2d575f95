//! `GET /v1/ring`: the members, the replicas and leader of each partition, and the moves in progress.

use std::borrow::Cow;

use annulus_api::Id;
use annulus_api::fault::Fault;
use annulus_api::ring::{Assignment, Disk, MemberState, Move, Ring, RingMember};
use annulus_core::id::{MemberId, PartitionId};
use annulus_core::map::Map;
use annulus_core::map::level::BATCH_LEVEL;
use annulus_core::recovery::Rejection;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;

use crate::http::state::edge::Edge;
use crate::router::{Leadership, NodeStatus, Router};

/// Fields about the responding member.
#[derive(Default)]
struct LocalInfo {
    max_value_bytes: Option<usize>,
    batches: bool,
    disk: Option<Disk>,
    faults: Vec<Fault>,
}

/// Returns this member's view of the ring.
pub(crate) fn handle<R: Router>(edge: &Edge<R>) -> Result<Response, Problem> {
    let map = edge.map()?;
    let NodeStatus { disk, is_given_up, .. } = edge.router.status();
    if is_given_up {
        return Err(Problem::temporary(Kind::NoLeader, Rejection::GivenUp.to_string()));
    }
    let local = LocalInfo {
        max_value_bytes: Some(edge.resources.limits.max_value_bytes),
        batches: map.level >= BATCH_LEVEL,
        disk: disk.map(|disk| Disk { free_bytes: disk.free_bytes, total_bytes: disk.total_bytes }),
        faults: edge.router.faults(),
    };
    let json = ring_json(&map, |partition| edge.router.leadership(&map, partition.group()), local);
    Ok(content("application/json", edge.resources.memory.hold(Bytes::from(json))?))
}

/// Returns the ring of the given map and leaders.
pub(crate) fn respond_with<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    leadership: impl Fn(PartitionId) -> Leadership,
) -> Result<Response, Problem> {
    Ok(content(
        "application/json",
        edge.resources.memory.hold(Bytes::from(ring_json(map, leadership, LocalInfo::default())))?,
    ))
}

/// Encodes the ring of a map as JSON. A partition for which `leader` returns `None` is marked as leaderless.
pub fn body(map: &Map, leader: impl Fn(PartitionId) -> Option<MemberId>) -> Vec<u8> {
    ring_json(map, |partition| leader(partition).map_or(Leadership::Leaderless, Leadership::Led), LocalInfo::default())
}

fn ring_json(map: &Map, leadership: impl Fn(PartitionId) -> Leadership, local: LocalInfo) -> Vec<u8> {
    let members = map.members.iter().map(|member| RingMember {
        id: Id(member.id),
        name: member.name.as_str().into(),
        zone: member.zone.as_str().into(),
        state: MemberState::from(member.state).into(),
        client_address: member.client_address.as_str().into(),
        weight: Some(member.weight),
        peer_address: Some(member.peer_address.as_str().into()),
        admin_address: Some(member.admin_address.as_str().into()),
    });
    let assignments = (0..map.partitions()).zip(&map.assignments).map(|(partition, assignment)| {
        let (leader, leaderless) = match leadership(PartitionId(partition)) {
            // The known leader may be older or newer than the map. Clients would find no address for one outside the
            // map.
            Leadership::Led(id) if map.member(id).is_some() => (Some(Id(id)), None),
            Leadership::Leaderless => (None, Some(true)),
            Leadership::Led(_) | Leadership::Unknown => (None, Some(false)),
        };
        Assignment { partition, replicas: Cow::Borrowed(&assignment.replicas), leader, leaderless }
    });
    let moves = map.moves.iter().map(|(group, moving)| Move {
        group: group.0,
        partition: group.partition().map(|partition| partition.0),
        from: moving.remove.map(Id),
        to: moving.add.map(Id),
        cancelled: moving.cancelled,
    });
    let ring = Ring {
        cluster: Id(map.cluster),
        epoch: map.epoch,
        partitions: map.partitions(),
        replication_factor: map.replication_factor as u32,
        members: members.collect(),
        assignments: assignments.collect(),
        moves: moves.collect(),
        max_value_bytes: local.max_value_bytes,
        batches: local.batches,
        disk: local.disk,
        faults: local.faults,
    };
    serde_json::to_vec(&ring).expect("strings and numbers always serialise")
}

#[cfg(test)]
mod tests {
    use annulus_core::id::ClusterId;
    use annulus_core::map::{Member as MapMember, MemberState};

    use super::*;

    #[test]
    fn a_missing_leader_differs_from_an_unknown_one() {
        let member = |id| MapMember {
            id: MemberId::new(id).unwrap(),
            name: format!("m{id}"),
            zone: String::new(),
            weight: 100,
            state: MemberState::Active,
            client_address: format!("m{id}:7070"),
            peer_address: format!("m{id}:7072"),
            admin_address: format!("m{id}:7071"),
        };
        let map = Map::bootstrap(ClusterId([7; 16]), 4, 1, vec![member(1)]).unwrap();
        let led = |id| Leadership::Led(MemberId::new(id).unwrap());
        // Member 9 is not in this map.
        let known = [led(1), led(9), Leadership::Leaderless, Leadership::Unknown];
        let ring = ring_json(&map, |partition| known[partition.0 as usize], LocalInfo::default());
        let ring: serde_json::Value = serde_json::from_slice(&ring).unwrap();
        let shown: Vec<_> =
            (0..4).map(|at| (&ring["assignments"][at]["leader"], &ring["assignments"][at]["leaderless"])).collect();
        let (null, one) = (serde_json::Value::Null, "0000000000000001".into());
        assert_eq!(shown, [(&one, &null), (&null, &false.into()), (&null, &true.into()), (&null, &false.into())]);
    }
}
