//! `/healthz`, `/readyz` and `/metrics` of the operator itself.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_http::response::{Response, content, text};
use annulus_http::server::{Accepted, OnRejected, Server};
use annulus_http::{Connection, Exchange, Listener, Quota, Timeouts, listener};
use annulus_tls::ServerTls;
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioExecutor;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::metrics::Metrics;
use crate::watches::Troubles;

/// More connections than any kubelet and Prometheus open.
const CONNECTIONS: usize = 64;
const TIMEOUTS: Timeouts = Timeouts {
    header: Duration::from_secs(5),
    write: Duration::from_secs(10),
    idle: Duration::from_secs(120),
    linger: Duration::from_secs(2),
};

/// State that the endpoints report.
#[derive(Clone)]
pub struct Health {
    pub metrics: Arc<Metrics>,
    /// Errors of the watches.
    pub troubles: Troubles,
}

/// Serves this address until the process ends. With `tls`, the port accepts both https and http.
pub async fn serve(address: SocketAddr, tls: Option<ServerTls>, health: Health) -> std::io::Result<()> {
    let server = Server {
        listener: Listener::Tcp(listener::listen(address)?),
        connections: Quota::new(CONNECTIONS, Gauge::default()),
        on_rejected: OnRejected::default(),
        name: "operator",
        shutdown_timeout: Duration::ZERO,
    };
    // Never sent: the process ends without it.
    let (_sender, stop) = watch::channel(false);
    let spawn = |tasks: &mut JoinSet<()>, accepted: Accepted| {
        tasks.spawn(serve_connection(accepted, tls.clone(), health.clone(), stop.clone()));
    };
    server.run(stop.clone(), spawn).await;
    Ok(())
}

async fn serve_connection(accepted: Accepted, tls: Option<ServerTls>, health: Health, stop: watch::Receiver<bool>) {
    let Some(accepted) = accepted.with_optional_tls(tls, TIMEOUTS.header).await else { return };
    let handler = move |connection: Arc<Connection>, request| {
        let health = health.clone();
        async move {
            let exchange = Exchange::new(&connection, &request);
            let result = exchange.fault().map_or_else(|| Ok(answer(&health, &request)), |fault| Err(fault.into()));
            Ok(exchange.finish(result, false))
        }
    };
    accepted.serve(TIMEOUTS, TokioExecutor::new(), stop, handler).await;
}

fn answer(health: &Health, request: &Request<Incoming>) -> Response {
    if request.method() != Method::GET && request.method() != Method::HEAD {
        return text(StatusCode::METHOD_NOT_ALLOWED, "this path accepts GET and HEAD");
    }
    match request.uri().path() {
        "/healthz" => text(StatusCode::OK, "ok"),
        "/readyz" => {
            let troubles = health.troubles.messages();
            if troubles.is_empty() {
                text(StatusCode::OK, "ready")
            } else {
                text(StatusCode::SERVICE_UNAVAILABLE, &troubles.join("\n"))
            }
        }
        "/metrics" => content(annulus_http::metrics::CONTENT_TYPE, Bytes::from(health.metrics.encode())),
        _ => text(StatusCode::NOT_FOUND, "the operator has /healthz, /readyz and /metrics"),
    }
}
