//! `/admin/v1/check`: requests a check of all partitions, and reports its progress.

use annulus_api::Id;
use annulus_api::check::{Check, Incomplete, MAX_LISTED};
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::check::{CHECK_LEVEL, Request};
use annulus_http::{Problem, Response};
use http::Method;
use http::request::Parts;

use super::all_partitions::{deadline, to_all};
use crate::http::protocol::json::respond;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Handles both methods. A partition that does not respond is listed, and does not fail the request.
pub(crate) async fn handle<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Response, Problem> {
    let deadline = deadline(edge, parts.uri.query())?;
    edge.check_level(CHECK_LEVEL, "a check").await?;
    let request = if parts.method == Method::POST { Request::Start } else { Request::Read };
    Ok(respond(&summary(to_all(edge, deadline, |_| Operation::Check(request)).await?)))
}

fn summary(replies: Vec<Reply>) -> Check {
    let mut check = Check { checked_ms: Some(u64::MAX), ..Check::default() };
    for (partition, reply) in (0..).zip(replies) {
        check.partitions += 1;
        let Reply::Check(status) = reply else {
            check.unavailable.push(partition);
            check.checked_ms = None;
            continue;
        };
        check.bytes += status.bytes;
        check.checked_ms = check.checked_ms.min(status.complete_ms);
        if status.is_pending {
            check.pending += 1;
            check.pending_bytes += status.bytes;
        }
        let Some(verdict) = status.last else { continue };
        if verdict.is_disputed {
            check.disputed.push(partition);
        }
        if !verdict.missing.is_empty() {
            check.incomplete.push(Incomplete { partition, missing: verdict.missing.into_iter().map(Id).collect() });
        }
    }
    check.unavailable.truncate(MAX_LISTED);
    check.incomplete.truncate(MAX_LISTED);
    check.disputed.truncate(MAX_LISTED);
    check
}
