//! The pool of connections, and the ways in which a connection fails.

use std::time::Duration;

use annulus_net::names::Resolver;
use hyper_util::client::legacy::Client as HyperClient;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::error::TLS_FAILED;
use crate::long_body::READ_BUFFER_BYTES;
use crate::transfer::{SEND_BUFFER_BYTES, Upload};

/// Timeout for name resolution, and separately for connecting.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Idle timeout of pooled connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// The reason why an attempt got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// There was no connection: nothing was sent.
    #[error("no connection ({0})")]
    Connect(String),
    /// The handshake failed: the member has read no request.
    #[error("{TLS_FAILED}{0}")]
    Tls(String),
    /// The response to the handshake was not TLS: nothing was sent.
    #[error("{TLS_FAILED}the member does not use TLS on this port, or has too many connections")]
    PlainResponse,
    /// The connection broke after bytes may have been sent.
    #[error("{0}")]
    Broken(String),
    /// The response, or the rest of it, did not arrive.
    #[error("{0}")]
    NoReply(String),
    /// This process has too many open files: nothing was sent.
    #[error("{0}")]
    OpenFiles(String),
}

pub(crate) fn tcp_connector() -> HttpConnector<Resolver> {
    let mut connector = HttpConnector::new_with_resolver(Resolver { within: CONNECT_TIMEOUT });
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_send_buffer_size(Some(SEND_BUFFER_BYTES));
    connector
}

/// Uses the pool of hyper-util. Our own pool would save little, because most of a sidecar's CPU time is spent in the kernel.
pub(crate) fn pool<C: Connect + Clone>(connector: C) -> HyperClient<C, Upload> {
    HyperClient::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .http1_max_buf_size(READ_BUFFER_BYTES)
        .build(connector)
}
