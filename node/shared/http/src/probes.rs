//! A small server for the probes and metrics of a process that has no other routes.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_tls::ServerTls;
use http::{Method, Request, StatusCode};
use hyper_util::rt::TokioExecutor;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::connection::{Connection, Timeouts};
use crate::exchange::Exchange;
use crate::listener::{self, Listener};
use crate::quota::Quota;
use crate::request_body::RequestBody;
use crate::response::{Response, text};
use crate::server::{Accepted, OnRejected, Server};

/// More connections than any kubelet and Prometheus open.
const CONNECTIONS: usize = 64;
const TIMEOUTS: Timeouts = Timeouts {
    header: Duration::from_secs(5),
    write: Duration::from_secs(10),
    idle: Duration::from_secs(120),
    linger: Duration::from_secs(2),
};

/// Serves this address until the process ends. `answer` gets the path of each `GET` and `HEAD`. With `tls`, the port accepts
/// both https and http.
pub async fn serve(
    address: SocketAddr,
    name: &'static str,
    tls: Option<ServerTls>,
    answer: impl Fn(&str) -> Response + Clone + Send + Sync + 'static,
) -> std::io::Result<()> {
    let server = Server {
        listener: Listener::Tcp(listener::listen(address)?),
        connections: Quota::new(CONNECTIONS, Gauge::default()),
        on_rejected: OnRejected::default(),
        name,
        shutdown_timeout: Duration::ZERO,
    };
    // Never sent: the process ends without it.
    let (_sender, stop) = watch::channel(false);
    let spawn = |tasks: &mut JoinSet<()>, accepted: Accepted| {
        tasks.spawn(serve_connection(accepted, tls.clone(), answer.clone(), stop.clone()));
    };
    server.run(stop.clone(), spawn).await;
    Ok(())
}

async fn serve_connection(
    accepted: Accepted,
    tls: Option<ServerTls>,
    answer: impl Fn(&str) -> Response + Clone + Send + Sync + 'static,
    stop: watch::Receiver<bool>,
) {
    let Some(accepted) = accepted.with_optional_tls(tls, TIMEOUTS.header).await else { return };
    let handler = move |connection: std::sync::Arc<Connection>, request: Request<RequestBody>| {
        let answer = answer.clone();
        async move {
            let exchange = Exchange::new(&connection, &request);
            let result = match exchange.fault() {
                Some(fault) => Err(fault.into()),
                None if matches!(*request.method(), Method::GET | Method::HEAD) => Ok(answer(request.uri().path())),
                None => Ok(text(StatusCode::METHOD_NOT_ALLOWED, "this path accepts GET and HEAD")),
            };
            Ok(exchange.finish(result, false))
        }
    };
    accepted.serve(TIMEOUTS, TokioExecutor::new(), stop, handler).await;
}
