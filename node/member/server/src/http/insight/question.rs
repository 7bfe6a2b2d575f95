//! `POST /admin/v1/questions`: the requests that members send to each other about their records.

use std::sync::Arc;
use std::time::Duration;

use annulus_api::activity::TopSort;
use annulus_core::id::MemberId;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, RequestBody, Response};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::member_report::report;
use crate::activity::changes::Search;
use crate::activity::journal::Span;
use crate::activity::last_backup::BackupRecord;
use crate::activity::watches::Selection;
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
    /// Returns `Excerpt`.
    Timeline(Span),
    /// Returns a list of `SeenRevision`.
    Revisions { keyspace: String, id: u64 },
    /// Returns `Top`. Older members neither send nor read `sort`, and sort by requests.
    Top { limit: usize, sort: Option<TopSort> },
    /// Returns a list of `SlowRequest`.
    Slow { limit: usize },
    /// Returns `AuditLog`.
    Audit(Search),
    /// Returns `WatchList`.
    Watches(Selection),
    /// Returns `Ending`. With `only_open`, a watch of a keyspace other than `default` is not ended.
    EndWatch { number: u64, only_open: bool },
    /// Returns `Sightings`.
    Leases { keyspace: String, id: u64, leases: Vec<i64> },
    /// Returns `MemberReport`.
    Report {},
    /// Stores the backup, and returns null.
    LastBackup(BackupRecord),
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
        Question::Timeline(span) => to_json(&resources.activity.journal.excerpt(span)),
        Question::Revisions { keyspace, id } => to_json(&resources.activity.journal.revisions(keyspace, id)),
        Question::Top { limit, sort } => {
            to_json(&resources.activity.top.sorted_report(now.into_std(), limit, sort.unwrap_or(TopSort::Requests)))
        }
        Question::Slow { limit } => to_json(&resources.activity.slow.latest(limit)),
        Question::Watches(selection) => {
            let member = edge.member();
            let listing = move || resources.open_watches.list(member, &resources.activity.member, &selection);
            to_json(&spawn_blocking(listing).await.map_err(|error| Problem::new(Kind::Internal, error.to_string()))?)
        }
        Question::EndWatch { number, only_open } => {
            to_json(&resources.open_watches.end(edge.member(), &resources.activity.member, number, only_open))
        }
        Question::Leases { keyspace, id, leases } => to_json(&resources.lease_clients.find(&keyspace, id, &leases)),
        Question::Report {} => to_json(&report(edge)),
        Question::Audit(search) => {
            let turn = edge.resources.insight.searches.take(now + SEARCH_WAIT).await?;
            let found = spawn_blocking(move || (resources.activity.changes.search(&search), turn).0).await;
            to_json(&found.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?)
        }
        Question::LastBackup(backup) => {
            let stored = spawn_blocking(move || resources.activity.last_backup.add(backup, Clock::wall_ms())).await;
            to_json(&stored.map_err(|error| failed(&error))?)
        }
        Question::Limits { from, demand, max_age_ms } => {
            let from = MemberId::new(from).ok_or_else(|| Problem::new(Kind::InvalidJson, "`from` must not be 0"))?;
            let max_age = Duration::from_millis(max_age_ms.into());
            to_json(&resources.limiter.collector().exchange(now.into_std(), from, demand, max_age))
        }
    })
}
