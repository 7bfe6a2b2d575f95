//! Data model of the map: members, assignments, moves and their validation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use annulus_types::id::{ClusterId, GroupId, MemberId, PartitionId};
use annulus_types::member::{MAX_MEMBERS, MAX_PARTITIONS, MAX_REPLICATION_FACTOR, MemberState};
use sha2::{Digest, Sha256};

use crate::ring;
use crate::ring::solver;

/// Maximum number of voters of the map group.
pub const MAX_MAP_VOTERS: usize = 5;
/// Lowest format level at which the replication factor can change. At lower levels, each partition has exactly
/// `replication_factor` voters.
pub const RESIZE_LEVEL: u16 = 2;
/// Number of replicas of each key, unless the owner chooses another.
const DEFAULT_FACTOR: usize = 3;
/// The start is above the versions of stores from earlier releases. The end leaves JavaScript's exact numbers enough space for restores and
/// recoveries. A version of another store equals a given one with a probability of about 1 in 4 × 10¹².
const FIRST_VERSIONS: std::ops::Range<u64> = 1 << 36..1 << 42;

/// A versioned record of members and assignments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Map {
    pub cluster: ClusterId,
    /// Increases with every change.
    pub epoch: u64,
    /// Number of replicas of each partition, once it has no target.
    pub replication_factor: usize,
    /// The replication factor rises to this number as members join. 0 if it changes only on request.
    pub wanted_factor: usize,
    /// The versions and tokens of all partitions are above this number. 0 in a store that 0.4.0 or an earlier release has created.
    pub first_version: u64,
    /// Highest operator fence of any change. Commands with an older fence are rejected.
    pub fence: u64,
    /// Format level of the store: see [`crate::map::level`].
    pub level: u16,
    /// All members, sorted by id.
    pub members: Vec<Member>,
    /// Current assignments, indexed by partition.
    pub assignments: Vec<Assignment>,
    /// Voters of the map group, preferred leader first.
    pub map_voters: Vec<MemberId>,
    /// Target assignments of the partitions that still have to move.
    pub targets: BTreeMap<PartitionId, Assignment>,
    /// Target voters of the map group.
    pub map_target: Vec<MemberId>,
    /// The groups whose configuration is changing.
    pub moves: BTreeMap<GroupId, Move>,
}

/// A member's entry in the map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// Human-readable name. Unique among the members that are not leaving.
    pub name: String,
    /// Empty if the store does not use zones.
    pub zone: String,
    /// Relative share of the partitions, from 1 to 1000 (usually 100).
    pub weight: u32,
    pub state: MemberState,
    /// `host:port` for clients.
    pub client_address: String,
    /// `host:port` for other members.
    pub peer_address: String,
    /// `host:port` for the operator.
    pub admin_address: String,
}

/// The replicas and the preferred leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The members that hold a replica, in ring order of preference.
    pub replicas: Vec<MemberId>,
    /// The preferred leader, one of `replicas`.
    pub leader: MemberId,
}

/// A configuration change that adds, removes or replaces one voter of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Move {
    pub add: Option<MemberId>,
    pub remove: Option<MemberId>,
    /// If set, the move is rolled back unless it is already complete.
    pub cancelled: bool,
    /// Map epoch at which the move was created or last changed. A configuration from an older epoch does not end the
    /// move.
    pub epoch: u64,
}

/// The configuration that the map prescribes for a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// Voters after the current move.
    pub voters: BTreeSet<MemberId>,
    /// Voters before the current move.
    pub before: BTreeSet<MemberId>,
    /// The move in progress.
    pub moving: Option<Move>,
    /// The preferred leader.
    pub leader: MemberId,
    /// Epoch of the map.
    pub epoch: u64,
}

