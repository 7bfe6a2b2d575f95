//! One request and its response.

use std::sync::{Mutex, MutexGuard, PoisonError};

use http::header::{CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, HeaderValue};
use http::{Method, Request, StatusCode, Version};
use hyper::body::Body as _;

use crate::connection::Connection;
use crate::framing::{Fault, MAX_HEAD_BYTES};
use crate::handover::Handover;
use crate::problem::Problem;
use crate::request_body::RequestBody;
use crate::response::Response;
use crate::unread_parts::Turn;

/// A request that a handler has received. Dropped without a response, it counts as abandoned by its client.
#[derive(Debug)]
pub struct Exchange<'a> {
    connection: &'a Connection,
    fault: Option<Fault>,
    is_head: bool,
    version: Version,
    has_body: bool,
    turn: Mutex<Option<Turn>>,
}

impl<'a> Exchange<'a> {
    /// Starts with a request. Call it once for each request, in their order.
    pub fn new(connection: &'a Connection, request: &Request<RequestBody>) -> Self {
        Self {
            connection,
            fault: connection.receive().or_else(|| is_too_large(request).then_some(Fault::HeadTooLarge)),
            is_head: request.method() == Method::HEAD,
            version: request.version(),
            has_body: !request.body().is_end_stream(),
            turn: Mutex::default(),
        }
    }

    /// The framing error of the request's head. The request must be rejected if there is one.
    pub fn fault(&self) -> Option<Fault> {
        self.fault
    }

    /// Waits while the connection has many responses that are being prepared, or that its client has not read. A request that
    /// returns stored data calls this once.
    ///
    /// Read the request's body first. The unread bodies of waiting requests could use up the connection's flow-control window.
    pub async fn take_turn(&self) {
        let turn = self.connection.turn().await;
        *self.turn() = turn;
    }

    /// Ends the turn early, for a response that a memory budget counts. Otherwise two requests could block each other: one has the
    /// turn and needs memory, and the other has the memory and needs a turn.
    pub fn end_turn(&self) {
        self.turn().take();
    }

    fn turn(&self) -> MutexGuard<'_, Option<Turn>> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a client that is still sending the body read its response, if the connection closes.
    pub fn linger(&self) {
        if self.has_body {
            self.connection.linger();
        }
    }

    /// The response to send. `is_last` announces that the connection ends after it, because the server is shutting down.
    pub fn finish(self, result: Result<Response, Problem>, is_last: bool) -> Response {
        let mut closes = is_last;
        let mut response = result.unwrap_or_else(|problem| {
            // If the client is still sending the body, the connection cannot be used again.
            self.linger();
            closes |= problem.closes();
            problem.into_response()
        });
        // A value can change at any time, so a cached response could be stale.
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if self.is_head {
            remove_body(&mut response);
        }
        if self.version < Version::HTTP_2 {
            if let Some((parts, patience)) = response.body_mut().take_sink() {
                self.connection.hand_over(Handover { parts, patience, is_chunked: self.version == Version::HTTP_11 });
                closes = true;
            } else if let Some(stream) = response.body_mut().track_stream() {
                self.connection.set_open_stream(stream);
            }
            // HTTP/2 has a frame for this.
            if closes && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
        }
        self.connection.count_unread(response, self.turn().take())
    }
}

impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        self.connection.answered();
    }
}

/// Whether the head is too large. hyper checks this itself for HTTP/1.
fn is_too_large(request: &Request<RequestBody>) -> bool {
    let bytes = || request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>();
    request.version() == Version::HTTP_2 && request.uri().path().len() + bytes() > MAX_HEAD_BYTES
}

/// `HEAD` returns the headers of `GET`, including the length of the body.
fn remove_body(response: &mut Response) {
    let body = std::mem::take(response.body_mut());
    let length = body.size_hint().exact().unwrap_or(0);
    if length > 0 && !response.headers().contains_key(CONTENT_LENGTH) {
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
}
