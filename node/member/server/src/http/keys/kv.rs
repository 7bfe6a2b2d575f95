//! One key: `PUT`, `GET`, `HEAD` and `DELETE` of `/v1/kv/{key}`.

use std::cmp::Reverse;
use std::time::Duration;

use annulus_access::Can;
use annulus_api::activity::AuditAction;
use annulus_api::header;
use annulus_api::route::Route;
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::listing::in_moment;
use annulus_core::partition::{Change, Condition, Consistency, Item, Key, Outcome, Write};
use annulus_http::response::empty;
use annulus_http::{Body, Kind, Problem, RequestBody, Response};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode};
use tokio::time::Instant;

use crate::activity::sample::Work;
use crate::activity::top::List;
use crate::http::admission::audited::Audited;
use crate::http::admission::quota;
use crate::http::admission::visit::{Access, Visit};
use crate::http::locks::fence::{self, Claim};
use crate::http::protocol::condition::{Conditions, of_version};
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::failure;
use crate::http::protocol::headers::Headers;
use crate::http::protocol::query::{self, Ttl};
use crate::http::reads::moment_reads::moment_parameter;
use crate::http::reads::standby_reads;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Handles a request for one key.
pub(crate) async fn handle<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let key = query::key(Route::Key.parameter(parts.uri.path()))?;
    let is_write = matches!(parts.method, Method::PUT | Method::DELETE);
    visit.caller().check(if is_write { Can::Write } else { Can::Read }, key.bytes())?;
    let group = edge.map()?.partition_of(key.bytes()).group();
    let result = match parts.method {
        Method::PUT => put(edge, visit, group, key, parts, headers, body).await,
        Method::DELETE => delete(edge, visit, group, key, parts, headers).await,
        _ => get(edge, visit, group, key, parts, headers).await,
    };
    edge.add_leader_header(group, result)
}

async fn get<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    group: GroupId,
    key: Key,
    parts: &Parts,
    headers: &Headers<'_>,
) -> Result<Response, Problem> {
    let [consistency, moment, timeout] = query::parameters(parts.uri.query(), ["consistency", "moment", "timeout"])?;
    let moment = moment_parameter(edge, moment, consistency).await?;
    let consistency = query::consistency(consistency)?;
    let timeout = edge.timeout(timeout)?;
    let conditions = headers.conditions(parts)?;
    let reply = match moment {
        None => standby_reads::get(&*edge.router, group, key, consistency, timeout).await,
        Some(_) => edge.router.submit(group, in_moment(Operation::Get { key, consistency }, moment), timeout).await,
    };
    found(edge, item_of(reply, visit)?, &conditions, parts.method == Method::HEAD)
}

/// Returns the item in the reply to a get, and counts it.
pub(super) fn item_of(reply: Reply, visit: &Visit<'_>) -> Result<Item, Problem> {
    let bytes = if let Reply::Get(Some(item)) = &reply { item.value.len() } else { 0 };
    if visit.sample().announce(Work::of_key(bytes)) {
        visit.count_key(&visit.name().unwrap_or_default(), Access::Read, bytes);
    }
    match reply {
        Reply::Get(Some(item)) => Ok(item),
        Reply::Get(None) => Err(not_found()),
        reply => Err(failure::of_key(&reply)),
    }
}

async fn put<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    group: GroupId,
    key: Key,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [ttl, timeout] = query::parameters(parts.uri.query(), ["ttl", "timeout"])?;
    let ttl = query::ttl(ttl)?;
    if ttl == Ttl::Keep {
        edge.check_level(2, "`ttl=keep`").await?;
    }
    let timeout = edge.timeout(timeout)?;
    let conditions = headers.write_conditions(parts)?;
    let claim = Claim::of(visit.caller(), headers)?;
    // The reservation is held until the response, because the value stays in memory until then.
    let limit = edge.resources.limits.max_value_bytes;
    let read = edge.resources.read_body(body, limit).await;
    let (value, _reservation) = read.map_err(|problem| match problem.kind() {
        Kind::BodyTooLarge => {
            failure::value_too_large("the value", limit, annulus_http::upload::found_bytes(&problem)).closing()
        }
        _ => problem,
    })?;
    let idempotency_key = headers.idempotency_key.map(|key| visit.caller().idempotency_key(key));
    let change = match ttl {
        Ttl::Set(ttl_ms) => Change::Put { value, ttl_ms },
        Ttl::Keep => Change::Update { value },
    };
    let age_ms = supported_age_ms(edge, headers.write_age_ms()?)?;
    let write = Write { key, condition: Condition::Always, change, idempotency_key, age_ms, fence: None };
    KeyWrite { edge, visit, group, conditions, timeout }.run(write, claim).await.map(Written::into_response)
}

