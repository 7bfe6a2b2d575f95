//! `GET /v1/keyspaces/{name}/locks`: the locks and elections of a keyspace, with their clients.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use annulus_api::owners::{Candidate, KeyspaceLock, KeyspaceLockList, Lease};
use annulus_api::route::Route;
use annulus_core::partition::keyspace::LeaseId;
use annulus_http::response::content;
use annulus_http::{Problem, Response};
use http::request::Parts;

use super::keyspace_reader::{Described, Reader, hex, parse_prefix, take_turn};
use super::lock_queues::{Entrant, Queue, Queues};
use super::view::View;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Number of waiting clients that all locks of a list have together.
const ALL_WAITERS: usize = 1024;

pub(super) async fn list<R: Router>(edge: &Edge<R>, view: &View<'_>, parts: &Parts) -> Result<Response, Problem> {
    let name = view.keyspace(Route::KeyspaceLocks.parameter(parts.uri.path()))?;
    let [prefix, limit] = query::parameters(parts.uri.query(), ["prefix", "limit"])?;
    let (prefix, mut found) = (parse_prefix(prefix)?, Queues::new(query::limit(limit)?));
    view.check_prefix(&name, &prefix)?;
    let (_turn, reader) = (take_turn(edge, view).await?, Reader::open(edge, view, name).await?);
    let add = |part: &[u8], item| {
        found.add(part.len(), &item);
        ControlFlow::Continue(())
    };
    let unread = reader.scan(&prefix, add).await?;
    let (mut queues, mut more) = found.finish(unread.as_deref());
    let waiters = ALL_WAITERS / queues.iter().filter(|queue| queue.count > 1).count().max(1);
    queues.iter_mut().for_each(|queue| queue.first.truncate(1 + waiters));
    let mut known = BTreeSet::from([0]);
    let ids = queues.iter().flat_map(|queue| &queue.first).map(|entrant| entrant.lease).filter(|id| known.insert(*id));
    let Described { leases, coverage } = reader.describe(ids.collect()).await?;
    let is_read = |entrant: &Entrant| entrant.lease == 0 || leases.contains_key(&entrant.lease);
    let count = queues.len();
    queues.retain(|queue| queue.first.iter().all(is_read));
    more |= queues.len() < count;
    let locks = queues.into_iter().filter_map(|queue| describe(queue, &leases)).collect();
    Ok(content("application/json", edge.resources.memory.hold(to_json(&KeyspaceLockList { coverage, locks, more }))?))
}

/// Omits the candidates whose leases have ended since the keys were read.
fn describe(queue: Queue, leases: &BTreeMap<LeaseId, Option<Lease>>) -> Option<KeyspaceLock> {
    let Queue { name, first, count, blocked_by } = queue;
    let candidate = |&Entrant { revision, lease, .. }: &Entrant| {
        let lease = leases.get(&lease).cloned().unwrap_or_else(|| Some(Lease { id: hex(0), ..Lease::default() }))?;
        Some(Candidate { revision, lease })
    };
    let mut alive = first.iter().filter_map(candidate);
    let (holder, waiting) = (alive.next()?, Vec::from_iter(alive));
    let blocked_by = blocked_by.filter(|_| holder.revision == first[0].revision);
    let is_election = first.iter().skip(usize::from(blocked_by.is_some())).any(|entrant| entrant.has_value);
    let waiting_count = (waiting.len() + count - first.len()) as u64;
    Some(KeyspaceLock { name, is_election, holder, blocked_by, waiting, waiting_count })
}
