//! `GET /admin/v1/plan`: the pending moves, the gates that block them, and the state of the members.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_api::ring::MemberState;
use annulus_api::{Id, plan as api};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::map::plan::{self, GateKind, MemberStatus, Planned, Step};
use annulus_core::partition::Consistency;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;

use super::map_group;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Returns the plan of the map group's leader.
pub(crate) async fn handle<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    let plan = match map_group::submit(edge, Operation::ReadPlan).await? {
        Reply::Plan(plan) => plan,
        reply => return Err(map_group::failure_problem(&reply)),
    };
    let map = map_of(edge, plan.epoch).await?;
    Ok(content("application/json", edge.resources.memory.hold(Bytes::from(body(&plan, &map)))?))
}

/// Encodes a plan as JSON. `map` must have the plan's epoch or a newer one.
pub fn body(plan: &plan::Plan, map: &Map) -> Vec<u8> {
    serde_json::to_vec(&plan_json(plan, map)).expect("strings and numbers always serialise")
}

/// The map of this epoch, or a newer one: this member's own, or the leader's if this member is behind.
async fn map_of<R: Router>(edge: &Edge<R>, epoch: u64) -> Result<Arc<Map>, Problem> {
    let ours = edge.map()?;
    if ours.epoch >= epoch {
        return Ok(ours);
    }
    match map_group::submit(edge, Operation::ReadMap { consistency: Consistency::Linearizable }).await? {
        Reply::Map(map) => Map::decode(map).map(Arc::new).map_err(|error| {
            Problem::new(Kind::Internal, format!("the map of the map group's leader can't be read: {error}"))
        }),
        reply => Err(map_group::failure_problem(&reply)),
    }
}

fn plan_json<'a>(plan: &plan::Plan, map: &'a Map) -> api::Plan<'a> {
    let report: BTreeMap<MemberId, &MemberStatus> = plan.members.iter().map(|report| (report.member, report)).collect();
    let replicas = replicas(map);
    let members = map.members.iter().map(|member| {
        let report = report.get(&member.id);
        let heard_ms = report.and_then(|report| report.ago_ms);
        api::PlanMember {
            id: Id(member.id),
            name: member.name.as_str().into(),
            zone: member.zone.as_str().into(),
            weight: member.weight,
            state: MemberState::from(member.state).into(),
            replicas: replicas.get(&member.id).copied().unwrap_or_default(),
            leads: report.map_or(0, |report| report.leads.into()),
            epoch: report.filter(|_| heard_ms.is_some()).map(|report| report.epoch),
            heard_ms,
            client_address: member.client_address.as_str().into(),
            peer_address: member.peer_address.as_str().into(),
            admin_address: member.admin_address.as_str().into(),
        }
    });
    api::Plan {
        epoch: plan.epoch,
        format_level: map.level,
        replication_factor: map.replication_factor as u32,
        settled: plan.settled,
        moves_left: plan.moves_left.into(),
        moves_under_way: plan.moves_under_way.into(),
        bytes_left: plan.bytes_left,
        bytes_per_second: plan.bytes_per_second,
        seconds_left: plan.seconds_left(),
        moves: plan.moves.iter().map(|planned| move_json(planned, map)).collect(),
        members: members.collect(),
    }
}

/// Counts the current and incoming replicas of each member, in one pass over the groups.
fn replicas(map: &Map) -> BTreeMap<MemberId, u64> {
    let mut counts = BTreeMap::new();
    for group in map.groups() {
        let voters = map.group(group).map_or(&[][..], |(voters, _)| voters);
        let incoming = map.moves.get(&group).and_then(|moving| moving.add);
        for id in voters.iter().copied().chain(incoming) {
            *counts.entry(id).or_default() += 1;
        }
    }
    counts
}

fn move_json(planned: &Planned, map: &Map) -> api::PlanMove<'static> {
    let step = match planned.step {
        Step::Waiting => api::Step::Waiting,
        Step::Adding => api::Step::Adding,
        Step::Copying => api::Step::Copying,
        Step::Switching => api::Step::Switching,
        Step::Cancelling => api::Step::Cancelling,
        Step::Recording => api::Step::Recording,
    };
    api::PlanMove {
        group: planned.group.0,
        partition: planned.group.partition().map(|partition| partition.0),
        from: planned.from.map(Id),
        to: planned.to.map(Id),
        step: step.into(),
        gate: planned.gate.map(|gate| gate_json(planned.group, gate, map)),
        bytes: planned.bytes,
        bytes_sent: planned.sent,
    }
}

fn gate_json(group: GroupId, gate: plan::Gate, map: &Map) -> api::Gate<'static> {
    let member = gate.member.map_or_else(
        || "a member".to_owned(),
        |id| map.member(id).map_or_else(|| id.to_string(), |member| member.name.clone()),
    );
    let group =
        group.partition().map_or_else(|| "the map".to_owned(), |partition| format!("partition {}", partition.0));
    let (name, message) = match gate.kind {
        GateKind::MoveSlots => (api::GateName::MoveSlots, "the maximum number of moves is running".to_owned()),
        GateKind::MemberUnreachable => (
            api::GateName::MemberUnreachable,
            format!("{member} must receive a replica, but has not reported recently"),
        ),
        GateKind::NoLeader => {
            (api::GateName::NoLeader, format!("{group} has no leader, or its leader has not reported recently"))
        }
        GateKind::NoQuorum => {
            (api::GateName::NoQuorum, format!("too few replicas would be left, because {member} does not respond"))
        }
        GateKind::CatchingUp => {
            (api::GateName::CatchingUp, format!("{member} has not received all data of {group} yet"))
        }
        GateKind::LeaderMoving => {
            (api::GateName::LeaderMoving, format!("{member} leads {group}, and must transfer the leadership first"))
        }
        GateKind::NotKnownYet => (
            api::GateName::NotKnownYet,
            "the leader of the map is new, and not all members have reported to it yet".to_owned(),
        ),
    };
    api::Gate { name: name.into(), member: gate.member.map(Id), message }
}