/// Invalid members or settings for a map.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Not a power of two, or out of range.
    #[error("partitions is {0}; it must be a power of two from 1 to {MAX_PARTITIONS}")]
    Partitions(u32),
    /// Out of range, or more than there are members.
    #[error(
        "replication_factor is {factor} with {members} members; it must be from 1 to {MAX_REPLICATION_FACTOR} and at most the number of members"
    )]
    ReplicationFactor { factor: usize, members: usize },
    #[error("the replication factor can't be {0}; it must be from 1 to {MAX_REPLICATION_FACTOR}")]
    NewReplicationFactor(usize),
    /// Some members may run a release that cannot change the replication factor.
    #[error(
        "the replication factor can change from format level {RESIZE_LEVEL} on, and the store has level {level}; the level rises when \
         all members run a release that supports it"
    )]
    FixedReplicationFactor {
        /// The store's format level.
        level: u16,
    },
    #[error("the member list has {0} members; a store has 1 to {MAX_MEMBERS}")]
    MemberCount(usize),
    /// Two members share an id, a name or an address.
    #[error("two members have the same {what} `{value}`")]
    Duplicate { what: &'static str, value: String },
    /// A field of a member is invalid.
    #[error("member `{member}`: {reason}")]
    Member {
        /// The member's name.
        member: String,
        reason: &'static str,
    },
    /// Only some members have a zone.
    #[error("member `{without}` has no zone, but `{with}` is in zone `{zone}`; set a zone for all members or for none")]
    ZoneMissing {
        /// A member without a zone.
        without: String,
        /// A member with one.
        with: String,
        zone: String,
    },
}

impl Map {
    /// Creates the first map of a store. The result is deterministic.
    pub fn bootstrap(
        cluster: ClusterId,
        partitions: u32,
        replication_factor: usize,
        mut members: Vec<Member>,
    ) -> Result<Self, Error> {
        if !partitions.is_power_of_two() || partitions > MAX_PARTITIONS {
            return Err(Error::Partitions(partitions));
        }
        if members.is_empty() || members.len() > MAX_MEMBERS {
            return Err(Error::MemberCount(members.len()));
        }
        if !(1..=MAX_REPLICATION_FACTOR.min(members.len())).contains(&replication_factor) {
            return Err(Error::ReplicationFactor { factor: replication_factor, members: members.len() });
        }
        members.sort_by_key(|member| member.id);
        check_members(&members)?;
        let candidates: Vec<solver::Candidate> = members.iter().map(Member::candidate).collect();
        let placement = solver::place(&vec![Vec::new(); partitions as usize], &candidates, replication_factor);
        let assignments = placement
            .replicas
            .into_iter()
            .zip(placement.leaders)
            .map(|(replicas, leader)| Assignment { replicas, leader })
            .collect();
        let map_voters = solver::spread(&candidates, MAX_MAP_VOTERS);
        Ok(Self {
            cluster,
            epoch: 1,
            replication_factor,
            wanted_factor: 0,
            first_version: 0,
            fence: 0,
            level: 0,
            members,
            assignments,
            map_target: map_voters.clone(),
            map_voters,
            targets: BTreeMap::new(),
            moves: BTreeMap::new(),
        })
    }

    /// Creates the first map of a store whose versions differ from those of other stores. Without a replication factor, each key gets
    /// [`DEFAULT_FACTOR`] replicas as soon as there are enough members. The result is deterministic.
    pub fn of_new_store(
        cluster: ClusterId,
        partitions: u32,
        replication_factor: Option<usize>,
        members: Vec<Member>,
    ) -> Result<Self, Error> {
        let factor = replication_factor.unwrap_or(DEFAULT_FACTOR.min(members.len()));
        let hash = u64::from_le_bytes(Sha256::digest(cluster.0)[..8].try_into().expect("the hash has 32 bytes"));
        Ok(Self {
            wanted_factor: if replication_factor.is_none() { DEFAULT_FACTOR } else { 0 },
            first_version: FIRST_VERSIONS.start + hash % (FIRST_VERSIONS.end - FIRST_VERSIONS.start),
            ..Self::bootstrap(cluster, partitions, factor, members)?
        })
    }

