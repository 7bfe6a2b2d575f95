//! `GET /v1/keyspaces/{name}/leases`: the leases of a keyspace, with their clients.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use annulus_api::activity::Named;
use annulus_api::owners::LeaseList;
use annulus_api::route::Route;
use annulus_core::partition::keyspace::{Item, LeaseId, Output, Read};
use annulus_http::response::content;
use annulus_http::{Problem, Response};
use bytes::Bytes;
use http::request::Parts;

use super::keyspace_reader::{Described, Reader, parse_prefix, take_turn, with_first_key};
use super::view::View;
use crate::activity::top::truncated;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// The leases that a list must have.
#[derive(Default)]
struct Found {
    /// Each with the key by which it was found.
    leases: Vec<(LeaseId, Option<Named>)>,
    more: bool,
}

pub(super) async fn list<R: Router>(edge: &Edge<R>, view: &View<'_>, parts: &Parts) -> Result<Response, Problem> {
    let name = view.keyspace(Route::KeyspaceLeases.parameter(parts.uri.path()))?;
    let [prefix, id, limit] = query::parameters(parts.uri.query(), ["prefix", "id", "limit"])?;
    let (prefix, id, limit) = (parse_prefix(prefix)?, id.map(parse_id).transpose()?, query::limit(limit)?);
    view.check_prefix(&name, &prefix)?;
    // Other callers find a lease only by its keys.
    let sees_all_leases = prefix.is_empty() && view.sees_key(Some(name.as_str()), b"");
    let (_turn, reader) = (take_turn(edge, view).await?, Reader::open(edge, view, name).await?);
    let Found { leases: found, more } = match id {
        _ if !sees_all_leases => by_keys(&reader, &prefix, id, limit).await?,
        Some(id) => Found { leases: vec![(id, None)], more: false },
        None => by_ids(&reader, limit).await?,
    };
    let Described { mut leases, coverage } = reader.describe(found.iter().map(|(id, _)| *id).collect()).await?;
    let more = more || leases.len() < found.len();
    let listed =
        found.into_iter().filter_map(|(id, key)| Some(key.into_iter().fold(leases.remove(&id)??, with_first_key)));
    let list = LeaseList { coverage, leases: listed.collect(), total: reader.lease_count, more };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&list))?))
}

/// Parses an id as etcdctl prints it.
pub(super) fn parse_id(text: &str) -> Result<LeaseId, Problem> {
    let text = query::segment(text)?;
    let id = LeaseId::from_str_radix(&text, 16).or_else(|_| u64::from_str_radix(&text, 16).map(u64::cast_signed));
    id.map_err(|_| query::invalid("id", "the id of a lease has up to 16 hexadecimal digits, such as 694d7c1f0a3b2e05"))
}

async fn by_ids<R: Router>(reader: &Reader<'_, R>, limit: usize) -> Result<Found, Problem> {
    if reader.lease_count == 0 {
        return Ok(Found::default());
    }
    match reader.read(Read::Leases { from: 0 }).await?.result {
        Ok(Output::Leases { leases, next }) => Ok(Found {
            more: leases.len() > limit || next.is_some(),
            leases: leases.into_iter().take(limit).map(|id| (id, None)).collect(),
        }),
        result => Err(reader.problem(result.err())),
    }
}

async fn by_keys<R: Router>(
    reader: &Reader<'_, R>,
    prefix: &Bytes,
    only: Option<LeaseId>,
    limit: usize,
) -> Result<Found, Problem> {
    let (mut found, mut known) = (Found::default(), BTreeSet::new());
    let add = |_: &[u8], Item { key, head, .. }| {
        if head.lease != 0 && only.is_none_or(|id| id == head.lease) && known.insert(head.lease) {
            found.more = found.leases.len() == limit;
            if found.more {
                return ControlFlow::Break(());
            }
            found.leases.push((head.lease, Some(Named::new(truncated(&key)))));
        }
        if only.is_some() && !known.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let unread = reader.scan(prefix, add).await?;
    Ok(Found { more: found.more || unread.is_some(), ..found })
}
