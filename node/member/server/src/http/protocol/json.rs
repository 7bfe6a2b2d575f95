//! Reads and writes JSON bodies.

use annulus_core::partition::MAX_TTL_MS;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Number;

/// Parses a JSON body. Skips the byte order mark that Windows editors add.
pub(crate) fn from_json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Problem> {
    let body = body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body);
    annulus_api::json::parse(body).map_err(|error| {
        let mistake = annulus_files::json::explain_object(body, &error.to_string());
        let problem = Problem::new(Kind::InvalidJson, mistake.to_string());
        let problem = problem.with("line", mistake.line).with("column", mistake.column);
        error.field().into_iter().fold(problem, |problem, field| problem.with("field", field))
    })
}

/// Validates a time to live. `field` is its path in the body.
pub(crate) fn ttl_ms(field: &str, number: &Number) -> Result<u64, Problem> {
    number.as_u64().filter(|ttl_ms| (1..=MAX_TTL_MS).contains(ttl_ms)).ok_or_else(|| {
        let detail = format!("`{field}` is {number}; it must be a whole number of milliseconds from 1 to {MAX_TTL_MS}");
        Problem::new(Kind::InvalidTtl, detail).with("minimum_ms", 1).with("maximum_ms", MAX_TTL_MS)
    })
}

/// Returns the JSON of a body.
pub(crate) fn to_json(body: &impl Serialize) -> Bytes {
    Bytes::from(serde_json::to_vec(body).expect("strings and numbers always serialise"))
}

/// Returns a response with status 200. Its memory is not reserved.
pub(crate) fn respond(body: &impl Serialize) -> Response {
    content("application/json", to_json(body))
}
