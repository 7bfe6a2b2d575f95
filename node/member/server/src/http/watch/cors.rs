//! Lets the pages of allowed origins read watches (CORS). No other route has these headers.

use annulus_http::Response;
use annulus_http::response::empty;
use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode};

use crate::config::Origins;

/// The request headers of a watch that a browser asks about.
const ALLOWED_HEADERS: &str = "authorization, last-event-id, prefer, cache-control";

/// Returns the response to a preflight request of an allowed origin. Such a request has no credentials.
pub(crate) fn preflight(origins: &Origins, parts: &Parts) -> Option<Response> {
    let is_preflight =
        parts.method == Method::OPTIONS && parts.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    allowed_origin(origins, parts).filter(|_| is_preflight)?;
    let mut response = empty(StatusCode::NO_CONTENT);
    response.headers_mut().extend([
        (header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET")),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(ALLOWED_HEADERS)),
        (header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600")),
    ]);
    Some(response)
}

/// Adds the headers that let an allowed origin read the response. With `*`, a browser sends no client certificate.
pub(crate) fn allow(origins: &Origins, parts: &Parts, headers: &mut HeaderMap) {
    let Some(origin) = allowed_origin(origins, parts) else { return };
    if origin != "*" {
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::VARY, HeaderValue::from_static("origin"));
}

fn allowed_origin(origins: &Origins, parts: &Parts) -> Option<HeaderValue> {
    let origin = parts.headers.get(header::ORIGIN)?;
    match origins.contains(origin.as_bytes()) {
        true => Some(origin.clone()),
        false => origins.contains(b"*").then(|| HeaderValue::from_static("*")),
    }
}
