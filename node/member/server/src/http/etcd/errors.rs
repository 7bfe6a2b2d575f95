//! Converts the problems of the edge and the failure replies of partitions into the errors of etcd.

use annulus_core::lane::Reply;
use annulus_etcd::{Code, Status};
use annulus_http::{Kind, Problem};

use crate::http::protocol::failure::partition_problem;
use crate::http::state::resources::Resources;

/// Counts a problem in the metrics, and converts it.
pub(super) fn of_problem(resources: &Resources, problem: &Problem) -> Status {
    resources.metrics.http.problems.report(problem);
    let code = match problem.kind() {
        Kind::NoLeader => return Status::NO_LEADER,
        // Clients of etcd know that a write with this error may still be applied.
        Kind::TimedOut | Kind::OutcomeUnknown => return Status::TIMED_OUT,
        Kind::Overloaded => return Status::TOO_MANY_REQUESTS,
        Kind::DiskFull => return Status::NO_SPACE,
        Kind::BodyTooLarge => return Status::TOO_LARGE,
        Kind::RateLimited => Code::ResourceExhausted,
        Kind::CrossSiteRequest => Code::PermissionDenied,
        Kind::Forbidden => return Status::PERMISSION_DENIED,
        Kind::Unauthenticated => return Status::INVALID_TOKEN,
        Kind::Internal => Code::Internal,
        Kind::BodyTimeout => Code::DeadlineExceeded,
        Kind::TooManyWatches => Code::ResourceExhausted,
        Kind::UpdateUnfinished => Code::Unavailable,
        _ if problem.is_temporary() => return Status::not_applied(problem.detail()),
        _ => Code::InvalidArgument,
    };
    Status::new(code, problem.detail().to_owned())
}

pub(super) fn of_reply(resources: &Resources, reply: &Reply) -> Status {
    of_problem(resources, &partition_problem(reply, "keyspace", "read the keys"))
}

pub(super) fn out_of_memory(resources: &Resources) -> Status {
    of_problem(resources, &resources.memory.exhausted())
}
