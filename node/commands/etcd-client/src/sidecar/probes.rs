//! Forwards the probes of etcd. Their status 503 is a result, and no reason for a retry.

use std::sync::Arc;
use std::time::Duration;

use annulus_etcd::{Format, Status};
use annulus_http::response::content;
use annulus_http::{Body, Response};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt, Limited};
use tokio::time::timeout;

use super::upstream::{Upstream, status_of};
use crate::link::{Failure, Link};

const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BYTES: usize = 4096;

/// Returns the response of the first member that has one. `target` is the path with its query.
pub(super) async fn forward(upstream: &Arc<Upstream>, target: &str) -> Result<Response, Status> {
    // A restart of the application does not help while the store is unreachable.
    if target.starts_with("/livez?") || target.starts_with("/livez/serializable_read?") {
        let text = if target.contains("verbose") { "[+]serializable_read ok\nok\n" } else { "ok\n" };
        return Ok(content("text/plain; charset=utf-8", Bytes::from_static(text.as_bytes())));
    }
    let mut failure = Failure::Status(Status::TIMED_OUT);
    for _ in 0..ATTEMPTS {
        let link = upstream.channel.link().await;
        failure = match &link {
            Ok(link) => match timeout(TIMEOUT, ask(upstream, link, target)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(failure)) => failure,
                Err(_) => Status::TIMED_OUT.into(),
            },
            Err(failure) => failure.clone(),
        };
        if !upstream.is_temporary(link.as_ref().ok(), &failure) {
            break;
        }
    }
    Err(status_of(failure))
}

async fn ask(upstream: &Arc<Upstream>, link: &Link, target: &str) -> Result<Response, Failure> {
    upstream.suspect(link);
    let (head, body) = link.send(&upstream.call(target, Format::Json), Bytes::new()).await?.into_parts();
    let body = Limited::new(body, MAX_BYTES).collect().await.map_err(|error| Failure::Broken(error.to_string()))?;
    let mut response = Response::new(Body::from(body.to_bytes()));
    *response.status_mut() = head.status;
    response.headers_mut().extend(head.headers.get(CONTENT_TYPE).map(|kind| (CONTENT_TYPE, kind.clone())));
    Ok(response)
}
