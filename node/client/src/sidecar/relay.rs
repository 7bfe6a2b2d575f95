//! Forwards requests to the right member, and returns the responses unchanged.

use std::time::Duration;

use annulus_api::header::{FENCE, IDEMPOTENCY_AGE, IDEMPOTENCY_KEY, LOCK, PREFIX, RELAY, ROLE, role};
use annulus_api::route::Route;
use annulus_http::response::Response;
use annulus_http::{Body, RequestBody, upload};
use annulus_types::UnknownCause;
use annulus_types::key::MAX_TOUCH_BODY_BYTES;
use annulus_types::lock::Name;
use annulus_types::txn::MAX_BODY_BYTES;
use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, Method, StatusCode, Version};
use http_body_util::BodyExt;
use tokio::time::{Instant, sleep};

use super::edge::Edge;
use super::limits::MAX_KEY_BODY_BYTES;
use super::problem::{Kind, Problem, with_remedy};
use super::query;
use super::txn::Txn;
use crate::call::{Call, CallError, Complete};
use crate::directory::Target;
use crate::error::Error;
use crate::fence::Fence;
use crate::options::{ttl_text, with_timeout};
use crate::response_memory::{MemoryLimit, ResponseMemory};
use crate::transport::{Message, Reply};
use crate::txn::store_timeout;
use crate::verdict::Safety;

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
/// Hop-by-hop headers, which are not forwarded. Framing headers are regenerated.
const HOP_BY_HOP_HEADERS: [HeaderName; 10] = [
    header::CONNECTION,
    header::HOST,
    header::TRANSFER_ENCODING,
    header::TE,
    header::TRAILER,
    header::UPGRADE,
    header::EXPECT,
    header::PROXY_AUTHORIZATION,
    KEEP_ALIVE,
    PROXY_CONNECTION,
];
/// An attempt times out after the transaction's timeout divided by this number, as in `crate::txn`.
const TXN_ATTEMPT_DIVISOR: u32 = 2;
/// Most versions in the `If-Match` of a write with an `Idempotency-Key`.
const MAX_NAMED_VERSIONS: usize = 8;
/// Delay after a truncated response.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A request to forward to the store.
pub(super) struct Forward<'a> {
    pub(super) target: Target<'a>,
    pub(super) message: Message,
    pub(super) safety: Safety,
    pub(super) time: Duration,
    /// Whether each attempt sends the remaining time in the `timeout` parameter.
    pub(super) is_timed: bool,
}