    /// Returns the number of partitions.
    pub fn partitions(&self) -> u32 {
        u32::try_from(self.assignments.len()).expect("MAX_PARTITIONS fits")
    }

    /// Returns the partition that contains `key`.
    pub fn partition_of(&self, key: &[u8]) -> PartitionId {
        ring::partition_of(key, self.partitions())
    }

    /// Looks up a member by id.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.binary_search_by_key(&id, |member| member.id).ok().map(|at| &self.members[at])
    }

    /// All groups, the map group first.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        (0..=self.partitions()).map(GroupId)
    }

    /// Returns the voters and the preferred leader of a group, or `None` if it does not exist.
    pub fn group(&self, group: GroupId) -> Option<(&[MemberId], MemberId)> {
        match group.partition() {
            None => {
                let stays = self.map_voters.iter().find(|id| self.map_target.contains(id));
                Some((&self.map_voters, *stays.or(self.map_voters.first())?))
            }
            Some(partition) => {
                let assignment = self.assignments.get(partition.0 as usize)?;
                Some((&assignment.replicas, assignment.leader))
            }
        }
    }

    /// Returns the voters that a group will have after all moves.
    pub fn target(&self, group: GroupId) -> &[MemberId] {
        let target = group.partition().and_then(|partition| self.targets.get(&partition));
        match (group.partition(), target) {
            (None, _) => &self.map_target,
            (Some(_), Some(target)) => &target.replicas,
            (Some(partition), None) => &self.assignments[partition.0 as usize].replicas,
        }
    }

    /// Returns whether `member` is a voter of `group` or is being added to it.
    pub fn holds(&self, member: MemberId, group: GroupId) -> bool {
        self.group(group).is_some_and(|(voters, _)| voters.contains(&member))
            || self.moves.get(&group).is_some_and(|moving| moving.add == Some(member))
    }

    /// Returns the groups for which `member` must have a replica.
    pub fn groups_of(&self, member: MemberId) -> Vec<GroupId> {
        self.groups().filter(|group| self.holds(member, *group)).collect()
    }

    /// Returns the number of partitions in which `member` is a voter.
    pub fn held_by(&self, member: MemberId) -> usize {
        self.assignments.iter().filter(|assignment| assignment.replicas.contains(&member)).count()
    }

    /// Returns the configuration that the leader of `group` must establish.
    pub fn wanted(&self, group: GroupId) -> Option<Wanted> {
        let (voters, leader) = self.group(group)?;
        let before: BTreeSet<MemberId> = voters.iter().copied().collect();
        let moving = self.moves.get(&group).copied();
        let mut voters = before.clone();
        if let Some(moving) = moving.filter(|moving| !moving.cancelled) {
            voters.extend(moving.add);
            if let Some(member) = moving.remove {
                voters.remove(&member);
            }
        }
        Some(Wanted { voters, before, moving, leader, epoch: self.epoch })
    }

    /// Returns whether every group is at its target and no member is joining or leaving.
    pub fn is_settled(&self) -> bool {
        let in_transition = |member: &Member| matches!(member.state, MemberState::Joining | MemberState::Leaving);
        self.moves.is_empty() && self.groups_off_target().next().is_none() && !self.members.iter().any(in_transition)
    }

    /// Returns the groups whose voters differ from their target.
    pub fn groups_off_target(&self) -> impl Iterator<Item = GroupId> + '_ {
        let set = |ids: &[MemberId]| ids.iter().copied().collect::<BTreeSet<_>>();
        let map_off_target = set(&self.map_voters) != set(&self.map_target);
        let partitions = self.targets.iter().filter(move |(partition, target)| {
            set(&self.assignments[partition.0 as usize].replicas) != set(&target.replicas)
        });
        map_off_target.then_some(GroupId::MAP).into_iter().chain(partitions.map(|(partition, _)| partition.group()))
    }

    /// Returns the members that the solver can assign replicas to.
    pub fn candidates(&self) -> Vec<solver::Candidate> {
        self.members.iter().filter(|member| member.stays()).map(Member::candidate).collect()
    }

    /// Panics if the map is invalid.
    pub fn check(&self) {
        assert_eq!(self.broken_rule(), None);
    }

    /// Returns the first rule that the map violates. All code that reads a map relies on these rules, so decoding
    /// rejects a map that violates one.
    pub(crate) fn broken_rule(&self) -> Option<&'static str> {
        let is_member = |id: &MemberId| self.member(*id).is_some();
        let partitions = self.assignments.len();
        let rules = [
            (!self.members.is_empty() && self.members.len() <= 2 * MAX_MEMBERS, "the number of members is in range"),
            (self.members.is_sorted_by(|a, b| a.id < b.id), "members are sorted and distinct"),
            (check_members(&self.members).is_ok(), "all members are valid"),
            (partitions.is_power_of_two() && partitions <= MAX_PARTITIONS as usize, "partitions are a power of two"),
            ((1..=MAX_REPLICATION_FACTOR).contains(&self.replication_factor), "the replication factor is in range"),
            (self.wanted_factor <= MAX_REPLICATION_FACTOR, "the wanted replication factor is in range"),
            (self.first_version < FIRST_VERSIONS.end, "the first version is in range"),
            ((1..=MAX_MAP_VOTERS).contains(&self.map_voters.len()), "the number of map voters is in range"),
            ((1..=MAX_MAP_VOTERS).contains(&self.map_target.len()), "the number of target map voters is in range"),
            (distinct(&self.map_voters) && self.map_voters.iter().all(is_member), "the map's voters are members"),
            (distinct(&self.map_target) && self.map_target.iter().all(is_member), "target map voters are members"),
            (
                self.targets.keys().all(|partition| (partition.0 as usize) < partitions),
                "targets refer to existing partitions",
            ),
        ];
        let broken = rules.into_iter().find(|(holds, _)| !holds).map(|(_, rule)| rule);
        // While the replication factor changes, partitions have the old number of replicas, the new one, or one in between.
        let may_differ = |partition: &PartitionId| self.is_resizable() && self.targets.contains_key(partition);
        let assignments = (0..).map(PartitionId).zip(&self.assignments);
        let assignments = assignments.map(|(partition, assignment)| (assignment, may_differ(&partition)));
        let mut assignments = assignments.chain(self.targets.values().map(|target| (target, false)));
        let broken = broken
            .or_else(|| assignments.find_map(|(assignment, differs)| self.broken_assignment(assignment, differs)));
        broken.or_else(|| self.moves.iter().find_map(|(group, moving)| self.broken_move(*group, moving)))
    }

    /// Whether the replication factor can change.
    pub fn is_resizable(&self) -> bool {
        self.level >= RESIZE_LEVEL
    }

    fn broken_assignment(&self, assignment: &Assignment, may_differ: bool) -> Option<&'static str> {
        let Assignment { replicas, leader } = assignment;
        let is_count_valid = replicas.len() == self.replication_factor
            || (may_differ && (1..=MAX_REPLICATION_FACTOR).contains(&replicas.len()));
        if !is_count_valid || !distinct(replicas) {
            return Some("each partition has replication_factor distinct replicas");
        }
        if !replicas.iter().all(|id| self.member(*id).is_some()) {
            return Some("replicas are on members");
        }
        (!replicas.contains(leader)).then_some("the leader holds a replica")
    }

    fn broken_move(&self, group: GroupId, moving: &Move) -> Option<&'static str> {
        let Some((voters, _)) = self.group(group) else { return Some("moves refer to existing groups") };
        let is_add_valid = moving.add.is_none_or(|id| self.member(id).is_some() && !voters.contains(&id));
        let is_remove_valid = moving.remove.is_none_or(|id| voters.contains(&id));
        let keeps_factor =
            group == GroupId::MAP || self.is_resizable() || (moving.add.is_some() && moving.remove.is_some());
        let rules = [
            (is_add_valid, "a move adds a member that is not a voter"),
            (is_remove_valid, "a move removes a voter"),
            (moving.add.is_some() || moving.remove.is_some(), "a move is not empty"),
            (keeps_factor, "a partition keeps its number of copies"),
            (moving.epoch <= self.epoch, "a move is not newer than the map"),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map(|(_, rule)| rule)
    }
}

