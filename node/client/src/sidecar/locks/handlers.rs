//! Handlers for the application's lock requests. They forward each request to the store and report the result to the
//! keeper.

use std::time::Duration;

use annulus_api::header::{IDEMPOTENCY_KEY, PREFIX, RENEWAL_BY_CLIENT, prefers};
use annulus_api::lock::{LockGranted, LockRenewal, LockRenewed};
use annulus_api::route::Route;
use annulus_api::sidecar::{PodLockWish, Renewal};
use annulus_api::text;
use annulus_clock::BootInstant;
use annulus_http::RequestBody;
use annulus_http::response::Response;
use annulus_types::lock::{
    MAX_DESCRIPTION_BYTES, MAX_OWNER_BYTES, MAX_RENEWALS_BODY_BYTES, MAX_TTL_MS, MAX_WAIT_MS, MIN_TTL_MS, Mode, Name,
};
use bytes::Bytes;
use http::StatusCode;
use http::request::Parts;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::keeper::Grant;
use super::{Locks, bound, renewing};
use crate::client::Client;
use crate::directory::Target;
use crate::error::Error;
use crate::lock::{Granted, Refused, Request, ends, mode_of, mode_text, path};
use crate::options::millis;
use crate::request::json;
use crate::sidecar::edge::Edge;
use crate::sidecar::limits::MAX_LOCK_BODY_BYTES;
use crate::sidecar::problem::{Kind, Problem, with_remedy};
use crate::sidecar::query;
use crate::sidecar::relay::{Forward, message, record_contact, response, time};
use crate::text::without_bom;
use crate::transport::{Reply, post};
use crate::verdict::Safety;

/// Reads the field `renewal`, which the store does not know, or else the header `Prefer`.
fn renewal(parts: &Parts, body: &[u8]) -> Result<Renewal, Problem> {
    #[derive(Deserialize)]
    struct Field {
        renewal: Option<Value>,
    }
    let field = serde_json::from_slice::<Field>(without_bom(body)).ok().and_then(|field| field.renewal);
    let default = if prefers(&parts.headers, RENEWAL_BY_CLIENT) { Renewal::Client } else { Renewal::Pod };
    field.map_or(Ok(default), serde_json::from_value).map_err(|_| {
        let detail = "`renewal` must be pod, connection or client; nothing was changed";
        Problem::new(Kind::InvalidJson, detail).with("field", "renewal")
    })
}

/// A lock request that passed the sidecar's validation.
struct LockParams {
    owner: String,
    is_reentrant: bool,
    ttl: Duration,
    wait: Duration,
    mode: Mode,
    description: String,
    idempotency_key: Option<String>,
}

/// Reserves capacity in the keeper while a lock is being acquired.
struct PendingLock<'a>(&'a Locks);

impl<'a> PendingLock<'a> {
    fn begin(locks: &'a Locks) -> Result<Self, Problem> {
        if locks.with(|keeper, _| keeper.begin_acquire()) {
            return Ok(Self(locks));
        }
        let limit = super::keeper::MAX_KEPT;
        let detail = format!("the sidecar has reached its limit of {limit} locks; release some; nothing was changed");
        Err(Problem::temporary(Kind::TooManyLocks, detail).with("limit", limit))
    }
}

impl Drop for PendingLock<'_> {
    fn drop(&mut self) {
        self.0.with(|keeper, _| keeper.end_acquire());
    }
}

