//! Helpers of the backup routes.

use std::time::Duration;

use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::partition::restore::VERSION_GAP;
use annulus_http::{Kind, Problem, RequestBody};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::http::protocol::deadline::time_left;
use crate::http::protocol::json::from_json;
use crate::http::protocol::{failure, query};
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Maximum size of a small JSON body.
const MAX_BODY_BYTES: usize = 4096;
/// Versions must stay exact as numbers in JavaScript, also after many restores.
pub(super) const MAX_VERSION: u64 = 1 << 52;
/// Delay before keys are sent again to a partition whose disk is behind.
const BUSY_DELAY: Duration = Duration::from_millis(20);

/// Sends an operation of a restore, and repeats it while the partition is busy.
pub(super) async fn submit_when_ready<R: Router>(
    edge: &Edge<R>,
    partition: PartitionId,
    operation: Operation,
    deadline: Instant,
) -> Reply {
    loop {
        match edge.router.submit(partition.group(), operation.clone(), time_left(deadline)).await {
            Reply::Refused(Refusal::Busy) if Instant::now() + BUSY_DELAY < deadline => sleep(BUSY_DELAY).await,
            reply => return reply,
        }
    }
}

/// Returns the number above which the versions and revisions of restored data continue.
pub(super) fn version_base_above(highest_version: u64) -> Result<u64, Problem> {
    if highest_version > MAX_VERSION {
        return Err(Problem::new(Kind::InvalidJson, format!("`highest_version` must be at most {MAX_VERSION}")));
    }
    Ok(highest_version + VERSION_GAP)
}

/// Parses a required parameter.
pub(super) fn number(name: &'static str, text: Option<&str>) -> Result<u64, Problem> {
    text.and_then(query::whole_number).ok_or_else(|| query::invalid(name, "expected a whole number"))
}

/// Reads a small JSON body. An empty body counts as an object without fields.
pub(super) async fn read_json<R: Router, T: DeserializeOwned>(
    edge: &Edge<R>,
    body: &mut RequestBody,
) -> Result<T, Problem> {
    let (body, _reservation) = edge.resources.read_body(body, MAX_BODY_BYTES).await?;
    from_json(if body.is_empty() { b"{}" } else { &body })
}

/// Returns the problem for a reply that is not the expected one.
pub(super) fn problem_of(reply: &Reply) -> Problem {
    failure::partition_problem(reply, "request", "repeat the request")
}

/// Returns the admin address of each partition's leader, as far as this member knows it.
pub(super) fn leader_addresses<R: Router>(edge: &Edge<R>, map: &Map) -> Vec<String> {
    let own = edge.router.status().id;
    let address = |partition| {
        let leader = edge.router.other_leader(PartitionId(partition).group()).unwrap_or(own);
        map.member(leader).map(|member| member.admin_address.clone()).unwrap_or_default()
    };
    (0..map.partitions()).map(address).collect()
}

/// Returns a duration in milliseconds, rounded to microseconds.
pub(super) fn fractional_ms(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1000.0
}
