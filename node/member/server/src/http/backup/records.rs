//! `/admin/v1/moments/{id}/records` and `…/keyspaces`: one page of a partition in a moment, in binary form.

use std::time::Duration;

use annulus_api::header;
use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::check::CHECK_LEVEL;
use annulus_core::partition::keyspace::{self, KEYSPACE_LEVEL, Name, Settings};
use annulus_core::partition::moment::{self, Read, RecordsQuery, Request};
use annulus_core::partition::restore::VERSION_GAP;
use annulus_core::partition::{Consistency, MAX_KEY_BYTES};
use annulus_http::response::content;
use annulus_http::{Kind, Problem, RequestBody, Response};
use annulus_types::record::{self, Record};
use annulus_types::tally::Tally;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::HeaderValue;
use tokio::time::{Instant, sleep};

use super::shared::problem_of;
use crate::http::admin::keyspaces;
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::query;
use crate::http::reads::moment_reads::parse_id;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Maximum size of the start of a page of keyspaces, which has a key in base64.
const MAX_START_BYTES: usize = 2 * annulus_types::keyspace::MAX_KEY_BYTES;

/// Returns a page of keys.
pub(super) async fn get<R: Router>(edge: &Edge<R>, id: MomentId, query: Option<&str>) -> Result<Response, Problem> {
    let [partition, since, from, skip_keyspaces, timeout] =
        query::parameters(query, ["partition", "since", "from", "skip_keyspaces", "timeout"])?;
    let partition = existing_partition(edge, partition.and_then(query::whole_number))?;
    let since = since.map(|since| parse_id("since", since)).transpose()?;
    let from = URL_SAFE_NO_PAD.decode(from.unwrap_or_default()).ok().filter(|from| from.len() <= MAX_KEY_BYTES);
    let from = from.ok_or_else(|| query::invalid("from", "expected the `Annulus-Next` header of the previous page"))?;
    let deadline = Instant::now() + edge.timeout(timeout)?;
    if !query::flag("skip_keyspaces", skip_keyspaces)? && from.is_empty() {
        check_no_keyspaces(edge, partition, id, deadline).await?;
    }
    let (records, next) =
        read(edge, partition, &Read::Records(RecordsQuery { id, since, from: from.into() }), deadline).await?;
    let mut response = content("application/octet-stream", edge.resources.memory.hold(record::encode(&records))?);
    if let Some(next) = next {
        let next = HeaderValue::try_from(URL_SAFE_NO_PAD.encode(next)).expect("base64 is visible ASCII");
        response.headers_mut().insert(header::NEXT, next);
    } else if since.is_none()
        && let Some(tally) = tally(edge, partition, id, deadline).await?
    {
        let tally = HeaderValue::try_from(tally.to_string()).expect("a tally is visible ASCII");
        response.headers_mut().insert(header::TALLY, tally);
    }
    Ok(response)
}

/// Returns a page of keyspaces. The start of a page is in the bodies, because it can be too long for a URL or a header.
pub(super) async fn of_keyspaces<R: Router>(
    edge: &Edge<R>,
    id: MomentId,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    edge.check_level(KEYSPACE_LEVEL, "a backup of keyspaces").await?;
    let [partition, since, timeout] = query::parameters(query, ["partition", "since", "timeout"])?;
    let partition = existing_partition(edge, partition.and_then(query::whole_number))?;
    let since = since.map(|since| parse_id("since", since)).transpose()?;
    let query = RecordsQuery { id, since, from: read_start(edge, body).await? };
    let (records, next) =
        read(edge, partition, &Read::Keyspaces(query), Instant::now() + edge.timeout(timeout)?).await?;
    page_with_start(edge, &records, next)
}

/// Reads the start of a page from a body.
pub(super) async fn read_start<R: Router>(edge: &Edge<R>, body: &mut RequestBody) -> Result<Bytes, Problem> {
    let (from, _reservation) = edge.resources.read_body(body, MAX_START_BYTES).await?;
    let invalid =
        |_| Problem::new(Kind::MalformedRequest, "the body must be empty, or the start from the previous page");
    Ok(URL_SAFE_NO_PAD.decode(from).map_err(invalid)?.into())
}

/// Returns the start of the next page, and then the records.
pub(super) fn page_with_start<R>(edge: &Edge<R>, records: &[Record], next: Option<Bytes>) -> Result<Response, Problem> {
    let next = URL_SAFE_NO_PAD.encode(next.unwrap_or_default());
    let length = u32::try_from(next.len()).expect("keys have a limit");
    let page = [&length.to_le_bytes(), next.as_bytes(), &record::encode(records)].concat();
    Ok(content("application/octet-stream", edge.resources.memory.hold(Bytes::from(page))?))
}

