//! `GET /v1/watch`: changes of keys and locks as server-sent events. [`annulus_core::watch`] makes the decisions.
//!
//! ```text
//!  request ─▶ handle ─▶ session: one task for each watch ─▶ events (text) ─▶ response body
//!                          ▲ woken
//!           state::watch_hub: the member's feed ◀── feeding: polls partitions, saves bookmarks
//! ```
//!
//! # Invariants
//!
//! - The access rules are checked again before each batch of events.
//! - A request with an id does not wait for a leader.
//! - A watch ends while a get would be rejected: during a restore, and on a member that a recovery has removed.
//! - If the store stops being the primary, a watch first sends the acknowledged writes, unless that takes over ten seconds.

pub(super) mod access;
mod activity;
pub(super) mod cors;
mod events;
mod feeding;
mod request;
mod session;

use std::rc::Rc;

use annulus_core::changes::WATCH_LEVEL;
use annulus_core::watch::{ResetReason, Start};
use annulus_http::{Connection, Kind, Patience, Problem, Quota, Reservation, Response, Sink, event_stream};
use http::Version;
use http::request::Parts;

use self::access::Access;
use self::request::WatchRequest;
use self::session::{Output, Session};
use super::admission::gate::Gate;
use super::admission::visit::Visit;
use super::state::edge::Edge;
use crate::activity::watches::Owner;
use crate::client_tasks;
use crate::router::Router;

/// Starts a watch.
pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    gate: &Rc<Gate>,
    connection: &Connection,
    visit: &Visit<'_>,
    parts: &Parts,
) -> Result<Response, Problem> {
    let request = WatchRequest::read(edge, parts)?;
    let access = Access::new(request.filter, visit.caller(), Rc::clone(gate), &parts.headers)?;
    edge.check_level(WATCH_LEVEL, "a watch").await?;
    let (map, hub) = (edge.map()?, &edge.resources.watches);
    let place = take(&hub.open, "member", "use another member, or give the members more memory")?;
    let is_http1 = parts.version < Version::HTTP_2;
    let remedy = "use HTTP/2, or raise the member's limit on open files";
    let socket = is_http1.then(|| take(&hub.connections, "member over HTTP/1", remedy)).transpose()?;
    let start = match request.from {
        Some((id, scope)) if scope == access.scope() => Start::After(id),
        Some(_) => Start::Reset(ResetReason::AccessChanged),
        None if request.current => Start::Reset(ResetReason::Requested),
        None => Start::At(hub.positions(&*edge.router, &map, access.filter(), request.timeout).await?),
    };
    let (sink, body) = Sink::new(Patience { places: hub.open.clone(), memory: hub.memory.clone() });
    let feed = feeding::feed(&edge.router, &edge.resources, &map);
    let last_id = event_stream::requested_id(parts).into();
    let owner = Owner { client: visit.shared_client(), keyspace: None, connection: gate.connection() };
    let output = Output {
        listed: edge.resources.open_watches.add(owner, sink.backlog()),
        sink,
        meter: visit.meter(&edge.resources),
    };
    let session = Session::new(edge, feed, access, start, last_id, request.progress, output);
    session.check_role()?;
    client_tasks::spawn(Box::new(session).run(edge.shutdown(), place));
    if let Some(socket) = socket {
        connection.replace_place(socket);
    }
    Ok(event_stream::response(body))
}

fn take(quota: &Quota, scope: &str, remedy: &str) -> Result<Reservation, Problem> {
    quota.take(1).ok_or_else(|| {
        let limit = quota.limit();
        let detail =
            format!("the limit is {limit} watches for one {scope}; {remedy}, or watch several prefixes at once");
        Problem::temporary(Kind::TooManyWatches, detail).with("limit", limit)
    })
}
