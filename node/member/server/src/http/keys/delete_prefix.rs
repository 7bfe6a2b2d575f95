//! `DELETE /v1/kv?prefix=`: deletes a page of keys.
//!
//! Each key is deleted separately, so other clients can see some of them deleted and others not yet. A request deletes at most as many keys as a
//! page has. Clients repeat it until `more` is false.

use annulus_access::Can;
use annulus_api::activity::AuditAction;
use annulus_api::key::KeysDeleted;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::{Change, Condition, Fence, Item, Key, MAX_SCAN_KEYS, Outcome, Write};
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::iter;
use http::request::Parts;
use tokio::time::Instant;

use super::kv;
use crate::activity::sample::Work;
use crate::http::admission::audited::Audited;
use crate::http::admission::visit::{Access, Visit};
use crate::http::locks::fence::{self, Claim};
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::failure::partition_problem;
use crate::http::protocol::headers::Headers;
use crate::http::protocol::json::respond;
use crate::http::protocol::query;
use crate::http::reads::listing::ListRequest;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Number of keys that are deleted at the same time. As in a batch, those of one partition share a message and a sync.
const CONCURRENCY: usize = annulus_types::key::MAX_BATCH_ITEMS;

/// Deletes up to one page of keys with the prefix.
pub(crate) async fn handle<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    parts: &Parts,
    headers: &Headers<'_>,
) -> Result<Response, Problem> {
    let [prefix, limit, timeout] = query::parameters(parts.uri.query(), ["prefix", "limit", "timeout"])?;
    if prefix.is_none_or(str::is_empty) {
        let detail = "it is required and must not be empty, so that no request deletes all keys by mistake";
        return Err(query::invalid("prefix", detail));
    }
    headers.no_condition_for_several_keys()?;
    let deadline = Instant::now() + edge.timeout(timeout)?;
    let caller = visit.caller();
    let claim = Claim::of(caller, headers)?;
    let max_keys = MAX_SCAN_KEYS.to_string();
    let mut request =
        ListRequest::<Item>::read(edge, caller, Can::Write, [prefix, limit.or(Some(&max_keys)), None, None, timeout])?;
    // Otherwise the response would report success while keys with the prefix remain.
    caller.check(Can::Write, &request.prefix)?;
    visit.set_first_key(&request.prefix);
    visit.count_prefix(&request.prefix, Access::Write, Work::default());
    let fence = fence::of_write(edge, claim, false, deadline).await?;
    let page = request.page(edge).await?;
    visit.count_prefix(&request.prefix, Access::Write, Work { keys: page.items.len() as u64, bytes: 0 });
    let more = page.cursor.is_some();
    let deleting = iter(page.items).map(|(key, _)| delete(edge, visit, key, fence.clone(), deadline));
    let mut results = std::pin::pin!(deleting.buffer_unordered(CONCURRENCY));
    let (mut deleted, mut failed) = (0, None);
    while let Some(result) = results.next().await {
        match result {
            Ok(existed) => deleted += u64::from(existed),
            // A later problem must not report that nothing was changed.
            Err(problem) => failed = Some(failed.filter(leaves_outcome_unknown).unwrap_or(problem)),
        }
    }
    match failed {
        // Problems such as `no-leader` mean that nothing was changed. So after a deletion, only the next request returns them.
        Some(problem) if deleted == 0 => Err(problem),
        failed => {
            let more = more || failed.is_some();
            Ok(respond(&KeysDeleted { deleted, more }))
        }
    }
}

/// Whether the key may have been deleted.
fn leaves_outcome_unknown(problem: &Problem) -> bool {
    matches!(problem.kind(), Kind::OutcomeUnknown | Kind::Internal)
}

/// Deletes a key, and returns whether it existed.
async fn delete<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    key: Bytes,
    fence: Option<Fence>,
    deadline: Instant,
) -> Result<bool, Problem> {
    let group = edge.map()?.partition_of(&key).group();
    let key = Key::new(key).map_err(query::invalid_key)?;
    let audited = Audited::of_key(visit, AuditAction::DeletePrefix, key.bytes());
    let (condition, change) = (Condition::Always, Change::Delete);
    let write = Write { key, condition, change, idempotency_key: None, age_ms: 0, fence: fence.clone() };
    let reply = edge.router.submit(group, Operation::Write(write), time_left(deadline)).await;
    audited.replied(Some(&reply));
    match reply {
        Reply::Write(Outcome::Deleted) => Ok(true),
        Reply::Write(Outcome::NotFound) => Ok(false),
        Reply::OutcomeUnknown(_) => Err(partition_problem(&reply, "key", "repeat the request")),
        reply => Err(fence::problem_of(&reply, fence.as_ref()).unwrap_or_else(|| kv::refused(&reply))),
    }
}
