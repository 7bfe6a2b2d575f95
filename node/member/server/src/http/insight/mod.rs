//! The routes that show what a store does: `top`, `slow`, `audit`, `usage` and `overview`. See docs/incidents.md.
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
mod gather;
pub(super) mod limit_exchange;
pub(super) mod metrics;
mod overview;
mod question;
mod slow;
mod top;
mod usage;
mod view;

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
        Route::Top => top::handle(edge, &view, query).await,
        Route::Slow => slow::handle(edge, &view, query).await,
        Route::Audit => audit::handle(edge, &view, query).await,
        Route::Usage => usage::handle(edge, &view, query).await,
        Route::Overview => overview::handle(edge, query).await,
        Route::AdminLastBackup => overview::put_last_backup(edge, query, body).await,
        _ => question::handle(edge, query, body).await,
    }
}
