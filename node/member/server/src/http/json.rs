//! Reads and writes JSON bodies.

use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Parses a JSON body. Skips the byte order mark that Windows editors add.
pub(super) fn from_json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Problem> {
    let body = body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body);
    serde_json::from_slice(body).map_err(|error| {
        let mistake = annulus_files::json::explain_object(body, &error.to_string());
        Problem::new(Kind::InvalidJson, mistake.to_string()).with("line", mistake.line).with("column", mistake.column)
    })
}

/// Returns the JSON of a body.
pub(super) fn to_json(body: &impl Serialize) -> Bytes {
    Bytes::from(serde_json::to_vec(body).expect("strings and numbers always serialise"))
}

/// Returns a response with status 200. Its memory is not reserved.
pub(super) fn respond(body: &impl Serialize) -> Response {
    content("application/json", to_json(body))
}