impl Member {
    fn candidate(&self) -> solver::Candidate {
        solver::Candidate { id: self.id, zone: self.zone.clone(), weight: self.weight }
    }

    /// Returns whether the member is joining or active, so that replicas can be assigned to it.
    pub fn stays(&self) -> bool {
        matches!(self.state, MemberState::Joining | MemberState::Active)
    }
}

fn distinct(ids: &[MemberId]) -> bool {
    ids.iter().collect::<BTreeSet<_>>().len() == ids.len()
}

/// Validates the members of a map. A leaving member may share its name and addresses with its replacement.
pub(super) fn check_members(members: &[Member]) -> Result<(), Error> {
    type Field = (&'static str, fn(&Member) -> String);
    let fields: [Field; 5] = [
        ("id", |member| member.id.to_string()),
        ("name", |member| member.name.clone()),
        ("client address", |member| member.client_address.clone()),
        ("peer address", |member| member.peer_address.clone()),
        ("admin address", |member| member.admin_address.clone()),
    ];
    for (what, field) in fields {
        let mut seen = BTreeSet::new();
        for member in members {
            let value = field(member);
            if value.is_empty() || value.len() > 255 {
                return Err(Error::Member {
                    member: member.name.clone(),
                    reason: "its name and each of its addresses must have 1 to 255 bytes",
                });
            }
            let may_share = member.state == MemberState::Leaving && what != "id";
            if !may_share && !seen.insert(value.clone()) {
                return Err(Error::Duplicate { what, value });
            }
        }
    }
    let bad = members.iter().find(|member| !(1..=1000).contains(&member.weight));
    if let Some(member) = bad {
        return Err(Error::Member { member: member.name.clone(), reason: "its weight must be from 1 to 1000" });
    }
    let bad = members.iter().find(|member| member.zone.len() > 255);
    bad.map_or(Ok(()), |member| {
        Err(Error::Member { member: member.name.clone(), reason: "its zone must have at most 255 bytes" })
    })
}

/// Rejects ambiguous names and unusable addresses. This applies only to commands, so existing maps that contain them
/// stay readable.
pub(super) fn check_texts(members: &[Member]) -> Result<(), Error> {
    for member in members {
        let is_plain = |text: &str| !text.chars().any(|letter| letter.is_control() || letter.is_whitespace());
        let reason = if !is_plain(&member.name) || member.name.contains('/') || member.name.parse::<MemberId>().is_ok()
        {
            "its name must have no space, no `/` and no control character, and must not look like a member id"
        } else if member.zone.chars().any(char::is_control) {
            "its zone must have no control character"
        } else if !is_address(&member.client_address) {
            "its client address must be `host:port`, with a reachable host name or IP address"
        } else if !is_address(&member.peer_address) {
            "its peer address must be `host:port`, with a reachable host name or IP address"
        } else if !is_address(&member.admin_address) {
            "its admin address must be `host:port`, with a reachable host name or IP address"
        } else {
            continue;
        };
        return Err(Error::Member { member: member.name.clone(), reason });
    }
    Ok(())
}

/// Returns whether `text` is `host:port`, or `[address]:port` for IPv6. Wildcard addresses are not accepted.
fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0);
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok_and(|address| !address.is_unspecified()),
        None => {
            let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
            !host.is_empty() && host.bytes().all(allowed) && host != "0.0.0.0"
        }
    };
    is_port && is_host
}

