//! `POST /v1/touch`: sets the time to live of several keys. Neither values nor versions change.
//!
//! ```text
//! POST ─▶ parse ─┬─▶ Router ─▶ done ───────────────────┐
//!                └─▶ Router ─▶ no such key: its problem ┴─▶ 200, a result for each key, in their order
//! ```
//!
//! Each key is a separate operation, and nothing is atomic across keys. The request is safe to retry.

use std::time::Duration;

use annulus_access::Can;
use annulus_api::activity::AuditAction;
use annulus_api::key::{self as api, KeyTtl, Touch, TouchedKey};
use annulus_api::{BoundedList, text};
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::{Change, Condition, Key, MAX_TOUCH_BODY_BYTES, MAX_TOUCHED, Outcome, Write};
use annulus_http::response::content;
use annulus_http::{Exchange, Kind, Problem, RequestBody, Response};
use bytes::Bytes;
use futures_util::future::join_all;
use http::request::Parts;

use super::kv;
use crate::http::admission::audited::Audited;
use crate::http::admission::visit::{Access, Visit};
use crate::http::protocol::headers::Headers;
use crate::http::protocol::json::{from_json, to_json, ttl_ms};
use crate::http::protocol::{base64_field, query};
use crate::http::state::edge::Edge;
use crate::router::Router;

/// A key, and the remaining time that it gets.
#[derive(Debug, PartialEq, Eq)]
struct Touched {
    key: Key,
    ttl_ms: Option<u64>,
}

/// Sets the time to live of all keys in the body.
pub(crate) async fn post<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
    exchange: &Exchange<'_>,
) -> Result<Response, Problem> {
    let [timeout] = query::parameters(parts.uri.query(), ["timeout"])?;
    let timeout = edge.timeout(timeout)?;
    headers.no_condition_for_several_keys()?;
    // Held until the response: the keys are kept until then.
    let (body, _reservation) = edge.resources.read_body(body, MAX_TOUCH_BODY_BYTES).await?;
    exchange.take_turn().await;
    let touched = read(&body)?;
    drop(body);
    for (at, Touched { key, .. }) in touched.iter().enumerate() {
        visit
            .caller()
            .check(Can::Write, key.bytes())
            .map_err(|problem| problem.with("place", format!("keys[{at}]")))?;
    }
    edge.check_level(3, "`POST /v1/touch`").await?;
    let map = edge.map()?;
    let results = join_all(touched.iter().map(|touched| {
        let group = map.partition_of(touched.key.bytes()).group();
        async move {
            let result = touch(edge, visit, group, touched, timeout).await;
            if let Err(problem) = &result {
                edge.resources.metrics.http.problems.report(problem);
            }
            key_json(&touched.key, result)
        }
    }));
    let written = to_json(&api::Touched { keys: results.await });
    // The keys are changed, so the response is sent even if its memory can't be reserved.
    let held = edge.resources.memory.hold(written.clone()).unwrap_or(written);
    Ok(content("application/json", held))
}

/// The version of the key, and its remaining time.
async fn touch<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    group: GroupId,
    Touched { key, ttl_ms }: &Touched,
    timeout: Duration,
) -> Result<(u64, Option<u64>), Problem> {
    let write = Write {
        key: key.clone(),
        condition: Condition::Always,
        change: Change::Touch { ttl_ms: *ttl_ms },
        idempotency_key: None,
        age_ms: 0,
        fence: None,
    };
    visit.set_first_key(key.bytes());
    visit.count_key(key.bytes(), Access::Write, 0);
    let audited = Audited::of_key(visit, AuditAction::Touch, key.bytes());
    let reply = edge.router.submit(group, Operation::Write(write), timeout).await;
    audited.replied(Some(&reply));
    match reply {
        Reply::Write(Outcome::Written { version, ttl_ms, .. }) => Ok((version, ttl_ms)),
        reply => Err(kv::refused(&reply)),
    }
}

