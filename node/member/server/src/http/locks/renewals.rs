//! `POST /v1/renewals`: renews many locks in one request.
//!
//! ```text
//! POST ─▶ parse ─┬─▶ Router ─▶ renewed ──────────────┐
//!                ├─▶ Router ─▶ not held: its problem ┼─▶ 200, one result for each, in their order
//!                └─▶ Router ─▶ …                     ┘
//! ```
//!
//! Each renewal is a separate operation, and nothing is atomic across locks. An invalid body is rejected as a whole,
//! but a failed renewal is reported in its own result. All renewals run concurrently with the same timeout.

use std::time::Duration;

use annulus_access::Can;
use annulus_api::lock::{LockRenewals, LocksRenewed, NamedRenewal, RenewalResult};
use annulus_api::{BoundedList, text};
use annulus_core::partition::lock::{MAX_RENEWALS, MAX_RENEWALS_BODY_BYTES, Name};
use annulus_http::response::content;
use annulus_http::{Exchange, Kind, Problem, RequestBody, Response};
use bytes::Bytes;
use futures_util::future::join_all;
use http::request::Parts;

use super::lock;
use crate::activity::top::List;
use crate::http::admission::gate::Gate;
use crate::http::admission::visit::{Access, Visit};
use crate::http::protocol::headers::Headers;
use crate::http::protocol::json::{from_json, to_json};
use crate::http::protocol::{base64_field, query};
use crate::http::state::edge::Edge;
use crate::router::Router;

/// A lock to be renewed.
#[derive(Debug, PartialEq, Eq)]
struct Renewal {
    name: Name,
    token: u64,
    ttl_ms: u64,
}

/// Renews all locks in the body.
pub(crate) async fn post<R: Router>(
    edge: &Edge<R>,
    gate: &Gate,
    visit: &Visit<'_>,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
    exchange: &Exchange<'_>,
) -> Result<Response, Problem> {
    let timeout = lock::timeout(edge, parts)?;
    headers.no_condition()?;
    // The reservation is held until the response, because the names stay in memory until then.
    let (body, _reservation) = edge.resources.read_body(body, MAX_RENEWALS_BODY_BYTES).await?;
    exchange.take_turn().await;
    let renewals = read(&body)?;
    drop(body);
    let (caller, map) = (visit.caller(), edge.map()?);
    let results = join_all(renewals.iter().map(|renewal| {
        let group = map.partition_of(renewal.name.bytes()).group();
        async move {
            let leader = edge.router.other_leader(group).map(|leader| leader.to_string());
            let Renewal { name, token, ttl_ms } = renewal;
            // A client that has lost the right to one lock keeps its other locks.
            let renewed =
                match caller.check(Can::Hold, name.bytes()).inspect_err(|problem| visit.audit_forbidden(problem)) {
                    Ok(()) => {
                        visit.count(List::Locks, name.bytes(), Access::Write, 0);
                        lock::renewed(edge, group, name.clone(), *token, *ttl_ms, timeout).await
                    }
                    Err(problem) => Err(problem),
                };
            let renewed = renewed.map_err(|problem| caller.hide_holders(name.bytes(), problem));
            if let Err(problem) = &renewed {
                edge.resources.metrics.http.problems.report(problem);
                gate.reconnect_if_wrong_store(problem);
            }
            result_json(renewal, renewed, leader)
        }
    }));
    let written = to_json(&LocksRenewed { locks: results.await });
    // The locks are renewed, so the response is sent even if its memory can't be reserved.
    let held = edge.resources.memory.hold(written.clone()).unwrap_or(written);
    Ok(content("application/json", held))
}

fn result_json(renewal: &Renewal, renewed: Result<Duration, Problem>, leader: Option<String>) -> RenewalResult<'_> {
    let (name, name_base64) = text::encode(renewal.name.bytes());
    let token = renewal.token;
    let (ttl_ms, valid_ms, problem) = match renewed {
        Ok(valid) => (Some(renewal.ttl_ms), Some(u64::try_from(valid.as_millis()).unwrap_or(u64::MAX)), None),
        Err(problem) => (None, None, Some(problem.to_value())),
    };
    RenewalResult { name, name_base64, token, ttl_ms, valid_ms, problem, leader }
}

fn read(body: &[u8]) -> Result<Vec<Renewal>, Problem> {
    let LockRenewals::<BoundedList<NamedRenewal, MAX_RENEWALS>> { locks } = from_json(body)?;
    if !(1..=MAX_RENEWALS).contains(&locks.count) {
        let detail = format!("`locks` has {} locks; it must have 1 to {MAX_RENEWALS}", locks.count);
        let problem = Problem::new(Kind::InvalidJson, detail).with("field", "locks");
        return Err(problem.with("limit", MAX_RENEWALS).with("found", locks.count));
    }
    let numbered = locks.items.into_iter().enumerate();
    numbered.map(|(at, entry)| renewal(&format!("locks[{at}]"), entry)).collect()
}

fn renewal(place: &str, entry: NamedRenewal) -> Result<Renewal, Problem> {
    let invalid = |detail: String| Problem::new(Kind::InvalidJson, detail).with("place", place);
    let name = match (entry.name, entry.name_base64) {
        (Some(text), None) => Bytes::from(text.into_owned()),
        (None, Some(base64)) => base64_field::decode(&format!("{place}.name_base64"), &base64).map_err(invalid)?,
        _ => return Err(invalid(format!("`{place}` must have exactly one of `name` and `name_base64`"))),
    };
    let name = Name::new(name).map_err(|error| query::invalid_lock_name(error).with("place", place))?;
    let ttl_ms = lock::ttl_ms(&entry.ttl_ms).map_err(|problem| problem.with("place", place))?;
    Ok(Renewal { name, token: entry.token, ttl_ms })
}

#[cfg(test)]
mod tests {
    use annulus_core::partition::lock::MAX_NAME_BYTES;

    use super::*;

    #[test]
    fn the_largest_request_fits_the_body_limit() {
        let longest = "\\u0001".repeat(MAX_NAME_BYTES);
        let lock = format!(r#"{{"name":"{longest}","token":{},"ttl_ms":86400000}}"#, u64::MAX);
        let body = format!(r#"{{"locks":[{}]}}"#, vec![lock; MAX_RENEWALS].join(","));
        assert!(body.len() <= MAX_RENEWALS_BODY_BYTES, "{}", body.len());
        assert_eq!(read(body.as_bytes()).unwrap().len(), MAX_RENEWALS);
    }
}
