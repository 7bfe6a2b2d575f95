//! Admin requests that go to every partition.

use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Reply};
use annulus_http::Problem;
use futures_util::StreamExt;
use futures_util::stream::iter;
use tokio::time::Instant;

use crate::http::protocol::deadline::time_left;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Number of partitions that get a request at the same time.
pub(crate) const CONCURRENCY: usize = 256;

/// Parses a query that can only have `timeout`.
pub(crate) fn deadline<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Instant, Problem> {
    let [timeout] = query::parameters(query, ["timeout"])?;
    Ok(Instant::now() + edge.timeout(timeout)?)
}

/// Sends an operation to every partition, and returns the replies in the order of the partitions.
pub(crate) async fn to_all<R: Router>(
    edge: &Edge<R>,
    deadline: Instant,
    operation: impl Fn(PartitionId) -> Operation,
) -> Result<Vec<Reply>, Problem> {
    let submit =
        |partition: PartitionId| edge.router.submit(partition.group(), operation(partition), time_left(deadline));
    Ok(iter((0..edge.map()?.partitions()).map(PartitionId)).map(submit).buffered(CONCURRENCY).collect().await)
}