fn key_json(key: &Key, result: Result<(u64, Option<u64>), Problem>) -> TouchedKey<'_> {
    let (key, key_base64) = text::encode(key.bytes());
    match result {
        Ok((version, ttl_ms)) => {
            TouchedKey { key, key_base64, version: Some(version), ttl_ms: Some(ttl_ms), problem: None }
        }
        Err(problem) => TouchedKey { key, key_base64, version: None, ttl_ms: None, problem: Some(problem.to_value()) },
    }
}

fn read(body: &[u8]) -> Result<Vec<Touched>, Problem> {
    let Touch::<BoundedList<KeyTtl, MAX_TOUCHED>> { keys } = from_json(body)?;
    if !(1..=MAX_TOUCHED).contains(&keys.count) {
        let detail = format!("`keys` has {} keys; it must have 1 to {MAX_TOUCHED}", keys.count);
        let problem = Problem::new(Kind::InvalidJson, detail).with("field", "keys");
        return Err(problem.with("limit", MAX_TOUCHED).with("found", keys.count));
    }
    keys.items.into_iter().enumerate().map(|(at, entry)| touched(&format!("keys[{at}]"), entry)).collect()
}

fn touched(place: &str, entry: KeyTtl) -> Result<Touched, Problem> {
    let invalid = |detail: String| Problem::new(Kind::InvalidJson, detail).with("place", place);
    let key = match (entry.key, entry.key_base64) {
        (Some(text), None) => Bytes::from(text.into_owned()),
        (None, Some(base64)) => base64_field::decode(&format!("{place}.key_base64"), &base64).map_err(invalid)?,
        _ => return Err(invalid(format!("`{place}` must have exactly one of `key` and `key_base64`"))),
    };
    let key = Key::new(key).map_err(|error| query::invalid_key(error).with("place", place))?;
    let Some(number) = entry.ttl_ms else {
        return Err(invalid(format!(
            "`{place}` must have `ttl_ms`: a time in milliseconds, or null for a key that never expires"
        )));
    };
    let ttl_ms = number.map(|number| ttl_ms(&format!("{place}.ttl_ms"), &number)).transpose();
    Ok(Touched { key, ttl_ms: ttl_ms.map_err(|problem| problem.with("place", place))? })
}

#[cfg(test)]
mod tests {
    use annulus_core::partition::MAX_KEY_BYTES;

    use super::*;

    #[test]
    fn the_largest_request_fits_the_body_limit() {
        let longest = "\\u0001".repeat(MAX_KEY_BYTES);
        let key = format!(r#"{{"key":"{longest}","ttl_ms":315360000000}}"#);
        let body = format!(r#"{{"keys":[{}]}}"#, vec![key; MAX_TOUCHED].join(","));
        assert!(body.len() <= MAX_TOUCH_BODY_BYTES, "{}", body.len());
        assert_eq!(read(body.as_bytes()).unwrap().len(), MAX_TOUCHED);
    }

    #[test]
    fn ttl_is_required_and_may_be_null() {
        let read =
            |body: &str| read(body.as_bytes()).map(|touched| touched[0].ttl_ms).map_err(|problem| problem.kind());
        assert_eq!(read(r#"{"keys":[{"key":"a","ttl_ms":5}]}"#), Ok(Some(5)));
        assert_eq!(read(r#"{"keys":[{"key_base64":"/w==","ttl_ms":null}]}"#), Ok(None));
        for (body, kind) in [
            (r#"{"keys":[{"key":"a"}]}"#, Kind::InvalidJson),
            (r#"{"keys":[{"ttl_ms":5}]}"#, Kind::InvalidJson),
            (r#"{"keys":[]}"#, Kind::InvalidJson),
            (r#"{"keys":[{"key":"","ttl_ms":5}]}"#, Kind::EmptyKey),
            (r#"{"keys":[{"key":"a","ttl_ms":0}]}"#, Kind::InvalidTtl),
            (r#"{"keys":[{"key":"a","ttl_ms":1.5}]}"#, Kind::InvalidTtl),
        ] {
            assert_eq!(read(body), Err(kind), "{body}");
        }
    }
}
