//! The validated response of `/v1/ring`. A [`Ring`] has one assignment per partition, in order, and its assignments
//! refer only to listed members.

use annulus_api::{Id, ring as api};
use annulus_types::id::{ClusterId, MemberId, PartitionId};
use annulus_types::member::{MAX_PARTITIONS, MemberState, replica_advice};
use annulus_types::ring::partition_of;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::fault::Fault;
use crate::wire::{self, state_of, state_text};

/// The members of a store and the assignment of partitions to them.
#[derive(Debug, Clone)]
pub struct Ring {
    pub cluster: ClusterId,
    /// Increases with every change of members or assignments.
    pub epoch: u64,
    /// Number of replicas of each partition.
    pub replication_factor: u32,
    pub members: Vec<Member>,
    assignments: Vec<Assignment>,
    /// For each partition without a known leader, whether it really has none. `None` if the member did not report that.
    leaderless: Vec<Option<bool>>,
    moves: Vec<Move>,
    max_value_bytes: Option<usize>,
    has_batches: bool,
    faults: Vec<Fault>,
}

/// Ignores the faults, because their times differ in each response.
impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        let Self {
            cluster,
            epoch,
            replication_factor,
            members,
            assignments,
            leaderless,
            moves,
            max_value_bytes,
            has_batches,
            faults: _,
        } = self;
        (cluster, epoch, replication_factor, members)
            == (&other.cluster, &other.epoch, &other.replication_factor, &other.members)
            && (assignments, leaderless, moves, max_value_bytes, has_batches)
                == (&other.assignments, &other.leaderless, &other.moves, &other.max_value_bytes, &other.has_batches)
    }
}

/// A member of the store. Optional fields are `None` if the responding node does not report them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    pub name: String,
    /// Empty if the store does not use zones.
    pub zone: String,
    pub state: MemberState,
    /// `host:port` for clients.
    pub client_address: String,
    /// The member's share of the partitions, relative to other members.
    pub weight: Option<u32>,
    /// `host:port` for other members.
    pub peer_address: Option<String>,
    /// `host:port` for the operator.
    pub admin_address: Option<String>,
}

/// The replicas and the leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The members that hold a replica, in ring order of preference.
    pub replicas: Vec<MemberId>,
    /// `None` if there is no leader or it is unknown. See [`Ring::is_leader_unknown`].
    pub leader: Option<MemberId>,
}

/// A replica that is moving between members. This is informational: requests are routed by the assignments.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Move {
    /// The group that the replica belongs to: 0 is the map group, `p + 1` that of partition `p`.
    pub group: u32,
    /// The partition that the group replicates, or `None` for the map group.
    pub partition: Option<u32>,
    /// The source, or `None` if the move adds a replica.
    #[serde(with = "wire::optional")]
    pub from: Option<MemberId>,
    /// The destination, or `None` if the move removes a replica.
    #[serde(with = "wire::optional")]
    pub to: Option<MemberId>,
    /// Whether the move was cancelled and is being undone.
    #[serde(default)]
    pub cancelled: bool,
}

/// The error for a JSON document that is not a valid [`Ring`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// A cluster or member id is invalid.
    #[error(transparent)]
    Id(#[from] annulus_types::id::ParseError),
    #[error("partitions is {0}; it must be a power of two up to {MAX_PARTITIONS}")]
    Partitions(u32),
    #[error("invalid assignments: expected one for each of the {0} partitions, in order")]
    Assignments(u32),
    #[error("partition {partition} refers to member {member}, which is not listed")]
    UnknownMember { partition: u32, member: MemberId },
    #[error("member state `{0}` is not joining, active, leaving or draining")]
    State(String),
}

impl Ring {
    /// Returns the number of partitions.
    pub fn partitions(&self) -> u32 {
        u32::try_from(self.assignments.len()).expect("checked when read")
    }

    /// Returns the partition of a key.
    pub fn partition_of(&self, key: &[u8]) -> PartitionId {
        partition_of(key, self.partitions())
    }

    /// Returns advice if the partitions have fewer replicas than the number of members allows.
    pub fn replica_advice(&self) -> Option<String> {
        let holds = |member: &&Member| matches!(member.state, MemberState::Joining | MemberState::Active);
        replica_advice(self.replication_factor as usize, self.members.iter().filter(holds).count())
    }

