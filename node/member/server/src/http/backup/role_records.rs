//! `/admin/v1/role/records`: writes the records of a standby's next point, and reads the current ones.

use std::collections::BTreeMap;

use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::standby::{self, Action, Command, Request, Section, Stage};
use annulus_core::standby::Failure;
use annulus_http::response::empty;
use annulus_http::{Kind, Problem, RequestBody, Response};
use annulus_types::record::{self, MAX_LIST_BYTES};
use futures_util::future::try_join_all;
use http::StatusCode;
use tokio::time::Instant;

use super::keyspace_loads::rows_of;
use super::records::{existing_partition, page_with_start, read_start};
use super::restore::by_partition;
use super::role::{conflict, send};
use super::shared::{number, problem_of, submit_when_ready};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Writes a list. An empty list of keys shows that its run is alive.
pub(super) async fn write<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [run, keyspace, locks, timeout] = query::parameters(query, ["run", "keyspace", "locks", "timeout"])?;
    let (run, section) = (number("run", run)?, section(keyspace, locks)?);
    let (map, deadline) = (edge.map()?, Instant::now() + edge.timeout(timeout)?);
    let (body, _reservation) = edge.resources.read_body(body, MAX_LIST_BYTES).await?;
    let records = record::decode(body).map_err(|error| Problem::new(Kind::MalformedRequest, error.to_string()))?;
    let lists = |records, action: fn(_) -> Action| {
        Ok::<_, Problem>(by_partition(&map, records)?.into_iter().map(|(at, list)| (at, action(list))).collect())
    };
    let actions: BTreeMap<PartitionId, Action> = match section {
        Section::Keyspace(name) => [(map.partition_of(name.bytes()), Action::Rows(name, rows_of(&records)?))].into(),
        Section::Keys if records.is_empty() => [(PartitionId(0), Action::Keys(records))].into(),
        Section::Keys => lists(records, Action::Keys)?,
        Section::Locks => lists(records, Action::Locks)?,
    };
    try_join_all(actions.into_iter().map(|(partition, action)| async move {
        let is_of_locks = matches!(action, Action::Locks(_));
        let status = send(edge, partition, Request::Change(Command { run, action }), deadline).await?;
        let is_loading = status.role.next().is_some_and(|it| (it.0.id, it.1) == (MomentId(run), Stage::Loading));
        match status.run == run {
            false => Err(conflict(Failure::Interrupted)),
            true if if is_of_locks { status.role.is_at_point() } else { is_loading } => Ok(()),
            true => Err(conflict(Failure::WrongRole)),
        }
    }))
    .await?;
    Ok(empty(StatusCode::OK))
}

/// Returns a page.
pub(super) async fn read<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [partition, keyspace, locks, timeout] =
        query::parameters(query, ["partition", "keyspace", "locks", "timeout"])?;
    let (section, deadline) = (section(keyspace, locks)?, Instant::now() + edge.timeout(timeout)?);
    let partition = match &section {
        Section::Keyspace(name) => edge.map()?.partition_of(name.bytes()),
        _ => existing_partition(edge, partition.and_then(query::whole_number))?,
    };
    let request = Request::Records { section, from: read_start(edge, body).await? };
    match submit_when_ready(edge, partition, Operation::Standby(request), deadline).await {
        Reply::Standby(standby::Response::Records { records, next }) => page_with_start(edge, &records, next),
        reply => Err(problem_of(&reply)),
    }
}

fn section(keyspace: Option<&str>, locks: Option<&str>) -> Result<Section, Problem> {
    match (keyspace, query::flag("locks", locks)?) {
        (None, false) => Ok(Section::Keys),
        (None, true) => Ok(Section::Locks),
        (Some(name), false) => name.parse().map(Section::Keyspace).map_err(|error| query::invalid("keyspace", error)),
        (Some(_), true) => Err(query::invalid("locks", "it can't be used with `keyspace`")),
    }
}
