//! The routes and tasks for those who manage a store: administration, backups, reports, probes and the console.
//!
//! # Why they are behind function pointers
//!
//! Generic code is compiled in the crate that instantiates it. This code is a third of the server, and reads and writes do not
//! need it. So the caller of [`crate::node::run`] instantiates it, and `cargo annulus` does not optimise that crate.

use std::rc::Rc;
use std::sync::Arc;

use annulus_api::header;
use annulus_api::route::Route;
use annulus_http::{Problem, RequestBody, Response};
use futures_util::future::LocalBoxFuture;
use http::Method;
use http::request::Parts;

use super::admin::{bootstrap, check, evict, history, keyspaces, members, plan, policy, recovery};
use super::admission::caller::Caller;
use super::admission::visit::Visit;
use super::info::{console, openapi, probes, ring};
use super::insight::metrics::InsightMetrics;
use super::protocol::headers::Headers;
use super::protocol::query;
use super::state::edge::Edge;
use super::{backup, insight};
use crate::router::Router;

type Handler<R> = for<'a> fn(
    &'a Rc<Edge<R>>,
    &'a Visit<'a>,
    Route,
    &'a Parts,
    &'a Headers<'a>,
    &'a mut RequestBody,
) -> LocalBoxFuture<'a, Result<Response, Problem>>;

/// The entry points of this module, for one type of router.
pub struct Management<R> {
    pub(super) handle: Handler<R>,
    /// Runs the tasks that a member needs once.
    pub(super) run_tasks: fn(&Edge<R>) -> LocalBoxFuture<'_, ()>,
}

impl<R: Router + 'static> Management<R> {
    /// The crate that names this constant compiles the handlers.
    pub const HANDLERS: &Self = &Self {
        handle: |edge, visit, route, parts, headers, body| Box::pin(handle(edge, visit, route, parts, headers, body)),
        run_tasks: |edge| Box::pin(run_tasks(edge)),
    };
}

async fn run_tasks<R: Router>(edge: &Edge<R>) {
    let metrics = InsightMetrics(Arc::downgrade(&edge.resources));
    edge.resources.metrics.register(|registry| registry.register_collector(Box::new(metrics)));
    tokio::select! {
        () = insight::limit_exchange::run(edge) => {}
        () = insight::recording::run(edge) => {}
        () = insight::last_backup::catch_up(edge) => {}
    }
}

async fn handle<R: Router + 'static>(
    edge: &Rc<Edge<R>>,
    visit: &Visit<'_>,
    route: Route,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    use Route::{Batch, Kept, Key, List, Lock, LockRenew, Locks, NewTxn, Renewals, Touch, Txn, Txns, Unknown, Watch};
    let caller = visit.caller();
    match route {
        Route::Moments
        | Route::Moment
        | Route::AdminMoments
        | Route::AdminMoment
        | Route::AdminRecords
        | Route::AdminBackupParts
        | Route::AdminRestore
        | Route::AdminRestoreKeys
        | Route::AdminKeyspaceRecords
        | Route::AdminLoadedRecords
        | Route::AdminRestoreKeyspace
        | Route::AdminRole
        | Route::AdminRoleRecords
        | Route::AdminRestoreFinish => Box::pin(backup::handle(edge, route, parts, body)).await,
        Route::Top
        | Route::Usage
        | Route::Slow
        | Route::Audit
        | Route::Overview
        | Route::StoreHealth
        | Route::Timeline
        | Route::Caller
        | Route::Watches
        | Route::OpenWatch
        | Route::KeyspaceKeys
        | Route::KeyspaceLeases
        | Route::KeyspaceLocks
        | Route::KeyspaceRevisions
        | Route::AdminLastBackup
        | Route::AdminQuestions => Box::pin(insight::handle(edge, visit, route, parts, body)).await,
        Route::Console | Route::ConsoleFile => console::handle(edge.resources.limits.console, route, parts.uri.path()),
        Route::AdminBootstrap => bootstrap::post(edge, parts, body).await,
        Route::AdminMembers => members::put(edge, parts, headers, body).await,
        Route::AdminMember => members::remove(edge, parts, headers).await,
        Route::AdminDrain => members::drain(edge, parts, headers).await,
        Route::AdminReplicationFactor => members::put_replication_factor(edge, parts, headers, body).await,
        Route::AdminHistory => history::handle(edge, parts.uri.query()).await,
        Route::AdminCheck => check::handle(edge, parts).await,
        Route::AdminKeyspaces => keyspaces::list(edge, parts).await,
        Route::AdminKeyspace => keyspaces::handle(edge, parts, body).await,
        Route::AdminEvict => evict::handle(edge, parts).await,
        Route::AdminRecovery if parts.method == Method::POST => recovery::post(edge, parts, body).await,
        Route::AdminRecovery => recovery::get(edge, parts).await,
        Route::AdminRecoveryStep => recovery::step(edge, parts, body).await,
        Route::AdminPolicy if parts.method == Method::PUT => policy::put(edge, caller, parts, headers, body).await,
        Route::AdminPolicy => policy::get(edge, parts).await,
        Route::AdminPlan => plan::handle(edge, parts.uri.query()).await,
        Route::Ring if header::prefers(&parts.headers, header::WITH_ROLE) => ring::with_role(edge, parts).await,
        Route::Ring | Route::Health | Route::Ready | Route::Metrics | Route::OpenApi | Route::AdminStatus => {
            describe(edge, caller, route, parts)
        }
        Key | List | Batch | Touch | Lock | LockRenew | Locks | Renewals | NewTxn | Txn | Txns | Watch | Kept
        | Unknown => unreachable!("`serve` handles these"),
    }
}

/// Handles the routes that need no other member.
fn describe<R: Router>(edge: &Edge<R>, caller: &Caller, route: Route, parts: &Parts) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    match route {
        Route::Ring => ring::handle(edge),
        Route::Ready => probes::ready(edge, caller),
        Route::Metrics => probes::metrics(edge),
        Route::OpenApi => Ok(openapi::handle()),
        Route::AdminStatus => Ok(bootstrap::status(edge)),
        _ => Ok(probes::health(&*edge.router)),
    }
}
