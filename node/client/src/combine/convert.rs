//! Converts a single request into an item of a batch, and the item's result into the reply of that request.

use std::borrow::Cow;

use annulus_api::batch::{BatchGet, BatchItem, BatchResult, BatchWrite};
use annulus_api::header::{CLUSTER, EPOCH, FENCE, IDEMPOTENCY_AGE, IDEMPOTENCY_KEY, LEADER, TTL};
use annulus_api::text;
use annulus_api::txn::KEEP_TTL;
use annulus_clock::BootInstant;
use bytes::Bytes;
use http::header::{
    ACCEPT, ACCEPT_ENCODING, ACCEPT_LANGUAGE, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH, RETRY_AFTER, USER_AGENT,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use percent_encoding::percent_decode_str;

use crate::request::json;
use crate::transport::{Message, Reply};

/// A larger value travels alone, so that it delays no other call.
pub(crate) const MAX_VALUE_BYTES: usize = 16 * 1024;
/// Headers that a batch has itself, or that a member ignores.
const SHARED_HEADERS: [HeaderName; 5] = [CONTENT_TYPE, USER_AGENT, ACCEPT, ACCEPT_ENCODING, ACCEPT_LANGUAGE];

/// Returns the percent-encoded key of a request for one key.
pub(super) fn encoded_key(message: &Message) -> Option<&str> {
    message.path.path().strip_prefix("/v1/kv/")
}

/// Returns `None` unless an item means exactly the same. A sidecar can get any request, also an invalid one.
pub(super) fn item_of(message: &Message, cluster: &HeaderValue) -> Option<BatchItem> {
    let encoded = encoded_key(message)?;
    let key = Cow::from(percent_decode_str(encoded));
    let has_valid_escapes = key.len() + 2 * encoded.matches('%').count() == encoded.len();
    let (key, key_base64) = has_valid_escapes.then(|| owned(&key))?;
    let (mut write, mut consistency) = (BatchWrite::default(), None);
    for pair in message.path.query().into_iter().flat_map(|query| query.split('&')) {
        match (pair.split_once('=')?, &message.method) {
            (("timeout", time), _) => set(&mut write.timeout_ms, millis(time)?),
            (("ttl", KEEP_TTL), &Method::PUT) if write.ttl_ms.is_none() => set(&mut write.ttl, KEEP_TTL.into()),
            (("ttl", time), &Method::PUT) if write.ttl.is_none() => set(&mut write.ttl_ms, millis(time)?),
            (("consistency", name), &Method::GET) => set(&mut consistency, name.to_owned()),
            _ => None,
        }?;
    }
    for (name, value) in &message.headers {
        let is_shared = SHARED_HEADERS.contains(name) || (name == CLUSTER && value == cluster);
        if !is_shared {
            (message.method != Method::GET).then(|| add_header(&mut write, name, value.to_str().ok()?))??;
        }
    }
    if write.idempotency_age_ms.is_some() && write.idempotency_key.is_none() {
        return None;
    }
    match message.method {
        Method::GET => {
            let (max_value_bytes, timeout_ms) = (Some(MAX_VALUE_BYTES), write.timeout_ms);
            Some(BatchItem::Get(BatchGet { key, key_base64, consistency, max_value_bytes, timeout_ms }))
        }
        Method::PUT => {
            let (value, value_base64) = owned(&message.body);
            Some(BatchItem::Put(BatchWrite { key, key_base64, value, value_base64, ..write }))
        }
        Method::DELETE => Some(BatchItem::Delete(BatchWrite { key, key_base64, ..write })),
        _ => None,
    }
}

fn add_header(write: &mut BatchWrite, name: &HeaderName, value: &str) -> Option<()> {
    let is_condition = name == IF_MATCH || name == IF_NONE_MATCH;
    if is_condition && (write.if_version.is_some() || write.if_exists.is_some()) {
        None
    } else if is_condition && value == "*" {
        set(&mut write.if_exists, name == IF_MATCH)
    } else if name == IF_MATCH {
        set(&mut write.if_version, number(value.strip_prefix('"')?.strip_suffix('"')?)?)
    } else if name == IDEMPOTENCY_KEY && (1..=annulus_types::key::MAX_IDEMPOTENCY_KEY_BYTES).contains(&value.len()) {
        set(&mut write.idempotency_key, value.to_owned())
    } else if name == IDEMPOTENCY_AGE {
        set(&mut write.idempotency_age_ms, millis(value)?)
    } else if name == FENCE {
        set(&mut write.fence, value.to_owned())
    } else {
        None
    }
}

/// Fails if the field has a value.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

/// Parses `30s` or `1500ms`.
fn millis(text: &str) -> Option<u64> {
    let text = text.strip_suffix('s')?;
    text.strip_suffix('m').map_or_else(|| number(text)?.checked_mul(1000), number)
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

fn owned(bytes: &[u8]) -> (Option<String>, Option<String>) {
    let (text, base64) = text::encode_compact(bytes);
    (text.map(Cow::into_owned), base64)
}

/// Returns `None` if the result is invalid. `shared` are the headers of the batch's response.
pub(super) fn reply_of(result: BatchResult<'_>, shared: &HeaderMap, sent: BootInstant) -> Option<Reply> {
    let (status, mut headers) = (StatusCode::from_u16(result.status).ok()?, HeaderMap::with_capacity(4));
    headers.extend(shared.get(EPOCH).map(|epoch| (EPOCH, epoch.clone())));
    let version = result.version.or_else(|| result.problem.as_ref()?.get("current_version")?.as_u64());
    let texts = [
        (ETAG, version.map(|version| format!("\"{version}\""))),
        (TTL, result.ttl_ms.map(|ttl_ms| format!("{ttl_ms}ms"))),
        (LEADER, result.leader.map(|leader| leader.0.to_string())),
        (RETRY_AFTER, result.retry_after_ms.map(|ms| ms.div_ceil(1000).to_string())),
    ];
    for (name, text) in texts.into_iter().filter_map(|(name, text)| Some((name, text?))) {
        headers.insert(name, HeaderValue::try_from(text).ok()?);
    }
    let (body, content_type) = match result.problem {
        Some(problem) => (json(&problem), Some("application/problem+json")),
        None if status == StatusCode::OK => {
            (text::decode(result.value, result.value_base64)?.into(), Some("application/octet-stream"))
        }
        None => (Bytes::new(), None),
    };
    headers.extend(content_type.map(|name| (CONTENT_TYPE, HeaderValue::from_static(name))));
    Some(Reply::new(status, headers, body, sent))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn item(request: &str, headers: &[(&'static str, &'static str)]) -> Option<Value> {
        let (method, path) = request.split_once(' ').unwrap();
        let headers =
            headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect();
        let message =
            Message { method: method.parse().unwrap(), path: path.parse().unwrap(), headers, body: "v".into() };
        item_of(&message, &HeaderValue::from_static("ours")).map(|item| json!(item))
    }

    #[test]
    fn an_item_has_all_options_of_its_request() {
        let headers =
            [("if-match", "\"7\""), ("idempotency-key", "k"), ("idempotency-age", "2s"), ("annulus-fence", "l=1")];
        let put = json!({"key": "a b", "value": "v", "ttl_ms": 30_000, "timeout_ms": 15, "if_version": 7, "fence": "l=1",
            "idempotency_key": "k", "idempotency_age_ms": 2000});
        assert_eq!(item("PUT /v1/kv/a%20b?ttl=30s&timeout=15ms", &headers), Some(json!({"put": put})));
        let delete = json!({"delete": {"key_base64": "/w==", "if_exists": false}});
        assert_eq!(item("DELETE /v1/kv/%ff", &[("if-none-match", "*"), ("annulus-cluster", "ours")]), Some(delete));
    }

    #[test]
    fn a_request_that_no_item_can_express_is_sent_alone() {
        for request in [
            "HEAD /v1/kv/a",
            "GET /v1/kv/a%2",
            "GET /v1/kv/a?moment=1",
            "GET /v1/kv/a?ttl=1s",
            "PUT /v1/kv/a?ttl=1h",
            "PUT /v1/kv/a?ttl=1s&ttl=keep",
            "PUT /v1/kv/a?timeout=1s&timeout=2s",
        ] {
            assert_eq!(item(request, &[]), None, "{request}");
        }
        for headers in [
            &[("if-match", "\"1\", \"2\"")][..],
            &[("if-none-match", "\"1\"")],
            &[("if-match", "*"), ("if-none-match", "*")],
            &[("idempotency-key", "a"), ("idempotency-key", "b")],
            &[("idempotency-age", "1s")],
            &[("annulus-cluster", "another")],
            &[("annulus-future", "1")],
            &[("traceparent", "00")],
        ] {
            assert_eq!(item("PUT /v1/kv/a", headers), None, "{headers:?}");
        }
        assert_eq!(item("GET /v1/kv/a", &[("if-none-match", "*")]), None);
    }
}
