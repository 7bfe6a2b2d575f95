//! Converts the failure replies of partitions into problems.

use annulus_core::lane::{Refusal, Reply};
use annulus_core::partition::moment;
use annulus_core::partition::standby::Reason;
use annulus_http::{Kind, Problem};

/// Converts a failure reply to a key request into a problem.
pub(crate) fn of_key(reply: &Reply) -> Problem {
    partition_problem(reply, "key", "read the key; a write with an `Idempotency-Key` can also be repeated")
}

/// Converts a failure reply to a lock request into a problem.
pub(crate) fn of_lock(reply: &Reply) -> Problem {
    let remedy = "retry with the same `owner` and `Idempotency-Key`, inspect the lock, or wait until the lease expires";
    partition_problem(reply, "lock", remedy)
}

/// Converts a failure reply to a transaction request into a problem.
pub(crate) fn of_txn(reply: &Reply) -> Problem {
    partition_problem(reply, "transaction's keys", "retry")
}

/// Converts a failure reply of a partition into a problem. `what` names the requested object, and `remedy` is the
/// advice for an unknown outcome (504).
pub(crate) fn partition_problem(reply: &Reply, what: &str, remedy: &str) -> Problem {
    match reply {
        Reply::OutcomeUnknown(cause) => {
            Problem::new(Kind::OutcomeUnknown, format!("{cause}; {remedy}")).because(cause.name())
        }
        Reply::Refused(Refusal::NoReplica) => Problem::temporary(
            Kind::NoLeader,
            "this node is no longer a member of its store, and can't reach it; use a current member; nothing \
             was changed",
        ),
        Reply::Refused(Refusal::NotLeader { .. }) => {
            let detail =
                format!("no leader of the partition of the {what} could be reached in time; nothing was changed");
            Problem::temporary(Kind::NoLeader, detail)
        }
        Reply::Refused(Refusal::TimedOut) => {
            let detail = format!("the partition of the {what} did not respond in time; nothing was changed");
            Problem::temporary(Kind::TimedOut, detail)
        }
        Reply::Refused(Refusal::Busy) => {
            let detail = format!("the partition of the {what} has too many queued requests; nothing was changed");
            Problem::temporary(Kind::Overloaded, detail)
        }
        Reply::Refused(Refusal::DiskFull) => Problem::temporary(
            Kind::DiskFull,
            "the disk of a member that must store this write is full; nothing was changed",
        ),
        Reply::Refused(Refusal::Restoring) => restoring(),
        Reply::Refused(Refusal::NotPrimary(reason)) => not_primary(*reason),
        Reply::Moment(moment::Response::Gone) => moment_ended(),
        _ => Problem::new(Kind::Internal, "the reply does not match the type of the request"),
    }
}

/// The problem for a moment that can't be read.
pub(crate) fn moment_ended() -> Problem {
    let detail = "the moment has expired, was ended, has exceeded its limit of saved changes, or never existed; start \
                  again with a new one from `POST /v1/moments`";
    Problem::new(Kind::MomentEnded, detail)
}

/// The problem for a partition with an unfinished restore.
pub(crate) fn restoring() -> Problem {
    let detail = "the store serves clients only after its restore has finished; if none is running, run `annulus backup restore` \
                  or `annulus backup cancel-restore`; nothing was changed";
    Problem::temporary(Kind::Restoring, detail)
}

fn not_primary(reason: Reason) -> Problem {
    let detail = match reason {
        Reason::Joining => {
            let detail = "the store is a standby, and serves only stale reads of a complete point; use its primary; \
                          nothing was changed";
            return Problem::temporary(Kind::Standby, detail);
        }
        Reason::HandingOver => {
            "it hands over to its standby; use that store after its promotion, or run `annulus standby hand-over URL --cancel`"
        }
        Reason::HandedOver => "it has handed over to its standby; use that store",
        Reason::Replaced => "its standby was promoted without its last writes; use that store",
    };
    Problem::temporary(Kind::NotPrimary, format!("the store is no longer the primary: {detail}; nothing was changed"))
}

/// Returns the problem of a value that is too large. `what` names it, and `found` is its size, if that is known.
pub(crate) fn value_too_large(what: &str, limit: usize, found: Option<u64>) -> Problem {
    let remedy = "split the value, or raise `maxValueBytes` in the StorageCluster, or ANNULUS_MAX_VALUE_BYTES of each member; \
                  nothing was changed";
    annulus_http::upload::exceeded(what, limit, found, remedy)
}
