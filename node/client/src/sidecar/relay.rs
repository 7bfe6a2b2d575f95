//! Sends a request on to whoever is to answer it, and the answer back as it is.

use std::time::Duration;

use annulus_http::response::Response;
use annulus_http::route::Route;
use annulus_http::{Body, upload};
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
use hyper::body::Incoming;
use tokio::time::{Instant, sleep};

use super::edge::{Edge, LOCK_HEADER};
use super::limits::MAX_KEY_BODY_BYTES;
use super::problem::{Kind, Problem, unanswered};
use super::query;
use super::txn::Txn;
use crate::Error;
use crate::answer_memory::{AnswerMemory, MemoryLimit};
use crate::call::{Call, Complete, Unanswered};
use crate::client::fence_header;
use crate::directory::Place;
use crate::lock::Fence;
use crate::options::{ttl_text, with_timeout};
use crate::transport::{Answer, Message, RELAY};
use crate::txn::store_timeout;
use crate::verdict::Safety;

const FENCE_HEADER: HeaderName = HeaderName::from_static("annulus-fence");
/// The name under which the store remembers a write.
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
/// Headers of one connection, which are not sent on. What frames a message is written anew.
const OF_ONE_CONNECTION: [HeaderName; 10] = [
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
/// Of a transaction's time one attempt may take this part (see the client's own transactions).
const TXN_ATTEMPT_SHARE: u32 = 2;
/// Most versions in the `If-Match` of a write with an `Idempotency-Key`.
const MAX_NAMED_VERSIONS: usize = 8;
/// The pause after an answer that broke off.
const PAUSE: Duration = Duration::from_millis(50);

/// A request on its way.
pub(super) struct Sending<'a> {
    pub(super) place: Place<'a>,
    pub(super) message: Message,
    pub(super) safety: Safety,
    pub(super) time: Duration,
    /// Whether each attempt says how much time is left, in `timeout`.
    pub(super) is_timed: bool,
}

impl Sending<'_> {
    /// Sends it until there is an answer that is whole.
    pub(super) async fn answer(self, edge: &Edge) -> Result<Answer, Unanswered> {
        self.answer_within(edge, &edge.resources.room()).await
    }

    /// The same, with this memory for the answer.
    async fn answer_within(self, edge: &Edge, room: &AnswerMemory) -> Result<Answer, Unanswered> {
        let until = Instant::now() + self.time;
        let asked = self.message.path.clone();
        let complete = |message: &mut Message, left: Duration| {
            let (path, others) = (asked.path(), query::without(asked.query(), "timeout"));
            let sign = if others.is_empty() { '?' } else { '&' };
            let timed = format!("{path}{others}{sign}timeout={}", ttl_text(store_timeout(left)));
            message.path = PathAndQuery::try_from(timed).unwrap_or_else(|_| message.path.clone());
        };
        // Without a timeout of its own, an attempt ends before the member can report what is wrong.
        let limit = |message: &mut Message, left: Duration| {
            let others = format!("{}{}", asked.path(), query::without(asked.query(), "timeout"));
            let limited = PathAndQuery::try_from(others).map(|others| (with_timeout(&others, left), others));
            if let Some((limited, _)) = limited.ok().filter(|(limited, others)| limited != others) {
                message.path = limited;
            }
        };
        let complete: Option<&Complete<'_>> = match asked.path() {
            _ if self.is_timed => Some(&complete),
            path if path.starts_with("/v1/") && path != "/v1/ring" && query::is_timed(asked.query()) => Some(&limit),
            _ => None,
        };
        let is_get = matches!(self.message.method, Method::GET | Method::HEAD);
        let (mut message, mut doubt) = (Some(self.message), None::<Unanswered>);
        loop {
            let time = until.saturating_duration_since(Instant::now());
            let again = (!is_get && self.safety.repeatable()).then(|| message.clone()).flatten();
            let call = Call {
                place: self.place,
                message: message.take().expect("there is one for each round"),
                complete,
                safety: self.safety,
                time,
                patience: self.is_timed.then(|| time / TXN_ATTEMPT_SHARE),
                max_attempts: edge.client.max_attempts(),
                room: room.clone(),
            };
            let answer = edge.client.relay(call).await.map_err(|error| doubt.take().unwrap_or(error))?;
            if let Some(doubt) = doubt.take_if(|_| answer.is_denied()) {
                return Err(doubt);
            }
            // Of what is no GET the client takes a status for an answer, although its body broke off.
            if is_get || is_whole(&answer) {
                return Ok(answer);
            }
            let is_hopeless = matches!(answer.lack, Some(MemoryLimit::TooLong(_)));
            if again.is_none() || is_hopeless || Instant::now() + PAUSE >= until {
                return Err(unread(self.safety, &answer));
            }
            message = again;
            doubt = (self.safety != Safety::Read).then(|| unread(self.safety, &answer));
            sleep(PAUSE).await;
        }
    }
}