    /// Number of partitions that do not have [`Ring::replication_factor`] replicas, because that number has changed.
    pub fn resizing(&self) -> usize {
        self.assignments
            .iter()
            .filter(|assignment| assignment.replicas.len() != self.replication_factor as usize)
            .count()
    }

    /// Returns the assignments, indexed by partition.
    pub fn assignments(&self) -> &[Assignment] {
        &self.assignments
    }

    /// Returns the assignment of a key's partition.
    pub fn assignment_of(&self, key: &[u8]) -> &Assignment {
        &self.assignments[self.partition_of(key).0 as usize]
    }

    /// Number of partitions that have no leader: their keys can't be written.
    pub fn leaderless(&self) -> usize {
        self.without_leader().filter(|at| self.leaderless[*at] == Some(true)).count()
    }

    /// Number of partitions whose leader is not known. They may have one.
    pub fn unknown_leaders(&self) -> usize {
        self.without_leader().count() - self.leaderless()
    }

    /// Whether a partition has no leader: its keys can't be written.
    pub fn is_leaderless(&self, partition: PartitionId) -> bool {
        let at = partition.0 as usize;
        self.assignments
            .get(at)
            .is_some_and(|assignment| assignment.leader.is_none() && self.leaderless[at] == Some(true))
    }

    /// Whether a partition may have a leader that is not known.
    pub fn is_leader_unknown(&self, partition: PartitionId) -> bool {
        let at = partition.0 as usize;
        let has_none = |assignment: &Assignment| assignment.leader.is_none() && self.leaderless[at] != Some(true);
        self.assignments.get(at).is_some_and(has_none)
    }

    /// Fills in unknown leaders from another ring of this store, which `member` returned. In all releases, a member
    /// knows whether its own partitions have a leader.
    pub fn learn_leaders(&mut self, other: &Self, member: MemberId) {
        if other.cluster != self.cluster || other.partitions() != self.partitions() {
            return;
        }
        for at in self.without_leader().collect::<Vec<_>>() {
            let theirs = &other.assignments[at];
            let has_none = other.leaderless[at].unwrap_or_else(|| theirs.replicas.contains(&member));
            match theirs.leader.filter(|leader| self.member(*leader).is_some()) {
                Some(leader) => self.assignments[at].leader = Some(leader),
                None if theirs.leader.is_none() && has_none => self.leaderless[at] = Some(true),
                None => {}
            }
        }
    }

    fn without_leader(&self) -> impl Iterator<Item = usize> + '_ {
        (0..).zip(&self.assignments).filter(|(_, assignment)| assignment.leader.is_none()).map(|(at, _)| at)
    }

    /// Returns the value size limit of the member that returned this ring. Older releases do not report it.
    pub fn max_value_bytes(&self) -> Option<usize> {
        self.max_value_bytes
    }

    /// Whether all members serve `POST /v1/batch`.
    pub(crate) fn has_batches(&self) -> bool {
        self.has_batches
    }

    /// Returns the faults that the responding member knew at that time. [`Client::ring`](crate::Client::ring) can return a cached ring.
    pub fn faults(&self) -> &[Fault] {
        &self.faults
    }

    /// Returns the moves in progress.
    pub fn moves(&self) -> &[Move] {
        &self.moves
    }

    /// Looks up a member by id.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }
}

