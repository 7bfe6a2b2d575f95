//! Serves connections: routes each request, checks access, and calls its handler.
//!
//! Every response except those of `etcd` passes through `Edge::respond`. Add response headers for all routes there.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_api::header;
use annulus_api::route::{Right, Route};
use annulus_http::event_stream::EventSource;
use annulus_http::response::Response;
use annulus_http::server::{Accepted, OnRejected, Server};
use annulus_http::{Connection, Exchange, Kind, Listener, Problem, RequestBody, Sockets, upload};
use futures_util::future::{join, select};
use http::request::Parts;
use http::{Method, Request};
use tokio::net::TcpListener;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use super::admission::caller::Caller;
use super::admission::gate::Gate;
use super::admission::target::Target;
use super::admission::visit::Visit;
use super::admission::{Identity, admit};
use super::info::console;
use super::keys::{batch, delete_prefix, kv, scan, touch};
use super::locks::fence::Claim;
use super::locks::{self, lock, renewals};
use super::management::Management;
use super::protocol::headers::Headers;
use super::state::edge::Edge;
use super::state::port::Port;
use super::state::resources::{Resources, SERVER};
use super::watch::{self, cors};
use super::{etcd, txn};
use crate::client_tasks::{self, Sliced};
use crate::config::DEFAULT_ADMIN_PORT;
use crate::metrics::Metrics;
use crate::router::{Router, timing};
use crate::security::InEffect;
use crate::security::audit::Event;

/// Maximum number of characters of a path in an error or in the audit log.
const SHOWN_PATH: usize = 200;

/// A request for a route, with a valid head.
struct Received<'a, R> {
    management: &'a Management<R>,
    gate: &'a Rc<Gate>,
    connection: &'a Connection,
    exchange: &'a Exchange<'a>,
    visit: &'a Visit<'a>,
    route: Route,
    parts: &'a Parts,
    headers: &'a Headers<'a>,
}

/// Serves one port on this thread until `shutdown` becomes true or its sender is dropped. Then waits for open requests.
///
/// Must run inside a `LocalRuntime` or a `LocalSet`. Several I/O threads can each serve a listener of the same address with the same
/// `resources`.
pub async fn serve<R: Router + 'static>(
    listener: TcpListener,
    port: Port,
    router: Rc<R>,
    management: &'static Management<R>,
    resources: Arc<Resources>,
    shutdown: Receiver<bool>,
) {
    let connections = match port {
        Port::Client => &resources.client_connections,
        Port::Admin => &resources.admin_connections,
    };
    let sockets = Sockets::default();
    let checks = resources.watchdog.watch(&listener, sockets.clone());
    let server = Server {
        listener: Listener::Tcp(listener),
        connections: connections.clone(),
        on_rejected: on_rejected(&resources.metrics),
        name: SERVER,
        shutdown_timeout: resources.limits.shutdown_timeout,
    };
    let edge = Rc::new(Edge::new(port, router, resources, shutdown.clone()));
    let serving = server.run(shutdown, |tasks, accepted| {
        let client = client_tasks::identify(None, accepted.source());
        let connection = Rc::clone(&edge).serve_connection(management, accepted.closable_by(&sockets));
        match port {
            Port::Client => tasks.spawn_local(Sliced::new(client, connection)),
            Port::Admin => tasks.spawn_local(connection),
        };
    });
    let watched = async {
        match checks {
            Ok(checks) => _ = select(pin!(checks), pin!(edge.stopped())).await,
            Err(error) => tracing::warn!(%error, "the connections of a port will stay open if its thread is blocked"),
        }
    };
    // Only one thread serves the admin port, so it also has the tasks that a member needs once.
    tokio::select! {
        _ = join(serving, watched) => {}
        () = (management.run_tasks)(&edge), if port == Port::Admin => {}
    }
}

/// Counts connections and requests that are rejected before they reach a handler.
fn on_rejected(metrics: &Arc<Metrics>) -> OnRejected {
    let metrics = Arc::clone(metrics);
    OnRejected::new(move |problem| {
        let http = &metrics.http;
        http.problems.report(problem);
        if problem.kind() == Kind::TooManyConnections {
            http.connections_refused.inc();
        } else {
            let (route, status) = (Route::Unknown, problem.kind().status().as_u16());
            // The method is not known. This one counts as `other`.
            http.observe(route as usize, route.declaration().name, &Method::OPTIONS, status, Duration::ZERO);
        }
    })
}

