//! `/admin/v1/role`: shows the role of the store, and runs the steps of [`annulus_core::standby`].

use std::time::Duration;

use annulus_api::Id;
use annulus_api::role::{self as api, KeyspaceSummary, PlannedKeyspace, RoleChange, RoleState, StandbyPoint};
use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::keyspace::Planned;
use annulus_core::partition::standby::{self, Point, Reason, Request, Role, Status};
use annulus_core::standby::{Failure, Goal, Step, next, point};
use annulus_http::{Kind, Problem, RequestBody, Response};
use annulus_types::keyspace::{HISTORY_MS, Name, QUOTA_BYTES, Settings};
use annulus_types::keyspace_record::Summary;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep};

use super::shared::{MAX_VERSION, leader_addresses, problem_of, submit_when_ready};
use crate::http::admin::all_partitions::{CONCURRENCY, deadline, to_all};
use crate::http::admin::keyspaces::{is_open, request_limits};
use crate::http::protocol::json::{from_json, respond};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::runtime::role::{combine, of_partition};

/// Room for about 20,000 keyspaces.
const MAX_BODY_BYTES: usize = 8 << 20;
/// A century. The clock of a point must not overflow.
const MAX_ELAPSED_MS: u64 = 1 << 42;
/// Delay after commands that have changed no status, for example because a transaction is still open.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Returns the role. With `quick`, only the first partition is read.
pub(super) async fn get<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Response, Problem> {
    let [quick, timeout] = query::parameters(query, ["quick", "timeout"])?;
    let deadline = Instant::now() + edge.timeout(timeout)?;
    let statuses = match query::flag("quick", quick)? {
        true => vec![send(edge, PartitionId(0), Request::Status, deadline).await?],
        false => read_all(edge, deadline).await?,
    };
    describe(edge, &statuses)
}

