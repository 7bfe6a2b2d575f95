//! Runs the coordinator of a moment. [`annulus_core::moment`] explains the protocol.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annulus_core::id::MomentId;
use annulus_core::lane::{Refusal, Reply};
use annulus_core::moment::{Coordinator, Created, Failure, Parameters, Requests};
use annulus_http::{Kind, Problem};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use crate::http::protocol::failure;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Range of the random delay between attempts, in milliseconds. Writes catch up, and two members stop interrupting each other.
const RETRY_DELAY_MS: std::ops::Range<u64> = 20..80;

/// A moment that this member has created.
pub(crate) struct New {
    pub(crate) created: Created,
    /// Unix time of the pause.
    pub(crate) time_ms: u64,
    pub(crate) attempts: u32,
}

/// Creates a moment. Repeats failed attempts until the deadline, and calls `new_id` before each.
pub(crate) async fn create<R: Router>(
    edge: &Edge<R>,
    mut new_id: impl FnMut() -> MomentId,
    keep_ms: u64,
    max_moments: u32,
    deadline: Instant,
) -> Result<New, Problem> {
    // Concurrent attempts would interrupt each other.
    let _turn = timeout_at(deadline, edge.resources.new_moment.lock()).await.map_err(|_| {
        Problem::temporary(Kind::Overloaded, "too many requests for moments are waiting; nothing was changed")
    })?;
    let (mut attempts, mut interruptions) = (0, 0);
    loop {
        attempts += 1;
        let (id, partitions) = (new_id(), edge.map()?.partitions());
        let failure = match attempt(edge, Parameters { id, partitions, keep_ms, max_moments, interruptions }).await {
            Ok((created, time_ms)) => return Ok(New { created, time_ms, attempts }),
            Err(failure) => failure,
        };
        tracing::debug!(?failure, attempts, "an attempt at a moment has failed");
        interruptions += u32::from(failure == Failure::Interrupted);
        let delay = Duration::from_millis(rand::random_range(RETRY_DELAY_MS));
        let is_final = matches!(
            failure,
            Failure::TooMany | Failure::Unavailable(Reply::Refused(Refusal::Restoring | Refusal::NotPrimary(_)))
        );
        if is_final || Instant::now() + delay >= deadline {
            return Err(failure_problem(&failure, max_moments));
        }
        sleep(delay).await;
    }
}

/// Runs one attempt. Also returns the Unix time of the pause.
async fn attempt<R: Router>(edge: &Edge<R>, parameters: Parameters) -> Result<(Created, u64), Failure> {
    let (mut coordinator, mut time_ms) = (Coordinator::new(parameters), 0);
    loop {
        let Requests { delay, timeout, operations } = coordinator.requests();
        if !delay.is_zero() {
            sleep(delay).await;
        }
        if coordinator.is_pausing() {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            time_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        }
        let until = Instant::now() + timeout;
        let replies = join_all(operations.into_iter().map(|(partition, operation)| async move {
            let reply = timeout_at(until, edge.router.submit(partition.group(), operation, timeout)).await;
            reply.unwrap_or(Reply::Refused(Refusal::TimedOut))
        }));
        if let Some(result) = coordinator.advance(replies.await) {
            return result.map(|created| (created, time_ms));
        }
    }
}

fn failure_problem(failure: &Failure, max_moments: u32) -> Problem {
    let cause = match failure {
        Failure::TooMany => {
            let detail = format!(
                "the store already has {max_moments} moments, including those of running and interrupted backups; end one \
                 with `DELETE /v1/moments/ID`, or wait until one expires; nothing was changed"
            );
            return Problem::temporary(Kind::TooManyMoments, detail).with("limit", max_moments);
        }
        Failure::Unavailable(reply @ Reply::Refused(_)) => {
            return failure::partition_problem(reply, "request", "repeat the request");
        }
        Failure::Unavailable(_) => "a partition lost its leader, or had an undecided transaction",
        Failure::Interrupted => "the partitions did not pause at the same time, or this standby was between two points",
    };
    Problem::temporary(
        Kind::TimedOut,
        format!("{cause}; no moment was created; repeat the request with a longer `timeout`"),
    )
}
