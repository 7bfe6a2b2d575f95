//! `/admin/v1/keyspaces`: lists, creates, changes and deletes keyspaces.
//!
//! An open store creates `default` at its first use. Until then, these routes show it as an empty keyspace.

use std::ops::RangeInclusive;
use std::time::Duration;

use annulus_access::Clients;
use annulus_api::keyspace::{Keyspace, KeyspaceList, KeyspaceSettings};
use annulus_api::route::Route;
use annulus_api::timeline::{Event, EventKind};
use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::level::REQUEST_LIMITS_LEVEL;
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{self, Command, Failure, KEYSPACE_LEVEL, Output, Read, Request, Status};
use annulus_files::units::{write_duration, write_size};
use annulus_http::response::content;
use annulus_http::{Kind, Problem, RequestBody, Response};
use annulus_types::keyspace::{
    HISTORY_MS, MAX_PER_PARTITION, Name, QUOTA_BYTES, REQUEST_BYTES, RequestLimits, Settings, TXN_OPERATIONS,
};
use http::Method;
use http::request::Parts;
use tokio::time::Instant;

use super::all_partitions::{deadline, to_all};
use super::policy;
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::failure::{partition_problem, restoring};
use crate::http::protocol::json::{from_json, respond, to_json};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::runtime::Clock;

const MAX_BODY_BYTES: usize = 4096;

/// Lists the keyspaces, and the partitions that do not respond.
pub(crate) async fn list<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Response, Problem> {
    let deadline = deadline(edge, parts.uri.query())?;
    edge.check_level(KEYSPACE_LEVEL, "a keyspace").await?;
    let default_partition = is_open(edge).then_some(edge.map()?.partition_of(Name::DEFAULT.bytes()));
    let replies = to_all(edge, deadline, |_| Operation::Keyspace(Request::List)).await?;
    let mut list = KeyspaceList::default();
    for (partition, reply) in (0..).map(PartitionId).zip(replies) {
        match reply {
            Reply::Keyspace(keyspace::Response { result: Ok(Output::List(mut found)), .. }) => {
                if default_partition == Some(partition) && !found.iter().any(|status| status.name == Name::DEFAULT) {
                    found.push(unused_default());
                }
                list.keyspaces.extend(found.iter().map(|status| to_body(status, None, partition)));
            }
            Reply::Refused(Refusal::Restoring) => return Err(restoring()),
            _ => list.unavailable.push(partition.0),
        }
    }
    list.keyspaces.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(content("application/json", edge.resources.memory.hold(to_json(&list))?))
}

/// Handles all methods for one keyspace.
pub(crate) async fn handle<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [timeout, keep_rules] = query::parameters(parts.uri.query(), ["timeout", "keep_rules"])?;
    let (deadline, keeps_rules) = (Instant::now() + edge.timeout(timeout)?, query::flag("keep_rules", keep_rules)?);
    let name: Name = query::segment(Route::AdminKeyspace.parameter(parts.uri.path()))?.parse().map_err(invalid)?;
    let changes = match parts.method {
        Method::POST | Method::PATCH => from_json(&edge.resources.read_body(body, MAX_BODY_BYTES).await?.0)?,
        _ => KeyspaceSettings::default(),
    };
    let create = Request::Write(name.clone(), Command::Create(settings(edge, changes).await?));
    let KeyspaceSettings { quota_bytes, history_ms, max_request_bytes: request_bytes, max_txn_ops: operations } =
        changes;
    let request = match parts.method {
        Method::POST => create.clone(),
        Method::PATCH => {
            Request::Write(name.clone(), Command::Configure { quota_bytes, history_ms, request_bytes, operations })
        }
        Method::DELETE => Request::Write(name.clone(), Command::Delete),
        _ => Request::Read(name.clone(), Read::Status, Consistency::Linearizable),
    };
    edge.check_level(KEYSPACE_LEVEL, "a keyspace").await?;
    let partition = edge.map()?.partition_of(name.bytes());
    let submit = async |request| {
        let reply = edge.router.submit(partition.group(), Operation::Keyspace(request), time_left(deadline)).await;
        status_of(&name, reply)
    };
    // The rights go first. After a failure in between, the old rules would otherwise apply to the next keyspace with this name.
    let read = Request::Read(name.clone(), Read::Status, Consistency::Linearizable);
    if parts.method == Method::DELETE && !keeps_rules {
        match submit(read).await {
            Ok(_) => remove_rights(edge, &name).await?,
            Err(problem) if problem.kind() == Kind::KeyspaceNotFound => {}
            Err(problem) => return Err(problem),
        }
    }
    let status = submit(request.clone()).await;
    let is_deleted = parts.method == Method::DELETE && status.is_ok();
    let status = match status {
        Err(problem) if problem.kind() == Kind::KeyspaceNotFound && name == Name::DEFAULT && is_open(edge) => {
            if parts.method == Method::PATCH { submit(create).await } else { Ok((unused_default(), None)) }
        }
        result => result,
    };
    let status = match status {
        // A client has used `default` between the two requests.
        Err(problem) if problem.kind() == Kind::KeyspaceExists && parts.method == Method::PATCH => {
            submit(request).await
        }
        result => result,
    };
    let (status, id) = status?;
    if is_deleted {
        record(edge, format!("the keyspace `{name}` is deleted, with all its keys"));
    }
    Ok(respond(&to_body(&status, id, partition)))
}

