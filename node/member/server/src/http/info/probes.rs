//! `/healthz`, `/readyz` and `/metrics`, on both ports.

use annulus_access::Can;
use annulus_api::header;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use http::HeaderValue;

use crate::http::admission::caller::Caller;
use crate::http::state::edge::Edge;
use crate::metrics::CONTENT_TYPE;
use crate::router::{NodeStatus, Router};

/// Liveness probe. Always succeeds. A waiting client sends it, and learns from a header that it should look for a ready member.
pub(crate) fn health(router: &impl Router) -> Response {
    let mut response = content("text/plain; charset=utf-8", Bytes::from_static(b"ok\n"));
    if router.sheds_clients() {
        response.headers_mut().insert(header::READY, HeaderValue::from_static("false"));
    }
    response
}

/// Readiness probe. Succeeds if the member can serve, and otherwise lists the reasons.
pub(crate) fn ready<R: Router>(edge: &Edge<R>, caller: &Caller) -> Result<Response, Problem> {
    let NodeStatus { can_serve, not_ready: reasons, .. } = edge.router.status();
    if can_serve {
        return Ok(content("text/plain; charset=utf-8", Bytes::from_static(b"ready\n")));
    }
    if !caller.may(Can::Metrics, b"") {
        return Err(Problem::temporary(Kind::NotReady, "this member is not ready; its status has the reasons"));
    }
    Err(Problem::temporary(Kind::NotReady, reasons.join("; ")).with("reasons", reasons))
}

/// Returns all metrics in the OpenMetrics format.
pub(crate) fn metrics<R: Router>(edge: &Edge<R>) -> Result<Response, Problem> {
    let text = edge.resources.metrics.encode();
    text.map(|text| content(CONTENT_TYPE, Bytes::from(text)))
        .map_err(|_| Problem::new(Kind::Internal, "the metrics could not be written"))
}
