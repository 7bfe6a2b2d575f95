//! `/admin/v1/recovery`: lists the copies that survived the loss of a majority, and recovers the store from them.

use std::collections::BTreeSet;
use std::rc::Rc;

use annulus_api::Id;
use annulus_api::recovery::{
    self as api, PartitionCopy, PartitionRemains, Recovered, RecoveryConfirmation, RecoveryMember, RecoveryPreview,
};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::recovery::{Loss, Request, number_of, remains};
use annulus_http::response::content;
use annulus_http::{Kind, Problem, RequestBody, Response};
use http::request::Parts;

use crate::http::protocol::json::{from_json, respond, to_json};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::recovery::{self, Error, Findings};
use crate::router::Router;

/// Shows the copies that are left.
pub(crate) async fn get<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    edge.map()?;
    let findings = recovery::examine(&*edge.router).await.map_err(problem)?;
    let map = findings.map();
    let members = map.members.iter().map(|member| RecoveryMember {
        id: Id(member.id),
        name: member.name.clone(),
        lost: findings.lost.get(&member.id).cloned(),
    });
    let preview = RecoveryPreview {
        needed: findings.is_needed(),
        interrupted: findings.is_interrupted(),
        recovered_before: number_of(map.epoch) > 0,
        replication_factor: map.replication_factor as u32,
        members: members.collect(),
        partitions: partitions(&findings),
    };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&preview))?))
}

/// Recovers the store.
pub(crate) async fn post<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let (body, _reservation) = edge.resources.read_body(body, edge.resources.limits.max_admin_body_bytes).await?;
    let give_up: BTreeSet<MemberId> =
        from_json::<RecoveryConfirmation>(&body)?.give_up.into_iter().map(|member| member.0).collect();
    edge.map()?;
    // A task of its own, so that a client that disconnects does not leave the store paused.
    let router = Rc::clone(&edge.router);
    let task = tokio::task::spawn_local(async move { recovery::recover(&*router, &give_up).await });
    let (findings, plan) =
        task.await.unwrap_or_else(|error| Err(Error::Interrupted(error.to_string()))).map_err(problem)?;
    let result = Recovered {
        epoch: plan.map.epoch,
        replication_factor: plan.map.replication_factor as u32,
        partitions: partitions(&findings),
    };
    // Not limited by the memory for responses: 429 would claim that nothing was changed.
    Ok(respond(&result))
}

/// Executes a step that the coordinator has sent.
pub(crate) async fn step<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let (body, _reservation) = edge.resources.read_body(body, edge.resources.limits.max_admin_body_bytes).await?;
    let request = Request::decode(body).map_err(|error| Problem::new(Kind::MalformedRequest, error.to_string()))?;
    let survey = edge.router.recovery_step(None, request).await;
    let survey = survey.map_err(|reason| Problem::new(Kind::RecoveryInterrupted, reason))?;
    Ok(content("application/octet-stream", survey.encode()))
}

fn partitions(findings: &Findings) -> Vec<PartitionRemains> {
    let describe = |group: GroupId| {
        let left = remains(&findings.surveys, group);
        let copies = left.copies.iter().map(|(member, copy)| PartitionCopy {
            member: Id(*member),
            last_version: copy.last.index,
            age_ms: copy.age_ms,
            bytes: copy.bytes,
        });
        let loss = match left.loss {
            Loss::Nothing => api::Loss::Nothing,
            Loss::LatestWrites => api::Loss::LatestWrites,
            Loss::Everything => api::Loss::Everything,
        };
        Some(PartitionRemains {
            partition: group.partition()?.0,
            has_quorum: left.has_quorum,
            loss,
            copies: copies.collect(),
        })
    };
    findings.map().groups().filter_map(describe).collect()
}

fn problem(error: Error) -> Problem {
    let kind = if matches!(error, Error::Interrupted(_)) { Kind::RecoveryInterrupted } else { Kind::RecoveryRejected };
    Problem::new(kind, error.to_string())
}
