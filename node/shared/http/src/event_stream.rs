//! The parts of a stream of server-sent events that members and sidecars share.
//!
//! # Invariants
//!
//! Every block has the client's last id, if it has one. By the HTML standard, a stream starts without an id, and each block
//! replaces the client's id with that of the stream. After a block without one, the next request would start from now.

use annulus_api::header::LAST_EVENT_ID;
use annulus_api::route::Route;
use bytes::Bytes;
use http::header::{ACCEPT, HeaderValue, RETRY_AFTER};
use http::request::Parts;

use crate::body::Body;
use crate::problem::Problem;
use crate::response::{Response, content};

const CONTENT_TYPE: &str = "text/event-stream";

/// Returns a response whose body is a stream of events.
pub fn response(body: impl Into<Body>) -> Response {
    let mut response = content(CONTENT_TYPE, body);
    // nginx would otherwise collect the events.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Returns the start of a stream: the delay in milliseconds after which an `EventSource` reconnects.
pub fn opening(last_id: &[u8]) -> Bytes {
    block(&[b"retry: 250\n"], last_id)
}

/// Returns a comment, which shows that a watch without events is alive.
pub fn keep_alive(last_id: &[u8]) -> Bytes {
    block(&[b":\n"], last_id)
}

/// Returns the event that ends a stream.
pub fn error(problem: &Problem, last_id: &[u8]) -> Bytes {
    block(&[b"event: error\ndata: ", &problem.to_json(), b"\n"], last_id)
}

fn block(lines: &[&[u8]], id: &[u8]) -> Bytes {
    let end: &[&[u8]] = if id.is_empty() { &[b"\n"] } else { &[b"id: ", id, b"\n\n"] };
    [lines, end].concat().concat().into()
}

/// Returns the id from which a request continues. It is empty if there is none, or if the text has characters that no id has.
pub fn requested_id(parts: &Parts) -> Bytes {
    let header = parts.headers.get(LAST_EVENT_ID).map(HeaderValue::as_bytes).filter(|id| !id.is_empty());
    let parameter = || parts.uri.query()?.split('&').find_map(|pair| pair.strip_prefix("from=")).map(str::as_bytes);
    let is_plain = |id: &&[u8]| id.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte));
    header.or_else(parameter).filter(is_plain).map(Bytes::copy_from_slice).unwrap_or_default()
}

/// Whether this is the `Accept` header of an `EventSource`.
pub fn is_only_events(accepted: &HeaderValue) -> bool {
    accepted.as_bytes().eq_ignore_ascii_case(CONTENT_TYPE.as_bytes())
}

/// The way in which the client of a request gets its errors. An `EventSource` gives up permanently after any status but 200.
#[derive(Debug)]
pub struct EventSource {
    /// `None` unless the request is for a watch, and accepts only events.
    last_id: Option<Bytes>,
}

impl EventSource {
    /// Examines a request.
    pub fn of(route: Route, parts: &Parts) -> Self {
        let is_event_source = route == Route::Watch && parts.headers.get(ACCEPT).is_some_and(is_only_events);
        Self { last_id: is_event_source.then(|| requested_id(parts)) }
    }

    /// For an `EventSource`, converts a temporary problem into a stream with one `error` event, after which it reconnects.
    pub fn report(self, problem: Problem) -> Result<Response, Problem> {
        let Some(last_id) = self.last_id.filter(|_| problem.is_temporary()) else { return Err(problem) };
        let lines: [&[u8]; 3] = [b"retry: 1000\nevent: error\ndata: ", &problem.to_json(), b"\n"];
        let mut response = response(block(&lines, &last_id));
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;
    use crate::problem::Kind;

    fn parts(query: &str, last_id: &str) -> Parts {
        let request = Request::get(format!("/v1/watch?{query}")).header(ACCEPT, CONTENT_TYPE);
        request.header(LAST_EVENT_ID, last_id).body(()).unwrap().into_parts().0
    }

    #[test]
    fn every_block_ends_with_the_id() {
        let problem = Problem::temporary(Kind::NoLeader, "one\n\nline");
        for block in [opening(b"A.b"), keep_alive(b"A.b"), error(&problem, b"A.b")] {
            assert!(block.ends_with(b"\nid: A.b\n\n") && block.windows(2).filter(|end| end == b"\n\n").count() == 1);
        }
        assert_eq!(opening(b""), "retry: 250\n\n");
    }

    #[test]
    fn only_text_that_can_be_an_id_is_repeated() {
        assert_eq!(requested_id(&parts("from=older", "newer")), "newer");
        assert_eq!(requested_id(&parts("prefix=from=x&from=A-b_.c", "")), "A-b_.c");
        assert_eq!(requested_id(&parts("from=a%0Adata:%20x", "")), "");
        assert_eq!(requested_id(&parts("", "a\tb")), "");
    }

    #[test]
    fn only_a_temporary_problem_becomes_an_event() {
        let client = || EventSource::of(Route::Watch, &parts("", ""));
        let response = client().report(Problem::temporary(Kind::TooManyWatches, "")).unwrap();
        assert!(response.status() == 200 && response.headers().contains_key(RETRY_AFTER));
        assert!(client().report(Problem::new(Kind::Forbidden, "")).is_err());
    }
}
