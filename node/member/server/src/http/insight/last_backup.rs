//! `PUT /admin/v1/last-backup`: passes the times of the last backup and the last archived point to all members.
//!
//! A member that is new, or was down, has missed such reports. So each member asks a few others after its start.

use std::sync::Arc;
use std::time::Duration;

use annulus_api::overview::{BackupFinished, LastBackup, LastPoint};
use annulus_core::map::Map;
use annulus_http::{Kind, Problem, RequestBody, Response};
use serde::Deserialize;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::gather::{QUICK, ask, ask_all};
use super::question::Question;
use crate::activity::last_backup::BackupRecord;
use crate::http::protocol::json::{from_json, respond};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::runtime::Clock;

const MAX_ID_BYTES: usize = 255;
const MAX_BODY_BYTES: usize = 4096;
/// Delay before a member asks the others. It doubles after each attempt.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_ATTEMPTS: u32 = 10;

/// The part of a `MemberReport` that this module reads.
#[derive(Deserialize)]
struct Known {
    last_backup: Option<LastBackup>,
    last_point: Option<LastPoint>,
}

/// Stores a report at all members that respond.
pub(super) async fn put<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    let BackupFinished { id, archive } = from_json(&edge.resources.read_body(body, MAX_BODY_BYTES).await?.0)?;
    if !(1..=MAX_ID_BYTES).contains(&id.len()) {
        return Err(
            Problem::new(Kind::InvalidJson, format!("`id` must have 1 to {MAX_ID_BYTES} bytes")).with("field", "id")
        );
    }
    let backup = LastBackup { id, finished_ms: archive.map_or_else(Clock::wall_ms, |archive| archive.finished_ms) };
    let record = BackupRecord { backup: backup.clone(), point_ms: archive.map(|archive| archive.point_ms) };
    ask_all(edge, &*edge.map()?, &Question::LastBackup(record), QUICK, |_, _: Result<(), _>| {}).await;
    Ok(respond(&backup))
}

/// Copies the records of other members, once this member belongs to a store. Runs until it is dropped.
pub(crate) async fn catch_up<R: Router>(edge: &Edge<R>) {
    let mut attempts = 0;
    while attempts < MAX_ATTEMPTS {
        sleep(FIRST_DELAY * (1 << attempts)).await;
        let Some(map) = edge.router.map() else { continue };
        if copy_records(edge, &map).await {
            break;
        }
        attempts += 1;
    }
    std::future::pending::<()>().await;
}

/// Asks only the voters of the map, because a store can have hundreds of members. Returns whether all have responded.
async fn copy_records<R: Router>(edge: &Edge<R>, map: &Map) -> bool {
    let mut have_all_responded = true;
    for member in map.map_voters.iter().filter(|id| **id != edge.member()).filter_map(|id| map.member(*id)) {
        match ask(edge, member, &Question::Report {}, QUICK).await {
            Ok(Known { last_backup: Some(backup), last_point }) => {
                let record = BackupRecord { backup, point_ms: last_point.map(|point| point.time_ms) };
                let resources = Arc::clone(&edge.resources);
                // It fails only while the process stops.
                let _ = spawn_blocking(move || resources.activity.last_backup.add(record, Clock::wall_ms())).await;
            }
            Ok(_) => {}
            Err(_) => have_all_responded = false,
        }
    }
    have_all_responded
}
