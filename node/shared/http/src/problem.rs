//! Builds the error responses of [`annulus_api::problem`]. No other code sets a status of 400 or more.

use std::borrow::Cow;

use annulus_api::problem;
pub use annulus_api::problem::Kind;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::HeaderMap;
use http::header::{ALLOW, CONTENT_TYPE, ETAG, HeaderValue, RETRY_AFTER};
use serde_json::{Map, Value};

use crate::body::Body;
use crate::response::Response;

/// An error response.
#[derive(Debug)]
pub struct Problem(Box<Inner>);

#[derive(Debug)]
struct Inner {
    kind: Kind,
    detail: Cow<'static, str>,
    cause: Option<&'static str>,
    fields: Map<String, Value>,
    headers: HeaderMap,
    close: bool,
}

impl Problem {
    /// A problem of this kind. The detail names what is wrong in this request, and what would be correct.
    pub fn new(kind: Kind, detail: impl Into<Cow<'static, str>>) -> Self {
        let (fields, headers) = (Map::new(), HeaderMap::new());
        Self(Box::new(Inner { kind, detail: detail.into(), cause: None, fields, headers, close: false }))
    }

    /// Creates a temporary problem, with `Retry-After: 1`.
    pub fn temporary(kind: Kind, detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(kind, detail).header(RETRY_AFTER, HeaderValue::from_static("1"))
    }

    /// Adds the cause, if problems of this kind have several. Metrics count them separately.
    pub fn because(mut self, cause: &'static str) -> Self {
        self.0.cause = Some(cause);
        self
    }

    /// The cause, if problems of this kind have several.
    pub fn cause(&self) -> Option<&'static str> {
        self.0.cause
    }

    /// Adds a field for programs.
    pub fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.0.fields.insert(field.to_owned(), value.into());
        self
    }

    /// Removes fields that the client must not see.
    pub fn without(mut self, fields: &[&str]) -> Self {
        self.0.fields.retain(|name, _| !fields.contains(&name.as_str()));
        self
    }

    /// Adds a field of bytes: as text if they are UTF-8, otherwise in base64 as `FIELD_base64`.
    pub fn with_bytes(self, field: &str, bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => self.with(field, text),
            Err(_) => self.with(&format!("{field}_base64"), STANDARD.encode(bytes)),
        }
    }

    /// Adds the current version of the key.
    pub fn current_version(self, version: u64) -> Self {
        let etag = HeaderValue::try_from(format!("\"{version}\"")).expect("digits and quotes are visible ASCII");
        self.with("current_version", version).header(ETAG, etag)
    }

    /// Adds the methods that the path accepts.
    pub fn allow(self, methods: &str) -> Self {
        let methods = HeaderValue::try_from(methods).expect("methods are visible ASCII");
        self.header(ALLOW, methods)
    }

    /// Closes the connection after the response, because the rest of the request is not read.
    pub fn closing(mut self) -> Self {
        self.0.close = true;
        self
    }

    /// Whether the connection closes after the response.
    pub fn closes(&self) -> bool {
        self.0.close
    }

    /// Whether the same request can succeed later.
    pub fn is_temporary(&self) -> bool {
        self.0.headers.contains_key(RETRY_AFTER) || self.0.kind.status().is_server_error()
    }

    /// Returns the time of `Retry-After`.
    pub fn retry_after_ms(&self) -> Option<u64> {
        Some(1000 * self.0.headers.get(RETRY_AFTER)?.to_str().ok()?.parse::<u64>().ok()?)
    }

    /// Returns the human-readable explanation.
    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// The kind of problem.
    pub fn kind(&self) -> Kind {
        self.0.kind
    }

    /// Adds a header.
    pub fn header(mut self, name: http::HeaderName, value: HeaderValue) -> Self {
        self.0.headers.insert(name, value);
        self
    }

    /// The JSON of the response.
    pub fn to_json(&self) -> Bytes {
        // The fields of a value are sorted by name. The standard fields alone already are.
        let json = if self.0.fields.is_empty() {
            serde_json::to_vec(&self.body())
        } else {
            serde_json::to_vec(&self.to_value())
        };
        Bytes::from(json.expect("strings and numbers always serialise"))
    }

    /// The same JSON as a value.
    pub fn to_value(&self) -> Value {
        serde_json::to_value(self.body()).expect("strings and numbers always serialise")
    }

    /// The same JSON as a part of another body.
    pub fn body(&self) -> problem::Problem<'_> {
        let Inner { kind, detail, cause, fields, .. } = &*self.0;
        problem::Problem {
            cause: cause.map(Cow::Borrowed),
            other: Cow::Borrowed(fields),
            ..problem::Problem::new(*kind, detail)
        }
    }

    /// Builds the HTTP response, with its status, headers and JSON body.
    pub fn into_response(self) -> Response {
        let mut response = Response::new(Body::from(self.to_json()));
        *response.status_mut() = self.0.kind.status();
        *response.headers_mut() = self.0.headers;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_problem_links_to_its_troubleshooting_section() {
        for kind in Kind::ALL {
            let json: Value = serde_json::from_slice(&Problem::new(*kind, "").to_json()).unwrap();
            assert_eq!(json["docs"], format!("docs/troubleshooting.md#{}", kind.slug()));
        }
    }

    #[test]
    fn a_problem_has_its_type_its_detail_and_its_own_fields() {
        let problem = Problem::new(Kind::KeyTooLong, "the key has 5000 bytes").with("limit", 4096);
        let json: Value = serde_json::from_slice(&problem.to_json()).unwrap();
        assert_eq!(json["type"], "https://annulus.dev/problems/key-too-long");
        assert_eq!(json["status"], 400);
        assert_eq!(json["detail"], "the key has 5000 bytes");
        assert_eq!(json["limit"], 4096);
    }
}
