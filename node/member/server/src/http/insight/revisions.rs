//! `GET /v1/keyspaces/{name}/revisions`: the times of revisions, from all members that have led the keyspace.

use std::collections::BTreeMap;

use annulus_api::route::Route;
use annulus_api::timeline::{Revisions, SeenRevision};
use annulus_core::lane::Operation;
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{KEYSPACE_LEVEL, Read, Request};
use annulus_http::response::content;
use annulus_http::{Problem, Response};
use http::request::Parts;

use super::gather::{QUICK, ask_all};
use super::question::Question;
use super::view::View;
use crate::http::admin::keyspaces::status_of;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::runtime::Clock;

pub(super) async fn handle<R: Router>(edge: &Edge<R>, view: &View<'_>, parts: &Parts) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let name = view.keyspace(Route::KeyspaceRevisions.parameter(parts.uri.path()))?;
    edge.check_level(KEYSPACE_LEVEL, "a keyspace").await?;
    let (map, asked_ms) = (edge.map()?, Clock::wall_ms());
    let read = Operation::Keyspace(Request::Read(name.clone(), Read::Status, Consistency::Linearizable));
    let reply = edge.router.submit(map.partition_of(name.bytes()).group(), read, edge.timeout(None)?).await;
    let (status, id) = status_of(&name, reply)?;
    let newest = SeenRevision { revision: status.revision, first_ms: Clock::wall_ms(), last_ms: asked_ms };
    let mut all = BTreeMap::from([(newest.revision, newest)]);
    let add = |_: &_, seen: Result<Vec<SeenRevision>, _>| {
        for seen in seen.into_iter().flatten().filter(|seen| seen.revision <= newest.revision) {
            let known = all.entry(seen.revision).or_insert(seen);
            (known.first_ms, known.last_ms) = (known.first_ms.min(seen.first_ms), known.last_ms.max(seen.last_ms));
        }
    };
    let question = Question::Revisions { keyspace: name.to_string(), id: id.unwrap_or_default() };
    let coverage = ask_all(edge, &map, &question, QUICK, add).await;
    let revisions =
        Revisions { coverage, revision: status.revision, compacted_revision: status.compacted, seen: in_order(all) };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&revisions))?))
}

/// Shortens the times that overlap. A former leader can report an old revision for a moment, and clocks differ.
fn in_order(all: BTreeMap<u64, SeenRevision>) -> Vec<SeenRevision> {
    let (mut seen, mut next_ms) = (Vec::from_iter(all.into_values()), u64::MAX);
    for SeenRevision { first_ms, last_ms, .. } in seen.iter_mut().rev() {
        (*first_ms, *last_ms) = ((*first_ms).min(next_ms), (*last_ms).max(*first_ms).min(next_ms));
        next_ms = *first_ms;
    }
    seen
}
