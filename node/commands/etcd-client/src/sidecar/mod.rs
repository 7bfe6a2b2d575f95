//! Serves one keyspace on an application's localhost, as an etcd without TLS and credentials.
//!
//! ```text
//!  application ─▶ serve ─┬─▶ single: retries ─────────────────────────────┬─▶ upstream ─▶ leader of the keyspace
//!                        └─▶ streams: reconnects ◀─▶ watches · sessions ──┘   token, name of the keyspace
//! ```
//!
//! The application's connection ends here, so it outlives those to the members. Responses are forwarded unchanged.
//!
//! # Invariants
//!
//! - A write is sent again only if no member has applied it.
//! - A watch receives each event once and in order, or it ends with an error.
//! - A read includes every revision that the application has seen, because it requires a leader.
//! - The port listens only on loopback, and the application's credentials are never forwarded.

mod metrics;
mod probes;
mod serve;
mod sessions;
mod single;
mod streams;
#[cfg(test)]
mod tests;
mod upstream;
mod watches;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use annulus_http::server::{Accepted, OnRejected, Server};
use annulus_http::{Listener, Quota, Timeouts};
use annulus_tls::Connector;
use annulus_types::keyspace::Name;
use http::uri::Authority;
use hyper_util::rt::TokioExecutor;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use upstream::Upstream;

const MAX_CONNECTIONS: usize = 512;
const TIMEOUTS: Timeouts = Timeouts {
    header: Duration::from_secs(10),
    write: Duration::from_secs(60),
    idle: Duration::from_secs(24 * 3600),
    linger: Duration::from_secs(1),
};
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of the etcd port.
#[derive(Debug)]
pub struct Config {
    /// A loopback address.
    pub listen: SocketAddr,
    pub keyspace: Name,
    /// Client addresses of the store, at least one.
    pub endpoints: Vec<Authority>,
    pub tls: Option<Connector>,
    /// It is used only with `tls`.
    pub token_file: Option<PathBuf>,
    /// Total bytes for requests, responses and the state of streams.
    pub memory: usize,
}

/// An etcd port that is bound.
pub struct Sidecar {
    listener: TcpListener,
    address: SocketAddr,
    upstream: Arc<Upstream>,
}

impl Sidecar {
    /// Binds the port. It needs no member to respond.
    pub fn bind(config: Config) -> io::Result<Self> {
        let Config { listen, keyspace, endpoints, tls, token_file, memory } = config;
        if !listen.ip().is_loopback() {
            let reason = "it is not a loopback address, so other hosts could use the keyspace";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        let upstream = Upstream::new(endpoints, tls, token_file, keyspace, memory);
        let listener = annulus_http::listener::listen(listen)?;
        Ok(Self { address: listener.local_addr()?, listener, upstream: Arc::new(upstream) })
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a function that writes the current metrics in the text format of OpenMetrics, without its last line.
    pub fn metrics(&self) -> impl Fn(&mut String) + Send + Sync + use<> {
        let upstream = Arc::clone(&self.upstream);
        move |text| upstream.metrics.write(text)
    }

    /// Serves calls until `stop` becomes true. Then ends the streams, and waits up to 5 s for the other calls.
    pub async fn run(self, stop: watch::Receiver<bool>) {
        let Self { listener, address, upstream } = self;
        let server = Server {
            listener: Listener::Tcp(listener),
            connections: Quota::new(MAX_CONNECTIONS, Default::default()),
            on_rejected: OnRejected::default(),
            name: "sidecar",
            shutdown_timeout: SHUTDOWN_TIMEOUT,
        };
        let spawn = |tasks: &mut JoinSet<()>, accepted: Accepted| {
            let port = serve::Port { upstream: Arc::clone(&upstream), address, stop: stop.clone() };
            let handler = move |connection, request| port.clone().respond(connection, request);
            tasks.spawn(accepted.with_grpc().serve(TIMEOUTS, TokioExecutor::new(), stop.clone(), handler));
        };
        tokio::select! {
            () = server.run(stop.clone(), spawn) => {}
            never = upstream.follow_members() => match never {},
        }
    }
}
