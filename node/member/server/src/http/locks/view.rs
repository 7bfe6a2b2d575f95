//! JSON views of locks: `GET /v1/locks/{name}`, `GET /v1/locks?prefix=`, and the holder in problems.

use annulus_access::Can;
use annulus_api::lock::{HeldPlace, Lock, LockClient, LockMode, LockPlace, WaitingPlace};
use annulus_api::text;
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::lock::{Holder, Name, PlaceView, View};
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use http::request::Parts;
use serde_json::Value;

use crate::http::admission::visit::Visit;
use crate::http::protocol::json::to_json;
use crate::http::protocol::{failure, query};
use crate::http::reads::listing::ListRequest;
use crate::http::reads::page::write_fields;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Returns the holders and the queue of one lock.
pub(crate) async fn get<R: Router>(
    edge: &Edge<R>,
    group: GroupId,
    name: Name,
    parts: &Parts,
) -> Result<Response, Problem> {
    let [consistency, timeout] = query::parameters(parts.uri.query(), ["consistency", "timeout"])?;
    let consistency = query::consistency(consistency)?;
    let timeout = edge.timeout(timeout)?;
    match edge.router.submit(group, Operation::ReadLock { name, consistency }, timeout).await {
        Reply::LockView(Some(view)) => {
            Ok(content("application/json", edge.resources.memory.hold(to_json(&lock_json(&view)))?))
        }
        Reply::LockView(None) => Err(Problem::new(Kind::LockNotFound, "no client holds the lock")),
        reply => Err(failure::of_lock(&reply)),
    }
}

/// Returns a page of locks.
pub(crate) async fn list<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let parameters = query::parameters(query, ["prefix", "limit", "cursor", "consistency", "timeout"])?;
    let mut request = ListRequest::<View>::read(edge, visit.caller(), Can::Inspect, parameters)?;
    let page = request.page(edge).await?;
    visit.sample().count_work(page.work());
    page.respond(|part, _, view| write_fields(part, &lock_json(view)).map(|()| None))
}

fn lock_json(view: &View) -> Lock<'_> {
    let held = |place| HeldPlace { place: self::place(place), held_ms: place.since_ms, left_ms: place.left_ms };
    let waiting = |place| WaitingPlace { place: self::place(place), waited_ms: place.since_ms, left_ms: place.left_ms };
    let (name, name_base64) = text::encode(view.name.bytes());
    Lock {
        name,
        name_base64,
        holders: view.holders.iter().map(held).collect(),
        waiting: view.waiting.iter().map(waiting).collect(),
        waiting_count: view.waiting_count.into(),
    }
}

fn place(place: &PlaceView) -> LockPlace<'_> {
    let client = LockClient::new(place.token, &place.owner, &place.description);
    LockPlace { client, mode: LockMode::from(place.mode).into(), ttl_ms: place.ttl_ms, disconnected: place.is_absent }
}

/// Returns the `holder` field of a problem.
pub(crate) fn holder(holder: &Holder) -> Value {
    let client = LockClient::new(holder.token, &holder.owner, &holder.description);
    serde_json::to_value(client).expect("strings and numbers always serialise")
}
