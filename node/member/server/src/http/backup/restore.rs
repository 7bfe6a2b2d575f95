//! The routes of a restore. [`annulus_core::partition::restore`] has the states of each partition.
//!
//! ```text
//!  POST restore ─▶ POST restore/keys, for step 0, 1, … ─▶ POST restore/finish
//! ```
//!
//! Every request can be repeated. `finish` first moves all partitions to the last step. So a client that resumes sees
//! whether all keys are loaded, even if only some partitions have finished.

use std::collections::BTreeMap;

use annulus_api::Id;
use annulus_api::backup::{self as api, Restore, RestoreBegin, RestoreFinish};
use annulus_backup::format_time;
use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::partition::restore::{Command, LAST_STEP, Progress, Stage, Status};
use annulus_http::response::empty;
use annulus_http::{Kind, Problem, RequestBody, Response};
use annulus_types::key::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use annulus_types::record::{self, LIST_BYTES, MAX_LIST_BYTES, Record};
use futures_util::future::try_join_all;
use http::StatusCode;
use tokio::time::Instant;

use super::keyspace_loads;
use super::shared::{
    MAX_VERSION, leader_addresses, number, problem_of, read_json, submit_when_ready, version_base_above,
};
use crate::http::admin::all_partitions::{deadline, to_all};
use crate::http::protocol::json::respond;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// The status of each partition.
struct Statuses(Vec<Status>);

impl Statuses {
    async fn of<R: Router>(
        edge: &Edge<R>,
        deadline: Instant,
        operation: impl Fn(PartitionId) -> Operation,
    ) -> Result<Self, Problem> {
        let status = |reply| if let Reply::Restore(status) = reply { Ok(status) } else { Err(problem_of(&reply)) };
        to_all(edge, deadline, operation).await?.into_iter().map(status).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the progress that describes the store: that of the unfinished partition with the highest step, if there is one.
    fn progress(&self) -> Progress {
        let all = || self.0.iter().map(|status| status.progress);
        let rank = |progress: &Progress| (progress.stage == Stage::Cancelling, progress.step);
        let unfinished = all().filter(Progress::is_unfinished).max_by_key(rank);
        unfinished.or_else(|| all().find(|progress| progress.stage == Stage::None)).unwrap_or(self.0[0].progress)
    }

    fn bytes(&self) -> u64 {
        self.0.iter().map(|status| status.bytes).sum()
    }

    fn are_loading(&self, id: u64) -> bool {
        self.0.iter().all(|status| status.progress.is_loading(id))
    }

    /// Whether each partition has started this restore. Some may have finished it.
    fn have_started(&self, id: u64) -> bool {
        let has_started =
            |progress: Progress| progress.id == id && matches!(progress.stage, Stage::Loading | Stage::Finished);
        self.0.iter().all(|status| has_started(status.progress))
    }

    fn respond<R: Router>(&self, edge: &Edge<R>) -> Result<Response, Problem> {
        let Progress { stage, id, time_ms, step, version_base: _ } = self.progress();
        let stage = match stage {
            Stage::None => api::Stage::None,
            Stage::Loading => api::Stage::Loading,
            Stage::Cancelling => api::Stage::Cancelling,
            Stage::Finished => api::Stage::Finished,
        };
        let map = edge.map()?;
        let (cluster, leaders) = (Id(map.cluster), leader_addresses(edge, &map));
        Ok(respond(&Restore { cluster, stage, id, time_ms, step, bytes: self.bytes(), leaders }))
    }
}

/// Returns the state of the latest restore.
pub(super) async fn get<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Response, Problem> {
    Statuses::of(edge, deadline(edge, query)?, |_| Operation::ReadRestore).await?.respond(edge)
}

/// Starts a restore, or returns the step at which it continues.
pub(super) async fn begin<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let deadline = deadline(edge, query)?;
    let RestoreBegin { id, time_ms } = read_json(edge, body).await?;
    let before = Statuses::of(edge, deadline, |_| Operation::ReadRestore).await?;
    let progress = before.progress();
    // After a finished restore whose keys were all deleted, the same backup can be restored again.
    let is_loaded = progress.step == LAST_STEP && (progress.is_unfinished() || before.bytes() > 0);
    if before.are_loading(id) || is_loaded && before.have_started(id) {
        return before.respond(edge);
    }
    if progress.is_unfinished() && !(progress.is_loading(id) && progress.step == 0) {
        return Err(unfinished(&progress));
    }
    if before.0.iter().any(|status| status.bytes > 0 && !status.progress.is_loading(id)) {
        return Err(not_empty());
    }
    let version_base = |partition: PartitionId| before.0[partition.0 as usize].progress.version_base;
    let begin = |partition| Operation::Restore(Command::Begin { id, time_ms, version_base: version_base(partition) });
    let after = Statuses::of(edge, deadline, begin).await?;
    if after.are_loading(id) {
        return after.respond(edge);
    }
    if after.0.iter().any(|status| status.progress.is_unfinished() && !status.progress.is_loading(id)) {
        return Err(conflict());
    }
    // A client has written in the meantime, and must not find the other partitions closed.
    Statuses::of(edge, deadline, |_| Operation::Restore(Command::Cancel)).await?;
    Err(not_empty())
}

