//! `GET /v1/top`: the busiest names of the whole store.

use annulus_api::activity::{Identity, Top, TopRow, TopSort};
use annulus_http::response::content;
use annulus_http::{Problem, Response};

use super::gather::{QUICK, ask_all, share};
use super::question::Question;
use super::view::View;
use crate::activity::top::Tables;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

const DEFAULT_LIMIT: usize = 20;
/// Number of rows of each list that are gathered. A caller with few rights can have its names far down.
const MAX_ROWS: usize = 512;

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    view: &View<'_>,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let [limit, sort] = query::parameters(query, ["limit", "sort"])?;
    let sort = sort.map_or(Some(TopSort::Requests), TopSort::parse);
    let sort = sort.ok_or_else(|| query::invalid("sort", "it must be load, requests, bytes or keys"))?;
    let limit = limit.map_or(Ok(DEFAULT_LIMIT), |limit| query::limit(Some(limit)))?;
    let all = edge.resources.insight.top[sort as usize].get(gather(edge, sort)).await?;
    let mut cut_lists = Vec::new();
    let mut visible = |list: &str, rows: &[TopRow], sees: &dyn Fn(Option<&str>, &[u8]) -> bool| {
        let is_visible = |row: &&TopRow| sees(row.keyspace.as_deref(), &row.name.bytes().unwrap_or_default());
        let count = rows.iter().filter(is_visible).count();
        cut_lists.extend((count > limit || count == MAX_ROWS).then(|| list.to_owned()));
        rows.iter().filter(is_visible).take(limit).cloned().collect()
    };
    let sees_key = |keyspace: Option<&str>, key: &[u8]| view.sees_key(keyspace, key);
    let keyspace = view.own_keyspace.as_ref().map(ToString::to_string);
    let top = Top {
        coverage: all.coverage.clone(),
        seconds: all.seconds,
        requests_per_second: all.requests_per_second,
        keys: visible("keys", &all.keys, &sees_key),
        prefixes: visible("prefixes", &all.prefixes, &sees_key),
        locks: visible("locks", &all.locks, &|_, name| view.sees_lock(name)),
        keyspaces: visible("keyspaces", &all.keyspaces, &|_, name| view.sees_keyspace(name)),
        subjects: visible("subjects", &all.subjects, &|_, name| view.sees_subject(name)),
        conflicts: visible("conflicts", &all.conflicts, &sees_key),
        cut_lists,
        caller: Identity { subject: view.caller.subject().map(str::to_owned), keyspace },
    };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&top))?))
}

async fn gather<R: Router>(edge: &Edge<R>, sort: TopSort) -> Result<Top, Problem> {
    let (map, mut sum, mut seconds) = (edge.map()?, Tables::default(), 0.0_f64);
    let question = Question::Top { limit: share(&map).min(MAX_ROWS), sort: Some(sort) };
    let add = |_: &_, report: Result<Top, _>| {
        let Ok(report) = report else { return };
        seconds = seconds.max(report.seconds);
        sum.add_report(report, sort);
    };
    let coverage = ask_all(edge, &map, &question, QUICK, add).await;
    Ok(Top { coverage, seconds: seconds.round(), ..sum.report(1.0, MAX_ROWS, sort) })
}
