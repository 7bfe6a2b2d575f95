//! One lock: `POST /v1/locks/{name}` acquires it, `POST …/renew` extends its lease, and `DELETE` releases it.
//!
//! ```text
//! POST ─▶ parse ─▶ room to wait ─▶ Router ─┬─▶ 200 token
//!                                          ├─▶ 423 held     the wait, if there was one, is over
//!         the connection is lost, ─────────┤
//!         or this member stops             └─▶ the future is dropped, and the leader is informed
//! ```
//!
//! After a disconnect, a request with an `Idempotency-Key` keeps its place in the queue for some time. Other requests
//! leave the queue.
//!
//! A wait can last a day. It occupies a connection or a stream, and one of `max_lock_waits`. The memory of its body is
//! released first. The member never retries the request. A client gets its place back by retrying with the same
//! `Idempotency-Key`.

use std::borrow::Cow;
use std::time::Duration;

use annulus_access::Can;
use annulus_api::lock::{LockGranted, LockMode, LockRenewal, LockRenewed, LockWish};
use annulus_api::route::Route;
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::lock::{
    Acquire, Command, Holder, MAX_DESCRIPTION_BYTES, MAX_HOLDERS, MAX_OWNER_BYTES, MAX_TTL_MS, MAX_WAIT_MS,
    MAX_WAITING, MIN_TTL_MS, Mode, Name, Outcome, UNNAMED_REQUEST,
};
use annulus_http::response::empty;
use annulus_http::{Kind, Problem, RequestBody, Reservation, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode};
use rand::Rng;
use serde::Deserialize;
use serde_json::{Number, Value};

use super::view;
use crate::activity::top::List;
use crate::http::admission::visit::{Access, Visit};
use crate::http::protocol::headers::Headers;
use crate::http::protocol::json::{from_json, respond};
use crate::http::protocol::{failure, query};
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Largest body of a request for a lock, in bytes: every field at its longest, each byte written as `\u00XX`.
const MAX_BODY_BYTES: usize = 16 * 1024;

/// Handles a request for one lock.
pub(crate) async fn handle<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    route: Route,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let name = query::lock_name(route.parameter(parts.uri.path()))?;
    let (lock, is_change) = (name.bytes().clone(), matches!(parts.method, Method::POST | Method::DELETE));
    let caller = visit.caller();
    caller.check(if is_change { Can::Hold } else { Can::Inspect }, &lock)?;
    visit.count(List::Locks, &lock, if is_change { Access::Write } else { Access::Read }, 0);
    let group = edge.map()?.partition_of(name.bytes()).group();
    if is_change {
        headers.no_condition()?;
    }
    let result = match (route, &parts.method) {
        (Route::LockRenew, _) => renew(edge, group, name, parts, body).await,
        (_, &Method::POST) => acquire(edge, visit, group, name, parts, headers, body).await,
        (_, &Method::DELETE) => release(edge, group, name, parts).await,
        _ => view::get(edge, group, name, parts).await,
    };
    edge.add_leader_header(group, result.map_err(|problem| caller.hide_holders(&lock, problem)))
}

async fn acquire<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    group: GroupId,
    name: Name,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let timeout = timeout(edge, parts)?;
    let fields: LockWish = read(edge, body).await?;
    let ttl_ms = ttl_ms(&fields.ttl_ms)?;
    let wait_ms = fields.wait_ms.as_ref().map_or(Ok(0), wait_ms)?;
    let mode = mode(fields.mode.as_deref())?;
    let owner = owner(fields.owner.into_owned())?;
    let description = description(fields.description.unwrap_or_default().into_owned())?;
    let _reservation = reserve_wait(edge, wait_ms)?;
    if wait_ms > 0 {
        visit.set_waits();
    }
    let caller = visit.caller();
    let sees_holder = caller.may(Can::Inspect, name.bytes());
    let acquire = Acquire {
        name,
        owner: Bytes::copy_from_slice(owner.as_bytes()),
        request: headers.idempotency_key.map_or_else(new_request_id, |key| caller.idempotency_key(key)),
        description,
        mode,
        ttl_ms,
        wait_ms,
    };
    assert!(acquire.is_valid(), "all fields were validated");
    let command = Operation::Lock(Command::Acquire(acquire));
    let pending = edge.router.submit(group, command, timeout + Duration::from_millis(wait_ms));
    let reply = match wait_ms {
        0 => pending.await,
        // Shutdown waits for open requests, and this one could take long. The client should use another member.
        _ => tokio::select! {
            reply = pending => reply,
            () = edge.stopped() => return Err(stopping()),
        },
    };
    match reply {
        Reply::Lock(Outcome::Granted { token, valid_ms }) => {
            let granted =
                LockGranted { token, owner: owner.into(), mode: LockMode::from(mode).into(), ttl_ms, valid_ms };
            Ok(respond(&granted))
        }
        Reply::Lock(Outcome::Held { by, waiting }) if sees_holder && by.owner[..] == *owner.as_bytes() => {
            let detail = format!(
                "a client with the same `owner`, {owner}, holds the lock, such as another thread of this process; nothing was \
                 changed; if you have lost the response to an HTTP request, repeat it with the same `Idempotency-Key`"
            );
            Err(held(detail, &by, waiting))
        }
        reply => Err(command_problem(&reply)),
    }
}