impl Forward<'_> {
    /// Sends the request, and retries until a complete response arrives.
    pub(super) async fn send(self, edge: &Edge) -> Result<Reply, CallError> {
        self.send_with_memory(edge, &edge.resources.response_memory()).await
    }

    /// Sends the request with a specific memory limit for the response.
    async fn send_with_memory(self, edge: &Edge, response_memory: &ResponseMemory) -> Result<Reply, CallError> {
        let until = Instant::now() + self.time;
        let original = self.message.path.clone();
        let complete = |message: &mut Message, left: Duration| {
            let (path, others) = (original.path(), query::without(original.query(), "timeout"));
            let sign = if others.is_empty() { '?' } else { '&' };
            let timed = format!("{path}{others}{sign}timeout={}", ttl_text(store_timeout(left)));
            message.path = PathAndQuery::try_from(timed).unwrap_or_else(|_| message.path.clone());
        };
        // Without a timeout of its own, an attempt ends before the member can report what is wrong.
        let limit = |message: &mut Message, left: Duration| {
            let others = format!("{}{}", original.path(), query::without(original.query(), "timeout"));
            let limited = PathAndQuery::try_from(others).map(|others| (with_timeout(&others, left), others));
            if let Some((limited, _)) = limited.ok().filter(|(limited, others)| limited != others) {
                message.path = limited;
            }
        };
        let complete: Option<&Complete<'_>> = match original.path() {
            _ if self.is_timed => Some(&complete),
            path if path.starts_with("/v1/") && path != Route::Ring.path() && query::is_timed(original.query()) => {
                Some(&limit)
            }
            _ => None,
        };
        let is_get = matches!(self.message.method, Method::GET | Method::HEAD);
        // With an age, the application repeats a write.
        let is_repeated = !is_get && self.message.headers.contains_key(IDEMPOTENCY_AGE);
        let first_store = edge.client.directory().store();
        let (mut message, mut unknown_attempt) = (Some(self.message), None::<CallError>);
        loop {
            let earlier_store = first_store.filter(|_| is_repeated || unknown_attempt.is_some());
            let time = until.saturating_duration_since(Instant::now());
            let again = (!is_get && self.safety.repeatable()).then(|| message.clone()).flatten();
            let call = Call {
                target: self.target,
                message: message.take().expect("the message is set before each round"),
                complete,
                safety: self.safety,
                earlier_store,
                time,
                attempt_timeout: self.is_timed.then(|| time / TXN_ATTEMPT_DIVISOR),
                max_attempts: edge.client.max_attempts(),
                response_memory: response_memory.clone(),
            };
            let reply = edge.client.relay(call).await.map_err(|error| unknown_attempt.take().unwrap_or(error))?;
            if let Some(unknown_attempt) = unknown_attempt.take_if(|_| reply.is_denied()) {
                return Err(unknown_attempt);
            }
            // For methods other than GET, the client returns a response even if its body was truncated.
            if is_get || is_complete(&reply) {
                return Ok(reply);
            }
            let is_too_large = matches!(reply.exceeded_limit, Some(MemoryLimit::TooLong(_)));
            if again.is_none() || is_too_large || Instant::now() + RETRY_DELAY >= until {
                return Err(unread(self.safety, &reply));
            }
            message = again;
            unknown_attempt = (self.safety != Safety::Read).then(|| unread(self.safety, &reply));
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the error for a non-GET response whose body could not be read.
fn unread(safety: Safety, reply: &Reply) -> CallError {
    let (reason, cause) = match reply.exceeded_limit {
        Some(exceeded_limit) if safety == Safety::Read => return exceeded_limit.error(1).into(),
        Some(exceeded_limit) => {
            (format!("the store returned {}, but {exceeded_limit}", reply.status), UnknownCause::Unreported)
        }
        None => {
            (format!("the response was interrupted after its status, {}", reply.status), UnknownCause::ConnectionLost)
        }
    };
    CallError { error: Error::OutcomeUnknown { reason }, cause: Some(cause) }
}

fn is_complete(reply: &Reply) -> bool {
    if reply.exceeded_limit.is_some() {
        return false;
    }
    let length = reply.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    length.is_none_or(|length: usize| length == reply.body.len())
}

/// Handles any read. Large responses are streamed.
pub(super) async fn read(edge: &Edge, route: Route, parts: Parts) -> Result<Response, Problem> {
    let (slot, _list) = edge.resources.admit(route)?;
    let (path, query) = (parts.uri.path(), parts.uri.query());
    let named = query::decoded(query::named(route, path));
    let is_stale = query::parameter(query, "consistency") == Some("stale");
    let has_leader = !named.is_empty() && !is_stale;
    let member = match (named.is_empty(), is_stale) {
        (true, _) => Target::AnyMember,
        (false, true) => Target::Holder(&named),
        (false, false) => Target::Leader(&named),
    };
    let (time, is_timed) = (time(edge, query), route == Route::Txn && query::is_timed(query));
    // HTTP/1.0 has no chunked encoding, so a truncated response without a length would look complete.
    let response_memory = if parts.version < Version::HTTP_11 {
        edge.resources.response_memory()
    } else {
        edge.resources.response_memory().streaming()
    };
    let message = message(parts, Bytes::new())?;
    let forward = Forward { target: member, message, safety: Safety::Read, time, is_timed };
    let mut reply = forward.send_with_memory(edge, &response_memory).await?;
    if has_leader {
        record_contact(edge, &reply);
    }
    if route == Route::Ring && edge.client.uses_tls() {
        reply.headers.insert(RELAY, HeaderValue::from_static("required"));
    }
    // A client that sends its requests to the members gets their rejections, and then asks the sidecar for the successor.
    if route == Route::Ring
        && reply.headers.get(ROLE).is_some_and(|role| role == role::NOT_PRIMARY)
        && let Some(table) = edge.client.directory().current()
    {
        Box::pin(edge.client.directory().seek_successor(&table, Instant::now() + time)).await;
    }
    let long_body = reply.long_body.take();
    let mut response = response(reply);
    if let Some(long_body) = long_body {
        *response.body_mut() = Body::stream(long_body.keep(slot).into_data_stream());
    }
    Ok(response)
}

/// Handles a write of one key.
pub(super) async fn write(edge: &Edge, parts: Parts, body: &mut RequestBody) -> Result<Response, Problem> {
    let _slot = edge.resources.admit(Route::Key)?;
    let read = edge.resources.read_body(body, MAX_KEY_BODY_BYTES).await;
    let (body, _reservation) = read.map_err(|problem| with_limit_of_store(edge, problem))?;
    write_value(edge, parts, body).await
}

/// Handles a write of one key that is admitted, and whose body is read.
pub(super) async fn write_value(edge: &Edge, parts: Parts, body: Bytes) -> Result<Response, Problem> {
    let key = parts.uri.path();
    let key = Route::Key.parameter(key);
    let has_invalid_escape = query::has_invalid_escape(key);
    let key = query::decoded(key);
    let time = time(edge, parts.uri.query());
    let mut message = message(parts, body)?;
    let fence = fence(edge, &mut message.headers, time).await?;
    if !message.headers.contains_key(IDEMPOTENCY_KEY) && allows_idempotency_key(&message.headers) {
        message.headers.insert(IDEMPOTENCY_KEY, random_key_header());
    }
    // Any member can reject an invalid key.
    let target = if key.is_empty() || has_invalid_escape { Target::AnyMember } else { Target::Leader(&key) };
    let name = message.headers.get(IDEMPOTENCY_KEY).and_then(|name| name.to_str().ok()).map(str::to_owned);
    let safety = if name.is_some() { Safety::Keyed } else { Safety::Once };
    let reply = Forward { target, message, safety, time, is_timed: false }.send(edge).await;
    let remedy = "read the key, or repeat the write with the `Idempotency-Key` in `idempotency_key`";
    let reply = reply.map_err(|error| match (with_remedy(error, remedy), name) {
        (problem, Some(name)) => problem.with("idempotency_key", name),
        (problem, None) => problem,
    })?;
    record_contact(edge, &reply);
    fenced(edge, fence, reply)
}

/// Reports the store's value size limit in a `body-too-large` problem if it is lower than the sidecar's limit.
fn with_limit_of_store(edge: &Edge, problem: Problem) -> Problem {
    let own_limit = MAX_KEY_BODY_BYTES.min(edge.resources.memory.quota.limit());
    let limit = edge.client.directory().current().and_then(|table| table.ring.max_value_bytes());
    match limit.filter(|limit| problem.kind() == Kind::BodyTooLarge && *limit < own_limit) {
        Some(limit) => upload::too_large(limit, upload::found_bytes(&problem)),
        None => problem,
    }
}

/// Returns whether the store accepts an idempotency key with these conditions. With a list in `If-None-Match`, it could
/// not reconstruct the outcome.
fn allows_idempotency_key(headers: &HeaderMap) -> bool {
    let tags = |name| headers.get_all(name).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let has_only_star = tags(header::IF_NONE_MATCH).all(|tag| tag.trim_ascii() == b"*");
    let is_single = !headers.contains_key(header::IF_MATCH) || !headers.contains_key(header::IF_NONE_MATCH);
    has_only_star && is_single && tags(header::IF_MATCH).count() <= MAX_NAMED_VERSIONS
}

/// Handles a transaction.
pub(super) async fn txn(edge: &Edge, parts: Parts, body: &mut RequestBody) -> Result<Response, Problem> {
    let _slot = edge.resources.admit(Route::NewTxn)?;
    let (body, _reservation) = edge.resources.read_body(body, MAX_BODY_BYTES).await?;
    let query = parts.uri.query();
    let time = time(edge, query);
    // An invalid timeout or body is left for the store to reject.
    let is_timed = query::is_timed(query);
    let read = Txn::read(body.clone(), crate::txn::id::new_id);
    // Adding an id copies the body, so drop the original here.
    let (body, id, key, safety, is_timed) = match read.ok_or(body) {
        Ok(Txn { body, id: Some(id), key }) => (body, Some(id), key, Safety::Transaction, is_timed),
        Ok(Txn { body, id: None, key }) => (body, None, key, Safety::Read, is_timed),
        Err(body) => (body, None, None, Safety::Once, false),
    };
    let mut message = message(parts, body)?;
    let fence = fence(edge, &mut message.headers, time).await?;
    let target = key.as_ref().filter(|key| !key.is_empty()).map_or(Target::AnyMember, |key| Target::Leader(key));
    let reply = Forward { target, message, safety, time, is_timed }.send(edge).await;
    let reply = reply.map_err(|error| match id {
        Some(id) => {
            let remedy = format!("`GET /v1/txn/{id}` returns the outcome, and so does the same request with this `id`");
            with_remedy(error, &remedy).with("id", id)
        }
        None => error.into(),
    })?;
    record_contact(edge, &reply);
    fenced(edge, fence, reply)
}

/// Handles a request that changes several keys. These requests are idempotent.
pub(super) async fn change_several(
    edge: &Edge,
    route: Route,
    parts: Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let _slot = edge.resources.admit(route)?;
    let (body, _reservation) = edge.resources.read_body(body, MAX_TOUCH_BODY_BYTES).await?;
    let time = time(edge, parts.uri.query());
    let mut message = message(parts, body)?;
    let fence = fence(edge, &mut message.headers, time).await?;
    let (target, safety) = (Target::AnyMember, Safety::Idempotent);
    let reply = Forward { target, message, safety, time, is_timed: false }.send(edge).await?;
    record_contact(edge, &reply);
    fenced(edge, fence, reply)
}

/// Returns the timeout of a request.
pub(super) fn time(edge: &Edge, query: Option<&str>) -> Duration {
    query::timeout(query).unwrap_or(edge.client.deadline())
}

/// Builds the message that is forwarded to the store.
pub(super) fn message(parts: Parts, body: Bytes) -> Result<Message, Problem> {
    let Parts { method, uri, mut headers, .. } = parts;
    let path = uri.into_parts().path_and_query.ok_or_else(|| {
        let detail = "the request is malformed: it has no path";
        Problem::new(Kind::MalformedRequest, detail)
    })?;
    strip(&mut headers);
    headers.remove(header::CONTENT_LENGTH);
    // The sidecar uses only its own identity, and its connection may be plain.
    headers.remove(header::AUTHORIZATION);
    Ok(Message { method, path, headers, body })
}

/// Removes hop-by-hop headers.
fn strip(headers: &mut HeaderMap) {
    if headers.contains_key(header::CONNECTION) {
        let named = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
        let named = named.flat_map(|names| names.split(',')).filter_map(|name| name.trim().parse().ok());
        for name in named.collect::<Vec<HeaderName>>() {
            // `Connection` must not be able to remove the conditions of a write.
            if !name.as_str().starts_with("if-") && !name.as_str().starts_with(PREFIX) && name != IDEMPOTENCY_KEY {
                headers.remove(name);
            }
        }
    }
    // Scanning the few headers of a message is faster than ten removals of absent names.
    for name in &HOP_BY_HOP_HEADERS {
        if headers.keys().any(|present| present == name) {
            headers.remove(name);
        }
    }
}

/// Converts the store's response for the application, without hop-by-hop headers.
pub(super) fn response(reply: Reply) -> Response {
    let Reply { status, mut headers, body, .. } = reply;
    strip(&mut headers);
    if !body.is_empty() {
        // The length is recomputed from the body. A HEAD response keeps the store's value.
        headers.remove(header::CONTENT_LENGTH);
    }
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}

/// Records a leader's response for the readiness probe.
pub(super) fn record_contact(edge: &Edge, reply: &Reply) {
    if !reply.status.is_server_error() && reply.status != StatusCode::TOO_MANY_REQUESTS && !reply.is_denied() {
        edge.reached();
    }
}

/// Generates a random idempotency key.
pub(super) fn random_key() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn random_key_header() -> HeaderValue {
    HeaderValue::from_maybe_shared(Bytes::from(random_key())).expect("hexadecimal digits")
}

/// Replaces `Annulus-Lock` with the lock's `Annulus-Fence`.
async fn fence(edge: &Edge, headers: &mut HeaderMap, time: Duration) -> Result<Option<(Name, u64)>, Problem> {
    if !headers.contains_key(LOCK) {
        return Ok(None);
    }
    let refuse = |detail: String| Problem::new(Kind::InvalidHeader, detail).with("header", LOCK.as_str());
    if headers.contains_key(FENCE) {
        return Err(refuse("`Annulus-Lock` and `Annulus-Fence` cannot be used together; send only one".to_owned()));
    }
    let mut values = headers.get_all(LOCK).iter();
    let value = values.next().map(HeaderValue::to_str);
    let Some(Ok(text)) = value else {
        return Err(refuse("`Annulus-Lock` must be a lock's name, percent-encoded".to_owned()));
    };
    if values.next().is_some() {
        return Err(refuse("`annulus-lock` appears twice".to_owned()));
    }
    if query::has_invalid_escape(text) {
        return Err(refuse(format!("`Annulus-Lock` must be a lock's name, percent-encoded; `{text}` is not")));
    }
    let name = Name::new(query::decoded(text))
        .map_err(|error| Problem::new(Kind::InvalidLockName, error.to_string()).with("header", LOCK.as_str()))?;
    let token = edge.locks.token(&name, time).await?;
    headers.remove(LOCK);
    Fence::new(name.clone(), token).of_store(edge.locks.store()).add_to(headers);
    Ok(Some((name, token)))
}

/// Builds the response to a write. If the store rejected the fence as stale, marks the lock as lost.
fn fenced(edge: &Edge, fence: Option<(Name, u64)>, reply: Reply) -> Result<Response, Problem> {
    match fence {
        // With a shared lock, the newest token fences off the other holders, although they still hold the lock.
        Some((name, token))
            if reply.status == StatusCode::CONFLICT
                && reply.problem().is(Kind::StaleToken)
                && !edge.locks.is_shared(&name, token) =>
        {
            edge.locks.refused(&name, token, &reply.problem().detail);
            Err(edge.locks.lost_problem(&name, token, &reply.problem().detail))
        }
        _ => Ok(response(reply)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stripped(headers: &[(&str, &str)]) -> Vec<String> {
        let pairs = headers
            .iter()
            .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap()));
        let mut headers: HeaderMap = pairs.collect();
        strip(&mut headers);
        let mut names: Vec<_> = headers.keys().map(ToString::to_string).collect();
        names.sort();
        names
    }

    #[test]
    fn only_hop_by_hop_headers_are_removed() {
        let headers = [
            ("host", "a"),
            ("connection", "keep-alive, x-hop"),
            ("keep-alive", "1"),
            ("x-hop", "1"),
            ("te", "trailers"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "h2c"),
            ("expect", "100-continue"),
            ("proxy-connection", "close"),
            ("if-match", "*"),
            ("etag", "\"1\""),
            ("annulus-epoch", "7"),
            ("date", "now"),
            ("x-mine", "1"),
        ];
        assert_eq!(stripped(&headers), ["annulus-epoch", "date", "etag", "if-match", "x-mine"]);
    }

    #[test]
    fn idempotency_key_is_added_only_for_supported_conditions() {
        let allows_idempotency_key = |conditions: &[(HeaderName, &str)]| {
            let pairs = conditions.iter().map(|(name, value)| (name.clone(), HeaderValue::from_str(value).unwrap()));
            allows_idempotency_key(&pairs.collect())
        };
        let (matches, matches_none) = (header::IF_MATCH, header::IF_NONE_MATCH);
        for (conditions, expected) in [
            (&[][..], true),
            (&[(matches.clone(), "\"1\", W/\"2\"")], true),
            (&[(matches_none.clone(), "*")], true),
            (&[(matches_none.clone(), "\"1\"")], false),
            (&[(matches.clone(), "\"1\""), (matches_none, "*")], false),
            (&[(matches, "\"1\",\"2\",\"3\",\"4\",\"5\",\"6\",\"7\",\"8\",\"9\"")], false),
        ] {
            assert_eq!(allows_idempotency_key(conditions), expected, "{conditions:?}");
        }
    }

    #[test]
    fn connection_header_cannot_remove_write_conditions() {
        let connection = "if-match, annulus-fence, annulus-lock, idempotency-key";
        let headers = [
            ("connection", connection),
            ("if-match", "\"1\""),
            ("annulus-fence", "a=1"),
            ("annulus-lock", "a"),
            ("idempotency-key", "k"),
        ];
        assert_eq!(stripped(&headers), ["annulus-fence", "annulus-lock", "idempotency-key", "if-match"]);
    }
}