/// Fails if only some members have a zone.
pub(super) fn check_zones(members: &[Member]) -> Result<(), Error> {
    let without = members.iter().find(|member| member.zone.is_empty());
    let with = members.iter().find(|member| !member.zone.is_empty());
    without.zip(with).map_or(Ok(()), |(without, with)| {
        let (without, with, zone) = (without.name.clone(), with.name.clone(), with.zone.clone());
        Err(Error::ZoneMissing { without, with, zone })
    })
}

#[cfg(test)]
pub(in crate::map) mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(*b"a store's number");

    fn member(id: u64) -> Member {
        Member {
            id: MemberId::new(id).unwrap(),
            name: format!("member-{id}"),
            zone: format!("zone-{}", id % 3),
            weight: 100,
            state: MemberState::Active,
            client_address: format!("host-{id}:7000"),
            peer_address: format!("host-{id}:7001"),
            admin_address: format!("host-{id}:7002"),
        }
    }

    pub(in crate::map) fn members(count: u64) -> Vec<Member> {
        (1..=count).map(member).collect()
    }

    pub(in crate::map) fn bootstrap(members: Vec<Member>) -> Result<Map, Error> {
        Map::bootstrap(CLUSTER, 16, 3, members)
    }

    #[test]
    fn address_needs_a_reachable_host_and_a_port() {
        for valid in ["a:1", "node-1.annulus.default.svc:7070", "10.0.0.1:65535", "[fd00::1]:7070", "my_host:1"] {
            assert!(is_address(valid), "{valid}");
        }
        for bad in
            ["", "a", ":1", "a:", "a:0", "a:65536", "a:+1", "http://a:1", "a b:1", "0.0.0.0:1", "[::]:1", "fd00::1:1"]
        {
            assert!(!is_address(bad), "{bad}");
        }
    }

    #[test]
    fn rejects_ambiguous_names_and_zones() {
        let refused = |change: fn(&mut Member)| {
            let mut members = members(3);
            change(&mut members[1]);
            check_texts(&members).unwrap_err().to_string()
        };
        for change in [
            (|member| member.name = "a/b".to_owned()) as fn(&mut Member),
            |member| member.name = "node 2".to_owned(),
            |member| member.name = "0000000000000001".to_owned(),
        ] {
            assert!(refused(change).contains("its name must have no space"));
        }
        assert!(refused(|member| member.zone = "a\n".to_owned()).contains("its zone must have no control"));
        assert!(refused(|member| member.peer_address = "abc".to_owned()).contains("its peer address must be"));
        assert_eq!(check_texts(&members(3)), Ok(()));
    }

    #[test]
    fn bootstrap_is_deterministic_for_any_member_order() {
        let map = bootstrap(members(5)).unwrap();
        map.check();
        assert_eq!(bootstrap(members(5)).unwrap().encode(), map.encode());
        assert_eq!(bootstrap(members(5).into_iter().rev().collect()).unwrap().encode(), map.encode());
    }

    #[test]
    fn first_map_is_fully_replicated_and_balanced() {
        let map = bootstrap(members(6)).unwrap();
        assert_eq!((map.epoch, map.partitions(), map.assignments.len()), (1, 16, 16));
        for assignment in &map.assignments {
            let zones: BTreeSet<_> = assignment.replicas.iter().map(|id| &map.member(*id).unwrap().zone).collect();
            assert_eq!(zones.len(), 3, "one copy in each zone");
        }
        for member in &map.members {
            let groups = map.groups_of(member.id);
            assert_eq!(groups.iter().filter(|group| **group != GroupId::MAP).count(), 16 * 3 / 6);
            assert_eq!(groups.contains(&GroupId::MAP), map.map_voters.contains(&member.id));
        }
        assert_eq!(map.map_voters.len(), 5);
        assert_eq!(map.group(GroupId::MAP), Some((&map.map_voters[..], map.map_voters[0])));
        assert_eq!(map.group(GroupId(17)), None);
    }

    #[test]
    fn bootstrap_rejects_invalid_partition_counts() {
        for partitions in [0, 3, 8192] {
            let error = Map::bootstrap(CLUSTER, partitions, 1, members(1)).unwrap_err();
            assert_eq!(error, Error::Partitions(partitions));
        }
        for partitions in [1, MAX_PARTITIONS] {
            assert_eq!(Map::bootstrap(CLUSTER, partitions, 1, members(1)).unwrap().partitions(), partitions);
        }
    }

    #[test]
    fn bootstrap_rejects_invalid_replica_and_member_counts() {
        for (factor, count) in [(0, 3), (4, 3), (8, 9)] {
            let error = Map::bootstrap(CLUSTER, 16, factor, members(count)).unwrap_err();
            assert_eq!(error, Error::ReplicationFactor { factor, members: count as usize });
        }
        assert_eq!(bootstrap(Vec::new()), Err(Error::MemberCount(0)));
        assert_eq!(bootstrap(members(1001)), Err(Error::MemberCount(1001)));
    }

    #[test]
    fn bootstrap_rejects_duplicate_ids_names_and_addresses() {
        type Share = fn(&mut Member, &Member);
        let shared: [(&str, Share); 5] = [
            ("id", |member, other| member.id = other.id),
            ("name", |member, other| member.name.clone_from(&other.name)),
            ("client address", |member, other| member.client_address.clone_from(&other.client_address)),
            ("peer address", |member, other| member.peer_address.clone_from(&other.peer_address)),
            ("admin address", |member, other| member.admin_address.clone_from(&other.admin_address)),
        ];
        for (expected, share) in shared {
            let mut members = members(4);
            let other = members[0].clone();
            share(&mut members[3], &other);
            assert!(matches!(bootstrap(members), Err(Error::Duplicate { what, .. }) if what == expected), "{expected}");
        }
    }

    #[test]
    fn bootstrap_rejects_invalid_member_fields() {
        let broken: [fn(&mut Member); 5] = [
            |member| member.name.clear(),
            |member| member.peer_address.clear(),
            |member| member.client_address = "a".repeat(256),
            |member| member.weight = 0,
            |member| member.weight = 1001,
        ];
        for (at, break_it) in broken.into_iter().enumerate() {
            let mut members = members(3);
            break_it(&mut members[1]);
            assert!(matches!(bootstrap(members), Err(Error::Member { .. })), "{at}");
        }
    }

    #[test]
    fn each_new_store_has_its_own_first_version() {
        let new = |id| Map::of_new_store(ClusterId([id; 16]), 4, None, members(1)).unwrap();
        assert_eq!(new(1), new(1));
        assert!(new(1).first_version.abs_diff(new(2).first_version) > 1 << 32);
        assert_eq!(Map::decode(new(1).encode()), Ok(new(1)));
    }

    #[test]
    fn map_round_trips() {
        let mut map = bootstrap(members(5)).unwrap();
        map.members[1].state = MemberState::Joining;
        map.members[2].state = MemberState::Leaving;
        map.members[3].zone.clear();
        assert_eq!(Map::decode(map.encode()), Ok(map));
    }

    #[test]
    fn decode_rejects_malformed_maps() {
        let bytes = bootstrap(members(3)).unwrap().encode();
        for length in 0..bytes.len() {
            assert!(Map::decode(bytes.slice(..length)).is_err(), "cut to {length}");
        }
        assert!(Map::decode([&bytes[..], b"x"].concat().into()).is_err(), "one byte too many");
        assert!(Map::decode([b"\x05", &bytes[1..]].concat().into()).is_err(), "an unknown version");
    }
}