impl<'de> Deserialize<'de> for Ring {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read_ring(api::Ring::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

fn read_ring(body: api::Ring<'_>) -> Result<Ring, RingError> {
    if !body.partitions.is_power_of_two() || body.partitions > MAX_PARTITIONS {
        return Err(RingError::Partitions(body.partitions));
    }
    let in_order = body.assignments.iter().map(|assignment| assignment.partition).eq(0..body.partitions);
    if !in_order {
        return Err(RingError::Assignments(body.partitions));
    }
    let members = body.members.into_iter().map(read_member).collect::<Result<Vec<_>, _>>()?;
    let leaderless = body.assignments.iter().map(|assignment| assignment.leaderless).collect();
    let assignments = body.assignments.into_iter().map(|assignment| read_assignment(assignment, &members));
    Ok(Ring {
        cluster: body.cluster.0,
        epoch: body.epoch,
        replication_factor: body.replication_factor,
        assignments: assignments.collect::<Result<_, _>>()?,
        leaderless,
        members,
        moves: body.moves.into_iter().map(read_move).collect(),
        max_value_bytes: body.max_value_bytes,
        has_batches: body.batches,
        faults: body.faults.into_iter().map(Fault::from_body).collect(),
    })
}

fn read_member(body: api::RingMember<'_>) -> Result<Member, RingError> {
    Ok(Member {
        id: body.id.0,
        name: body.name.into(),
        zone: body.zone.into(),
        state: state_of(&body.state).ok_or_else(|| RingError::State(body.state.into()))?,
        client_address: body.client_address.into(),
        weight: body.weight,
        peer_address: body.peer_address.map(Into::into),
        admin_address: body.admin_address.map(Into::into),
    })
}

fn read_assignment(body: api::Assignment<'_>, members: &[Member]) -> Result<Assignment, RingError> {
    let (replicas, leader) = (body.replicas.into_owned(), body.leader.map(|id| id.0));
    match replicas.iter().chain(&leader).find(|id| members.iter().all(|member| member.id != **id)) {
        Some(&member) => Err(RingError::UnknownMember { partition: body.partition, member }),
        None => Ok(Assignment { replicas, leader }),
    }
}

fn read_move(body: api::Move) -> Move {
    let (from, to) = (body.from.map(|id| id.0), body.to.map(|id| id.0));
    Move { group: body.group, partition: body.partition, from, to, cancelled: body.cancelled }
}

impl Serialize for Ring {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let members = self.members.iter().map(|member| api::RingMember {
            id: Id(member.id),
            name: member.name.as_str().into(),
            zone: member.zone.as_str().into(),
            state: state_text(member.state).into(),
            client_address: member.client_address.as_str().into(),
            weight: member.weight,
            peer_address: member.peer_address.as_deref().map(Into::into),
            admin_address: member.admin_address.as_deref().map(Into::into),
        });
        let assignments = (0..).zip(&self.assignments).map(|(partition, assignment)| api::Assignment {
            partition,
            replicas: assignment.replicas.as_slice().into(),
            leader: assignment.leader.map(Id),
            leaderless: self.leaderless[partition as usize].filter(|_| assignment.leader.is_none()),
        });
        let moves = self.moves.iter().map(|&Move { group, partition, from, to, cancelled }| api::Move {
            group,
            partition,
            from: from.map(Id),
            to: to.map(Id),
            cancelled,
        });
        let body = api::Ring {
            cluster: Id(self.cluster),
            epoch: self.epoch,
            partitions: self.partitions(),
            replication_factor: self.replication_factor,
            members: members.collect(),
            assignments: assignments.collect(),
            moves: moves.collect(),
            max_value_bytes: self.max_value_bytes,
            batches: self.has_batches,
            disk: None,
            faults: self.faults.iter().map(Fault::to_body).collect(),
        };
        body.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn wire() -> serde_json::Value {
        json!({
            "cluster": "00010203-0405-0607-0809-0a0b0c0d0eff", "epoch": 7, "partitions": 2, "replication_factor": 1,
            "members": [{"id": "000000000000000a", "name": "node-1", "zone": "", "state": "active", "client_address": "127.0.0.1:7070"}],
            "assignments": [
                {"partition": 0, "replicas": ["000000000000000a"], "leader": "000000000000000a"},
                {"partition": 1, "replicas": ["000000000000000a"], "leader": null}
            ],
            "moves": []
        })
    }

    #[test]
    fn ring_round_trips_through_json() {
        let ring: Ring = serde_json::from_value(wire()).unwrap();
        assert_eq!(serde_json::to_value(&ring).unwrap(), wire());
        // SHA-256 of `a` begins with 0xca: the upper half.
        assert_eq!(ring.assignment_of(b"a").leader, None);
    }

    #[test]
    fn faults_round_trip_but_are_no_change_of_the_ring() {
        let mut faulty = wire();
        faulty["faults"] = json!([{"member": "000000000000000a", "name": "node-1", "cause": "pauses", "message": "m"}]);
        let ring = Ring::deserialize(&faulty).unwrap();
        assert_eq!(serde_json::to_value(&ring).unwrap(), faulty);
        assert_eq!(ring, Ring::deserialize(wire()).unwrap());
    }

    #[test]
    fn ring_includes_moves_and_member_addresses() {
        let mut wire = wire();
        wire["members"][0] = json!({
            "id": "000000000000000a", "name": "node-1", "zone": "a", "state": "draining",
            "client_address": "h:1", "weight": 200, "peer_address": "h:2", "admin_address": "h:3",
        });
        wire["moves"] = json!([
            {"group": 2, "partition": 1, "from": "000000000000000a", "to": "000000000000000b", "cancelled": false},
            {"group": 0, "partition": null, "from": null, "to": "000000000000000b", "cancelled": true},
        ]);
        let ring: Ring = serde_json::from_value(wire.clone()).unwrap();
        assert_eq!(ring.members[0].state, MemberState::Draining);
        assert_eq!(ring.members[0].admin_address.as_deref(), Some("h:3"));
        assert_eq!((ring.moves()[0].partition, ring.moves()[0].from), (Some(1), MemberId::new(10)));
        assert_eq!((ring.moves()[1].from, ring.moves()[1].cancelled), (None, true));
        assert_eq!(serde_json::to_value(&ring).unwrap(), wire);
    }

    /// Builds a ring with four partitions on members 1 and 2, and these `(leader, leaderless)` fields.
    fn known(leaders: [(Option<u64>, Option<bool>); 4]) -> Ring {
        let id = |number: u64| format!("{number:016x}");
        let member = |number| json!({"id": id(number), "name": format!("node-{number}"), "state": "active", "client_address": "h:1"});
        let assignments = (0..).zip(leaders).map(|(partition, (leader, leaderless)): (u32, _)| {
            let mut assignment = json!({"partition": partition, "replicas": [id(1), id(2)], "leader": leader.map(id)});
            if let Some(leaderless) = leaderless {
                assignment["leaderless"] = leaderless.into();
            }
            assignment
        });
        let ring = json!({
            "cluster": "00010203-0405-0607-0809-0a0b0c0d0eff", "epoch": 7, "partitions": 4, "replication_factor": 2,
            "members": [member(1), member(2), member(3)], "assignments": assignments.collect::<Vec<_>>(), "moves": [],
        });
        let read: Ring = serde_json::from_value(ring.clone()).unwrap();
        assert_eq!(serde_json::to_value(&read).unwrap()["assignments"], ring["assignments"]);
        read
    }

    #[test]
    fn unknown_leaders_are_learned_from_other_members() {
        let id = |number| MemberId::new(number).unwrap();
        let first = known([(Some(1), None), (None, Some(true)), (None, Some(false)), (None, None)]);
        assert_eq!((first.leaderless(), first.unknown_leaders()), (1, 2));
        let unknown = |ring: &Ring| (0..5).map(|at| ring.is_leader_unknown(PartitionId(at))).collect::<Vec<_>>();
        assert_eq!(unknown(&first), [false, false, true, true, false]);

        let mut ring = first.clone();
        ring.learn_leaders(&known([(Some(2), None), (Some(2), None), (None, Some(true)), (None, Some(false))]), id(3));
        assert_eq!(ring.assignments()[0].leader, Some(id(1)), "it was known before");
        assert_eq!(ring.assignments()[1].leader, Some(id(2)), "a leader exists if any member reaches it");
        assert_eq!((ring.leaderless(), ring.unknown_leaders()), (1, 1));
    }

    #[test]
    fn older_member_knows_only_the_leaders_of_its_partitions() {
        let id = |number| MemberId::new(number).unwrap();
        let nothing = known([(None, None); 4]);
        for (member, leaderless) in [(3, 0), (2, 4)] {
            let mut ring = nothing.clone();
            ring.learn_leaders(&nothing, id(member));
            assert_eq!((ring.leaderless(), ring.unknown_leaders()), (leaderless, 4 - leaderless), "member {member}");
        }
    }

    #[test]
    fn invalid_ring_is_rejected() {
        let broken = |pointer: &str, value: serde_json::Value| {
            let mut wire = wire();
            *wire.pointer_mut(pointer).unwrap() = value;
            serde_json::from_value::<Ring>(wire).unwrap_err().to_string()
        };
        assert!(broken("/partitions", json!(3)).contains("power of two"));
        assert!(broken("/partitions", json!(0)).contains("power of two"));
        assert!(broken("/partitions", json!(4)).contains("one for each of the 4 partitions"));
        assert!(broken("/assignments/1/partition", json!(0)).contains("in order"));
        assert!(broken("/assignments/0/leader", json!("000000000000000b")).contains("not listed"));
        assert!(broken("/members/0/id", json!("b")).contains("not a member id"));
        assert!(broken("/members/0/state", json!("dead")).contains("not joining"));
    }
}
