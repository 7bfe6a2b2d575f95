//! `GET /v1/overview`: the state of all members. `PUT /admin/v1/last-backup` adds the last backup to it.

use annulus_api::Id;
use annulus_api::overview::{BackupFinished, LastBackup, MemberReport, Overview, OverviewMember};
use annulus_core::map::Member;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, RequestBody, Response};

use super::gather::{QUICK, ask_all};
use super::question::Question;
use crate::activity::totals::BOUNDS_US;
use crate::http::protocol::json::{from_json, respond, to_json};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::runtime::Clock;

const MAX_ID_BYTES: usize = 255;
const MAX_BODY_BYTES: usize = 4096;

pub(super) async fn handle<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    let overview = edge.resources.insight.overview.get(gather(edge)).await?;
    Ok(content("application/json", edge.resources.memory.hold(to_json(&*overview))?))
}

async fn gather<R: Router>(edge: &Edge<R>) -> Result<Overview, Problem> {
    let (map, mut members) = (edge.map()?, Vec::new());
    let add = |member: &Member, result: Result<MemberReport, String>| {
        let (report, error) = result.map_or_else(|error| (None, Some(error)), |report| (Some(report), None));
        members.push(OverviewMember { id: Id(member.id), name: member.name.clone(), error, report });
    };
    ask_all(edge, &map, &Question::Report {}, QUICK, add).await;
    members.sort_unstable_by(|one, other| (one.name.len(), &one.name).cmp(&(other.name.len(), &other.name)));
    let backups = members.iter_mut().filter_map(|member| member.report.as_mut()?.last_backup.take());
    let last_backup = backups.max_by_key(|backup| backup.finished_ms);
    let latency_bounds_ms = BOUNDS_US.map(|bound| f64::from(bound) / 1000.0).into();
    Ok(Overview { latency_bounds_ms, last_backup, members, faults: edge.router.faults() })
}

/// Stores a complete backup at all members that respond.
pub(super) async fn put_last_backup<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    let BackupFinished { id } = from_json(&edge.resources.read_body(body, MAX_BODY_BYTES).await?.0)?;
    if !(1..=MAX_ID_BYTES).contains(&id.len()) {
        return Err(
            Problem::new(Kind::InvalidJson, format!("`id` must have 1 to {MAX_ID_BYTES} bytes")).with("field", "id")
        );
    }
    let (map, backup) = (edge.map()?, LastBackup { id, finished_ms: Clock::wall_ms() });
    ask_all(edge, &map, &Question::LastBackup(backup.clone()), QUICK, |_, _: Result<(), _>| {}).await;
    Ok(respond(&backup))
}
