//! The routes that restore or import a keyspace. Every request can be repeated.
//!
//! ```text
//!  PUT restore/keyspaces/NAME ─▶ POST restore/keys?keyspace=NAME, for step 0, 1, … ─▶ POST restore/keyspaces/NAME
//! ```

use annulus_api::backup::{self as api, KeyspaceLoad, KeyspaceLoadBegin, KeyspaceLoadFinish};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::level::REQUEST_LIMITS_LEVEL;
use annulus_core::partition::keyspace::{
    self, Command, Failure, IMPORT_LEVEL, KEYSPACE_LEVEL, Load, LoadMode, Loaded, Output, Read, Request,
};
use annulus_core::partition::restore::LAST_STEP;
use annulus_core::partition::{Consistency, MAX_VALUE_BYTES};
use annulus_http::response::empty;
use annulus_http::{Kind, Problem, RequestBody, Response};
use annulus_types::keyspace::{HISTORY_MS, MAX_PER_PARTITION, Name, QUOTA_BYTES, Settings};
use annulus_types::keyspace_record::{Entry, Origin, Row};
use annulus_types::record::{LIST_BYTES, Record};
use http::request::Parts;
use http::{Method, StatusCode};
use tokio::time::Instant;

use super::records::{page_with_start, read_start};
use super::shared::{MAX_VERSION, number, problem_of, read_json, submit_when_ready, version_base_above};
use crate::http::admin::all_partitions::deadline;
use crate::http::admin::keyspaces::request_limits;
use crate::http::protocol::json::respond;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

const GONE: &str =
    "its load has expired or was cancelled, or another client has created or restored it; repeat the command";

/// Begins, finishes or cancels a load.
pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    name: &str,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let (name, query) = (name.parse::<Name>().map_err(|error| query::invalid("name", error))?, parts.uri.query());
    let load = match parts.method {
        Method::PUT => begin(edge, read_json(edge, body).await?).await?,
        Method::POST => finish(read_json(edge, body).await?)?,
        _ => {
            let [id, timeout] = query::parameters(query, ["id", "timeout"])?;
            submit(edge, &name, Load::Cancel { id: number("id", id)? }, Instant::now() + edge.timeout(timeout)?)
                .await?;
            return Ok(empty(StatusCode::NO_CONTENT));
        }
    };
    let begins_import = matches!(load, Load::Begin { mode: LoadMode::Import { .. }, .. });
    let response = submit(edge, &name, load, deadline(edge, query)?).await?;
    if begins_import && response.result == Ok(Output::Load(Loaded::Gone)) {
        let detail =
            format!("a restore of the keyspace `{name}` is running, or was interrupted in the last ten minutes");
        return Err(Problem::new(Kind::RestoreConflict, detail + "; nothing was changed"));
    }
    Ok(respond(&state(&name, response)?))
}

/// Writes keys and leases into a load.
pub(super) async fn write_rows<R: Router>(
    edge: &Edge<R>,
    name: &str,
    id: u64,
    step: u64,
    records: &[Record],
    deadline: Instant,
) -> Result<Response, Problem> {
    let name = name.parse::<Name>().map_err(|error| query::invalid("keyspace", error))?;
    let rows = rows_of(records)?;
    if rows.iter().map(Row::bytes).sum::<usize>() > LIST_BYTES + MAX_VALUE_BYTES {
        edge.check_level(REQUEST_LIMITS_LEVEL, "a value of this size").await?;
    }
    match state(&name, submit(edge, &name, Load::Rows { id, step, rows }, deadline).await?)?.revision {
        Some(_) => Err(conflict(&name, "another command has finished its restore or import")),
        None => Ok(empty(StatusCode::OK)),
    }
}

/// Returns a page of the keys and leases that a load has.
pub(super) async fn read_rows<R: Router>(
    edge: &Edge<R>,
    name: &str,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let name = name.parse::<Name>().map_err(|error| query::invalid("name", error))?;
    let [id, timeout] = query::parameters(query, ["id", "timeout"])?;
    let (id, from) = (number("id", id)?, read_start(edge, body).await?);
    edge.check_level(IMPORT_LEVEL, "the import of a keyspace").await?;
    let read = Request::Read(name.clone(), Read::Loaded { id, from }, Consistency::Linearizable);
    let (partition, deadline) = (edge.map()?.partition_of(name.bytes()), Instant::now() + edge.timeout(timeout)?);
    match submit_when_ready(edge, partition, Operation::Keyspace(read), deadline).await {
        Reply::Keyspace(keyspace::Response { result: Ok(Output::Rows { rows, next }), .. }) => {
            let origin = Origin { name, id };
            page_with_start(edge, &Vec::from_iter(rows.into_iter().map(|row| Entry::Row(row).encode(&origin))), next)
        }
        Reply::Keyspace(_) => Err(conflict(&name, GONE)),
        reply => Err(problem_of(&reply)),
    }
}

