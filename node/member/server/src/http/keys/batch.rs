//! `POST /v1/batch`: independent gets, puts and deletes.
//!
//! Each item is a [`Visit`] of `/v1/kv/{key}`, and runs the code of that route. So rights, limits, quotas, the audit log and `top`
//! treat it like a single request. [`annulus_http::batch`] sends the results.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use annulus_access::Can;
use annulus_api::Id;
use annulus_api::batch::{Batch, BatchGet, BatchItem, BatchResult, BatchWrite};
use annulus_core::id::GroupId;
use annulus_core::partition::{Change, Condition, Key, Write};
use annulus_http::batch::{self, Items};
use annulus_http::{Exchange, Kind, Problem, RequestBody, Response};
use annulus_types::key::MAX_BATCH_BODY_BYTES;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode};

use super::kv::{self, KeyWrite};
use crate::client_tasks;
use crate::http::admission::check_rate;
use crate::http::admission::gate::Gate;
use crate::http::admission::visit::{Sender, Visit};
use crate::http::locks::fence::Claim;
use crate::http::protocol::condition::{Conditions, of_version};
use crate::http::protocol::headers::Headers;
use crate::http::protocol::json::{from_json, ttl_ms};
use crate::http::protocol::{base64_field, failure, query};
use crate::http::reads::standby_reads;
use crate::http::state::edge::Edge;
use crate::router::{Router, timing};

/// The parts of a request that its items share. They can outlive the handler.
struct Shared<R> {
    edge: Rc<Edge<R>>,
    gate: Rc<Gate>,
    sender: Sender,
    timeout: Duration,
}

/// An item while it runs.
struct Running<'a, R> {
    shared: &'a Shared<R>,
    visit: &'a Visit<'a>,
    index: usize,
    /// Set when the key is known.
    group: Option<GroupId>,
}

/// Starts the items of the body, and responds when the first results are there.
pub(crate) async fn post<R: Router>(
    edge: &Rc<Edge<R>>,
    gate: &Rc<Gate>,
    visit: &Visit<'_>,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
    exchange: &Exchange<'_>,
) -> Result<Response, Problem> {
    let read = async {
        let [timeout] = query::parameters(parts.uri.query(), ["timeout"])?;
        let timeout = edge.timeout(timeout)?;
        headers.check_for_batch()?;
        let (body, mut reservation) = edge.resources.read_body(body, MAX_BATCH_BODY_BYTES).await?;
        exchange.take_turn().await;
        let Batch::<Items> { items } = from_json(&body)?;
        batch::admit(&items, &edge.resources.memory, &mut reservation)?;
        Ok((items.items, timeout, reservation))
    };
    // A rejected batch has no items that count toward the request limit, so it counts itself.
    let (items, timeout, reservation) = read.await.map_err(|problem| check_rate(visit).err().unwrap_or(problem))?;
    let shared = Rc::new(Shared { edge: Rc::clone(edge), gate: Rc::clone(gate), sender: visit.sender(), timeout });
    let items =
        items.into_iter().enumerate().map(move |(index, item)| timing::scope(run(Rc::clone(&shared), index, item)));
    let (response, rest) = batch::respond(items, reservation).await;
    drop(rest.map(client_tasks::spawn));
    Ok(response)
}

/// Runs an item, and returns its line.
async fn run<R: Router>(shared: Rc<Shared<R>>, index: usize, mut item: BatchItem) -> Bytes {
    let method = match item {
        BatchItem::Get(_) => Method::GET,
        BatchItem::Put(_) => Method::PUT,
        BatchItem::Delete(_) => Method::DELETE,
    };
    let visit = Visit::of_item(&shared.edge, &shared.sender, &method);
    let mut running = Running { shared: &shared, visit: &visit, index, group: None };
    let result = match (check_rate(&visit), &mut item) {
        (Err(problem), _) => Err(problem),
        (Ok(()), BatchItem::Get(get)) => running.get(get).await,
        // Boxed, so that the future of a get is small.
        (Ok(()), BatchItem::Put(write) | BatchItem::Delete(write)) => {
            Box::pin(running.write(write, method == Method::PUT)).await
        }
    };
    let (status, line) = result.unwrap_or_else(|problem| {
        visit.audit_forbidden(&problem);
        shared.gate.reconnect_if_wrong_store(&problem);
        shared.edge.resources.metrics.http.problems.report(&problem);
        let (status, retry_after_ms) = (problem.kind().status(), problem.retry_after_ms());
        (status, batch::line(&BatchResult { problem: Some(problem.body()), retry_after_ms, ..running.result(status) }))
    });
    visit.finish(status.as_u16());
    line
}

