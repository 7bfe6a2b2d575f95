//! `GET /v1/slow`: the latest slow requests of the whole store.

use annulus_api::activity::{SlowRequest, SlowRequests};
use annulus_http::response::content;
use annulus_http::{Problem, Response};

use super::gather::{QUICK, ask_all, share};
use super::question::Question;
use super::view::View;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Number of requests that are kept of all that the members report.
const MAX_REQUESTS: usize = 2048;

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    view: &View<'_>,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let [limit] = query::parameters(query, ["limit"])?;
    let limit = query::limit(limit)?;
    let all = edge.resources.insight.slow.get(gather(edge)).await?;
    let requests = all.requests.iter().filter(|request| is_visible(view, request)).take(limit).cloned().collect();
    let slow = SlowRequests { coverage: all.coverage.clone(), threshold_ms: all.threshold_ms, requests };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&slow))?))
}

/// A caller also sees its own requests, because it has sent their names.
fn is_visible(view: &View<'_>, request: &SlowRequest) -> bool {
    let subject = request.client.as_ref().and_then(|client| client.subject.as_deref());
    let is_own = subject.is_some() && subject == view.caller.subject();
    let name = request.name.bytes();
    is_own
        || match (request.keyspace.as_deref(), name) {
            (None, None) => view.sees_subject(subject.unwrap_or_default().as_bytes()),
            (None, Some(name)) if request.is_lock => view.sees_lock(&name),
            (keyspace, name) => view.sees_key(keyspace, &name.unwrap_or_default()),
        }
}

async fn gather<R: Router>(edge: &Edge<R>) -> Result<SlowRequests, Problem> {
    let (map, mut requests) = (edge.map()?, Vec::new());
    let add = |_: &_, found: Result<Vec<SlowRequest>, _>| {
        requests.extend(found.unwrap_or_default());
        requests.sort_by(|one, other| other.time.cmp(&one.time));
        requests.truncate(MAX_REQUESTS);
    };
    let coverage = ask_all(edge, &map, &Question::Slow { limit: share(&map) }, QUICK, add).await;
    let threshold_ms = u64::try_from(edge.resources.activity.slow.threshold.as_millis()).unwrap_or(u64::MAX);
    Ok(SlowRequests { coverage, threshold_ms, requests })
}
