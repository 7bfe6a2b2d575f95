//! `GET /v1/keyspaces/{name}/keys`: a page of a keyspace's keys with their sizes.

use std::collections::VecDeque;

use annulus_api::activity::Named;
use annulus_api::keyspace_keys::{KeyspaceKey, KeyspaceKeys};
use annulus_core::partition::keyspace::{Item, KeyRange, PAGE_BYTES, Scan};
use annulus_http::response::content;
use annulus_http::{Problem, Response};
use bytes::Bytes;
use tokio::time::Instant;

use super::keyspace_heads::Heads;
use super::keyspace_reader::hex;
use super::view::View;
use crate::activity::sample::{Access, Work};
use crate::http::admission::visit::Visit;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    view: &View<'_>,
    name: &str,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let name = view.keyspace(name)?;
    let [prefix, start, revision, limit] = query::parameters(query, ["prefix", "start", "revision", "limit"])?;
    let prefix = Bytes::from(query::bytes("prefix", prefix.unwrap_or_default())?);
    let (start, limit) = (Bytes::from(query::bytes("start", start.unwrap_or_default())?), query::limit(limit)?);
    let number =
        |text| query::whole_number(text).ok_or_else(|| query::invalid("revision", "it must be a whole number"));
    let revision = revision.map(number).transpose()?;
    let from_start = |part| {
        let whole = KeyRange::with_prefix(part);
        Some(KeyRange { start: whole.start.max(start.clone()), end: whole.end }).filter(|it| it.contains(&it.start))
    };
    let mut unread: VecDeque<_> = view.parts_in(&name, &prefix)?.into_iter().filter_map(from_start).collect();
    let (started, timeout) = (Instant::now(), edge.timeout(None)?);
    visit.set_keyspace(&name);
    let heads = Heads::open(edge, name, revision, started + timeout).await?;
    let (mut keys, mut key_bytes) = (Vec::new(), 0);
    while let Some(range) = unread.pop_front() {
        let page = heads.page(Scan { limit: (limit - keys.len()) as u64, ..Scan::of(range.clone()) }).await?;
        key_bytes += page.items.iter().map(|item| item.key.len()).sum::<usize>();
        keys.extend(page.items.iter().map(key_json));
        page.next.into_iter().for_each(|start| unread.push_front(KeyRange { start, end: range.end.clone() }));
        // A range with many deleted keys returns a short page instead of an error.
        if keys.len() >= limit || key_bytes >= PAGE_BYTES || started.elapsed() >= timeout / 2 {
            break;
        }
    }
    visit.count_prefix(&prefix, Access::Read, Work { keys: keys.len() as u64, bytes: key_bytes });
    let next = unread.front().map(|range| Named::new(&range.start));
    let body = KeyspaceKeys { revision: revision.unwrap_or(heads.status.revision), keys, next };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&body))?))
}

fn key_json(Item { key, head, .. }: &Item) -> KeyspaceKey {
    KeyspaceKey {
        name: Named::new(key),
        value_bytes: head.value_bytes.into(),
        mod_revision: head.position.revision,
        lease: (head.lease != 0).then(|| hex(head.lease)),
    }
}
