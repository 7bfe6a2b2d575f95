//! The routes that show what a store does, such as `health`, `top` and `usage`. See docs/incidents.md.
//!
//! ```text
//!  client ─▶ handler ─┬─▶ gather ─▶ admin port of each member ─▶ question::answer
//!                     └─▶ view: removes the names that the caller may not read
//! ```
//!
//! # Why members ask each other over HTTP
//!
//! The links between members carry Raft, so large reports would delay writes. An older member also just rejects an unknown path,
//! and is then listed as missing.

mod audit;
mod caller;
mod ending;
mod gather;
mod health;
mod keyspace_heads;
mod keyspace_keys;
mod keyspace_locks;
mod keyspace_reader;
pub(super) mod last_backup;
mod leases;
pub(super) mod limit_exchange;
mod lock_queues;
mod member_report;
pub(super) mod metrics;
mod overview;
mod question;
pub(super) mod recording;
mod revisions;
mod slow;
mod timeline;
mod top;
mod usage;
mod view;
mod watches;

use annulus_api::route::Route;
use annulus_http::{Problem, RequestBody, Response};
use http::request::Parts;

use super::admission::visit::Visit;
use super::state::edge::Edge;
use crate::router::Router;

/// Handles the routes of this module.
pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    route: Route,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let (view, query) = (view::View::new(visit), parts.uri.query());
    match route {
        Route::StoreHealth => health::handle(edge, &view, query).await,
        Route::Timeline => timeline::handle(edge, &view, query).await,
        Route::KeyspaceRevisions => revisions::handle(edge, &view, parts).await,
        Route::Top => top::handle(edge, &view, query).await,
        Route::Caller => caller::handle(edge, &view, query),
        Route::Slow => slow::handle(edge, &view, query).await,
        Route::Audit => audit::handle(edge, &view, query).await,
        Route::Usage => usage::handle(edge, &view, query).await,
        Route::KeyspaceKeys => {
            keyspace_keys::handle(edge, visit, &view, route.parameter(parts.uri.path()), query).await
        }
        Route::Overview => overview::handle(edge, query).await,
        Route::AdminLastBackup => last_backup::put(edge, query, body).await,
        Route::Watches => watches::list(edge, &view, query).await,
        Route::OpenWatch => ending::end_watch(edge, visit, parts).await,
        Route::KeyspaceLeases if parts.method == http::Method::DELETE => {
            ending::revoke(edge, visit, &view, parts).await
        }
        Route::KeyspaceLeases => leases::list(edge, &view, parts).await,
        Route::KeyspaceLocks => keyspace_locks::list(edge, &view, parts).await,
        Route::AdminQuestions => question::handle(edge, query, body).await,
        _ => Err(Problem::new(annulus_http::Kind::UnknownPath, "this member does not serve the path")),
    }
}
