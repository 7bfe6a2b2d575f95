//! Converts the problems of the edge and the failure replies of partitions into the errors of etcd.

use annulus_core::lane::Reply;
use annulus_etcd::{Code, Format, Method, Status};
use annulus_http::{Kind, Problem};

use crate::http::protocol::failure::partition_problem;
use crate::http::state::edge::Edge;
use crate::http::state::resources::Resources;
use crate::router::Router;

/// Returns an error as the client must get it.
pub(super) fn report<R: Router>(edge: &Edge<R>, method: Method, format: Format, status: Status) -> Status {
    let stays = || edge.router.map().is_some_and(|map| map.member(edge.member()).is_some_and(|member| member.stays()));
    // Clients end their watches after this error. A member that is being removed loses contact with a leader that still exists.
    if status == Status::NO_LEADER && method.is_stream() && (edge.resources.is_leaving() || !stays()) {
        return Status::STOPPED;
    }
    method.report(format, status)
}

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
        Kind::RateLimited | Kind::TooManyWatches => return Status::busy(problem.detail()),
        Kind::CrossSiteRequest => Code::PermissionDenied,
        Kind::Forbidden => return Status::PERMISSION_DENIED,
        Kind::Unauthenticated => return Status::INVALID_TOKEN,
        Kind::Internal => Code::Internal,
        Kind::BodyTimeout => return Status::not_applied(problem.detail()),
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
