//! `/admin/v1/recovery`: lists the copies that survived the loss of a majority, and recovers the store from them.

use std::collections::BTreeSet;
use std::rc::Rc;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::recovery::{Loss, Request, number_of, remains};
use annulus_http::response::content;
use bytes::Bytes;
use http::request::Parts;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::{Value, json};

use super::admin::{from_json, parsed};
use super::edge::Edge;
use super::problem::{Kind, Problem};
use super::ring::Id;
use super::{Response, query};
use crate::recovery::{self, Error, Findings};
use crate::router::Router;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Confirmation {
    give_up: Vec<GivenUp>,
}

#[derive(Deserialize)]
struct GivenUp(#[serde(deserialize_with = "parsed")] MemberId);

/// Shows the copies that are left.
pub(super) async fn get<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    edge.map()?;
    let findings = recovery::examine(&*edge.router).await.map_err(problem)?;
    let map = findings.map();
    let members = map.members.iter();
    let members =
        members.map(|member| json!({"id": Id(member.id), "name": member.name, "lost": findings.lost.get(&member.id)}));
    let preview = json!({
        "needed": findings.is_needed(),
        "interrupted": findings.is_interrupted(),
        "recovered_before": number_of(map.epoch) > 0,
        "replication_factor": map.replication_factor,
        "members": members.collect::<Value>(),
        "partitions": partitions(&findings),
    });
    Ok(content("application/json", edge.resources.memory.hold(Bytes::from(preview.to_string()))?))
}

/// Recovers the store.
pub(super) async fn post<R: Router>(edge: &Edge<R>, parts: &Parts, body: &mut Incoming) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let (body, _reservation) = edge.resources.read_body(body, edge.resources.limits.max_admin_body_bytes).await?;
    let give_up: BTreeSet<MemberId> =
        from_json::<Confirmation>(&body)?.give_up.into_iter().map(|member| member.0).collect();
    edge.map()?;
    // A task of its own, so that a client that disconnects does not leave the store paused.
    let router = Rc::clone(&edge.router);
    let task = tokio::task::spawn_local(async move { recovery::recover(&*router, &give_up).await });
    let (findings, plan) =
        task.await.unwrap_or_else(|error| Err(Error::Interrupted(error.to_string()))).map_err(problem)?;
    let result = json!({
        "epoch": plan.map.epoch,
        "replication_factor": plan.map.replication_factor,
        "partitions": partitions(&findings),
    });
    // Not limited by the memory for responses: 429 would claim that nothing was changed.
    Ok(content("application/json", Bytes::from(result.to_string())))
}

/// Executes a step that the coordinator has sent.
pub(super) async fn step<R: Router>(edge: &Edge<R>, parts: &Parts, body: &mut Incoming) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let (body, _reservation) = edge.resources.read_body(body, edge.resources.limits.max_admin_body_bytes).await?;
    let request = Request::decode(body).map_err(|error| Problem::new(Kind::MalformedRequest, error.to_string()))?;
    let survey = edge.router.recovery_step(None, request).await;
    let survey = survey.map_err(|reason| Problem::new(Kind::RecoveryInterrupted, reason))?;
    Ok(content("application/octet-stream", survey.encode()))
}

fn partitions(findings: &Findings) -> Value {
    let describe = |group: GroupId| {
        let left = remains(&findings.surveys, group);
        let copies = left.copies.iter().map(|(member, copy)| {
            json!({"member": Id(*member), "last_version": copy.last.index, "age_ms": copy.age_ms, "bytes": copy.bytes})
        });
        let loss = match left.loss {
            Loss::Nothing => "nothing",
            Loss::LatestWrites => "latest-writes",
            Loss::Everything => "everything",
        };
        let copies: Value = copies.collect();
        Some(json!({"partition": group.partition()?.0, "has_quorum": left.has_quorum, "loss": loss, "copies": copies}))
    };
    findings.map().groups().filter_map(describe).collect()
}

fn problem(error: Error) -> Problem {
    let kind = if matches!(error, Error::Interrupted(_)) { Kind::RecoveryInterrupted } else { Kind::RecoveryRejected };
    Problem::new(kind, error.to_string())
}