impl LockParams {
    /// Returns `None` for an invalid request. The store will reject it with the reason.
    fn read(parts: &Parts, body: &[u8], owner: &str) -> Option<Self> {
        let PodLockWish { owner: requested_owner, ttl_ms, wait_ms, mode, description, reentrant, renewal: _ } =
            serde_json::from_slice(body).ok()?;
        let owner = requested_owner.unwrap_or_else(|| owner.to_owned());
        let (wait_ms, description) = (wait_ms.unwrap_or(0), description.unwrap_or_default());
        let mode = mode.as_deref().map_or(Some(Mode::Exclusive), mode_of)?;
        let mut keys = parts.headers.get_all(IDEMPOTENCY_KEY).iter();
        let idempotency_key = match (keys.next(), keys.next()) {
            (None, _) => None,
            (Some(key), None) => Some(key.to_str().ok().filter(|key| is_valid_idempotency_key(key))?.to_owned()),
            (Some(_), Some(_)) => return None,
        };
        let has_condition = parts.headers.keys().any(|name| name.as_str().starts_with("if-"));
        let is_plain = query::without(parts.uri.query(), "timeout").is_empty()
            && query::is_timed(parts.uri.query())
            && !parts.headers.keys().any(|name| name.as_str().starts_with(PREFIX))
            && !has_condition;
        let fits = (MIN_TTL_MS..=MAX_TTL_MS).contains(&ttl_ms)
            && wait_ms <= MAX_WAIT_MS
            && (1..=MAX_OWNER_BYTES).contains(&owner.len())
            && description.len() <= MAX_DESCRIPTION_BYTES;
        let (ttl, wait) = (Duration::from_millis(ttl_ms), Duration::from_millis(wait_ms));
        (is_plain && fits).then_some(Self {
            owner,
            is_reentrant: reentrant,
            ttl,
            wait,
            mode,
            description,
            idempotency_key,
        })
    }

    fn request(&self, client: &Client, name: &Name, time: Duration) -> Request {
        let request = client.lock(name.bytes()).owner(&self.owner).description(&self.description);
        let request = request.ttl(self.ttl).wait(self.wait).deadline(time);
        let request = if self.mode == Mode::Shared { request.shared() } else { request };
        self.idempotency_key.iter().fold(request, |request, key| request.idempotency_key(key))
    }
}

