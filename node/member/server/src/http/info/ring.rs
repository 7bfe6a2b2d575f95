//! `GET /v1/ring`: the members, the replicas and leader of each partition, and the moves in progress.

use std::borrow::Cow;
use std::time::Duration;

use annulus_api::Id;
use annulus_api::fault::Fault;
use annulus_api::header::{ROLE, role};
use annulus_api::ring::{Assignment, Disk, MemberState, Move, Ring, RingMember};
use annulus_core::id::{MemberId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::map::level::BATCH_LEVEL;
use annulus_core::partition::standby::{self, STANDBY_LEVEL};
use annulus_core::recovery::Rejection;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use http::HeaderValue;
use http::request::Parts;

use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::{Leadership, NodeStatus, Router};

/// Time for reading the role. A client waits one second for the ring.
const ROLE_TIMEOUT: Duration = Duration::from_millis(500);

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

/// Returns the ring with the role of the first partition. With it, a client decides whether it changes its store.
pub(crate) async fn with_role<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let role = if edge.map()?.level < STANDBY_LEVEL { role::PRIMARY } else { read_role(&*edge.router).await };
    let mut response = handle(edge)?;
    response.headers_mut().insert(ROLE, HeaderValue::from_static(role));
    Ok(response)
}

async fn read_role(router: &impl Router) -> &'static str {
    let reply = router.submit(PartitionId(0).group(), Operation::Standby(standby::Request::Status), ROLE_TIMEOUT).await;
    match reply {
        Reply::Standby(standby::Response::Status(status)) if status.role.reason().is_some() => role::NOT_PRIMARY,
        Reply::Standby(standby::Response::Status(status)) if status.promoted_version > 0 => role::PROMOTED,
        Reply::Standby(standby::Response::Status(_)) => role::PRIMARY,
        _ => role::UNKNOWN,
    }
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