async fn delete<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    group: GroupId,
    key: Key,
    parts: &Parts,
    headers: &Headers<'_>,
) -> Result<Response, Problem> {
    let [timeout] = query::parameters(parts.uri.query(), ["timeout"])?;
    let timeout = edge.timeout(timeout)?;
    let conditions = headers.write_conditions(parts)?;
    let claim = Claim::of(visit.caller(), headers)?;
    let idempotency_key = headers.idempotency_key.map(|key| visit.caller().idempotency_key(key));
    let (change, age_ms) = (Change::Delete, supported_age_ms(edge, headers.write_age_ms()?)?);
    let write = Write { key, condition: Condition::Always, change, idempotency_key, age_ms, fence: None };
    KeyWrite { edge, visit, group, conditions, timeout }.run(write, claim).await.map(Written::into_response)
}

/// Returns the time since the first attempt. Older releases can't decode it, so it is 0 until all members are updated.
pub(super) fn supported_age_ms<R: Router>(edge: &Edge<R>, age_ms: u64) -> Result<u64, Problem> {
    Ok(if age_ms > 0 && edge.map()?.level >= 2 { age_ms } else { 0 })
}

/// A write of one key, until its partition has replied.
pub(super) struct KeyWrite<'a, R> {
    pub(super) edge: &'a Edge<R>,
    pub(super) visit: &'a Visit<'a>,
    pub(super) group: GroupId,
    pub(super) conditions: Conditions,
    pub(super) timeout: Duration,
}

/// The result of a successful put or delete.
pub(super) struct Written {
    pub(super) status: StatusCode,
    pub(super) version: Option<u64>,
    pub(super) ttl_ms: Option<u64>,
}

impl<R: Router> KeyWrite<'_, R> {
    /// Writes under the lock that `claim` names, if there is one.
    pub(super) async fn run(self, mut write: Write, claim: Option<Claim>) -> Result<Written, Problem> {
        let bytes =
            if let Change::Put { value, .. } | Change::Update { value } = &write.change { value.len() } else { 0 };
        self.visit.count_key(write.key.bytes(), Access::Write, bytes);
        let deadline = Instant::now() + self.timeout;
        // The rare steps are boxed, so that the future of each request is small.
        let fence = match claim {
            Some(_) => Box::pin(fence::of_write(self.edge, claim, write.idempotency_key.is_some(), deadline)).await?,
            None => None,
        };
        write.fence.clone_from(&fence);
        let has_quota = quota::applies(self.visit, &write.key);
        let rejection = if has_quota {
            Box::pin(quota::admit_write(self.edge, self.visit, &mut write, deadline)).await?
        } else {
            None
        };
        let action = match write.change {
            Change::Put { .. } => AuditAction::Put,
            Change::Update { .. } => AuditAction::Update,
            Change::Touch { .. } => AuditAction::Touch,
            Change::Delete => AuditAction::Delete,
        };
        let audited = Audited::of_key(self.visit, action, write.key.bytes());
        let sampled = self.visit.is_sample().then(|| write.key.clone());
        let reply = match (self.conditions.as_one(), self.conditions.versions()) {
            (Some(condition), _) => {
                // Reading the lock or the key has used a part of the time.
                let left = if fence.is_some() || has_quota { time_left(deadline) } else { self.timeout };
                write.condition = condition;
                Ok(self.submit(write, left).await)
            }
            (None, Some(versions)) if write.idempotency_key.is_some() => {
                Box::pin(self.write_idempotent(&write, versions, deadline)).await
            }
            (None, _) => Box::pin(self.write_current(&write, deadline)).await,
        };
        audited.replied(reply.as_ref().ok());
        let reply = reply?;
        if let (Some(rejection), Reply::Write(Outcome::StaleFence { .. })) = (rejection, &reply) {
            return Err(rejection.report(self.visit));
        }
        if let (Some(key), Reply::Write(Outcome::ConditionFailed { .. })) = (sampled, &reply) {
            self.visit.count(List::Conflicts, key.bytes(), Access::Write, 0);
        }
        match fence::problem_of(&reply, fence.as_ref()) {
            Some(problem) => Err(problem),
            None => Written::of(&reply),
        }
    }

    /// Writes only if the key still has the version that the conditions were checked with. Another write in between starts this again.
    async fn write_current(&self, write: &Write, deadline: Instant) -> Result<Reply, Problem> {
        let mut current = self.current(&write.key, deadline).await?;
        while self.conditions.hold(current) {
            let condition = current.map_or(Condition::Absent, Condition::Version);
            match self.submit(Write { condition, ..write.clone() }, time_left(deadline)).await {
                Reply::Write(Outcome::ConditionFailed { current: newer }) => current = newer,
                reply => return Ok(reply),
            }
        }
        Ok(Reply::Write(Outcome::ConditionFailed { current }))
    }

    /// As [`KeyWrite::write_current`], for a write with an `Idempotency-Key`. Its partition remembers the condition with the key, so a
    /// retry finds the outcome only with the version that the first attempt named.
    async fn write_idempotent(&self, write: &Write, versions: &[u64], deadline: Instant) -> Result<Reply, Problem> {
        let current = self.current(&write.key, deadline).await?;
        let mut versions = versions.to_vec();
        // The newest version is the likeliest one of an earlier attempt.
        versions.sort_unstable_by_key(|version| (Some(*version) != current, Reverse(*version)));
        let mut reply = Reply::Write(Outcome::ConditionFailed { current });
        for version in versions {
            let write = Write { condition: of_version(version), ..write.clone() };
            reply = self.submit(write, time_left(deadline)).await;
            if !matches!(reply, Reply::Write(Outcome::IdempotencyConflict)) {
                break;
            }
        }
        Ok(reply)
    }

    async fn current(&self, key: &Key, deadline: Instant) -> Result<Option<u64>, Problem> {
        let read = Operation::Get { key: key.clone(), consistency: Consistency::Linearizable };
        match self.edge.router.submit(self.group, read, time_left(deadline)).await {
            Reply::Get(item) => Ok(item.map(|item| item.version)),
            reply => Err(failure::of_key(&reply)),
        }
    }

    fn submit(&self, write: Write, timeout: Duration) -> impl Future<Output = Reply> {
        self.edge.router.submit(self.group, Operation::Write(write), timeout)
    }
}