fn is_valid_idempotency_key(key: &str) -> bool {
    (1..=255).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Handles a request to acquire a lock.
pub(crate) async fn acquire(edge: &Edge, parts: Parts, body: &mut RequestBody) -> Result<Response, Problem> {
    let slot = edge.resources.admit(Route::Lock)?;
    let (body, reservation) = edge.resources.read_body(body, MAX_LOCK_BODY_BYTES).await?;
    let locks = &*edge.locks;
    let named = named(Route::Lock, &parts);
    let renewal = renewal(&parts, &body)?;
    let (Some(name), Some(params)) = (named, LockParams::read(&parts, &body, locks.owner())) else {
        return forward_acquire(edge, parts, body, renewal).await;
    };
    drop((body, reservation));
    let until = Instant::now() + time(edge, parts.uri.query());
    if renewal == Renewal::Connection {
        return acquire_bound(edge, &name, &params, until.saturating_duration_since(Instant::now())).await;
    }
    let is_kept = renewal == Renewal::Pod;
    if is_kept && let Some(held) = held_already(edge, &name, &params, time(edge, parts.uri.query())).await? {
        return Ok(held);
    }
    let _pending = is_kept.then(|| PendingLock::begin(locks)).transpose()?;
    // Waiting requests have their own quota, so that they do not block other requests.
    let _slot = if params.wait.is_zero() { (Some(slot), None) } else { (None, Some(edge.resources.admit_wait()?)) };
    let request = params.request(&edge.client, &name, until.saturating_duration_since(Instant::now()));
    let result = tokio::select! {
        result = request.granted() => result,
        () = edge.stopped(), if !params.wait.is_zero() => return Err(stopping()),
    };
    match result {
        Ok(Granted { token, ends, reply }) => {
            let LockParams { owner, ttl, mode, .. } = params;
            record_contact(edge, &reply);
            if is_kept {
                locks.granted(Grant { name, token, mode, owner, ttl }, ends).await;
            }
            Ok(response(reply))
        }
        Err(mut refused) => {
            refused.reply.iter_mut().for_each(|reply| explain_own_lock(edge, &name, &params, reply));
            not_granted(edge, refused)
        }
    }
}

/// Acquires a lock that is released when the client closes the connection.
async fn acquire_bound(edge: &Edge, name: &Name, params: &LockParams, time: Duration) -> Result<Response, Problem> {
    // The connection stays open until the release, so it counts as a waiting request.
    let slot = edge.resources.admit_wait()?;
    let result = tokio::select! {
        result = params.request(&edge.client, name, time).acquire_with_answer() => result,
        () = edge.stopped() => return Err(stopping()),
    };
    match result {
        Ok((lock, reply)) => {
            record_contact(edge, &reply);
            Ok(bound::response(lock, &reply.body, edge.stopping(), slot))
        }
        Err(refused) => not_granted(edge, refused),
    }
}

fn stopping() -> Problem {
    let detail = "the sidecar is stopping, and the request no longer waits for the lock; nothing was changed";
    Problem::temporary(Kind::NotReady, detail)
}

fn not_granted(edge: &Edge, refused: Refused) -> Result<Response, Problem> {
    match refused {
        Refused { reply: Some(reply), .. } => {
            record_contact(edge, &reply);
            Ok(response(*reply))
        }
        Refused { call_error: error, reply: None } => {
            let remedy =
                "repeat the request with the same `owner` and `Idempotency-Key`, or wait until the lease has ended";
            Err(with_remedy(error, remedy))
        }
    }
}

/// Names the remedy if the holder has the owner of the request, because a restarted application would wait for its own lock.
fn explain_own_lock(edge: &Edge, name: &Name, params: &LockParams, reply: &mut Reply) {
    let held = |keeper: &mut super::Keeper, now| keeper.held_by(now, name, &params.owner, params.mode);
    if reply.problem().is(Kind::LockHeld)
        && edge.locks.with(held).is_some()
        && let Ok(mut problem) = serde_json::from_slice::<Value>(&reply.body)
        && let Some(Value::String(detail)) = problem.get_mut("detail")
    {
        detail.push_str("; this pod holds it, and a restarted application can take it back with `\"reentrant\": true`");
        reply.body = json(&problem);
        reply.headers.remove(http::header::CONTENT_LENGTH);
    }
}

/// If the request is reentrant and its owner already holds the lock, renews the lock and returns the same token. This is not the default, because
/// two workers of a pod have the same owner.
async fn held_already(
    edge: &Edge,
    name: &Name,
    params: &LockParams,
    time: Duration,
) -> Result<Option<Response>, Problem> {
    let held = |keeper: &mut super::Keeper, now| keeper.held_by(now, name, &params.owner, params.mode);
    let Some(token) = edge.locks.with(held).filter(|_| params.is_reentrant) else { return Ok(None) };
    let body = LockRenewal { token, ttl_ms: millis(params.ttl).into() };
    let message = post(path(Route::LockRenew, name, "")?, json(&body));
    let (target, safety) = (Target::Leader(name.bytes()), Safety::Idempotent);
    let mut reply = Forward { target, message, safety, time, is_timed: false }.send(edge).await?;
    record_contact(edge, &reply);
    record_renewal(&edge.locks, name, &reply);
    let Ok(LockRenewed { token, ttl_ms, valid_ms }) = serde_json::from_slice(&reply.body) else { return Ok(None) };
    let (owner, mode) = (params.owner.as_str().into(), mode_text(params.mode).into());
    reply.body = json(&LockGranted { token, owner, mode, ttl_ms, valid_ms });
    reply.headers.remove(http::header::CONTENT_LENGTH);
    Ok(Some(response(reply)))
}

/// Adds the default owner and removes the sidecar's fields, so that the store reports the real error in the request.
fn with_owner(body: Bytes, owner: &str) -> Bytes {
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(&body) else { return body };
    let is_reentrant = fields.get("reentrant").is_some_and(Value::is_boolean) && fields.remove("reentrant").is_some();
    if fields.remove("renewal").is_none() && !is_reentrant && fields.contains_key("owner") {
        return body;
    }
    fields.entry("owner").or_insert_with(|| owner.into());
    Bytes::from(Value::Object(fields).to_string())
}

/// Forwards a request that the store is expected to reject. If the store grants it anyway, the sidecar keeps the lock.
async fn forward_acquire(edge: &Edge, parts: Parts, body: Bytes, renewal: Renewal) -> Result<Response, Problem> {
    let named = named(Route::Lock, &parts);
    let time = time(edge, parts.uri.query());
    let message = message(parts, with_owner(body, edge.locks.owner()))?;
    let _pending = PendingLock::begin(&edge.locks)?;
    let target = named.as_ref().map_or(Target::AnyMember, |name| Target::Leader(name.bytes()));
    let reply = Forward { target, message, safety: Safety::Once, time, is_timed: false }.send(edge).await?;
    if let (StatusCode::OK, Some(name), Renewal::Pod) = (reply.status, named, renewal)
        && let Ok(granted) = serde_json::from_slice::<LockGranted<'_>>(&reply.body)
    {
        let LockGranted { token, owner, mode, ttl_ms, valid_ms } = granted;
        let mode = mode_of(&mode).unwrap_or(Mode::Exclusive);
        let grant = Grant { name, token, mode, owner: owner.into(), ttl: Duration::from_millis(ttl_ms) };
        edge.locks.granted(grant, ends(reply.sent, Duration::from_millis(valid_ms))).await;
    }
    Ok(response(reply))
}

/// Handles the application's request to renew one lock.
pub(crate) async fn renew_one(edge: &Edge, parts: Parts, body: &mut RequestBody) -> Result<Response, Problem> {
    let _slot = edge.resources.admit(Route::LockRenew)?;
    let (body, _reservation) = edge.resources.read_body(body, MAX_LOCK_BODY_BYTES).await?;
    let named = named(Route::LockRenew, &parts);
    let time = time(edge, parts.uri.query());
    let message = message(parts, body)?;
    let target = named.as_ref().map_or(Target::AnyMember, |name| Target::Leader(name.bytes()));
    let reply = Forward { target, message, safety: Safety::Idempotent, time, is_timed: false }.send(edge).await?;
    record_contact(edge, &reply);
    if let Some(name) = named {
        record_renewal(&edge.locks, &name, &reply);
    }
    Ok(response(reply))
}

/// Reports the result of a renewal to the keeper.
fn record_renewal(locks: &Locks, name: &Name, reply: &Reply) {
    if reply.status == StatusCode::OK {
        let Ok(LockRenewed { token, ttl_ms, valid_ms }) = serde_json::from_slice(&reply.body) else { return };
        let ends = ends(reply.sent, Duration::from_millis(valid_ms));
        let ttl = Duration::from_millis(ttl_ms);
        locks.with(|keeper, now| keeper.renewed(now, name, token, Some(ttl), ends));
        locks.reschedule.notify_one();
    } else {
        record_rejection(locks, name, &reply.problem());
    }
}

fn record_rejection(locks: &Locks, name: &Name, problem: &crate::problem::Problem) {
    let token = problem.other.get("token").and_then(Value::as_u64);
    if let Some(token) = token.filter(|_| problem.is(Kind::LockNotHeld)) {
        locks.refused(name, token, &problem.detail);
    }
}

/// Handles the application's request to renew several locks.
pub(crate) async fn renew_many(edge: &Edge, parts: Parts, body: &mut RequestBody) -> Result<Response, Problem> {
    let _slot = edge.resources.admit(Route::Renewals)?;
    let (body, _reservation) = edge.resources.read_body(body, MAX_RENEWALS_BODY_BYTES).await?;
    let time = time(edge, parts.uri.query());
    let message = message(parts, body)?;
    let (target, safety) = (Target::AnyMember, Safety::Idempotent);
    let reply = Forward { target, message, safety, time, is_timed: false }.send(edge).await?;
    for one in renewing::read_all(&reply.body).into_iter().flatten() {
        let name = text::decode(one.name, one.name_base64).and_then(|name| Name::new(Bytes::from(name)).ok());
        match (name, one.ttl_ms, one.valid_ms, one.problem) {
            (Some(name), Some(ttl_ms), Some(valid_ms), _) => {
                let ends = ends(reply.sent, Duration::from_millis(valid_ms));
                let ttl = Some(Duration::from_millis(ttl_ms));
                edge.locks.with(|keeper, now| keeper.renewed(now, &name, one.token, ttl, ends));
            }
            (Some(name), _, _, Some(problem)) => record_rejection(&edge.locks, &name, &problem),
            _ => {}
        }
    }
    edge.locks.reschedule.notify_one();
    Ok(response(reply))
}

/// Handles a request to release a lock.
pub(crate) async fn release(edge: &Edge, parts: Parts) -> Result<Response, Problem> {
    let _slot = edge.resources.admit(Route::Lock)?;
    let named = named(Route::Lock, &parts);
    let query = parts.uri.query();
    let token: Option<u64> = query::parameter(query, "token").and_then(|token| token.parse().ok());
    let time = time(edge, query);
    let message = message(parts, Bytes::new())?;
    let target = named.as_ref().map_or(Target::AnyMember, |name| Target::Leader(name.bytes()));
    let (Some(name), Some(token)) = (named.clone(), token) else {
        // The store will refuse it.
        let reply = Forward { target, message, safety: Safety::Once, time, is_timed: false }.send(edge).await?;
        return Ok(response(reply));
    };
    let locks = &edge.locks;
    let was_kept = locks.with(|keeper, _| {
        keeper.set_releasing(&name, token, true);
        keeper.has(&name, token)
    });
    let result = Forward { target, message, safety: Safety::Idempotent, time, is_timed: false }.send(edge).await;
    let resume_renewal = |keeper: &mut super::Keeper, _: BootInstant| keeper.set_releasing(&name, token, false);
    let mut reply = match result {
        Ok(reply) => reply,
        Err(call_error) => {
            // If the release may have succeeded, stop renewing the lock and let it expire.
            if !matches!(call_error.error, Error::OutcomeUnknown { .. }) {
                locks.with(resume_renewal);
                locks.reschedule.notify_one();
            }
            return Err(call_error.into());
        }
    };
    record_contact(edge, &reply);
    let is_not_held = reply.status == StatusCode::CONFLICT && reply.problem().is(Kind::LockNotHeld);
    if reply.status.is_success() || is_not_held && reply.after_unknown_attempt && was_kept {
        locks.with(|keeper, _| keeper.released(&name, token));
        locks.wait_saved().await;
        if is_not_held {
            // An earlier attempt released the lock, but its response was lost.
            reply.status = StatusCode::NO_CONTENT;
            reply.headers.remove(http::header::CONTENT_TYPE);
            reply.headers.remove(http::header::CONTENT_LENGTH);
            reply.body = Bytes::new();
        }
    } else if is_not_held {
        locks.refused(&name, token, &reply.problem().detail);
    } else {
        locks.with(resume_renewal);
        locks.reschedule.notify_one();
    }
    Ok(response(reply))
}

/// Returns the lock name in the path, or `None` if it is invalid.
fn named(route: Route, parts: &Parts) -> Option<Name> {
    let text = query::named(route, parts.uri.path());
    if query::has_invalid_escape(text) { None } else { Name::new(query::decoded(text)).ok() }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn read(request: Request<()>, body: &str) -> Option<LockParams> {
        LockParams::read(&request.into_parts().0, body.as_bytes(), "pod-1")
    }

    fn request(query: &str, header: Option<(&str, &str)>) -> Request<()> {
        let request = Request::post(format!("/v1/locks/a{query}"));
        header.into_iter().fold(request, |request, (name, value)| request.header(name, value)).body(()).unwrap()
    }

    #[test]
    fn request_without_an_owner_belongs_to_the_pod() {
        let params = read(request("?timeout=2s", None), r#"{"ttl_ms":1000}"#).unwrap();
        assert_eq!((params.owner.as_str(), params.ttl, params.wait), ("pod-1", Duration::from_secs(1), Duration::ZERO));
        assert!(!params.is_reentrant);
        assert!(read(request("", None), r#"{"ttl_ms":1000,"reentrant":true}"#).unwrap().is_reentrant);
        let body = r#"{"owner":"me","ttl_ms":1000,"wait_ms":5,"mode":"shared","description":"d"}"#;
        let params = read(request("", Some(("idempotency-key", "k"))), body).unwrap();
        assert_eq!(
            (params.owner.as_str(), params.mode, params.idempotency_key.as_deref()),
            ("me", Mode::Shared, Some("k"))
        );
    }

    #[test]
    fn invalid_request_is_left_to_the_store() {
        let body = r#"{"ttl_ms":1000}"#;
        for (request, body) in [
            (request("", None), ""),
            (request("", None), r#"{"ttl_ms":499}"#),
            (request("", None), r#"{"ttl_ms":1000.5}"#),
            (request("", None), r#"{"ttl_ms":1000,"wait_ms":86400001}"#),
            (request("", None), r#"{"ttl_ms":1000,"mode":"mine"}"#),
            (request("", None), r#"{"ttl_ms":1000,"owner":""}"#),
            (request("", None), r#"{"ttl_ms":1000,"more":1}"#),
            (request("?wait=1", None), body),
            (request("?timeout=61s", None), body),
            (request("", Some(("annulus-fence", "a=1"))), body),
            (request("", Some(("if-match", "*"))), body),
            (request("", Some(("idempotency-key", "a b"))), body),
        ] {
            assert!(read(request, body).is_none(), "{body}");
        }
    }
}
