//! Stale reads of a standby. They read the moment of its last point, because its current keys can have a part of the next one.

use std::time::Duration;

use annulus_core::id::{GroupId, MomentId, PartitionId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::listing::in_moment;
use annulus_core::partition::standby::{Reason, Request, Response};
use annulus_core::partition::{Consistency, Key, moment};
use tokio::time::Instant;

use crate::http::protocol::deadline::time_left;
use crate::router::Router;

/// The reply of a standby to a read of its current keys.
pub(crate) const STANDBY: Reply = Reply::Refused(Refusal::NotPrimary(Reason::Joining));
/// The reply to a read of a point that the standby has just replaced.
pub(crate) const GONE: Reply = Reply::Moment(moment::Response::Gone);
/// Number of points that one read tries.
pub(crate) const ATTEMPTS: usize = 4;

/// Returns the moment of the last point. Returns `None` if the store is a primary, and only a replica has lagged.
pub(crate) async fn last_point(router: &impl Router, timeout: Duration) -> Result<Option<MomentId>, Box<Reply>> {
    match router.submit(PartitionId(0).group(), Operation::Standby(Request::Status), timeout).await {
        Reply::Standby(Response::Status(status)) => match (status.role.point(), status.role.reason()) {
            (None, Some(reason)) => Err(Reply::Refused(Refusal::NotPrimary(reason)).into()),
            (point, _) => Ok(point.map(|point| point.id)),
        },
        reply => Err(reply.into()),
    }
}

/// Reads one key, also at a standby.
pub(crate) async fn get(
    router: &impl Router,
    group: GroupId,
    key: Key,
    consistency: Consistency,
    timeout: Duration,
) -> Reply {
    let copy = (consistency == Consistency::Stale).then(|| key.clone());
    let reply = router.submit(group, Operation::Get { key, consistency }, timeout).await;
    match copy {
        Some(key) if reply == STANDBY => Box::pin(get_at_point(router, group, key, Instant::now() + timeout)).await,
        _ => reply,
    }
}

async fn get_at_point(router: &impl Router, group: GroupId, key: Key, deadline: Instant) -> Reply {
    for _ in 0..ATTEMPTS {
        let point = match last_point(router, time_left(deadline)).await {
            Ok(point) => point,
            Err(reply) => return *reply,
        };
        let get = Operation::Get { key: key.clone(), consistency: Consistency::Linearizable };
        let reply = router.submit(group, in_moment(get, point), time_left(deadline)).await;
        if reply != GONE {
            return reply;
        }
    }
    Reply::Refused(Refusal::TimedOut)
}