fn found<R: Router>(edge: &Edge<R>, item: Item, conditions: &Conditions, head: bool) -> Result<Response, Problem> {
    let etag = etag(item.version);
    if !conditions.allow(item.version) {
        return Err(condition_failed(Some(item.version)));
    }
    if conditions.is_known(item.version) {
        let mut response = empty(StatusCode::NOT_MODIFIED);
        response.headers_mut().insert(ETAG, etag);
        add_ttl(&mut response, item.ttl_ms);
        return Ok(response);
    }
    let ttl_ms = item.ttl_ms;
    let length = item.value.len();
    let body = if head { Bytes::new() } else { edge.resources.memory.hold(item.value)? };
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.reserve(4);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(ETAG, etag);
    if head {
        headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
    add_ttl(&mut response, ttl_ms);
    Ok(response)
}

/// Adds the remaining time of a key, if it expires.
fn add_ttl(response: &mut Response, ttl_ms: Option<u64>) {
    if let Some(ttl_ms) = ttl_ms {
        let value = HeaderValue::try_from(format!("{ttl_ms}ms")).expect("digits and letters are visible ASCII");
        response.headers_mut().insert(header::TTL, value);
    }
}

impl Written {
    fn of(reply: &Reply) -> Result<Self, Problem> {
        match *reply {
            Reply::Write(Outcome::Written { version, created, ttl_ms }) => {
                let status = if created { StatusCode::CREATED } else { StatusCode::NO_CONTENT };
                Ok(Self { status, version: Some(version), ttl_ms })
            }
            Reply::Write(Outcome::Deleted) => Ok(Self { status: StatusCode::NO_CONTENT, version: None, ttl_ms: None }),
            _ => Err(refused(reply)),
        }
    }

    fn into_response(self) -> Response {
        let mut response = empty(self.status);
        if let Some(version) = self.version {
            response.headers_mut().insert(ETAG, etag(version));
        }
        add_ttl(&mut response, self.ttl_ms);
        response
    }
}

/// Converts the reply to a failed or uncertain write into a problem.
pub(crate) fn refused(reply: &Reply) -> Problem {
    match reply {
        Reply::Write(Outcome::NotFound) => not_found(),
        Reply::Write(Outcome::ConditionFailed { current }) => condition_failed(*current),
        Reply::Write(Outcome::IdempotencyConflict) => Problem::new(
            Kind::IdempotencyConflict,
            "this `Idempotency-Key` was already used for another write; nothing was changed",
        ),
        Reply::Write(Outcome::Forgotten) => Problem::new(
            Kind::IdempotencyForgotten,
            "the store no longer knows whether the first attempt was applied, and changed nothing now; read the key before you write again",
        ),
        reply => failure::of_key(reply),
    }
}

fn condition_failed(current: Option<u64>) -> Problem {
    match current {
        Some(version) => {
            Problem::new(Kind::ConditionFailed, format!("the key has version {version}; nothing was changed"))
                .current_version(version)
        }
        None => Problem::new(Kind::ConditionFailed, "the key does not exist; nothing was changed"),
    }
}

/// The entity tag of a version.
pub(super) fn etag(version: u64) -> HeaderValue {
    HeaderValue::from_maybe_shared(Bytes::from(format!("\"{version}\""))).expect("digits and quotes are visible ASCII")
}

fn not_found() -> Problem {
    Problem::new(Kind::KeyNotFound, "there is no such key")
}