impl<R: Router + 'static> Edge<R> {
    async fn serve_connection(self: Rc<Self>, management: &'static Management<R>, accepted: Accepted) {
        let (timeouts, source) = (self.resources.limits.timeouts(), accepted.source());
        let handshake = async |stream| self.resources.security.accept(stream, self.port.name(), source).await;
        let opened = tokio::select! {
            // Boxed, because an open connection does not need the memory of a TLS handshake.
            opened = Box::pin(timeout(timeouts.header, accepted.after_handshake(handshake))) => opened,
            () = self.stopped() => return,
        };
        let Ok(Ok((accepted, transport))) = opened else { return };
        let accepted = if self.port == Port::Client { accepted.with_grpc() } else { accepted };
        let gate = Rc::new(Gate::new(self.port, transport));
        let handler = |connection: Arc<Connection>, request: Request<RequestBody>| {
            gate.attach(&connection);
            let (edge, gate) = (Rc::clone(&self), Rc::clone(&gate));
            timing::scope(async move {
                let uri = request.uri();
                Ok(match annulus_etcd::Method::of(uri.path(), uri.query()).filter(|_| edge.port == Port::Client) {
                    Some((method, format)) => {
                        Box::pin(etcd::serve::respond(&edge, &gate, &connection, method, format, request)).await
                    }
                    None => edge.respond(management, &gate, &connection, request).await,
                })
            })
        };
        let executor = client_tasks::Executor { is_for_clients: self.port == Port::Client };
        accepted.serve(timeouts, executor, self.shutdown(), handler).await;
    }

    /// Responds to one request of a connection.
    async fn respond(
        self: &Rc<Self>,
        management: &Management<R>,
        gate: &Rc<Gate>,
        connection: &Connection,
        request: Request<RequestBody>,
    ) -> Response {
        let exchange = Exchange::new(connection, &request);
        let (parts, mut body) = request.into_parts();
        let has_console = self.port == Port::Client && self.resources.limits.console;
        let route = match Route::of(self.port.into(), parts.uri.path()) {
            Route::Unknown if has_console && console::is_browser_at_root(&parts) => Route::Console,
            route => route,
        };
        let visit = Visit::new(self, gate, Target::Route(route), &parts, connection.source());
        let origins = (route == Route::Watch).then_some(&self.resources.limits.watches.allowed_origins);
        let mut result = match Headers::read(&parts, exchange.fault()) {
            Ok(_) if let Some(response) = origins.and_then(|origins| cors::preflight(origins, &parts)) => Ok(response),
            Ok(headers) => {
                let (exchange, visit, parts) = (&exchange, &visit, &parts);
                let received =
                    Received { management, gate, connection, exchange, visit, route, parts, headers: &headers };
                self.admit_and_handle(&received, &mut body).await
            }
            Err(problem) => Err(problem),
        };
        if let Err(problem) = result {
            self.resources.metrics.http.problems.report(&problem);
            gate.reconnect_if_wrong_store(&problem);
            let problem = upload::discard(&parts, &mut body, problem).await;
            result = EventSource::of(route, &parts).report(problem);
        }
        let is_last = self.resources.is_leaving() || gate.certificate_expires_soon();
        let mut response = exchange.finish(result, gate.shed(&*self.router, connection) || is_last);
        if let Some(origins) = origins {
            cors::allow(origins, &parts, response.headers_mut());
        }
        if route.is_v1() {
            response.headers_mut().insert(header::EPOCH, self.epoch_header());
        }
        visit.finish(response.status().as_u16());
        response
    }

    /// Calls the handler if the request is admitted. Writes admin actions, and the handler's denials, to the audit log.
    async fn admit_and_handle(
        self: &Rc<Self>,
        received: &Received<'_, R>,
        body: &mut RequestBody,
    ) -> Result<Response, Problem> {
        let Received { gate, connection, exchange, visit, route, parts, headers, .. } = *received;
        let right = Target::Route(route).right(&parts.method);
        let identify = |policy: &InEffect| {
            Ok(Identity { caller: gate.identify(policy, route, right, &parts.headers)?, keyspace: None })
        };
        admit(self, gate, visit, identify).await?;
        let caller = visit.caller();
        let is_get = route.operation(&parts.method).is_some_and(|operation| operation.method == "GET");
        let is_read =
            is_get || matches!(route, Route::AdminKeyspaceRecords | Route::AdminLoadedRecords | Route::AdminQuestions);
        let action = (right == Right::Admin && !is_read).then(|| {
            let path = parts.uri.path();
            let path = Some(&path[..path.floor_char_boundary(SHOWN_PATH)]);
            self.resources.security.audit.action(Event { path, ..visit.event() })
        });
        if is_get && route.is_v1() && route != Route::Watch {
            exchange.take_turn().await;
        }
        let result = match self.check_request(caller, route, parts, headers) {
            Ok(()) if route == Route::Watch => Box::pin(watch::handle(self, gate, connection, visit, parts)).await,
            Ok(()) if route == Route::Key => kv::handle(self, visit, parts, headers, body).await,
            // Boxed, because hyper moves this future for each request, and it is as large as its largest handler.
            Ok(()) => Box::pin(self.handle(received, body)).await,
            Err(problem) => Err(problem),
        };
        let result = result.inspect_err(|problem| visit.audit_forbidden(problem));
        if let Some(action) = action {
            action.finish(&result);
        }
        result.map_err(|problem| match headers.fence.map(Claim::read) {
            Some(Ok(claim)) => caller.hide_holders(claim.lock.bytes(), problem),
            _ => problem,
        })
    }

    /// Checks the path, the method, and the headers that apply to all routes.
    fn check_request(
        &self,
        caller: &Caller,
        route: Route,
        parts: &Parts,
        headers: &Headers<'_>,
    ) -> Result<(), Problem> {
        if route == Route::Unknown {
            return Err(self.unknown_path(parts.uri.path()));
        }
        let Some(operation) = route.operation(&parts.method) else {
            let methods = route.methods();
            let detail = format!("this path does not accept `{}`; it accepts {methods}", parts.method);
            return Err(Problem::new(Kind::MethodNotAllowed, detail).allow(&methods));
        };
        if self.port == Port::Client {
            headers.no_operator_fence()?;
        }
        // The error names this store, which a probe without credentials must not learn.
        if let Some(requested) = headers.cluster.filter(|_| caller.check_route(Right::Connect).is_ok()) {
            self.check_cluster(requested)?;
        }
        if !operation.is_fenced {
            headers.no_fence()?;
        }
        Ok(())
    }

    async fn handle(self: &Rc<Self>, received: &Received<'_, R>, body: &mut RequestBody) -> Result<Response, Problem> {
        let Received { management, gate, exchange, visit, route, parts, headers, .. } = *received;
        let caller = visit.caller();
        match route {
            Route::List if parts.method == Method::DELETE => delete_prefix::handle(self, visit, parts, headers).await,
            Route::List => scan::handle(self, visit, parts).await,
            Route::Batch => batch::post(self, gate, visit, parts, headers, body, exchange).await,
            Route::Touch => touch::post(self, visit, parts, headers, body, exchange).await,
            Route::Lock | Route::LockRenew => lock::handle(self, visit, route, parts, headers, body).await,
            Route::Locks => locks::view::list(self, visit, parts.uri.query()).await,
            Route::Renewals => renewals::post(self, gate, visit, parts, headers, body, exchange).await,
            Route::NewTxn => txn::post(self, visit, parts, headers, body, exchange).await,
            Route::Txn => txn::view::get(self, caller, parts).await,
            Route::Txns => txn::view::list(self, caller, parts.uri.query()).await,
            _ => (management.handle)(self, visit, route, parts, headers, body).await,
        }
    }

    fn unknown_path(&self, path: &str) -> Problem {
        let shown: String = path.chars().take(SHOWN_PATH).collect();
        let description = Route::OpenApi.path();
        if self.port == Port::Client && Route::of(Port::Admin.into(), path) != Route::Unknown {
            let detail = format!(
                "there is no `{shown}` on this client port; use the admin port ({DEFAULT_ADMIN_PORT} by default); \
                 {description} describes both"
            );
            return Problem::new(Kind::UnknownPath, detail);
        }
        let paths = Route::paths(self.port.into());
        let hint = if self.port == Port::Client {
            "; a `/` in a lock's name is written %2F; etcd's API has gRPC and the paths below /v3/"
        } else {
            ""
        };
        let detail =
            format!("there is no `{shown}` on this port, which has {paths}{hint}; {description} describes them");
        Problem::new(Kind::UnknownPath, detail)
    }
}
