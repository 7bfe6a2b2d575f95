//! Encodes the paths, headers and bodies that several kinds of requests share.

use annulus_api::header::IDEMPOTENCY_KEY;
use annulus_types::key::MAX_IDEMPOTENCY_KEY_BYTES;
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use serde::Serialize;

use crate::error::{Result, invalid};

/// The percent-encoding set for paths and queries.
pub(crate) const PLAIN: &AsciiSet = &SEGMENT.remove(b'/');

/// The percent-encoding set for a single path segment.
pub(crate) const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Fails only when the path is longer than HTTP's types allow (64 KiB).
pub(crate) fn path_of(text: String) -> Result<PathAndQuery> {
    PathAndQuery::try_from(text).map_err(|error| invalid("prefix or cursor", "…", &error.to_string()))
}

/// Validates the idempotency key and adds its header.
pub(crate) fn add_idempotency_key(headers: &mut HeaderMap, name: &str) -> Result<()> {
    let visible = name.bytes().all(|byte| byte.is_ascii_graphic());
    let value = HeaderValue::try_from(name).ok();
    let value = value.filter(|_| visible && !name.is_empty() && name.len() <= MAX_IDEMPOTENCY_KEY_BYTES);
    let reason = || format!("it must be 1 to {MAX_IDEMPOTENCY_KEY_BYTES} visible ASCII characters");
    let value = value.ok_or_else(|| invalid("idempotency key", name, &reason()))?;
    headers.insert(IDEMPOTENCY_KEY, value);
    Ok(())
}

/// Encodes a body of the API.
pub(crate) fn json(body: &impl Serialize) -> Bytes {
    serde_json::to_vec(body).expect("strings and numbers").into()
}