async fn remove_rights<R: Router>(edge: &Edge<R>, name: &Name) -> Result<(), Problem> {
    let rules = policy::remove_rights_on(edge, name.as_str()).await?;
    if !rules.is_empty() {
        record(edge, format!("the rights on the keyspace `{name}` are removed from {} access rules", rules.len()));
    }
    Ok(())
}

fn record<R>(edge: &Edge<R>, message: String) {
    let (time_ms, kind) = (Clock::wall_ms(), EventKind::Keyspace.name().to_owned());
    edge.resources.activity.journal.add_event(Event { time_ms, kind, members: Vec::new(), message });
}

/// Whether the store serves `default` to clients without credentials.
pub(crate) fn is_open<R>(edge: &Edge<R>) -> bool {
    edge.resources.security.in_effect().clients == Clients::Open
}

/// Checks the ranges, and fills in the defaults.
async fn settings<R: Router>(edge: &Edge<R>, changes: KeyspaceSettings) -> Result<Settings, Problem> {
    let KeyspaceSettings { quota_bytes, history_ms, max_request_bytes, max_txn_ops } = changes;
    let quota_bytes = quota_bytes.unwrap_or(Settings::default().quota_bytes);
    let history_ms = history_ms.unwrap_or(Settings::default().history_ms);
    if !QUOTA_BYTES.contains(&quota_bytes) {
        let [min, max] = [*QUOTA_BYTES.start(), *QUOTA_BYTES.end()].map(write_size);
        return Err(invalid(format!("the quota must be from {min} to {max}")).with("field", "quota_bytes"));
    }
    if !HISTORY_MS.contains(&history_ms) {
        let [min, max] = [*HISTORY_MS.start(), *HISTORY_MS.end()].map(Duration::from_millis).map(write_duration);
        return Err(invalid(format!("the history must be from {min} to {max}")).with("field", "history_ms"));
    }
    Ok(Settings {
        quota_bytes,
        history_ms,
        requests: request_limits(edge, max_request_bytes, max_txn_ops, true).await?,
    })
}

/// Checks limits on requests, and fills in the defaults. Those of a restore need not fit into the memory.
pub(crate) async fn request_limits<R: Router>(
    edge: &Edge<R>,
    bytes: Option<u64>,
    operations: Option<u64>,
    must_fit: bool,
) -> Result<RequestLimits, Problem> {
    let (limits, most) = (RequestLimits::DEFAULT.with(bytes, operations), edge.resources.limits.largest_requests());
    let check = |field, what, value, range: RangeInclusive<u64>, most, text: fn(u64) -> String| {
        let reason = if !range.contains(&value) {
            format!("the limit on {what} must be from {} to {}", text(*range.start()), text(*range.end()))
        } else if must_fit && value > most {
            format!(
                "with the memory of this member, the limit on {what} can be up to {}; give the members more memory",
                text(most)
            )
        } else {
            return Ok(());
        };
        Err(invalid(reason).with("field", field))
    };
    check("max_request_bytes", "the size of a request", limits.bytes, REQUEST_BYTES, most.bytes, write_size)?;
    check("max_txn_ops", "operations", limits.operations, TXN_OPERATIONS, most.operations, |count| count.to_string())?;
    if bytes.or(operations).is_some() {
        edge.check_level(REQUEST_LIMITS_LEVEL, "a limit on the requests of a keyspace").await?;
    }
    Ok(limits)
}

fn invalid(reason: impl std::fmt::Display) -> Problem {
    Problem::new(Kind::InvalidKeyspace, format!("{reason}; nothing was changed"))
}

/// Returns the status and the id of a keyspace.
pub(crate) fn status_of(name: &Name, reply: Reply) -> Result<(Status, Option<u64>), Problem> {
    let problem = |reply| partition_problem(&reply, "keyspace", "list the keyspaces to see the result");
    let Reply::Keyspace(response) = reply else { return Err(problem(reply)) };
    let (kind, reason) = match response.result {
        Ok(Output::Status(status)) => return Ok((*status, Some(response.header.id).filter(|id| *id > 0))),
        Err(Failure::NoKeyspace) => (Kind::KeyspaceNotFound, format!("there is no keyspace `{name}`")),
        Err(Failure::KeyspaceExists) => (Kind::KeyspaceExists, format!("the keyspace `{name}` exists already")),
        Err(Failure::TooManyKeyspaces) => (
            Kind::TooManyKeyspaces,
            format!("the partition of `{name}` has {MAX_PER_PARTITION} keyspaces; choose another name"),
        ),
        Err(Failure::Blocked) => return Err(problem(Reply::Refused(Refusal::Busy))),
        _ => return Err(problem(Reply::Keyspace(response))),
    };
    Err(Problem::new(kind, format!("{reason}; nothing was changed")))
}

fn unused_default() -> Status {
    let (name, settings) = (Name::DEFAULT, Settings::default());
    Status { name, settings, revision: 1, compacted: 0, keys: 0, leases: 0, bytes: 0, history_bytes: 0 }
}

fn to_body(status: &Status, id: Option<u64>, partition: PartitionId) -> Keyspace {
    Keyspace {
        name: status.name.to_string(),
        id,
        partition: partition.0,
        revision: status.revision,
        compacted_revision: status.compacted,
        keys: status.keys,
        leases: status.leases,
        bytes: status.bytes,
        history_bytes: status.history_bytes,
        quota_bytes: status.settings.quota_bytes,
        history_ms: status.settings.history_ms,
        max_request_bytes: status.settings.requests.bytes,
        max_txn_ops: status.settings.requests.operations,
    }
}