/// The error that an answer without its body comes to, if it is no GET's.
fn unread(safety: Safety, answer: &Answer) -> Unanswered {
    let (reason, cause) = match answer.lack {
        Some(lack) if safety == Safety::Read => return lack.error(1).into(),
        Some(lack) => (format!("the store answered {}, and {lack}", answer.status), UnknownCause::Unreported),
        None => (format!("the answer broke off after its status, {}", answer.status), UnknownCause::ConnectionLost),
    };
    Unanswered { error: Error::OutcomeUnknown { reason }, cause: Some(cause) }
}

fn is_whole(answer: &Answer) -> bool {
    if answer.lack.is_some() {
        return false;
    }
    let length = answer.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    length.is_none_or(|length: usize| length == answer.body.len())
}

/// Answers a read, whatever of. A long answer is passed on while it arrives.
pub(super) async fn read(edge: &Edge, route: Route, parts: Parts) -> Result<Response, Problem> {
    let (place, _list) = edge.resources.admit(route)?;
    let (path, query) = (parts.uri.path(), parts.uri.query());
    let named = query::decoded(query::named(route, path));
    let is_stale = query::parameter(query, "consistency") == Some("stale");
    let has_leader = !named.is_empty() && !is_stale;
    let member = match (named.is_empty(), is_stale) {
        (true, _) => Place::AnyMember,
        (false, true) => Place::Holder(&named),
        (false, false) => Place::Leader(&named),
    };
    let (time, is_timed) = (time(edge, query), route == Route::Txn && query::is_timed(query));
    // HTTP/1.0 has no chunks: without its length, an answer that broke off would look complete.
    let room =
        if parts.version < Version::HTTP_11 { edge.resources.room() } else { edge.resources.room().passing_on() };
    let message = message(parts, Bytes::new())?;
    let sending = Sending { place: member, message, safety: Safety::Read, time, is_timed };
    let mut answer = sending.answer_within(edge, &room).await?;
    if has_leader {
        note(edge, &answer);
    }
    if route == Route::Ring && edge.client.uses_tls() {
        answer.headers.insert(RELAY, HeaderValue::from_static("required"));
    }
    let long_body = answer.long_body.take();
    let mut response = response(answer);
    if let Some(long_body) = long_body {
        *response.body_mut() = Body::stream(long_body.keep(place).into_data_stream());
    }
    Ok(response)
}

/// Answers a write of one key.
pub(super) async fn write(edge: &Edge, parts: Parts, body: &mut Incoming) -> Result<Response, Problem> {
    let _place = edge.resources.admit(Route::Key)?;
    let read = edge.resources.read_body(body, MAX_KEY_BODY_BYTES).await;
    let (body, _room) = read.map_err(|problem| with_limit_of_store(edge, problem))?;
    let key = parts.uri.path();
    let key = Route::Key.parameter(key);
    let is_broken = query::is_broken(key);
    let key = query::decoded(key);
    let time = time(edge, parts.uri.query());
    let mut message = message(parts, body)?;
    let fence = fence(edge, &mut message.headers, time).await?;
    if !message.headers.contains_key(IDEMPOTENCY_KEY) && can_be_named(&message.headers) {
        message.headers.insert(IDEMPOTENCY_KEY, made_up_header());
    }
    // One that no store takes is for the store to refuse.
    let place = if key.is_empty() || is_broken { Place::AnyMember } else { Place::Leader(&key) };
    let name = message.headers.get(IDEMPOTENCY_KEY).and_then(|name| name.to_str().ok()).map(str::to_owned);
    let safety = if name.is_some() { Safety::Named } else { Safety::Once };
    let answer = Sending { place, message, safety, time, is_timed: false }.answer(edge).await;
    let remedy = "read the key, or repeat the write with the `Idempotency-Key` in `idempotency_key`";
    let answer = answer.map_err(|error| match (unanswered(error, remedy), name) {
        (problem, Some(name)) => problem.with("idempotency_key", name),
        (problem, None) => problem,
    })?;
    note(edge, &answer);
    fenced(edge, fence, answer)
}

