//! `GET /v1/health`: collects the facts for [`annulus_health::judge`].

use annulus_api::overview::{FullKeyspaces, MemberReport, Overview, OverviewMember};
use annulus_api::route::Right;
use annulus_api::usage::QuotaUsage;
use annulus_core::id::{MemberId, PartitionId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::{Map, MemberState};
use annulus_core::partition::keyspace::{KEYSPACE_LEVEL, Request};
use annulus_core::recovery::Rejection;
use annulus_health::{Facts, Leader, Member, Partition, Presence, judge};
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use tokio::time::Instant;

use super::gather::QUICK;
use super::overview;
use super::usage::submit;
use super::view::View;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};
use crate::runtime::Clock;

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    view: &View<'_>,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    if edge.router.is_given_up() {
        return Err(Problem::temporary(Kind::NoLeader, Rejection::GivenUp.to_string()));
    }
    let map = edge.map()?;
    let restoring = edge.resources.insight.restoring.get(async { Ok(is_restoring(edge, &map).await) });
    let (overview, is_restoring) = tokio::try_join!(overview::cached(edge), restoring)?;
    let mut facts = Facts { is_restoring: *is_restoring == Some(true), ..facts(edge, view, &map, &overview) };
    facts
        .unchecked
        .extend(is_restoring.is_none().then(|| "It is not known whether a restore is unfinished.".to_owned()));
    if view.caller.check_route(Right::Metrics).is_err() {
        hide_reports(view, &mut facts);
    }
    Ok(content("application/json", edge.resources.memory.hold(to_json(&judge(&facts)))?))
}

/// Returns `None` if the first partition does not respond.
async fn is_restoring<R: Router>(edge: &Edge<R>, map: &Map) -> Option<bool> {
    if map.level < KEYSPACE_LEVEL {
        return None;
    }
    match submit(edge, map, PartitionId(0), Operation::Keyspace(Request::List), Instant::now() + QUICK).await {
        Reply::Refused(Refusal::Restoring) => Some(true),
        Reply::Keyspace(_) => Some(false),
        _ => None,
    }
}

fn facts<R: Router>(edge: &Edge<R>, view: &View<'_>, map: &Map, overview: &Overview) -> Facts {
    let reaches_majority = |replicas: &[MemberId]| {
        2 * replicas.iter().filter(|id| **id == edge.member() || edge.router.is_linked(**id)).count() > replicas.len()
    };
    let partitions = (0..map.partitions()).zip(&map.assignments).map(|(partition, assignment)| Partition {
        replicas: assignment.replicas.clone(),
        leader: match edge.router.leadership(map, PartitionId(partition).group()) {
            // A leader that has lost its majority needs some seconds to step down.
            Leadership::Led(leader) if leader == edge.member() && !reaches_majority(&assignment.replicas) => {
                Leader::Absent
            }
            Leadership::Led(_) => Leader::Present,
            Leadership::Leaderless => Leader::Absent,
            Leadership::Unknown => Leader::Unknown,
        },
    });
    let members = Vec::from_iter(overview.members.iter().filter_map(|member| describe(edge, map, member)));
    let reached = members.iter().filter(|member| !matches!(member.presence, Presence::Down)).count();
    let is_cut_off = (2 * reached <= members.len()).then(|| {
        let (own, all) = (&edge.resources.activity.member, members.len());
        format!("This is the view of {own}, which reaches {reached} of {all} members. If the others are running, ask one of them too.")
    });
    let ledger = edge.resources.limiter.ledger();
    let quotas = view.policy.limits.quotas().iter().map(|quota| {
        let (keys, bytes) = ledger.used(&quota.keys).map(|used| (used.keys, used.bytes)).unzip();
        QuotaUsage { prefix: quota.keys.clone(), keys, bytes, max_keys: quota.max_keys, max_bytes: quota.max_bytes }
    });
    let is_partial = (ledger.is_partial && quotas.len() > 0)
        .then(|| "Quotas can be fuller, because some partitions are not counted.".to_owned());
    Facts {
        now_ms: Clock::wall_ms(),
        replication_factor: map.replication_factor,
        partitions: partitions.collect(),
        moves: map.moves.len(),
        members,
        faults: edge.router.faults(),
        quotas: quotas.collect(),
        is_restoring: false,
        unchecked: is_cut_off.into_iter().chain(is_partial).collect(),
    }
}

/// Returns `None` for a member that has left the map since its report.
fn describe<R: Router>(edge: &Edge<R>, map: &Map, member: &OverviewMember) -> Option<Member> {
    let OverviewMember { id, name, error, report } = member;
    let takes_replicas = matches!(map.member(id.0)?.state, MemberState::Joining | MemberState::Active);
    let presence = match report {
        _ if id.0 != edge.member() && !edge.router.is_linked(id.0) => Presence::Down,
        Some(report) => Presence::Reported(Box::new(report.clone())),
        None => Presence::NoReport(error.clone().unwrap_or_default()),
    };
    Some(Member { id: id.0, name: name.clone(), takes_replicas, presence })
}

/// Keeps the facts that the ring, the probes and `usage` also show to the caller, and the free space, which explains rejected writes.
fn hide_reports(view: &View<'_>, facts: &mut Facts) {
    facts.quotas.retain(|quota| view.sees_key(None, quota.prefix.as_bytes()));
    for member in &mut facts.members {
        let Presence::Reported(report) = &mut member.presence else { continue };
        let MemberReport { ready, not_ready_ms, role, disk_bytes_free, disk_bytes_total, .. } = **report;
        let full_keyspaces = report.full_keyspaces.take().map(|FullKeyspaces { mut fullest, .. }| {
            fullest.retain(|keyspace| view.sees_keyspace(keyspace.name.as_bytes()));
            FullKeyspaces { count: fullest.len(), fullest }
        });
        let visible =
            MemberReport { ready, not_ready_ms, role, disk_bytes_free, disk_bytes_total, ..MemberReport::default() };
        **report = MemberReport { full_keyspaces, ..visible };
    }
    let hidden =
        "Certificates, damage, failed requests and the quotas of others are shown only with the right `metrics`.";
    facts.unchecked.push(hidden.to_owned());
}
