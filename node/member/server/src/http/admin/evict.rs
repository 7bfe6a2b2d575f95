//! `POST` and `DELETE /admin/v1/leaders/evict`: this member transfers its leaderships before a restart.

use std::time::{Duration, Instant};

use annulus_api::admin::{Evicted, EvictionEnded};
use annulus_http::{Problem, Response};
use http::Method;
use http::request::Parts;

use crate::http::protocol::json::respond;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Default time for which the member declines leadership. It is long enough for a restart.
const DEFAULT: Duration = Duration::from_secs(30);
/// A member that should never lead is better drained.
const MAX: Duration = Duration::from_secs(600);

/// Begins or ends an eviction.
pub(crate) async fn handle<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Response, Problem> {
    if parts.method == Method::DELETE {
        let [] = query::parameters(parts.uri.query(), [])?;
        edge.router.end_eviction();
        return Ok(respond(&EvictionEnded {}));
    }
    let [duration] = query::parameters(parts.uri.query(), ["for"])?;
    let duration = duration.map_or(Ok(DEFAULT), |value| query::duration("for", value, MAX))?;
    let started = Instant::now();
    let leaders_left = edge.router.evict(duration).await as u64;
    let evicted = Evicted { leaders_left, seconds: started.elapsed().as_secs_f64() };
    Ok(respond(&evicted))
}