/// Sends commands until the store has reached the goal of a step.
pub(super) async fn change<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let deadline = deadline(edge, query)?;
    let (body, _reservation) = edge.resources.read_body(body, MAX_BODY_BYTES).await?;
    let change: RoleChange = from_json(&body)?;
    let (run, goal) = (change.run, goal(edge, change).await?);
    let mut statuses = read_all(edge, deadline).await?;
    loop {
        let commands = match next(run, &goal, &statuses) {
            Step::Send(commands) if Instant::now() < deadline => commands,
            Step::Send(_) => {
                return Err(Problem::temporary(Kind::TimedOut, "the step is unfinished; repeat the request"));
            }
            Step::Done => return describe(edge, &statuses),
            Step::Failed(failure) => return Err(conflict(failure)),
        };
        let replies = iter(commands).map(|(partition, command)| async move {
            Ok::<_, Problem>((partition, send(edge, partition, Request::Change(command), deadline).await?))
        });
        let mut has_changed = false;
        for (partition, status) in replies.buffer_unordered(CONCURRENCY).try_collect::<Vec<_>>().await? {
            let known = &mut statuses[partition.0 as usize];
            has_changed |= (known.run, &known.role) != (status.run, &status.role);
            *known = status;
        }
        if !has_changed {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Sends a request that returns the status of a partition.
pub(super) async fn send<R: Router>(
    edge: &Edge<R>,
    partition: PartitionId,
    request: Request,
    deadline: Instant,
) -> Result<Status, Problem> {
    status_of(submit_when_ready(edge, partition, Operation::Standby(request), deadline).await)
}

/// Returns the problem of a run that can't continue.
pub(super) fn conflict(failure: Failure) -> Problem {
    let (cause, remedy) = match failure {
        Failure::Interrupted => ("interrupted", "start again with a new run"),
        Failure::NotEmpty => ("not-empty", "a standby needs an empty store; nothing was changed"),
        Failure::Restoring => ("restoring", "finish it, or run `annulus backup cancel-restore`; nothing was changed"),
        Failure::WrongRole => ("wrong-role", "`annulus status` shows the role; nothing was changed"),
        Failure::Mismatch => ("mismatch", "run `annulus backup verify`; the standby keeps its last point"),
    };
    Problem::new(Kind::RoleConflict, format!("{failure}; {remedy}")).because(cause)
}

async fn read_all<R: Router>(edge: &Edge<R>, deadline: Instant) -> Result<Vec<Status>, Problem> {
    to_all(edge, deadline, |_| Operation::Standby(Request::Status)).await?.into_iter().map(status_of).collect()
}

fn status_of(reply: Reply) -> Result<Status, Problem> {
    if let Reply::Standby(standby::Response::Status(status)) = reply { Ok(*status) } else { Err(problem_of(&reply)) }
}

fn invalid(field: &str, requirement: impl std::fmt::Display) -> Problem {
    Problem::new(Kind::InvalidJson, format!("`{field}`: {requirement}; nothing was changed"))
}

async fn goal<R: Router>(edge: &Edge<R>, change: RoleChange) -> Result<Goal, Problem> {
    let RoleChange { run, step, point, keyspaces, version } = change;
    if run == 0 || run % 2 == 1 || run >= MAX_VERSION {
        return Err(invalid("run", format_args!("expected an even number from 2, below {MAX_VERSION}")));
    }
    Ok(match step {
        api::Step::Claim => Goal::Claim,
        api::Step::Enter => Goal::Enter { discards: false },
        api::Step::EnterDiscarding => Goal::Enter { discards: true },
        api::Step::Begin => {
            let is_valid = |it: &StandbyPoint| {
                it.version <= MAX_VERSION && it.elapsed_ms <= MAX_ELAPSED_MS && it.chain.len() < 256
            };
            let StandbyPoint { store, chain, number, time_ms, version, elapsed_ms } =
                point.filter(is_valid).ok_or_else(|| invalid("point", "it is missing, or a field is out of range"))?;
            let point = Point { id: MomentId(run), store: store.0, chain, number, time_ms, version, elapsed_ms };
            let mut planned = std::collections::BTreeMap::new();
            for keyspace in keyspaces {
                let keyspace = planned_keyspace(edge, keyspace, version).await?;
                planned.insert(keyspace.name.clone(), (edge.map()?.partition_of(keyspace.name.bytes()), keyspace));
            }
            Goal::Begin { point, keyspaces: planned.into_values().collect() }
        }
        api::Step::Commit => Goal::Commit,
        api::Step::Promote => Goal::Promote(
            version
                .filter(|version| *version <= MAX_VERSION)
                .ok_or_else(|| invalid("version", format_args!("expected a number up to {MAX_VERSION}")))?,
        ),
        api::Step::Open => Goal::Open,
        api::Step::HandingOver => Goal::Close(Reason::HandingOver),
        api::Step::HandedOver => Goal::Close(Reason::HandedOver),
        api::Step::Replaced => Goal::Close(Reason::Replaced),
    })
}

/// `version` is that of the point.
async fn planned_keyspace<R: Router>(edge: &Edge<R>, body: PlannedKeyspace, version: u64) -> Result<Planned, Problem> {
    let (name, is_new) = (body.name.parse::<Name>().map_err(|error| invalid("name", error))?, body.is_new);
    let Some(summary) = body.summary else { return Ok(Planned { name, summary: None, is_new }) };
    let KeyspaceSummary { revision, tally, quota_bytes, history_ms, max_request_bytes, max_txn_ops } = summary;
    if !(1..=version).contains(&revision) || !QUOTA_BYTES.contains(&quota_bytes) || !HISTORY_MS.contains(&history_ms) {
        return Err(invalid("summary", "the revision, the quota or the history is out of range"));
    }
    let requests = request_limits(edge, Some(max_request_bytes), Some(max_txn_ops), false).await?;
    let (settings, tally) = (Settings { quota_bytes, history_ms, requests }, tally.parse());
    let summary = Summary { settings, revision, keys: 0, bytes: 0, tally: tally.map_err(|it| invalid("tally", it))? };
    Ok(Planned { name, summary: Some(summary), is_new })
}

fn describe<R: Router>(edge: &Edge<R>, statuses: &[Status]) -> Result<Response, Problem> {
    let roles = || statuses.iter().map(|status| of_partition(&status.role));
    let role = combine(roles()).expect("a store has partitions").name;
    let highest = |number: fn(&Status) -> u64| statuses.iter().map(number).max().unwrap_or_default();
    let closed = |status: &Status| if let Role::Closed { version, .. } = status.role { Some(version) } else { None };
    let (map, run) = (edge.map()?, highest(|status| status.run));
    Ok(respond(&RoleState {
        cluster: Id(map.cluster),
        role,
        is_uniform: roles().all(|other| other.name == role),
        point: point(statuses).map(point_body),
        next_point: statuses.iter().find_map(|status| status.role.next()).map(|(point, _)| point_body(point)),
        run,
        idle_ms: statuses.iter().filter(|it| it.run == run).map(|it| it.idle_ms).min().unwrap_or_default(),
        promoted_version: highest(|status| status.promoted_version),
        version: highest(|status| status.version),
        bytes: statuses.iter().map(|status| status.bytes).sum(),
        closed_versions: statuses.iter().map(closed).collect::<Option<_>>().unwrap_or_default(),
        closed_by: highest(|status| if let Role::Closed { run, .. } = status.role { run } else { 0 }),
        leaders: leader_addresses(edge, &map),
        is_authenticated: !is_open(edge),
        open_namespaces: edge.resources.security.in_effect().open_namespaces.clone(),
    }))
}

fn point_body(&Point { store, ref chain, number, time_ms, version, elapsed_ms, id: _ }: &Point) -> StandbyPoint {
    StandbyPoint { store: Id(store), chain: chain.clone(), number, time_ms, version, elapsed_ms }
}