/// Fails if the partition has keyspaces in the moment. It stops a caller that would omit them from its backup.
pub(super) async fn check_no_keyspaces<R: Router>(
    edge: &Edge<R>,
    partition: PartitionId,
    id: MomentId,
    deadline: Instant,
) -> Result<(), Problem> {
    let reply =
        edge.router.submit(partition.group(), Operation::Moment(Request::Read(Read::List)), time_left(deadline)).await;
    let Reply::Moment(moment::Response::Moments { moments, .. }) = &reply else { return Err(problem_of(&reply)) };
    if let Some(moment) = moments.iter().find(|moment| moment.id == id && moment.keyspaces > 0)
        && !has_only_unused_default(edge, partition, moment, deadline).await?
    {
        let detail =
            "the store has keyspaces, and this backup would omit them; run `annulus backup` of the members' release";
        return Err(Problem::new(Kind::UpdateUnfinished, detail).with("format_level", KEYSPACE_LEVEL));
    }
    Ok(())
}

/// Whether the only keyspace of a moment is `default`, which a read has created. An open store creates the same one after a restore.
async fn has_only_unused_default<R: Router>(
    edge: &Edge<R>,
    partition: PartitionId,
    moment: &moment::Moment,
    deadline: Instant,
) -> Result<bool, Problem> {
    if moment.keyspaces > 1 || !keyspaces::is_open(edge) {
        return Ok(false);
    }
    let request = keyspace::Request::Read(Name::DEFAULT, keyspace::Read::Status, Consistency::Linearizable);
    let reply = edge.router.submit(partition.group(), Operation::Keyspace(request), time_left(deadline)).await;
    let Reply::Keyspace(keyspace::Response { header, result }) = &reply else { return Err(problem_of(&reply)) };
    let Ok(keyspace::Output::Status(status)) = result else { return Ok(false) };
    // After a restore or a recovery, the first revision of a keyspace is its id.
    let is_first = status.revision == 1 || (header.id >= VERSION_GAP && status.revision == header.id);
    let is_unused = is_first && (status.bytes, status.settings) == (0, Settings::default());
    Ok(is_unused && header.id < moment.version)
}

/// Returns the number and the hash that the records of a partition must have in a moment, if they are known.
pub(super) async fn tally<R: Router>(
    edge: &Edge<R>,
    partition: PartitionId,
    id: MomentId,
    deadline: Instant,
) -> Result<Option<Tally>, Problem> {
    if edge.map()?.level < CHECK_LEVEL {
        return Ok(None);
    }
    let operation = Operation::Moment(Request::Read(Read::Tally { id }));
    match edge.router.submit(partition.group(), operation, time_left(deadline)).await {
        Reply::Moment(moment::Response::Tally(tally)) => Ok(tally),
        reply => Err(problem_of(&reply)),
    }
}

/// Checks the number of a partition.
pub(super) fn existing_partition<R: Router>(edge: &Edge<R>, number: Option<u64>) -> Result<PartitionId, Problem> {
    let partitions = edge.map()?.partitions();
    let number = number.and_then(|number| u32::try_from(number).ok()).filter(|number| *number < partitions);
    number
        .map(PartitionId)
        .ok_or_else(|| query::invalid("partition", format_args!("expected a number below {partitions}")))
}

/// Reads a page as soon as the rate limit allows it. Also returns the start of the next page.
pub(super) async fn read<R: Router>(
    edge: &Edge<R>,
    partition: PartitionId,
    page: &Read,
    deadline: Instant,
) -> Result<(Vec<Record>, Option<Bytes>), Problem> {
    while Instant::now() < deadline {
        let operation = Operation::Moment(Request::Read(page.clone()));
        match edge.router.submit(partition.group(), operation, time_left(deadline)).await {
            Reply::Moment(moment::Response::Records { records, next }) => return Ok((records, next)),
            Reply::Moment(moment::Response::Throttled { wait_us }) => {
                sleep(Duration::from_micros(wait_us).min(time_left(deadline))).await;
            }
            reply => return Err(problem_of(&reply)),
        }
    }
    Err(Problem::temporary(
        Kind::TimedOut,
        "the rate limit of moves, or a large delete in a keyspace, did not allow the read in time; repeat the request",
    ))
}
