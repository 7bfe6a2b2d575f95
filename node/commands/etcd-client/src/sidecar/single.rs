//! Forwards a call with one response or a snapshot, and retries it while that is safe.

use std::io;
use std::sync::Arc;

use annulus_etcd::messages::{LeaseGrantRequest, TxnRequest};
use annulus_etcd::{Code, Format, Message, Method, Status, success_trailers};
use annulus_http::response::content;
use annulus_http::{Body, Response, Trailers};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::header::USER_AGENT;
use http::request::Parts;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::upstream::{RETRY_FOR, Upstream, pause, status_of};
use crate::link::{Failure, Link};
use crate::responses::{PREFIX_BYTES, Piece, Responses};

/// Returns the response of a member.
pub(super) async fn forward(
    upstream: &Arc<Upstream>,
    method: Method,
    format: Format,
    parts: &Parts,
    request: Bytes,
) -> Result<Response, Status> {
    let (mut failures, mut failing_since, mut was_withdrawn) = (0, Instant::now(), false);
    loop {
        let (started, link) = (Instant::now(), upstream.channel.link().await);
        let failure = match &link {
            Ok(link) => {
                // The application may cancel each call before `replaced` starts a probe.
                upstream.suspect(link);
                // A write waits, because only this member can report its outcome.
                let left = async {
                    let next = upstream.replaced(link).await;
                    is_repeatable(method, format, &request).then_some(next)
                };
                tokio::select! {
                    biased;
                    result = attempt(upstream, link, method, parts, format, request.clone()) => match result {
                        Ok(response) => return Ok(response),
                        Err(failure) => failure,
                    },
                    Some(failure) = left => failure,
                }
            }
            Err(failure) => failure.clone(),
        };
        // A lock can wait for hours before its member fails.
        if started.elapsed() > RETRY_FOR {
            (failures, failing_since) = (0, Instant::now());
        }
        // Both attempts of a lock use the same key, and the member of the first one can still delete it.
        let is_withdrawn = matches!(method, Method::Lock | Method::Campaign)
            && matches!(&failure, Failure::Status(status) if status.code == Code::Unknown)
            && std::mem::take(&mut was_withdrawn);
        let is_temporary = upstream.is_temporary(link.as_ref().ok(), &failure);
        let is_safe = || has_no_effect(&failure) || is_repeatable(method, format, &request);
        if !is_withdrawn && (!is_temporary || failing_since.elapsed() > RETRY_FOR || !is_safe()) {
            return Err(status_of(failure));
        }
        (failures, was_withdrawn) = (failures + 1, is_temporary);
        upstream.metrics.retries.inc();
        sleep(pause(failures)).await;
    }
}

async fn attempt(
    upstream: &Upstream,
    link: &Link,
    method: Method,
    parts: &Parts,
    format: Format,
    request: Bytes,
) -> Result<Response, Failure> {
    let response =
        link.send(&upstream.call_for(parts.headers.get(USER_AGENT), parts.uri.path(), format), request).await?;
    let mut responses = upstream.responses(link, response, format).await?;
    let first = responses.next().await?.ok_or(Status::UNEXPECTED_OUTPUT)?;
    if !first.ends_message || method.is_stream() {
        return Ok(in_parts(format, first, responses));
    }
    match responses.next().await? {
        None => Ok(success(format, first.bytes.into())),
        Some(_) => Err(Status::UNEXPECTED_OUTPUT.into()),
    }
}

/// Returns a complete response.
pub(super) fn success(format: Format, body: Body) -> Response {
    let body = if format == Format::Grpc { body.with_trailers(Trailers::Fixed(success_trailers)) } else { body };
    content(format.content_type(), body)
}

/// Forwards a large response while the application reads it. After a failure, the response does not look complete.
fn in_parts(format: Format, first: Piece, responses: Responses) -> Response {
    let (trailers, later) = oneshot::channel();
    let rest = stream::unfold(Some((responses, trailers)), move |state| async move {
        let (mut responses, trailers) = state?;
        let fields = match responses.next().await {
            Ok(Some(piece)) => return Some((Ok(piece.bytes), Some((responses, trailers)))),
            Ok(None) => success_trailers(),
            Err(failure) if format == Format::Json => return Some((Err(io::Error::other(failure)), None)),
            Err(failure) => status_of(failure).to_trailers(),
        };
        drop(trailers.send(fields));
        None
    });
    let body = Body::stream(stream::iter([Ok(first.bytes)]).chain(rest));
    content(
        format.content_type(),
        if format == Format::Grpc { body.with_trailers(Trailers::Later(later)) } else { body },
    )
}

/// Whether no member has applied the request.
fn has_no_effect(failure: &Failure) -> bool {
    match failure {
        Failure::NotSent(_) => true,
        Failure::Broken(_) => false,
        Failure::Status(status) => status.has_no_effect(),
    }
}

/// Whether a request may be applied twice. A second lease without keys only expires.
fn is_repeatable(method: Method, format: Format, request: &Bytes) -> bool {
    let message =
        || if format == Format::Grpc { request.slice(PREFIX_BYTES.min(request.len())..) } else { request.clone() };
    match method {
        Method::Range | Method::TimeToLive | Method::Leases | Method::Leader | Method::Lock | Method::Campaign => true,
        Method::Status | Method::Alarm | Method::Defragment | Method::Snapshot => true,
        Method::Txn => TxnRequest::read(format, message()).is_ok_and(|txn| only_reads(&txn)),
        Method::Grant => LeaseGrantRequest::read(format, message()).is_ok_and(|grant| grant.id == 0),
        _ => false,
    }
}

fn only_reads(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| {
        (&operation.request_put, &operation.request_delete_range) == (&None, &None)
            && operation.request_txn.as_ref().is_none_or(only_reads)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_not_repeatable_at_any_depth() {
        let repeats =
            |method, text: &'static str| is_repeatable(method, Format::Json, &Bytes::from_static(text.as_bytes()));
        assert!(repeats(Method::Txn, r#"{"success": [{"request_txn": {"failure": [{"request_range": {}}]}}]}"#));
        assert!(!repeats(Method::Txn, r#"{"success": [{"request_txn": {"failure": [{"request_put": {}}]}}]}"#));
        assert!(!repeats(Method::Txn, r#"{"failure": [{"request_delete_range": {}}]}"#));
        assert!(repeats(Method::Grant, r#"{"TTL": 5}"#) && !repeats(Method::Grant, r#"{"TTL": 5, "ID": 7}"#));
        for method in [Method::Put, Method::DeleteRange, Method::Revoke, Method::Unlock, Method::Compact] {
            assert!(!repeats(method, "{}"));
        }
    }

    #[test]
    fn an_unknown_outcome_is_not_a_rejection() {
        for failure in [Failure::Broken(String::new()), Status::TIMED_OUT.into(), Status::STOPPED.into()] {
            assert!(!has_no_effect(&failure), "{failure}");
        }
        assert!(has_no_effect(&Status::NO_LEADER.into()) && has_no_effect(&Failure::NotSent(String::new())));
    }
}
