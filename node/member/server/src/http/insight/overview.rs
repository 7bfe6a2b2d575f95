//! `GET /v1/overview`: the state of all members.

use std::sync::Arc;

use annulus_api::Id;
use annulus_api::overview::{MemberReport, Overview, OverviewMember};
use annulus_core::map::Member;
use annulus_http::response::content;
use annulus_http::{Problem, Response};

use super::gather::{QUICK, ask_all};
use super::question::Question;
use crate::activity::totals::BOUNDS_US;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

pub(super) async fn handle<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    let overview = cached(edge).await?;
    Ok(content("application/json", edge.resources.memory.hold(to_json(&*overview))?))
}

/// Returns the reports of all members. They can be a second old.
pub(super) async fn cached<R: Router>(edge: &Edge<R>) -> Result<Arc<Overview>, Problem> {
    edge.resources.insight.overview.get(gather(edge)).await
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
    let points = members.iter_mut().filter_map(|member| member.report.as_mut()?.last_point.take());
    let last_point = points.max_by_key(|point| point.time_ms);
    let latency_bounds_ms = BOUNDS_US.map(|bound| f64::from(bound) / 1000.0).into();
    Ok(Overview { latency_bounds_ms, last_backup, last_point, members, faults: edge.router.faults() })
}
