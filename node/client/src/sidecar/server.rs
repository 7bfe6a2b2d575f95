//! The sidecar's HTTP server: accepts connections and routes requests to handlers.

use std::sync::Arc;
use std::time::Duration;

use annulus_api::header::{CLUSTER, LOCK};
use annulus_api::route::{Port, Relay, Route};
use annulus_http::event_stream::EventSource;
use annulus_http::response::Response;
use annulus_http::server::{Accepted, OnRejected, Server};
use annulus_http::{Connection, Exchange, Listener, RequestBody, upload};
use http::header::{EXPECT, HOST};
use http::request::Parts;
use http::{Method, Request, Version};
use hyper_util::rt::TokioExecutor;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::edge::Edge;
use super::limits::SERVER;
use super::locks::handlers;
use super::metrics::Metrics;
use super::problem::{Kind, Problem};
use super::{batch, openapi, probes, relay};
use crate::error::Error;

/// Pause between two attempts to find a store.
const FIND_INTERVAL: Duration = Duration::from_millis(200);

/// Serves one port until `stop` becomes true. Then waits for open requests.
pub(super) async fn serve(listener: Listener, port: Port, edge: Arc<Edge>, stop: watch::Receiver<bool>) {
    let resources = &edge.resources;
    let server = Server {
        listener,
        connections: resources.slots(port).clone(),
        on_rejected: on_rejected(&edge.metrics),
        name: SERVER,
        shutdown_timeout: resources.limits.shutdown_timeout,
    };
    let spawn = |tasks: &mut JoinSet<()>, accepted: Accepted| {
        tasks.spawn(serve_connection(accepted, port, Arc::clone(&edge), stop.clone()));
    };
    server.run(stop.clone(), spawn).await;
}

async fn serve_connection(accepted: Accepted, port: Port, edge: Arc<Edge>, stop: watch::Receiver<bool>) {
    let timeouts = edge.resources.limits.timeouts;
    #[cfg(feature = "tls")]
    let accepted = {
        let (tls, mut stop) = (edge.status_tls.clone().filter(|_| port == Port::SidecarStatus), stop.clone());
        let opened = tokio::select! {
            opened = accepted.with_optional_tls(tls, timeouts.header) => opened,
            _ = stop.wait_for(|stop| *stop) => None,
        };
        let Some(accepted) = opened else { return };
        accepted
    };
    let handler = move |connection: Arc<Connection>, request| {
        let edge = Arc::clone(&edge);
        async move { Ok(edge.respond(port, &connection, request).await) }
    };
    accepted.serve(timeouts, TokioExecutor::new(), stop, handler).await;
}

/// Counts connections and requests that are rejected before they reach a handler.
fn on_rejected(metrics: &Arc<Metrics>) -> OnRejected {
    let metrics = Arc::clone(metrics);
    OnRejected::new(move |problem| {
        metrics.problems.report(problem);
        if problem.kind() == Kind::TooManyConnections {
            metrics.connections_refused.inc();
        } else {
            metrics.observe(Route::Unknown, problem.kind().status().as_u16(), Duration::ZERO);
        }
    })
}

impl Edge {
    /// Responds to one request of a connection.
    async fn respond(self: &Arc<Self>, port: Port, connection: &Connection, request: Request<RequestBody>) -> Response {
        let started = Instant::now();
        let exchange = Exchange::new(connection, &request);
        let (parts, mut body) = request.into_parts();
        let framing = framing(&parts);
        let route = Route::of(port, parts.uri.path());
        let event_source = EventSource::of(route, &parts);
        let mut result = match exchange.fault() {
            None => self.dispatch(port, connection, route, parts, &mut body).await,
            Some(fault) => Err(Problem::from(fault)),
        };
        if let Err(problem) = result {
            self.metrics.problems.report(&problem);
            result = event_source.report(upload::discard(&framing, &mut body, problem).await);
        }
        let response = exchange.finish(result, self.is_stopping());
        self.metrics.observe(route, response.status().as_u16(), started.elapsed());
        response
    }

