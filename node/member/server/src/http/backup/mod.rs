//! The routes of moments, backups, restores and standbys.
//!
//! `annulus backup` coordinates a backup or a restore, and keeps its progress in the backup storage or in the partitions.
//! So a member remembers nothing between these requests, and any member can serve each of them.

mod keyspace_loads;
mod moments;
mod parts;
mod records;
mod restore;
mod role;
mod role_records;
mod shared;

use annulus_api::route::Route;
use annulus_core::partition::moment::MOMENT_LEVEL;
use annulus_core::partition::standby::STANDBY_LEVEL;
use annulus_http::{Problem, RequestBody, Response};
use http::Method;
use http::request::Parts;

use super::reads::moment_reads::parse_id;
use super::state::edge::Edge;
use crate::router::Router;

/// Handles a request to one of these routes.
pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    route: Route,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let level = if matches!(route, Route::AdminRole | Route::AdminRoleRecords) { STANDBY_LEVEL } else { MOMENT_LEVEL };
    edge.check_level(level, &format!("`{}`", route.path())).await?;
    let (query, id) = (parts.uri.query(), || parse_id("id", route.parameter(parts.uri.path())));
    match (route, &parts.method) {
        (Route::Moments | Route::AdminMoments, &Method::POST) => moments::create(edge, query, body).await,
        (Route::Moment | Route::AdminMoment, &Method::DELETE) => moments::end(edge, id()?, query).await,
        (Route::Moment, _) => moments::get(edge, id()?, query).await,
        (Route::AdminMoments, _) => moments::list(edge, query).await,
        (Route::AdminMoment, _) => moments::keep(edge, id()?, query, body).await,
        (Route::AdminRecords, _) => records::get(edge, id()?, query).await,
        (Route::AdminKeyspaceRecords, _) => records::of_keyspaces(edge, id()?, query, body).await,
        (Route::AdminRestoreKeyspace, _) => {
            keyspace_loads::handle(edge, route.parameter(parts.uri.path()), parts, body).await
        }
        (Route::AdminLoadedRecords, _) => {
            keyspace_loads::read_rows(edge, route.parameter(parts.uri.path()), query, body).await
        }
        (Route::AdminBackupParts, _) => parts::write(edge, query, body).await,
        (Route::AdminRestore, &Method::POST) => restore::begin(edge, query, body).await,
        (Route::AdminRestore, &Method::DELETE) => restore::cancel(edge, query).await,
        (Route::AdminRestore, _) => restore::get(edge, query).await,
        (Route::AdminRestoreKeys, _) => restore::load(edge, query, body).await,
        (Route::AdminRestoreFinish, _) => restore::finish(edge, query, body).await,
        (Route::AdminRole, &Method::POST) => role::change(edge, query, body).await,
        (Route::AdminRole, _) => role::get(edge, query).await,
        (Route::AdminRoleRecords, &Method::PUT) => role_records::write(edge, query, body).await,
        (Route::AdminRoleRecords, _) => role_records::read(edge, query, body).await,
        _ => unreachable!("the route is not for backups"),
    }
}