/// Decodes and checks the records of keys and leases.
pub(super) fn rows_of(records: &[Record]) -> Result<Vec<Row>, Problem> {
    let row = |record| match Entry::decode(record) {
        Ok((_, Entry::Row(row))) if is_valid(&row) => Ok(row),
        _ => Err(Problem::new(Kind::MalformedRequest, "a record is not a valid key or lease; nothing was changed")),
    };
    records.iter().map(row).collect()
}

fn is_valid(row: &Row) -> bool {
    let is_in_range = |number| (1..=MAX_VERSION).contains(&number);
    match row {
        Row::Lease { lease, ttl_ms } => *lease != 0 && ttl_ms.is_none_or(is_in_range),
        Row::Key { key, state } => {
            !key.is_empty()
                && state.iter().flat_map(|it| [it.create_revision, it.mod_revision, it.version]).all(is_in_range)
        }
    }
}

async fn begin<R: Router>(edge: &Edge<R>, body: KeyspaceLoadBegin) -> Result<Load, Problem> {
    let KeyspaceLoadBegin { restore, mode, quota_bytes, history_ms, max_request_bytes, max_txn_ops } = body;
    for (field, value, range) in [("quota_bytes", quota_bytes, QUOTA_BYTES), ("history_ms", history_ms, HISTORY_MS)] {
        if !range.contains(&value) {
            let detail = format!("`{field}` must be from {} to {}; nothing was changed", range.start(), range.end());
            return Err(Problem::new(Kind::InvalidJson, detail));
        }
    }
    let mode = match mode {
        api::LoadMode::New => LoadMode::New,
        api::LoadMode::Replace => LoadMode::Replace,
        api::LoadMode::Store => LoadMode::Store,
        api::LoadMode::Import => LoadMode::Import { replaces: false },
        api::LoadMode::ImportReplace => LoadMode::Import { replaces: true },
    };
    let requests =
        request_limits(edge, max_request_bytes, max_txn_ops, matches!(mode, LoadMode::Import { .. })).await?;
    Ok(Load::Begin { restore, mode, settings: Settings { quota_bytes, history_ms, requests } })
}

fn finish(KeyspaceLoadFinish { id, tally, highest_version }: KeyspaceLoadFinish) -> Result<Load, Problem> {
    let tally = tally.parse().map_err(|error| Problem::new(Kind::InvalidJson, format!("`tally`: {error}")))?;
    Ok(Load::Finish { id, tally, version_base: version_base_above(highest_version)? })
}

async fn submit<R: Router>(
    edge: &Edge<R>,
    name: &Name,
    load: Load,
    deadline: Instant,
) -> Result<keyspace::Response, Problem> {
    match load {
        Load::Begin { mode: LoadMode::Import { .. }, .. } => {
            edge.check_level(IMPORT_LEVEL, "the import of a keyspace").await?
        }
        _ => edge.check_level(KEYSPACE_LEVEL, "the restore of a keyspace").await?,
    }
    let operation = Operation::Keyspace(Request::Write(name.clone(), Command::Load(load)));
    let partition = edge.map()?.partition_of(name.bytes());
    match submit_when_ready(edge, partition, operation, deadline).await {
        Reply::Keyspace(response) => Ok(response),
        reply => Err(problem_of(&reply)),
    }
}

fn state(name: &Name, keyspace::Response { header, result }: keyspace::Response) -> Result<KeyspaceLoad, Problem> {
    let cause = match result {
        Ok(Output::Load(Loaded::Loading { id, step })) => return Ok(KeyspaceLoad { id, step, revision: None }),
        Ok(Output::Load(Loaded::Serving)) => {
            return Ok(KeyspaceLoad { id: header.id, step: LAST_STEP, revision: Some(header.revision) });
        }
        Ok(Output::Load(Loaded::Gone)) => GONE,
        Ok(Output::Load(Loaded::Mismatch)) => {
            "its keys and leases differ from the count or the hash in the backup; run `annulus backup verify`, or \
             choose another point. After an import, another import of this name may be running"
        }
        Err(Failure::KeyspaceExists) => {
            "it exists, and may have data; pass `--replace`, or choose another name (in a restore, with `--as`)"
        }
        Err(Failure::TooManyKeyspaces) => &format!(
            "its partition has {MAX_PER_PARTITION} keyspaces; use another name, or a store with more partitions"
        ),
        _ => return Err(Problem::new(Kind::Internal, "the reply does not match the type of the request")),
    };
    Err(conflict(name, cause))
}

fn conflict(name: &Name, cause: &str) -> Problem {
    Problem::new(Kind::RestoreConflict, format!("the keyspace `{name}` was not restored: {cause}"))
}