/// Maximum size of a list with keys of `/v1`.
const MAX_KEYS_LIST_BYTES: usize = LIST_BYTES + MAX_KEY_BYTES + MAX_VALUE_BYTES + 64;

/// Writes a list of records.
pub(super) async fn load<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [id, step, keyspace, timeout] = query::parameters(query, ["id", "step", "keyspace", "timeout"])?;
    let (id, step, deadline) = (number("id", id)?, number("step", step)?, Instant::now() + edge.timeout(timeout)?);
    // Only the values of keyspaces need the whole size of a list.
    let limit = if keyspace.is_some() { MAX_LIST_BYTES } else { MAX_KEYS_LIST_BYTES };
    let (body, _reservation) = edge.resources.read_body(body, limit).await?;
    let records = record::decode(body).map_err(|error| Problem::new(Kind::MalformedRequest, error.to_string()))?;
    if let Some(name) = keyspace {
        return keyspace_loads::write_rows(edge, name, id, step, &records, deadline).await;
    }
    let lists = by_partition(&*edge.map()?, records)?;
    try_join_all(lists.into_iter().map(|(partition, records)| async move {
        let operation = Operation::Restore(Command::Load { id, step, records });
        match submit_when_ready(edge, partition, operation, deadline).await {
            Reply::Restore(status) if status.progress.is_loading(id) => Ok(()),
            Reply::Restore(_) => Err(conflict()),
            reply => Err(problem_of(&reply)),
        }
    }))
    .await?;
    Ok(empty(StatusCode::OK))
}

/// Checks the records of keys, and groups them.
pub(super) fn by_partition(map: &Map, records: Vec<Record>) -> Result<BTreeMap<PartitionId, Vec<Record>>, Problem> {
    let mut lists = BTreeMap::<PartitionId, Vec<Record>>::new();
    for record in records {
        if record.content.as_ref().is_some_and(|content| !(1..=MAX_VERSION).contains(&content.version)) {
            return Err(Problem::new(Kind::MalformedRequest, format!("versions must be from 1 to {MAX_VERSION}")));
        }
        if record.content.as_ref().is_some_and(|content| content.value.len() > MAX_VALUE_BYTES) {
            return Err(Problem::new(Kind::MalformedRequest, record::DecodeError.to_string()));
        }
        lists.entry(map.partition_of(record.key.bytes())).or_default().push(record);
    }
    Ok(lists)
}

/// Ends a restore whose keys are all loaded. The store then serves clients.
pub(super) async fn finish<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let deadline = deadline(edge, query)?;
    let RestoreFinish { id, highest_version } = read_json(edge, body).await?;
    let last_step = Command::Load { id, step: LAST_STEP, records: Vec::new() };
    let finish = Command::Finish { id, version_base: version_base_above(highest_version)? };
    let mut statuses = Statuses::of(edge, deadline, |_| Operation::ReadRestore).await?;
    for command in [last_step, finish] {
        if !statuses.have_started(id) {
            return Err(conflict());
        }
        statuses = Statuses::of(edge, deadline, |_| Operation::Restore(command.clone())).await?;
    }
    if statuses.have_started(id) { statuses.respond(edge) } else { Err(conflict()) }
}

/// Removes some keys of an unfinished restore. The client repeats the request until the restore has ended.
pub(super) async fn cancel<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Response, Problem> {
    let deadline = deadline(edge, query)?;
    let before = Statuses::of(edge, deadline, |_| Operation::ReadRestore).await?;
    let progress = before.progress();
    if progress.stage == Stage::Loading && progress.step == LAST_STEP && before.have_started(progress.id) {
        let detail = "all keys are loaded, and some partitions may already serve clients; run the restore again to finish it; \
                      nothing was changed";
        return Err(Problem::new(Kind::RestoreConflict, detail));
    }
    Statuses::of(edge, deadline, |_| Operation::Restore(Command::Cancel)).await?.respond(edge)
}

fn unfinished(progress: &Progress) -> Problem {
    let time = format_time(progress.time_ms);
    let detail = match progress.stage {
        Stage::Loading => format!(
            "the restore of the backup or point of {time} is unfinished; repeat its command, or remove its keys with \
             `annulus backup cancel-restore`, then start again"
        ),
        _ => "a cancelled restore has left keys; remove them with `annulus backup cancel-restore`, then start again"
            .into(),
    };
    Problem::new(Kind::RestoreConflict, detail)
}

fn conflict() -> Problem {
    let detail = "another restore is unfinished, or this one was cancelled; finish the other one, or remove its keys with \
                  `annulus backup cancel-restore`, then start again";
    Problem::new(Kind::RestoreConflict, detail)
}

fn not_empty() -> Problem {
    let detail = "a restore needs a store without keys, also in its keyspaces; use a new store, or restore a part with \
                  `--prefix` or `--keyspace`; nothing was changed";
    Problem::new(Kind::StoreNotEmpty, detail)
}
