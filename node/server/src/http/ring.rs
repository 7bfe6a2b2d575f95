//! `GET /v1/ring`: the members, the replicas and leader of each partition, and the moves in progress.

use annulus_core::id::{MemberId, PartitionId};
use annulus_core::map::{Map, MemberState};
use annulus_core::recovery::Rejection;
use annulus_http::response::content;
use bytes::Bytes;
use serde::{Serialize, Serializer};

use super::Response;
use super::edge::Edge;
use super::problem::{Kind, Problem};
use crate::router::{Leadership, NodeStatus, Router};

#[derive(Serialize)]
struct Ring<'a> {
    cluster: String,
    epoch: u64,
    partitions: u32,
    replication_factor: usize,
    members: Vec<Member<'a>>,
    assignments: Vec<Assignment<'a>>,
    moves: Vec<Move>,
    /// Only in the current ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_value_bytes: Option<usize>,
    /// Disk of the responding member. Only in the current ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    disk: Option<Disk>,
}

/// Space on the disk of a member.
#[derive(Serialize)]
struct Disk {
    free_bytes: u64,
    total_bytes: u64,
}

/// Fields about the responding member.
#[derive(Default)]
struct LocalInfo {
    max_value_bytes: Option<usize>,
    disk: Option<Disk>,
}

#[derive(Serialize)]
struct Member<'a> {
    id: Id,
    name: &'a str,
    zone: &'a str,
    state: &'static str,
    client_address: &'a str,
    weight: u32,
    peer_address: &'a str,
    admin_address: &'a str,
}

#[derive(Serialize)]
struct Assignment<'a> {
    partition: u32,
    #[serde(serialize_with = "ids")]
    replicas: &'a [MemberId],
    /// The leader, as far as this member knows.
    leader: Option<Id>,
    /// Only without `leader`: whether there is none, or this member does not know it.
    #[serde(skip_serializing_if = "Option::is_none")]
    leaderless: Option<bool>,
}

#[derive(Serialize)]
struct Move {
    group: u32,
    /// `null` for the map group.
    partition: Option<u32>,
    from: Option<Id>,
    to: Option<Id>,
    cancelled: bool,
}

/// A member id that is serialized as text.
pub(super) struct Id(pub(super) MemberId);

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

fn ids<S: Serializer>(ids: &[MemberId], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(ids.iter().map(|id| Id(*id)))
}

/// Returns the JSON name of a member state.
pub(super) fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Joining => "joining",
        MemberState::Active => "active",
        MemberState::Leaving => "leaving",
        MemberState::Draining => "draining",
    }
}

/// Returns this member's view of the ring.
pub(super) fn handle<R: Router>(edge: &Edge<R>) -> Result<Response, Problem> {
    let map = edge.map()?;
    let NodeStatus { disk, is_given_up, .. } = edge.router.status();
    if is_given_up {
        return Err(Problem::temporary(Kind::NoLeader, Rejection::GivenUp.to_string()));
    }
    let local = LocalInfo {
        max_value_bytes: Some(edge.resources.limits.max_value_bytes),
        disk: disk.map(|disk| Disk { free_bytes: disk.free_bytes, total_bytes: disk.total_bytes }),
    };
    let json = to_json(&map, |partition| edge.router.leadership(&map, partition.group()), local);
    Ok(content("application/json", edge.resources.memory.hold(Bytes::from(json))?))
}

/// Returns the ring of the given map and leaders.
pub(super) fn respond_with<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    leadership: impl Fn(PartitionId) -> Leadership,
) -> Result<Response, Problem> {
    Ok(content(
        "application/json",
        edge.resources.memory.hold(Bytes::from(to_json(map, leadership, LocalInfo::default())))?,
    ))
}

/// Encodes the ring of a map as JSON. A partition for which `leader` returns `None` is marked as leaderless.
pub fn body(map: &Map, leader: impl Fn(PartitionId) -> Option<MemberId>) -> Vec<u8> {
    to_json(map, |partition| leader(partition).map_or(Leadership::Leaderless, Leadership::Led), LocalInfo::default())
}

fn to_json(map: &Map, leadership: impl Fn(PartitionId) -> Leadership, local: LocalInfo) -> Vec<u8> {
    let members = map.members.iter().map(|member| Member {
        id: Id(member.id),
        name: &member.name,
        zone: &member.zone,
        state: state_name(member.state),
        client_address: &member.client_address,
        weight: member.weight,
        peer_address: &member.peer_address,
        admin_address: &member.admin_address,
    });
    let assignments = (0..map.partitions()).zip(&map.assignments).map(|(partition, assignment)| {
        let (leader, leaderless) = match leadership(PartitionId(partition)) {
            // The known leader may be older or newer than the map. Clients would find no address for one outside the
            // map.
            Leadership::Led(id) if map.member(id).is_some() => (Some(Id(id)), None),
            Leadership::Leaderless => (None, Some(true)),
            Leadership::Led(_) | Leadership::Unknown => (None, Some(false)),
        };
        Assignment { partition, replicas: &assignment.replicas, leader, leaderless }
    });
    let moves = map.moves.iter().map(|(group, moving)| Move {
        group: group.0,
        partition: group.partition().map(|partition| partition.0),
        from: moving.remove.map(Id),
        to: moving.add.map(Id),
        cancelled: moving.cancelled,
    });
    let ring = Ring {
        cluster: map.cluster.to_string(),
        epoch: map.epoch,
        partitions: map.partitions(),
        replication_factor: map.replication_factor,
        members: members.collect(),
        assignments: assignments.collect(),
        moves: moves.collect(),
        max_value_bytes: local.max_value_bytes,
        disk: local.disk,
    };
    serde_json::to_vec(&ring).expect("strings and numbers always serialise")
}

#[cfg(test)]
mod tests {
    use annulus_core::id::ClusterId;
    use annulus_core::map::Member as MapMember;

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
        let ring = to_json(&map, |partition| known[partition.0 as usize], LocalInfo::default());
        let ring: serde_json::Value = serde_json::from_slice(&ring).unwrap();
        let shown: Vec<_> =
            (0..4).map(|at| (&ring["assignments"][at]["leader"], &ring["assignments"][at]["leaderless"])).collect();
        let (null, one) = (serde_json::Value::Null, "0000000000000001".into());
        assert_eq!(shown, [(&one, &null), (&null, &false.into()), (&null, &true.into()), (&null, &false.into())]);
    }
}