/// The sidecar accepts the largest value that a store can be configured for. Its application is interested in the limit of this store.
fn with_limit_of_store(edge: &Edge, problem: Problem) -> Problem {
    let own_limit = MAX_KEY_BODY_BYTES.min(edge.resources.memory.quota.limit());
    let limit = edge.client.directory().current().and_then(|table| table.ring.max_value_bytes());
    match limit.filter(|limit| problem.kind() == Kind::BodyTooLarge && *limit < own_limit) {
        Some(limit) => upload::too_large(limit),
        None => problem,
    }
}

/// Whether the store accepts a name for a write with these conditions: with a list in `If-None-Match`, it could not find the outcome again.
fn can_be_named(headers: &HeaderMap) -> bool {
    let tags = |name| headers.get_all(name).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let has_only_star = tags(header::IF_NONE_MATCH).all(|tag| tag.trim_ascii() == b"*");
    let is_single = !headers.contains_key(header::IF_MATCH) || !headers.contains_key(header::IF_NONE_MATCH);
    has_only_star && is_single && tags(header::IF_MATCH).count() <= MAX_NAMED_VERSIONS
}

/// Answers a transaction.
pub(super) async fn txn(edge: &Edge, parts: Parts, body: &mut Incoming) -> Result<Response, Problem> {
    let _place = edge.resources.admit(Route::NewTxn)?;
    let (body, _room) = edge.resources.read_body(body, MAX_BODY_BYTES).await?;
    let query = parts.uri.query();
    let time = time(edge, query);
    // A timeout that no store takes is for the store to refuse, and so is a body that is no transaction.
    let is_timed = query::is_timed(query);
    let read = Txn::read(body.clone(), || format!("txn-{:032x}", rand::random::<u128>()));
    // One with a new id is a copy, so the first body is dropped here.
    let (body, id, key, safety, is_timed) = match read.ok_or(body) {
        Ok(Txn { body, id: Some(id), key }) => (body, Some(id), key, Safety::Transaction, is_timed),
        Ok(Txn { body, id: None, key }) => (body, None, key, Safety::Read, is_timed),
        Err(body) => (body, None, None, Safety::Once, false),
    };
    let mut message = message(parts, body)?;
    let fence = fence(edge, &mut message.headers, time).await?;
    let place = key.as_ref().filter(|key| !key.is_empty()).map_or(Place::AnyMember, |key| Place::Leader(key));
    let answer = Sending { place, message, safety, time, is_timed }.answer(edge).await;
    let answer = answer.map_err(|error| match id {
        Some(id) => {
            let remedy = format!("`GET /v1/txn/{id}` returns the outcome, and so does the same request with this `id`");
            unanswered(error, &remedy).with("id", id)
        }
        None => error.into(),
    })?;
    note(edge, &answer);
    fenced(edge, fence, answer)
}

/// Answers a request that changes several keys. It can be repeated: each key is then changed in the same way.
pub(super) async fn change_several(
    edge: &Edge,
    route: Route,
    parts: Parts,
    body: &mut Incoming,
) -> Result<Response, Problem> {
    let _place = edge.resources.admit(route)?;
    let (body, _room) = edge.resources.read_body(body, MAX_TOUCH_BODY_BYTES).await?;
    let time = time(edge, parts.uri.query());
    let mut message = message(parts, body)?;
    let fence = fence(edge, &mut message.headers, time).await?;
    let (place, safety) = (Place::AnyMember, Safety::Idempotent);
    let answer = Sending { place, message, safety, time, is_timed: false }.answer(edge).await?;
    note(edge, &answer);
    fenced(edge, fence, answer)
}

/// How long a request may take.
pub(super) fn time(edge: &Edge, query: Option<&str>) -> Duration {
    query::timeout(query).unwrap_or(edge.client.deadline())
}

/// What is sent on of a request.
pub(super) fn message(parts: Parts, body: Bytes) -> Result<Message, Problem> {
    let Parts { method, uri, mut headers, .. } = parts;
    let path = uri.into_parts().path_and_query.ok_or_else(|| {
        let detail = "the request is refused: it has no path";
        Problem::new(Kind::MalformedRequest, detail)
    })?;
    strip(&mut headers);
    headers.remove(header::CONTENT_LENGTH);
    // The sidecar uses only its own identity, and its connection may be plain.
    headers.remove(header::AUTHORIZATION);
    Ok(Message { method, path, headers, body })
}

