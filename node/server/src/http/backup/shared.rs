//! Helpers of the backup routes.

use std::time::Duration;

use annulus_core::id::PartitionId;
use annulus_core::lane::Reply;
use annulus_core::map::Map;
use annulus_http::Problem;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use crate::http::edge::Edge;
use crate::http::failure;
use crate::http::json::from_json;
use crate::router::Router;

/// Maximum size of a small JSON body.
const MAX_BODY_BYTES: usize = 4096;

/// Reads a small JSON body. An empty body counts as an object without fields.
pub(super) async fn read_json<R: Router, T: DeserializeOwned>(
    edge: &Edge<R>,
    body: &mut Incoming,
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
