//! Helpers that build responses.

use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};

use crate::body::Body;

/// A response to a request.
pub type Response = http::Response<Body>;

/// A response with status 200 and this body.
pub fn content(content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A response with status 200 and this JSON.
pub fn json(body: Vec<u8>) -> Response {
    content("application/json", Bytes::from(body))
}

/// A response with this status and a line of text.
pub fn text(status: StatusCode, line: &str) -> Response {
    let mut response = content("text/plain; charset=utf-8", Bytes::from(format!("{line}\n")));
    *response.status_mut() = status;
    response
}

/// A response without a body.
pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}
