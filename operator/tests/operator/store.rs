//! A store without processes. It uses the real map and move planner, and a model of the Raft groups.

#[path = "../../../node/member/core/tests/groups/mod.rs"]
pub mod groups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_client::admin::{Gate, Members, Plan, PlannedMember, PlannedMove, Step};
use annulus_client::node::{Bootstrap, MemberSpec};
use annulus_client::{ClusterId, MemberId, Ring};
use annulus_core::id::GroupId;
use annulus_core::map::change::Change;
use annulus_core::map::level::SUPPORTED;
use annulus_core::map::{
    Command, Desired, Intent, Map, Member, MemberState, Reason, Report, Reports, command, plan, planner,
};
use annulus_core::time::Instant;
use annulus_operator::stores::{Error, StoreView};
use serde_json::json;

use groups::Groups;

const TICK: Duration = Duration::from_millis(100);

/// The map, the modelled groups, and the reports of their leaders.
pub struct Store {
    pub map: Map,
    pub groups: Groups,
    /// Members that run, but whose reports don't reach the map leader.
    pub unheard: BTreeSet<MemberId>,
    /// Members that send reports, but take no part in any group.
    pub hung: BTreeSet<MemberId>,
    reports: Reports,
    now: Instant,
}

impl Store {
    /// Creates a store from a bootstrap request.
    pub fn bootstrap(request: &Bootstrap) -> Result<Self, Error> {
        let members = request.members.iter().map(|spec| {
            let Desired { id, name, zone, weight, client_address, peer_address, admin_address } = desired(spec);
            Member { id, name, zone, weight, state: MemberState::Active, client_address, peer_address, admin_address }
        });
        let cluster: ClusterId = request.cluster.parse().expect("the UID is a UUID");
        let factor = usize::try_from(request.replication_factor).expect("it is small");
        let mut map = Map::bootstrap(cluster, request.partitions, factor, members.collect())
            .map_err(|error| refused("invalid-bootstrap", &error.to_string()))?;
        map.level = SUPPORTED;
        let now = Instant(1_000_000_000);
        let groups = Groups::of(&map);
        Ok(Self { map, groups, unheard: BTreeSet::new(), hung: BTreeSet::new(), reports: Reports::new(now, TICK), now })
    }

    /// Gives up a member, as a recovery does.
    pub fn recover_without(&mut self, name: &str) {
        let members = self.map.members.iter().filter(|member| member.name != name).cloned().collect();
        let map = Map::bootstrap(self.map.cluster, self.map.partitions(), 3, members).unwrap();
        self.map = Map { epoch: annulus_core::recovery::JUMP, level: self.map.level, ..map };
        self.groups = Groups::of(&self.map);
    }

    /// Replaces the member list.
    pub fn set_members(&mut self, fence: u64, request: &Members) -> Result<(), Error> {
        self.submit(fence, request.epoch, Command::Members(request.members.iter().map(desired).collect()))
    }

    /// Changes the number of replicas of each key.
    pub fn set_replication_factor(&mut self, fence: u64, epoch: u64, factor: u32) -> Result<(), Error> {
        self.submit(fence, Some(epoch), Command::ReplicationFactor(usize::try_from(factor).expect("it is small")))
    }

    /// Starts or cancels the drain of a member.
    pub fn drain(&mut self, fence: u64, name: &str, drains: bool) -> Result<(), Error> {
        let named = self.map.members.iter().find(|member| member.name == name).map(|member| member.id);
        let id = named.ok_or_else(|| refused("unknown-member", name))?;
        self.submit(fence, None, if drains { Command::Drain(id) } else { Command::Undrain(id) })
    }

    fn submit(&mut self, fence: u64, epoch: Option<u64>, command: Command) -> Result<(), Error> {
        let intent = Intent { fence, epoch, command };
        let (next, reason) = command::next(&self.map, &intent, &self.reports, self.now).map_err(|refusal| {
            let reason = match refusal {
                command::Refusal::StaleFence { .. } => "stale-fence",
                command::Refusal::MapChanged { .. } => "map-changed",
                command::Refusal::QuorumAtRisk { .. } => "quorum-at-risk",
                _ => "refused",
            };
            refused(reason, &refusal.to_string())
        })?;
        self.change(&next, reason);
        Ok(())
    }