/// Takes out what is for one connection only.
fn strip(headers: &mut HeaderMap) {
    if headers.contains_key(header::CONNECTION) {
        let named = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
        let named = named.flat_map(|names| names.split(',')).filter_map(|name| name.trim().parse().ok());
        for name in named.collect::<Vec<HeaderName>>() {
            // Nobody gets a write to happen without what it depends on.
            if !name.as_str().starts_with("if-") && !name.as_str().starts_with("annulus-") && name != IDEMPOTENCY_KEY {
                headers.remove(name);
            }
        }
    }
    // Most messages have few headers, and of these hardly one: looking costs less than taking out ten that are not there.
    for name in &OF_ONE_CONNECTION {
        if headers.keys().any(|there| there == name) {
            headers.remove(name);
        }
    }
}

/// What comes back of an answer: all of it, but what is for one connection only.
pub(super) fn response(answer: Answer) -> Response {
    let Answer { status, mut headers, body, .. } = answer;
    strip(&mut headers);
    if !body.is_empty() {
        // As many bytes as there are; of HEAD, as many as there would be.
        headers.remove(header::CONTENT_LENGTH);
    }
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}

/// Takes note of a leader that has answered.
pub(super) fn note(edge: &Edge, answer: &Answer) {
    if !answer.status.is_server_error() && answer.status != StatusCode::TOO_MANY_REQUESTS && !answer.is_denied() {
        edge.reached();
    }
}

/// A name for a request that has none: nobody else's.
pub(super) fn made_up() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn made_up_header() -> HeaderValue {
    HeaderValue::from_maybe_shared(Bytes::from(made_up())).expect("hexadecimal digits")
}

/// Puts the fence of the lock that a write names in the name's place.
async fn fence(edge: &Edge, headers: &mut HeaderMap, time: Duration) -> Result<Option<(Name, u64)>, Problem> {
    if !headers.contains_key(LOCK_HEADER) {
        return Ok(None);
    }
    let refuse = |detail: String| Problem::new(Kind::InvalidHeader, detail).with("header", LOCK_HEADER.as_str());
    if headers.contains_key(FENCE_HEADER) {
        return Err(refuse("`Annulus-Lock` and `Annulus-Fence` stand there together; give one of them".to_owned()));
    }
    let mut values = headers.get_all(LOCK_HEADER).iter();
    let value = values.next().map(HeaderValue::to_str);
    let Some(Ok(text)) = value else {
        return Err(refuse("`Annulus-Lock` must be a lock's name, percent-encoded".to_owned()));
    };
    if values.next().is_some() {
        return Err(refuse("`annulus-lock` stands there twice".to_owned()));
    }
    if query::is_broken(text) {
        return Err(refuse(format!("`Annulus-Lock` must be a lock's name, percent-encoded; `{text}` is not")));
    }
    let name = Name::new(query::decoded(text))
        .map_err(|error| Problem::new(Kind::InvalidLockName, error.to_string()).with("header", LOCK_HEADER.as_str()))?;
    let token = edge.locks.token(&name, time).await?;
    headers.remove(LOCK_HEADER);
    headers.insert(FENCE_HEADER, fence_header(&Fence::new(name.clone(), token)));
    Ok(Some((name, token)))
}

/// The answer to a write that may have been fenced. When the store says that the token is no longer good, the lock is lost.
fn fenced(edge: &Edge, fence: Option<(Name, u64)>, answer: Answer) -> Result<Response, Problem> {
    match fence {
        // Of those that share a lock the newest fences the others off, and they hold it still.
        Some((name, token))
            if answer.status == StatusCode::CONFLICT
                && answer.problem().kind() == "stale-token"
                && !edge.locks.is_shared(&name, token) =>
        {
            edge.locks.refused(&name, token, &answer.problem().detail);
            Err(edge.locks.lost_problem(&name, token, &answer.problem().detail))
        }
        _ => Ok(response(answer)),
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
    fn what_is_for_one_connection_is_not_sent_on_and_everything_else_is() {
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
    fn only_a_write_whose_outcome_can_be_found_again_gets_a_name() {
        let can_be_named = |conditions: &[(HeaderName, &str)]| {
            let pairs = conditions.iter().map(|(name, value)| (name.clone(), HeaderValue::from_str(value).unwrap()));
            can_be_named(&pairs.collect())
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
            assert_eq!(can_be_named(conditions), expected, "{conditions:?}");
        }
    }

    #[test]
    fn nobody_gets_a_condition_of_a_write_dropped_by_naming_it_a_header_of_the_connection() {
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
