//! JSON views of locks: `GET /v1/locks/{name}`, `GET /v1/locks?prefix=`, and the holder in problems.

use std::ops::Not;

use annulus_access::Can;
use annulus_core::changes::Space;
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::lock::{
    Holder, MAX_DESCRIPTION_BYTES, MAX_HOLDERS, MAX_OWNER_BYTES, MAX_WAITING_SHOWN, Mode, Name, PlaceView, View,
};
use annulus_http::response::content;
use bytes::Bytes;
use http::request::Parts;
use serde::Serialize;
use serde_json::Value;

use super::caller::Caller;
use super::edge::{Edge, text_or_base64};
use super::listing::{self, ListKind, ListRequest, Part};
use super::page::write_fields;
use super::problem::{Kind, Problem};
use super::{Response, lock, query};
use crate::router::Router;

const LOCKS: ListKind<View> = ListKind {
    cursors: "annulus lock cursor",
    space: Space::Locks,
    most: 100,
    largest: |_, _| {
        (MAX_HOLDERS + MAX_WAITING_SHOWN) * (size_of::<PlaceView>() + MAX_OWNER_BYTES + MAX_DESCRIPTION_BYTES)
    },
    operation: |scan, consistency| Operation::ListLocks { scan, consistency },
    part: |reply| match reply {
        Reply::Locks { locks, more, index } => {
            let items = locks.into_iter().map(|view| (view.name.bytes().clone(), view)).collect();
            Ok(Part { items, more, index, txns: None })
        }
        reply => Err(lock::failure_problem(&reply)),
    },
    one: |name, consistency| {
        let name = Name::new(name).map_err(lock::invalid_name)?;
        Ok(Operation::ReadLock { name, consistency })
    },
    found: |reply| match reply {
        Reply::LockView(view) => Ok(view),
        reply => Err(lock::failure_problem(&reply)),
    },
    is_skipped: |_| false,
    bytes: |view| {
        let places = view.holders.iter().chain(&view.waiting);
        places.map(|place| size_of::<PlaceView>() + place.owner.len() + place.description.len()).sum()
    },
};

/// Returns the holders and the queue of one lock.
pub(super) async fn get<R: Router>(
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
            let written = serde_json::to_vec(&lock_json(&view)).expect("strings and numbers always serialise");
            Ok(content("application/json", edge.resources.memory.hold(Bytes::from(written))?))
        }
        Reply::LockView(None) => Err(Problem::new(Kind::LockNotFound, "no client holds the lock")),
        reply => Err(lock::failure_problem(&reply)),
    }
}

/// Returns a page of locks.
pub(super) async fn list<R: Router>(edge: &Edge<R>, caller: &Caller, query: Option<&str>) -> Result<Response, Problem> {
    let parameters = query::parameters(query, ["prefix", "limit", "cursor", "consistency", "timeout"])?;
    let request = ListRequest::read(edge, caller, Can::Inspect, &LOCKS, parameters)?;
    let page = listing::page(edge, &LOCKS, &request).await?;
    page.respond(|part, _, view| write_fields(part, &lock_json(view)).map(|()| None))
}

/// The name of a lock in a view or an event.
#[derive(Serialize)]
pub(super) struct NameJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name_base64: Option<String>,
}

impl<'a> NameJson<'a> {
    pub(super) fn new(name: &'a [u8]) -> Self {
        let (name, name_base64) = text_or_base64(name);
        Self { name, name_base64 }
    }
}

#[derive(Serialize)]
struct LockJson<'a> {
    #[serde(flatten)]
    name: NameJson<'a>,
    holders: Vec<HeldPlace<'a>>,
    waiting: Vec<WaitingPlace<'a>>,
    waiting_count: u32,
}

#[derive(Serialize)]
struct HeldPlace<'a> {
    #[serde(flatten)]
    place: Place<'a>,
    held_ms: u64,
    left_ms: u64,
}

#[derive(Serialize)]
struct WaitingPlace<'a> {
    #[serde(flatten)]
    place: Place<'a>,
    waited_ms: u64,
    left_ms: u64,
}

#[derive(Serialize)]
struct Place<'a> {
    #[serde(flatten)]
    client: ClientJson<'a>,
    mode: &'static str,
    ttl_ms: u64,
    #[serde(skip_serializing_if = "Not::not")]
    disconnected: bool,
}

#[derive(Serialize)]
pub(super) struct ClientJson<'a> {
    token: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    description_base64: Option<String>,
}

fn lock_json(view: &View) -> LockJson<'_> {
    let held = |place| HeldPlace { place: self::place(place), held_ms: place.since_ms, left_ms: place.left_ms };
    let waiting = |place| WaitingPlace { place: self::place(place), waited_ms: place.since_ms, left_ms: place.left_ms };
    LockJson {
        name: NameJson::new(view.name.bytes()),
        holders: view.holders.iter().map(held).collect(),
        waiting: view.waiting.iter().map(waiting).collect(),
        waiting_count: view.waiting_count,
    }
}

fn place(place: &PlaceView) -> Place<'_> {
    let client = client(place.token, &place.owner, &place.description);
    Place { client, mode: mode(place.mode), ttl_ms: place.ttl_ms, disconnected: place.is_absent }
}

/// Returns the fields that identify a holder or waiter.
pub(super) fn client<'a>(token: u64, owner: &'a [u8], description: &'a [u8]) -> ClientJson<'a> {
    let (owner, owner_base64) = text_or_base64(owner);
    let (description, description_base64) = text_or_base64(description);
    ClientJson { token, owner, owner_base64, description, description_base64 }
}

/// Returns the JSON name of a mode.
pub(super) fn mode(mode: Mode) -> &'static str {
    match mode {
        Mode::Exclusive => "exclusive",
        Mode::Shared => "shared",
    }
}

/// Returns the `holder` field of a problem.
pub(super) fn holder(holder: &Holder) -> Value {
    let client = client(holder.token, &holder.owner, &holder.description);
    serde_json::to_value(client).expect("strings and numbers always serialise")
}