    fn change(&mut self, next: &Map, reason: Reason) {
        if let Some(change) = Change::between(&self.map, next, reason, 0) {
            self.map = change.apply(&self.map).expect("a computed change applies to its map");
            self.map.check();
        }
    }

    /// Advances one second: running members follow the map and report, then the planner runs.
    pub fn round(&mut self, up: &BTreeSet<MemberId>) {
        self.now = self.now + Duration::from_secs(1);
        let (heard, up) = (up - &self.unheard, &(up - &self.hung));
        for group in self.map.groups().collect::<Vec<_>>() {
            self.elect(group, up);
            if self.has_quorum(group, up) && self.may_act(group, up) {
                let before = self.groups.groups[&group].leader;
                self.groups.act(group, &self.map);
                self.ensure_leader_is_up(group, before, up);
            }
        }
        let map_leader = &self.groups.groups[&GroupId::MAP].leader;
        if !up.contains(map_leader) {
            return;
        }
        for member in self.map.members.clone().iter().filter(|member| heard.contains(&member.id)) {
            let led =
                self.map.groups().filter(|group| self.has_quorum(*group, up)).map(|group| self.groups.report(group));
            let groups = led.filter(|(leader, _)| *leader == member.id).map(|(_, report)| report).collect();
            self.reports.take(self.now, member.id, Report { epoch: self.map.epoch, groups, usage: None });
        }
        if let Some((next, reason)) = planner::next(&self.map, &self.reports, self.now) {
            self.change(&next, reason);
        }
    }

    /// Elects a new leader if the old one is down and the group has a quorum.
    fn elect(&mut self, group: GroupId, up: &BTreeSet<MemberId>) {
        let quorum = self.has_quorum(group, up);
        let it = self.groups.groups.get_mut(&group).expect("a group of the store");
        if up.contains(&it.leader) || !quorum {
            return;
        }
        if let Some(successor) = it.voters.iter().find(|id| up.contains(id)) {
            (it.leader, it.term) = (*successor, it.term + 1);
            if group == GroupId::MAP {
                self.reports = Reports::new(self.now, TICK);
            }
        }
    }

    /// Corrects a leadership transfer to a member that is down, which the model does not prevent.
    fn ensure_leader_is_up(&mut self, group: GroupId, before: MemberId, up: &BTreeSet<MemberId>) {
        let it = self.groups.groups.get_mut(&group).expect("a group of the store");
        if !up.contains(&it.leader) {
            let successor = it.voters.iter().find(|id| up.contains(id) && **id != before);
            it.leader = successor.copied().unwrap_or(before);
        }
    }

    /// Returns whether the members in `up` form a quorum of a group.
    pub fn has_quorum(&self, group: GroupId, up: &BTreeSet<MemberId>) -> bool {
        let it = &self.groups.groups[&group];
        let enough = |ids: &BTreeSet<MemberId>| {
            ids.is_empty() || ids.iter().filter(|id| up.contains(id)).count() * 2 > ids.len()
        };
        enough(&it.voters) && enough(&it.outgoing)
    }

    /// A learner that is down never catches up.
    fn may_act(&self, group: GroupId, up: &BTreeSet<MemberId>) -> bool {
        let it = &self.groups.groups[&group];
        let adds = self.map.wanted(group).and_then(|wanted| wanted.moving).filter(|it| !it.cancelled);
        let adds = adds.and_then(|moving| moving.add);
        adds.is_none_or(|add| !it.learners.contains(&add) || up.contains(&add))
    }

    /// Returns whether a member is a voter of any group.
    pub fn holds(&self, id: MemberId) -> bool {
        self.groups.groups.values().any(|it| it.voters.contains(&id) || it.outgoing.contains(&id))
    }