/// The problem with a lock that another request holds.
fn held(detail: impl Into<Cow<'static, str>>, by: &Holder, waiting: u32) -> Problem {
    Problem::new(Kind::LockHeld, detail).with("holder", view::holder(by)).with("waiting", waiting)
}

/// Reserves one of `max_lock_waits`, so that waiting clients can't occupy all connections.
fn reserve_wait<R: Router>(edge: &Edge<R>, wait_ms: u64) -> Result<Option<Reservation>, Problem> {
    if wait_ms == 0 {
        return Ok(None);
    }
    edge.resources.lock_waits.take(1).map(Some).ok_or_else(|| {
        let limit = edge.resources.limits.max_lock_waits;
        let detail = format!(
            "this member has reached its limit of {limit} requests that wait for locks; try another member, or \
             omit `wait_ms`; nothing was changed"
        );
        Problem::temporary(Kind::Overloaded, detail).with("limit", limit)
    })
}

fn stopping() -> Problem {
    let detail = "this member is stopping and has ended the wait for the lock; try another member; nothing was changed";
    Problem::temporary(Kind::NotReady, detail)
}

/// Generates an id for a request without an `Idempotency-Key`. It is random, so that no other client can take its
/// place.
fn new_request_id() -> Bytes {
    let mut random = rand::rng();
    Bytes::from(format!("{}{:016x}{:016x}", char::from(UNNAMED_REQUEST), random.next_u64(), random.next_u64()))
}

async fn renew<R: Router>(
    edge: &Edge<R>,
    group: GroupId,
    name: Name,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let timeout = timeout(edge, parts)?;
    let LockRenewal { token, ttl_ms: value } = read(edge, body).await?;
    let ttl_ms = ttl_ms(&value)?;
    let valid = renewed(edge, group, name, token, ttl_ms, timeout).await?;
    let renewed = LockRenewed { token, ttl_ms, valid_ms: u64::try_from(valid.as_millis()).unwrap_or(u64::MAX) };
    Ok(respond(&renewed))
}

/// Renews a lease, and returns the time for which it is valid.
pub(super) async fn renewed<R: Router>(
    edge: &Edge<R>,
    group: GroupId,
    name: Name,
    token: u64,
    ttl_ms: u64,
    timeout: Duration,
) -> Result<Duration, Problem> {
    let command = Operation::Lock(Command::Renew { name, token, ttl_ms });
    match edge.router.submit(group, command, timeout).await {
        Reply::Lock(Outcome::Renewed { valid_ms }) => Ok(Duration::from_millis(valid_ms)),
        reply => Err(command_problem(&reply).with("token", token)),
    }
}

async fn release<R: Router>(edge: &Edge<R>, group: GroupId, name: Name, parts: &Parts) -> Result<Response, Problem> {
    let [token, timeout] = query::parameters(parts.uri.query(), ["token", "timeout"])?;
    let token = query::token(token)?;
    let timeout = edge.timeout(timeout)?;
    match edge.router.submit(group, Operation::Lock(Command::Release { name, token }), timeout).await {
        Reply::Lock(Outcome::Released) => Ok(empty(StatusCode::NO_CONTENT)),
        reply => Err(command_problem(&reply).with("token", token)),
    }
}

/// Parses the `timeout` parameter of a lock request.
pub(crate) fn timeout<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Duration, Problem> {
    let [timeout] = query::parameters(parts.uri.query(), ["timeout"])?;
    edge.timeout(timeout)
}

