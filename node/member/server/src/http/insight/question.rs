//! `POST /admin/v1/questions`: the requests that members send to each other about their records.

use std::sync::Arc;
use std::time::Duration;

use annulus_api::overview::{LastBackup, MemberReport};
use annulus_core::id::MemberId;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, RequestBody, Response};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::activity::changes::Search;
use crate::http::protocol::json::{from_json, to_json};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::limiting::rates::Demand;
use crate::router::Router;
use crate::runtime::Clock;

/// Time for which a search waits for the end of earlier ones.
const SEARCH_WAIT: Duration = Duration::from_secs(3);

/// A request, and the member that it is for. Another node can have that member's address by now.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Addressed<Q> {
    pub(super) to: String,
    pub(super) question: Q,
    /// If present, the receiver passes the request on, because the sender has no link to that member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) relay_timeout_ms: Option<u32>,
}

/// A request of another member.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// Returns `Top`.
    Top { limit: usize },
    /// Returns a list of `SlowRequest`.
    Slow { limit: usize },
    /// Returns `AuditLog`.
    Audit(Search),
    /// Returns `MemberReport`.
    Report {},
    /// Stores the backup, and returns null.
    LastBackup(LastBackup),
    /// Returns `Sums`.
    Limits { from: u64, demand: Demand, max_age_ms: u32 },
}

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    let (body, _reservation) = edge.resources.read_body(body, edge.resources.limits.max_admin_body_bytes).await?;
    let Addressed { to, question, relay_timeout_ms } = from_json(&body)?;
    if let Some(timeout_ms) = relay_timeout_ms
        && let Some(member) = edge.map()?.members.iter().find(|member| member.id.to_string() == to)
    {
        let body = to_json(&Addressed { to, question, relay_timeout_ms: None });
        let response = edge.router.ask(&member.admin_address, body, Duration::from_millis(timeout_ms.into())).await;
        let response = response.map_err(|reason| Problem::temporary(Kind::NotReady, reason))?;
        return Ok(content("application/json", edge.resources.memory.hold(response)?));
    }
    if to != edge.member().to_string() {
        let detail = format!("the request is for another member, and this is {}", edge.member());
        return Err(Problem::new(Kind::MemberMismatch, detail));
    }
    Ok(content("application/json", edge.resources.memory.hold(answer(edge, question).await?)?))
}

/// Returns the JSON of this member's response.
pub(super) async fn answer<R: Router>(edge: &Edge<R>, question: Question) -> Result<Bytes, Problem> {
    let (resources, now) = (Arc::clone(&edge.resources), Instant::now());
    let failed =
        |error: &dyn std::fmt::Display| Problem::new(Kind::Internal, format!("its files can't be used: {error}"));
    Ok(match question {
        Question::Top { limit } => to_json(&resources.activity.top.report(now.into_std(), limit)),
        Question::Slow { limit } => to_json(&resources.activity.slow.latest(limit)),
        Question::Report {} => to_json(&report(edge)),
        Question::Audit(search) => {
            let turn = edge.resources.insight.searches.take(now + SEARCH_WAIT).await?;
            let found = spawn_blocking(move || (resources.activity.changes.search(&search), turn).0).await;
            to_json(&found.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?)
        }
        Question::LastBackup(backup) => {
            let stored = spawn_blocking(move || resources.activity.last_backup.set(backup)).await;
            to_json(&stored.map_err(|error| failed(&error))?)
        }
        Question::Limits { from, demand, max_age_ms } => {
            let from = MemberId::new(from).ok_or_else(|| Problem::new(Kind::InvalidJson, "`from` must not be 0"))?;
            let max_age = Duration::from_millis(max_age_ms.into());
            to_json(&resources.limiter.collector().exchange(now.into_std(), from, demand, max_age))
        }
    })
}

fn report<R: Router>(edge: &Edge<R>) -> MemberReport {
    let (status, resources) = (edge.router.status(), &edge.resources);
    let (requests, errors, latency_counts) = resources.activity.totals.read();
    MemberReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ready: status.not_ready.is_empty(),
        not_ready: status.not_ready,
        uptime_seconds: status.uptime.as_secs(),
        disk_bytes_free: status.disk.map(|disk| disk.free_bytes),
        disk_bytes_total: status.disk.map(|disk| disk.total_bytes),
        data_bytes: status.disk.map(|disk| disk.data_bytes),
        certificate_expires_ms: resources.security.status().expires_at.map(|seconds| seconds.saturating_mul(1000)),
        integrity: edge.router.integrity(),
        last_backup: resources.activity.last_backup.get(),
        role: edge.router.role(),
        time_ms: Clock::wall_ms(),
        requests,
        errors,
        limited: resources.limiter.rejections.total(),
        latency_counts,
    }
}
