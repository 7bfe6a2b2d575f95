//! `GET /v1/audit`: the audited changes of a key or a prefix, from all members.

use std::time::Duration;

use annulus_api::activity::AuditLog;
use annulus_core::partition::MAX_KEY_BYTES;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use annulus_types::key::after_prefix;
use annulus_types::keyspace::Name;
use tokio::time::Instant;

use super::gather::ask_all;
use super::question::Question;
use super::usage::check_parts;
use super::view::View;
use crate::activity::changes::Search;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Time for a member to read its files.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    view: &View<'_>,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let search = read(view, query)?;
    let (keyspace, index) = (search.keyspace.as_deref(), &view.policy.audit);
    let overlaps = |prefix: &[u8]| index.overlaps(keyspace, prefix, after_prefix(prefix).as_deref());
    let audited =
        search.names.iter().any(|name| if search.is_exact { index.covers(keyspace, name) } else { overlaps(name) });
    let (map, limit, mut log) = (edge.map()?, search.limit, AuditLog { audited, ..AuditLog::default() });
    let _turn = edge.resources.insight.audit_requests.take(Instant::now() + TIMEOUT).await?;
    let add = |_: &_, found: Result<AuditLog, _>| {
        let AuditLog { kept_since, events, .. } = found.unwrap_or_default();
        log.kept_since = log.kept_since.take().max(kept_since);
        log.events.extend(events);
        log.events.sort_by(|one, other| other.time.cmp(&one.time));
        log.events.truncate(limit);
    };
    let coverage = ask_all(edge, &map, &Question::Audit(search), TIMEOUT, add).await;
    Ok(content("application/json", edge.resources.memory.hold(to_json(&AuditLog { coverage, ..log }))?))
}

/// Returns the search for those of the requested keys that the caller may read.
fn read(view: &View<'_>, query: Option<&str>) -> Result<Search, Problem> {
    let [key, prefix, keyspace, limit] = query::parameters(query, ["key", "prefix", "keyspace", "limit"])?;
    if key.is_some() && prefix.is_some() {
        return Err(query::invalid("key", "it can't be used with `prefix`"));
    }
    let parameter = if key.is_some() { "key" } else { "prefix" };
    let name = query::name(parameter, key.or(prefix).unwrap_or_default(), MAX_KEY_BYTES)?;
    let parse =
        |text| Name::new(query::bytes("keyspace", text)?.into()).map_err(|error| query::invalid("keyspace", error));
    let keyspace = keyspace.map(parse).transpose()?.map(|name| name.to_string());
    let names = match (&keyspace, key) {
        (None, None) => check_parts(view.parts_of(&name)?)?,
        _ if view.sees_key(keyspace.as_deref(), &name) => vec![name],
        _ => return Err(Problem::new(Kind::Forbidden, "the audit log shows only the keys that the subject may read")),
    };
    let names = names.into_iter().map(Vec::from).collect();
    Ok(Search { keyspace, names, is_exact: key.is_some(), limit: query::limit(limit)? })
}