    async fn dispatch(
        self: &Arc<Self>,
        port: Port,
        connection: &Connection,
        route: Route,
        mut parts: Parts,
        body: &mut RequestBody,
    ) -> Result<Response, Problem> {
        check_host(&parts)?;
        annulus_http::cross_site::check(&parts, |_| false)?;
        if route == Route::Unknown {
            return Err(unknown_path(port, parts.uri.path()));
        }
        let Some(operation) = route.operation(&parts.method) else {
            let methods = route.methods();
            let detail = format!("this path does not accept `{}`; it accepts {methods}", parts.method);
            return Err(Problem::new(Kind::MethodNotAllowed, detail).allow(&methods));
        };
        if parts.headers.contains_key(LOCK) && !operation.is_fenced {
            let detail = "`Annulus-Lock` is only allowed on `PUT` and `DELETE` of keys and on `POST /v1/txn`; \
                in a batch, give each write a `fence` with its token";
            return Err(Problem::new(Kind::InvalidHeader, detail).with("header", LOCK.as_str()));
        }
        if is_relayed(port, route) {
            self.find_store(relay::time(self, parts.uri.query())).await?;
            self.remove_own_cluster(&mut parts)?;
        }
        match (route, &parts.method) {
            (Route::Health, _) => Ok(probes::health()),
            (Route::Ready, _) => probes::ready(self).await,
            (Route::Metrics, _) => probes::metrics(self),
            (Route::Kept, _) => probes::kept(self, connection.source()),
            (Route::OpenApi, _) => openapi::reply(self, parts).await,
            (Route::Lock, &Method::POST) => handlers::acquire(self, parts, body).await,
            (Route::LockRenew, _) => handlers::renew_one(self, parts, body).await,
            (Route::Renewals, _) => handlers::renew_many(self, parts, body).await,
            (Route::Lock, &Method::DELETE) => handlers::release(self, parts).await,
            (Route::Watch, _) => super::watch::start(self, parts).await,
            (Route::Batch, _) => batch::post(self, parts, body).await,
            (Route::NewTxn, _) => relay::txn(self, parts, body).await,
            (Route::Key, &Method::PUT | &Method::DELETE) => relay::write(self, parts, body).await,
            (Route::Touch | Route::Moments, _) | (Route::List | Route::Moment, &Method::DELETE) => {
                relay::change_several(self, route, parts, body).await
            }
            _ => relay::read(self, route, parts).await,
        }
    }

    /// Removes `Annulus-Cluster` if it names this store, since the sidecar adds it to each attempt. If the header
    /// stayed, the sidecar would expect a rejection, and would neither retry the request nor let it wait for a lock.
    ///
    /// Rejects a request for a store that the sidecar has left, because its client would send that to the successor.
    fn remove_own_cluster(&self, parts: &mut Parts) -> Result<(), Problem> {
        let table = parts.headers.contains_key(CLUSTER).then(|| self.client.directory().current());
        let Some(table) = table.flatten() else { return Ok(()) };
        if table.succeeds_named(&parts.headers) {
            let cluster = table.ring.cluster.to_string();
            let detail = format!(
                "store {cluster} has taken over from that of the request; nothing was changed; read the ring again"
            );
            return Err(Problem::new(Kind::WrongCluster, detail).with("cluster", cluster));
        }
        if parts.headers.get_all(CLUSTER).iter().eq([&table.cluster]) {
            parts.headers.remove(CLUSTER);
        }
        Ok(())
    }

    /// Waits until a member of the store has responded: a sidecar can start before its store. Once it is found, this takes no time.
    async fn find_store(&self, time: Duration) -> Result<(), Problem> {
        let directory = self.client.directory();
        if directory.current().is_some() {
            return Ok(());
        }
        let until = Instant::now() + time;
        loop {
            match directory.table(until).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_tls_failure() => return Err(error.into()),
                Err(Error::Unavailable { .. }) if Instant::now() + FIND_INTERVAL < until => sleep(FIND_INTERVAL).await,
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Copies the parts that [`upload::discard`] needs, because handlers consume the request.
fn framing(parts: &Parts) -> Parts {
    let (mut copy, ()) = Request::new(()).into_parts();
    copy.version = parts.version;
    copy.headers.extend(parts.headers.get(EXPECT).map(|value| (EXPECT, value.clone())));
    copy
}

/// Whether the store responds to requests for this route.
fn is_relayed(port: Port, route: Route) -> bool {
    port == Port::Sidecar && route.declaration().relay != Relay::None
}

/// Rejects a repeated `Host` header, and a missing one in HTTP/1.1.
fn check_host(parts: &Parts) -> Result<(), Problem> {
    let hosts = parts.headers.get_all(HOST).iter().count();
    let named = hosts > 0 || parts.uri.authority().is_some() || parts.version < Version::HTTP_11;
    if hosts > 1 || !named {
        let fault = if named { "it has `Host` more than once" } else { "it has no `Host`" };
        return Err(Problem::new(Kind::MalformedRequest, format!("the request is malformed: {fault}")).closing());
    }
    Ok(())
}

fn unknown_path(port: Port, path: &str) -> Problem {
    let shown: String = path.chars().take(200).collect();
    let paths = Route::paths(port);
    let hint = if port == Port::Sidecar {
        "; a `/` in a lock's name is written %2F; /openapi.json describes them"
    } else {
        ""
    };
    Problem::new(
        Kind::UnknownPath,
        format!("there is no `{shown}` on this port of the sidecar, which has {paths}{hint}"),
    )
}