    /// Returns the map leader's view, or an error if there is no leader.
    pub fn view(&self, up: &BTreeSet<MemberId>) -> Result<StoreView, Error> {
        let up = &(up - &self.hung);
        if !self.has_quorum(GroupId::MAP, up) || !up.contains(&self.groups.groups[&GroupId::MAP].leader) {
            return Err(Error::Unreachable("the map group has no leader".to_owned()));
        }
        let plan = plan::Plan::of(&self.map, &self.reports, self.now);
        Ok(StoreView { plan: self.plan(&plan), ring: Arc::new(self.ring()) })
    }

    fn plan(&self, of: &plan::Plan) -> Plan {
        let mut replicas: BTreeMap<MemberId, u64> = BTreeMap::new();
        for group in self.map.groups() {
            let voters = self.map.group(group).map_or(&[][..], |(voters, _)| voters);
            let incoming = self.map.moves.get(&group).and_then(|moving| moving.add);
            for id in voters.iter().copied().chain(incoming) {
                *replicas.entry(id).or_default() += 1;
            }
        }
        let members = self.map.members.iter().map(|member| {
            let heard = of.members.iter().find(|heard| heard.member == member.id);
            let heard_ms = heard.and_then(|heard| heard.ago_ms);
            PlannedMember {
                id: member.id,
                name: member.name.clone(),
                zone: member.zone.clone(),
                weight: member.weight,
                state: member.state,
                replicas: replicas.get(&member.id).copied().unwrap_or_default(),
                leads: heard.map_or(0, |heard| u64::from(heard.leads)),
                epoch: heard.filter(|_| heard_ms.is_some()).map(|heard| heard.epoch),
                heard_ms,
                client_address: member.client_address.clone(),
                peer_address: member.peer_address.clone(),
                admin_address: member.admin_address.clone(),
            }
        });
        let moves = of.moves.iter().map(|planned| PlannedMove {
            group: planned.group.0,
            partition: planned.group.partition().map(|partition| partition.0),
            from: planned.from,
            to: planned.to,
            step: Step::Waiting,
            gate: planned.gate.map(|gate| Gate {
                name: "gate".to_owned(),
                member: gate.member,
                message: format!("{:?}", gate.kind),
            }),
            bytes: planned.bytes,
            bytes_sent: planned.sent,
        });
        Plan {
            epoch: of.epoch,
            format_level: self.map.level,
            settled: of.settled,
            replication_factor: u32::try_from(self.map.replication_factor).expect("it is small"),
            moves_left: u64::from(of.moves_left),
            moves_under_way: u64::from(of.moves_under_way),
            bytes_left: of.bytes_left,
            bytes_per_second: of.bytes_per_second,
            seconds_left: of.seconds_left(),
            moves: moves.collect(),
            members: members.collect(),
        }
    }

    fn ring(&self) -> Ring {
        let map = &self.map;
        let id = |id: &MemberId| id.to_string();
        let state = |state: MemberState| match state {
            MemberState::Joining => "joining",
            MemberState::Active => "active",
            MemberState::Leaving => "leaving",
            MemberState::Draining => "draining",
        };
        let ring = json!({
            "cluster": map.cluster.to_string(), "epoch": map.epoch, "partitions": map.partitions(),
            "replication_factor": map.replication_factor,
            "members": map.members.iter().map(|member| json!({
                "id": id(&member.id), "name": member.name, "zone": member.zone, "state": state(member.state),
                "client_address": member.client_address,
            })).collect::<Vec<_>>(),
            "assignments": map.assignments.iter().enumerate().map(|(partition, assignment)| json!({
                "partition": partition, "replicas": assignment.replicas.iter().map(id).collect::<Vec<_>>(),
                "leader": id(&assignment.leader),
            })).collect::<Vec<_>>(),
        });
        serde_json::from_value(ring).expect("a map is a ring")
    }
}

fn refused(reason: &str, message: &str) -> Error {
    Error::Refused { reason: reason.to_owned(), message: message.to_owned() }
}

fn desired(spec: &MemberSpec) -> Desired {
    Desired {
        id: spec.id.parse().expect("an id"),
        name: spec.name.clone(),
        zone: spec.zone.clone(),
        weight: spec.weight,
        client_address: spec.client_address.clone(),
        peer_address: spec.peer_address.clone(),
        admin_address: spec.admin_address.clone(),
    }
}
