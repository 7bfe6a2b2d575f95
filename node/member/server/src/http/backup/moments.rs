//! Creates, shows, extends and ends moments. [`annulus_core::moment`] explains the protocol.

use std::collections::BTreeMap;

use annulus_api::Id;
use annulus_api::backup::{self as api, DEFAULT_KEEP_MS, Keep, MAX_KEEP_MS, MomentList, MomentPartition};
use annulus_core::id::MomentId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::moment::Created;
use annulus_core::partition::moment::{self, Command, Moment, Read, Request};
use annulus_http::response::empty;
use annulus_http::{Kind, Problem, RequestBody, Response};
use http::StatusCode;

use super::shared::{fractional_ms, leader_addresses, problem_of, read_json};
use crate::http::admin::all_partitions::{deadline, to_all};
use crate::http::admin::keyspaces::is_open;
use crate::http::protocol::failure;
use crate::http::protocol::json::respond;
use crate::http::reads::new_moment::{self, New};
use crate::http::state::edge::Edge;
use crate::http::state::port::Port;
use crate::router::Router;

/// Clients get no moment if the store has this many. Each one costs writes and disk space.
const MAX_CLIENT_MOMENTS: u32 = 8;
/// The limit of the admin port is higher, so that clients can't prevent backups.
const MAX_MOMENTS: u32 = 16;

async fn read_keep_ms<R: Router>(edge: &Edge<R>, body: &mut RequestBody) -> Result<u64, Problem> {
    let keep_ms = read_json::<_, Keep>(edge, body).await?.keep_ms.unwrap_or(DEFAULT_KEEP_MS);
    if (1..=MAX_KEEP_MS).contains(&keep_ms) {
        return Ok(keep_ms);
    }
    let hours = MAX_KEEP_MS / 3_600_000;
    let detail = format!("`keep_ms` must be from 1 to {MAX_KEEP_MS} ({hours} hours); nothing was changed");
    Err(Problem::new(Kind::InvalidTtl, detail).with("limit", MAX_KEEP_MS))
}

/// Creates a moment. Repeats failed attempts until the timeout.
pub(super) async fn create<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let (deadline, keep_ms) = (deadline(edge, query)?, read_keep_ms(edge, body).await?);
    let max_moments = if edge.port == Port::Admin { MAX_MOMENTS } else { MAX_CLIENT_MOMENTS };
    let New { created: Created { parts, pause }, time_ms, attempts } =
        new_moment::create(edge, || MomentId(rand::random()), keep_ms, max_moments, deadline).await?;
    let moment = describe(edge, &parts, keep_ms, Some(time_ms))?;
    Ok(respond(&api::Moment { pause_ms: Some(fractional_ms(pause)), attempts: Some(attempts), ..moment }))
}

fn describe<R: Router>(
    edge: &Edge<R>,
    parts: &[Moment],
    keep_ms: u64,
    time_ms: Option<u64>,
) -> Result<api::Moment, Problem> {
    let map = edge.map()?;
    let partition = |(&Moment { clock_ms, version, bytes, keyspaces, .. }, leader)| MomentPartition {
        clock_ms,
        version,
        bytes,
        leader,
        keyspaces: (keyspaces > 0).then_some(keyspaces),
    };
    let moment = api::Moment::new(parts[0].id, keep_ms, parts.iter().map(|part| part.saved_bytes).sum());
    if edge.port != Port::Admin {
        return Ok(moment);
    }
    let partitions = parts.iter().zip(leader_addresses(edge, &map)).map(partition).collect();
    let (cluster, is_authenticated) = (Some(Id(map.cluster)), Some(!is_open(edge)));
    let open_namespaces = edge.resources.security.in_effect().open_namespaces.clone();
    Ok(api::Moment { cluster, time_ms, partitions: Some(partitions), is_authenticated, open_namespaces, ..moment })
}

/// Returns the moments that are readable in all partitions.
async fn readable<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<BTreeMap<MomentId, api::Moment>, Problem> {
    let replies = to_all(edge, deadline(edge, query)?, |_| Operation::Moment(Request::Read(Read::List))).await?;
    let mut found: BTreeMap<MomentId, (usize, api::Moment)> = BTreeMap::new();
    for reply in &replies {
        let Reply::Moment(moment::Response::Moments { clock_ms, moments }) = reply else {
            return Err(problem_of(reply));
        };
        for part in moments.iter().filter(|part| part.is_settled && !part.id.is_of_listings()) {
            let new = || (0, api::Moment::new(part.id, u64::MAX, 0));
            let (count, moment) = found.entry(part.id).or_insert_with(new);
            *count += 1;
            moment.keep_ms = moment.keep_ms.min(part.deadline_ms.saturating_sub(*clock_ms));
            moment.saved_bytes += part.saved_bytes;
        }
    }
    Ok(found
        .into_iter()
        .filter(|(_, (count, _))| *count == replies.len())
        .map(|(id, (_, moment))| (id, moment))
        .collect())
}

/// Returns the remaining time and the cost of a moment.
pub(super) async fn get<R: Router>(edge: &Edge<R>, id: MomentId, query: Option<&str>) -> Result<Response, Problem> {
    readable(edge, query).await?.get(&id).map(respond).ok_or_else(failure::moment_ended)
}

/// Returns all moments.
pub(super) async fn list<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Response, Problem> {
    Ok(respond(&MomentList { moments: readable(edge, query).await?.into_values().collect() }))
}

/// Sets the remaining time of a moment.
pub(super) async fn keep<R: Router>(
    edge: &Edge<R>,
    id: MomentId,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let (deadline, keep_ms) = (deadline(edge, query)?, read_keep_ms(edge, body).await?);
    let replies = to_all(edge, deadline, |_| Operation::Moment(Request::Change(Command::Keep { id, keep_ms }))).await?;
    let part = |reply: &Reply| match reply {
        Reply::Moment(moment::Response::Kept(part)) => Ok(*part),
        reply => Err(problem_of(reply)),
    };
    let parts: Vec<_> = replies.iter().map(part).collect::<Result<_, _>>()?;
    Ok(respond(&describe(edge, &parts, keep_ms, None)?))
}

/// Ends a moment. Succeeds if it has already ended.
pub(super) async fn end<R: Router>(edge: &Edge<R>, id: MomentId, query: Option<&str>) -> Result<Response, Problem> {
    let replies =
        to_all(edge, deadline(edge, query)?, |_| Operation::Moment(Request::Change(Command::End { id }))).await?;
    match replies.iter().find(|reply| !matches!(reply, Reply::Moment(_))) {
        Some(reply) => Err(problem_of(reply)),
        None => Ok(empty(StatusCode::NO_CONTENT)),
    }
}