impl<R: Router> Running<'_, R> {
    async fn get(&mut self, get: &mut BatchGet) -> Result<(StatusCode, Bytes), Problem> {
        let (edge, status) = (&*self.shared.edge, StatusCode::OK);
        let (key, group) = self.key(Can::Read, get.key.take(), get.key_base64.take())?;
        let (consistency, timeout) = (query::consistency(get.consistency.as_deref())?, self.timeout(get.timeout_ms)?);
        let reply = standby_reads::get(&*edge.router, group, key, consistency, timeout).await;
        let item = kv::item_of(reply, self.visit)?;
        let result = BatchResult { version: Some(item.version), ttl_ms: item.ttl_ms, ..self.result(status) };
        Ok((status, batch::value_line(result, &item.value, get.max_value_bytes, &edge.resources.memory)?))
    }

    async fn write(&mut self, item: &mut BatchWrite, is_put: bool) -> Result<(StatusCode, Bytes), Problem> {
        let (edge, visit) = (&*self.shared.edge, self.visit);
        let (key, group) = self.key(Can::Write, item.key.take(), item.key_base64.take())?;
        batch::check_write(item, is_put)?;
        let change = change(item, is_put, edge.resources.limits.max_value_bytes)?;
        if matches!(change, Change::Update { .. }) {
            Box::pin(edge.check_level(2, "`ttl=keep`")).await?;
        }
        let (conditions, timeout) = (Conditions::of(condition(item)), self.timeout(item.timeout_ms)?);
        let claim = item.fence.as_deref().map(|fence| Claim::read(fence.as_bytes())).transpose()?;
        let lock = claim.as_ref().map(|claim| claim.lock.clone());
        lock.iter().try_for_each(|lock| visit.caller().check(Can::Hold, lock.bytes()))?;
        let idempotency_key = batch::idempotency_key(item).map(|key| visit.caller().idempotency_key(key.as_bytes()));
        let age_ms = kv::supported_age_ms(edge, item.idempotency_age_ms.unwrap_or(0))?;
        let write = Write { key, condition: Condition::Always, change, idempotency_key, age_ms, fence: None };
        let hide =
            |problem| lock.iter().fold(problem, |problem, lock| visit.caller().hide_holders(lock.bytes(), problem));
        let written = KeyWrite { edge, visit, group, conditions, timeout }.run(write, claim).await.map_err(hide)?;
        let result: BatchResult =
            BatchResult { version: written.version, ttl_ms: written.ttl_ms, ..self.result(written.status) };
        Ok((written.status, batch::line(&result)))
    }

    /// Returns the key and its group, if the caller has the right.
    fn key(&mut self, can: Can, text: Option<String>, base64: Option<String>) -> Result<(Key, GroupId), Problem> {
        let key = Key::new(bytes("key", text, base64)?).map_err(query::invalid_key)?;
        self.visit.set_first_key(key.bytes());
        self.visit.caller().check(can, key.bytes())?;
        let group = self.shared.edge.map()?.partition_of(key.bytes()).group();
        Ok((key, *self.group.insert(group)))
    }

    fn timeout(&self, timeout_ms: Option<u64>) -> Result<Duration, Problem> {
        let max = self.shared.edge.resources.limits.max_timeout;
        match timeout_ms.map(Duration::from_millis) {
            None => Ok(self.shared.timeout),
            Some(timeout) if !timeout.is_zero() && timeout <= max => Ok(timeout),
            Some(_) => Err(query::invalid("timeout_ms", format_args!("it must be from 1 to {}", max.as_millis()))),
        }
    }

    fn result<P>(&self, status: StatusCode) -> BatchResult<'static, P> {
        let leader = self.group.and_then(|group| self.shared.edge.router.other_leader(group)).map(Id);
        BatchResult { leader, ..BatchResult::new(self.index, status.as_u16()) }
    }
}

fn change(item: &mut BatchWrite, is_put: bool, max_value_bytes: usize) -> Result<Change, Problem> {
    if !is_put {
        return Ok(Change::Delete);
    }
    let value = bytes("value", item.value.take(), item.value_base64.take())?;
    if value.len() > max_value_bytes {
        return Err(failure::value_too_large("the value", max_value_bytes, Some(value.len() as u64)));
    }
    if item.ttl.is_some() {
        return Ok(Change::Update { value });
    }
    Ok(Change::Put { value, ttl_ms: item.ttl_ms.map(|number| ttl_ms("ttl_ms", &number.into())).transpose()? })
}

fn condition(item: &BatchWrite) -> Condition {
    match (item.if_version, item.if_exists) {
        (Some(version), _) => of_version(version),
        (None, Some(true)) => Condition::Exists,
        (None, Some(false)) => Condition::Absent,
        (None, None) => Condition::Always,
    }
}

/// Reads bytes from exactly one of a text field and its `_base64` variant.
fn bytes(field: &str, text: Option<String>, base64: Option<String>) -> Result<Bytes, Problem> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => base64_field::decode(&format!("{field}_base64"), &base64).map_err(invalid),
        _ => Err(invalid(format!("the item must have exactly one of `{field}` and `{field}_base64`"))),
    }
}

fn invalid(detail: impl Into<Cow<'static, str>>) -> Problem {
    Problem::new(Kind::InvalidJson, detail)
}
