//! `POST /v1/touch`: new remaining times for several keys. Neither values nor versions change.
//!
//! ```text
//! POST ─▶ parse ─┬─▶ Router ─▶ done ───────────────────┐
//!                └─▶ Router ─▶ no such key: its problem ┴─▶ 200, a result for each key, in their order
//! ```
//!
//! Each key is an operation of its own. Nothing is atomic over several keys, and repeating the request does no harm.

use std::time::Duration;

use annulus_access::Can;
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::{Change, Condition, Key, MAX_TOUCH_BODY_BYTES, MAX_TOUCHED, Outcome, Write};
use annulus_http::BoundedList;
use annulus_http::response::content;

use bytes::Bytes;
use futures_util::future::join_all;
use http::request::Parts;
use hyper::body::Incoming;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Number, Value};

use super::admin::from_json;
use super::caller::Caller;
use super::edge::{Edge, text_or_base64};
use super::headers::Headers;
use super::problem::{Kind, Problem};
use super::txn_body::ttl_ms;
use super::{Response, base64_field, kv, query};
use crate::router::Router;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    keys: BoundedList<Wanted, MAX_TOUCHED>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    key: Option<String>,
    key_base64: Option<String>,
    /// The field must be there, because `null` removes the expiry time.
    #[serde(default, deserialize_with = "there")]
    ttl_ms: Option<Option<Number>>,
}

fn there<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<Number>>, D::Error> {
    Option::deserialize(from).map(Some)
}

/// A key, and the remaining time that it gets.
#[derive(Debug, PartialEq, Eq)]
struct Touched {
    key: Key,
    ttl_ms: Option<u64>,
}

#[derive(Serialize)]
struct Answered<'a> {
    keys: Vec<Shown<'a>>,
}

#[derive(Serialize)]
struct Shown<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(flatten)]
    result: ShownResult,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ShownResult {
    Done { version: u64, ttl_ms: Option<u64> },
    Failed { problem: Value },
}

/// Answers a request for new remaining times.
pub(super) async fn post<R: Router>(
    edge: &Edge<R>,
    caller: &Caller,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut Incoming,
) -> Result<Response, Problem> {
    let [timeout] = query::parameters(parts.uri.query(), ["timeout"])?;
    let timeout = edge.timeout(timeout)?;
    headers.no_condition_for_several_keys()?;
    // Held until the response: the keys are kept until then.
    let (body, _reservation) = edge.resources.read_body(body, MAX_TOUCH_BODY_BYTES).await?;
    let touched = read(&body)?;
    drop(body);
    for (at, Touched { key, .. }) in touched.iter().enumerate() {
        caller.check(Can::Write, key.bytes()).map_err(|problem| problem.with("place", format!("keys[{at}]")))?;
    }
    edge.check_level(3, "`POST /v1/touch`")?;
    let map = edge.map()?;
    let shown = join_all(touched.iter().map(|touched| {
        let group = map.partition_of(touched.key.bytes()).group();
        async move {
            let result = touch(edge, group, touched, timeout).await;
            if let Err(problem) = &result {
                edge.resources.metrics.http.problems.report(problem);
            }
            show(&touched.key, result)
        }
    }));
    let written = serde_json::to_vec(&Answered { keys: shown.await }).expect("strings and numbers always serialise");
    let written = Bytes::from(written);
    // The keys are changed, so the response is sent even if its memory can't be reserved.
    let held = edge.resources.memory.hold(written.clone()).unwrap_or(written);
    Ok(content("application/json", held))
}

/// The version of the key, and its remaining time.
async fn touch<R: Router>(
    edge: &Edge<R>,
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
    match edge.router.submit(group, Operation::Write(write), timeout).await {
        Reply::Write(Outcome::Written { version, ttl_ms, .. }) => Ok((version, ttl_ms)),
        reply => Err(kv::refused(&reply)),
    }
}

fn show(key: &Key, result: Result<(u64, Option<u64>), Problem>) -> Shown<'_> {
    let (key, key_base64) = text_or_base64(key.bytes());
    let result = match result {
        Ok((version, ttl_ms)) => ShownResult::Done { version, ttl_ms },
        Err(problem) => ShownResult::Failed { problem: problem.to_value() },
    };
    Shown { key, key_base64, result }
}

fn read(body: &[u8]) -> Result<Vec<Touched>, Problem> {
    let Body { keys } = from_json(body)?;
    if !(1..=MAX_TOUCHED).contains(&keys.count) {
        let detail = format!("`keys` has {} keys; it must have 1 to {MAX_TOUCHED}", keys.count);
        let problem = Problem::new(Kind::InvalidJson, detail).with("field", "keys");
        return Err(problem.with("limit", MAX_TOUCHED).with("found", keys.count));
    }
    keys.items.into_iter().enumerate().map(|(at, wanted)| touched(&format!("keys[{at}]"), wanted)).collect()
}

fn touched(place: &str, wanted: Wanted) -> Result<Touched, Problem> {
    let wrong = |detail: String| Problem::new(Kind::InvalidJson, detail).with("place", place);
    let key = match (wanted.key, wanted.key_base64) {
        (Some(text), None) => Bytes::from(text),
        (None, Some(base64)) => base64_field::decode(&format!("{place}.key_base64"), &base64).map_err(wrong)?,
        _ => return Err(wrong(format!("`{place}` must have exactly one of `key` and `key_base64`"))),
    };
    let key = Key::new(key).map_err(|error| query::invalid_key(error).with("place", place))?;
    let Some(asked) = wanted.ttl_ms else {
        return Err(wrong(format!(
            "`{place}` must have `ttl_ms`: a time in milliseconds, or null for a key that stays"
        )));
    };
    let ttl_ms = asked.map(|asked| ttl_ms(&format!("{place}.ttl_ms"), &asked)).transpose();
    Ok(Touched { key, ttl_ms: ttl_ms.map_err(|problem| problem.with("place", place))? })
}

#[cfg(test)]
mod tests {
    use annulus_core::partition::MAX_KEY_BYTES;

    use super::*;

    #[test]
    fn as_many_of_the_longest_keys_as_may_be_fit_into_a_body() {
        let longest = "\\u0001".repeat(MAX_KEY_BYTES);
        let key = format!(r#"{{"key":"{longest}","ttl_ms":315360000000}}"#);
        let body = format!(r#"{{"keys":[{}]}}"#, vec![key; MAX_TOUCHED].join(","));
        assert!(body.len() <= MAX_TOUCH_BODY_BYTES, "{}", body.len());
        assert_eq!(read(body.as_bytes()).unwrap().len(), MAX_TOUCHED);
    }

    #[test]
    fn a_remaining_time_is_named_or_null() {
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