/// Parses the JSON body, and releases its memory reservation.
async fn read<R: Router, T: for<'a> Deserialize<'a>>(edge: &Edge<R>, body: &mut RequestBody) -> Result<T, Problem> {
    let (body, _reservation) = edge.resources.read_body(body, MAX_BODY_BYTES).await?;
    from_json(&body)
}

/// Validates the duration of a lease.
pub(crate) fn ttl_ms(value: &Number) -> Result<u64, Problem> {
    milliseconds(value, "ttl_ms", Kind::InvalidTtl, MIN_TTL_MS, MAX_TTL_MS)
}

fn wait_ms(value: &Number) -> Result<u64, Problem> {
    milliseconds(value, "wait_ms", Kind::InvalidWait, 0, MAX_WAIT_MS)
}

fn milliseconds(value: &Number, field: &str, kind: Kind, minimum: u64, maximum: u64) -> Result<u64, Problem> {
    value.as_u64().filter(|value| (minimum..=maximum).contains(value)).ok_or_else(|| {
        let detail =
            format!("`{field}` is {value}; it must be a whole number of milliseconds from {minimum} to {maximum}");
        Problem::new(kind, detail).with("field", field).with("minimum_ms", minimum).with("maximum_ms", maximum)
    })
}

fn mode(value: Option<&str>) -> Result<Mode, Problem> {
    value.map_or(Some(LockMode::Exclusive), LockMode::parse).map(Mode::from).ok_or_else(|| {
        let modes: Vec<_> = LockMode::ALL.iter().map(|mode| mode.name()).collect();
        let problem = Problem::new(Kind::InvalidLockMode, "`mode` must be exclusive or shared");
        problem.with("field", "mode").with("modes", modes)
    })
}

fn owner(value: String) -> Result<String, Problem> {
    if (1..=MAX_OWNER_BYTES).contains(&value.len()) {
        return Ok(value);
    }
    let detail = format!("`owner` has {} bytes; it must have 1 to {MAX_OWNER_BYTES}", value.len());
    Err(Problem::new(Kind::InvalidOwner, detail).with("field", "owner").with("limit", MAX_OWNER_BYTES))
}

fn description(value: String) -> Result<Bytes, Problem> {
    if value.len() <= MAX_DESCRIPTION_BYTES {
        return Ok(Bytes::from(value));
    }
    let detail = format!("`description` has {} bytes; it must have at most {MAX_DESCRIPTION_BYTES}", value.len());
    let problem = Problem::new(Kind::InvalidDescription, detail);
    Err(problem.with("field", "description").with("limit", MAX_DESCRIPTION_BYTES))
}

/// Converts the reply to a failed lock command into a problem.
fn command_problem(reply: &Reply) -> Problem {
    match reply {
        Reply::Lock(Outcome::Held { by, waiting }) => {
            held("another client holds the lock; nothing was changed", by, *waiting)
        }
        Reply::Lock(Outcome::NotHeld { by }) => {
            let detail = "this token does not hold the lock, or no longer holds it; nothing was changed";
            let holder = by.as_ref().map_or(Value::Null, view::holder);
            Problem::new(Kind::LockNotHeld, detail).with("holder", holder)
        }
        Reply::Lock(Outcome::Full) => {
            let detail = format!(
                "the lock already has {MAX_WAITING} waiting clients or {MAX_HOLDERS} shared holders; nothing \
                 was changed; retry later"
            );
            Problem::temporary(Kind::LockQueueFull, detail)
                .with("waiting_limit", MAX_WAITING)
                .with("holders_limit", MAX_HOLDERS)
        }
        Reply::Lock(Outcome::RequestConflict) => Problem::new(
            Kind::IdempotencyConflict,
            "this owner's `Idempotency-Key` holds the lock or waits for it in another mode; nothing was changed",
        ),
        reply => failure::of_lock(reply),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_request_fits_the_body_limit() {
        let longest = |bytes: usize| "\\u0001".repeat(bytes).len();
        let fields = longest(MAX_OWNER_BYTES) + longest(MAX_DESCRIPTION_BYTES) + 200;
        assert!(fields <= MAX_BODY_BYTES, "{fields}");
    }

    #[test]
    fn generated_request_ids_are_unique() {
        let names: std::collections::BTreeSet<_> = (0..1000).map(|_| new_request_id()).collect();
        assert!(names.len() == 1000 && names.iter().all(|name| name.len() == 33));
    }
}
