//! Sends requests to the map group, and converts its rejections into problems.

use annulus_core::id::GroupId;
use annulus_core::lane::{self, Changed, Operation, Reply};
use annulus_core::map::{Command, Intent, Refusal};
use annulus_http::{Kind, Problem};
use serde_json::Value;

use crate::http::protocol::headers::Headers;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Sends an operation to the leader of the map group.
pub(super) async fn submit<R: Router>(edge: &Edge<R>, operation: Operation) -> Result<Reply, Problem> {
    // The map group does not exist before bootstrap.
    drop(edge.map()?);
    Ok(edge.router.submit(GroupId::MAP, operation, edge.timeout(None)?).await)
}

/// Submits a change of the map.
pub(super) async fn change<R: Router>(
    edge: &Edge<R>,
    headers: &Headers<'_>,
    epoch: Option<u64>,
    command: Command,
) -> Result<Changed, Problem> {
    let intent = Intent { fence: headers.operator_fence()?, epoch, command };
    match submit(edge, Operation::ChangeMap(intent)).await? {
        Reply::Changed(Ok(changed)) => Ok(changed),
        Reply::Changed(Err(refusal)) => Err(refused(&refusal)),
        reply => Err(failure_problem(&reply)),
    }
}

/// Converts a failure reply of the map group into a problem.
pub(super) fn failure_problem(reply: &Reply) -> Problem {
    use lane::Refusal::{Busy, DiskFull, NoReplica, NotLeader, TimedOut};
    match reply {
        Reply::OutcomeUnknown(cause) => {
            let detail = format!(
                "{cause}; check `GET /admin/v1/plan`, or repeat the request: if the change was made, repeating it has no effect"
            );
            Problem::new(Kind::OutcomeUnknown, detail).because(cause.name())
        }
        Reply::Refused(NoReplica) => Problem::temporary(
            Kind::NoLeader,
            "this node is no longer a member of its store, and can't reach the map's leader; use a current \
             member; nothing was changed",
        ),
        Reply::Refused(NotLeader { .. }) => Problem::temporary(
            Kind::NoLeader,
            "no leader of the map could be reached in time, which needs a majority of the members that vote on it; \
             nothing was changed",
        ),
        Reply::Refused(TimedOut) => {
            Problem::temporary(Kind::TimedOut, "the leader of the map did not respond in time; nothing was changed")
        }
        Reply::Refused(Busy) => {
            Problem::temporary(Kind::Overloaded, "the map has too many queued requests; nothing was changed")
        }
        Reply::Refused(DiskFull) => Problem::temporary(
            Kind::DiskFull,
            "the disk of a member that must store the map is full; nothing was changed",
        ),
        _ => Problem::new(Kind::Internal, "the reply does not match the type of the request"),
    }
}

pub(super) fn refused(refusal: &Refusal) -> Problem {
    let detail = format!("{refusal}; nothing was changed");
    match refusal {
        Refusal::StaleFence { given, highest } => {
            Problem::new(Kind::StaleFence, detail).with("given", *given).with("highest", *highest)
        }
        Refusal::MapChanged { given, current } => {
            Problem::new(Kind::MapChanged, detail).with("given", *given).with("current", *current)
        }
        Refusal::ChangeInProgress => Problem::temporary(Kind::ChangeInProgress, detail),
        Refusal::UnknownMember(member) => Problem::new(Kind::UnknownMember, detail).with("member", member.to_string()),
        Refusal::TooFewMembers { left, factor } => {
            Problem::new(Kind::TooFewMembers, detail).with("left", *left).with("replication_factor", *factor)
        }
        Refusal::HoldsReplicas { member, groups, count } => {
            let problem = Problem::new(Kind::MemberHoldsReplicas, detail).with("member", member.to_string());
            with_groups(problem, groups, *count)
        }
        Refusal::QuorumAtRisk { groups, count } => {
            with_groups(Problem::new(Kind::QuorumAtRisk, detail), groups, *count)
        }
        Refusal::Invalid(_) => Problem::new(Kind::InvalidMembers, detail),
    }
}

/// Adds the affected groups: a sample in `partitions`, the flag `map_group`, and the total in `groups`.
fn with_groups(problem: Problem, groups: &[GroupId], count: usize) -> Problem {
    let partitions = groups.iter().filter_map(|group| group.partition());
    let partitions: Vec<Value> = partitions.map(|partition| partition.0.into()).collect();
    problem.with("partitions", partitions).with("map_group", groups.contains(&GroupId::MAP)).with("groups", count)
}
