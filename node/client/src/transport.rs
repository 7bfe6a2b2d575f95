//! One request over one connection, and how it ended. Knows HTTP; knows nothing of rings and retries.
//!
//! Connections are kept and used again. A kept connection may be closed by the other side just as a request is written
//! to it, and then the fate of that request is unknown; so idle ones are dropped long before a node does it (10 s).

use std::time::Duration;

use annulus_clock::BootInstant;
use annulus_net::names::Resolver;
use annulus_net::open_files;
use bytes::Bytes;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client as HyperClient;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::Instant;

use crate::answer_memory::{AnswerMemory, MemoryLimit, Unread};
use crate::client::{endpoint, invalid};
use crate::error::TLS_FAILED;
use crate::long_body::{LongBody, READ_BUFFER_BYTES};
use crate::options::ttl_text;
use crate::transfer::{Download, Interrupted, SEND_BUFFER_BYTES, Upload};
use crate::{MemberId, Problem};

/// How long a connection may take to come about, once it is known where to, and how long it may take to know that.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Shortest pause within a response that ends it.
const LEAST_PAUSE: Duration = Duration::from_secs(10);
/// How long an unused connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest answer that is read. A node gives none that is nearly as long: a page ends after 1 MiB and the value that it is
/// in, and what a transaction reads is bounded, too.
pub(crate) const MAX_ANSWER_BYTES: usize = 64 * 1024 * 1024;

/// Says which store a request is for: another one at the same address refuses it.
pub(crate) const CLUSTER: HeaderName = HeaderName::from_static("annulus-cluster");
/// A sidecar that uses TLS adds this header to the ring. Its clients must send all requests through it, because they lack its credentials.
pub(crate) const RELAY: HeaderName = HeaderName::from_static("annulus-relay");

/// Sends requests: either all with TLS, or all without it.
#[derive(Debug, Clone)]
pub(crate) enum Transport {
    Plain(HyperClient<HttpConnector<Resolver>, Upload>),
    #[cfg(feature = "tls")]
    Tls(std::sync::Arc<crate::tls::Https>),
}

/// What is sent, whoever it goes to.
#[derive(Debug, Clone)]
pub(crate) struct Message {
    pub(crate) method: Method,
    pub(crate) path: PathAndQuery,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// What came back.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    /// Empty if it was not read.
    pub(crate) body: Bytes,
    /// A body that was not read because it is long, and the caller passes it on (see [`AnswerMemory::passing_on`]).
    pub(crate) long_body: Option<Box<LongBody<Download<Incoming>>>>,
    /// Why the body was not read, although it came.
    pub(crate) lack: Option<MemoryLimit>,
    /// When the message that it answers was sent, at the earliest. A lease that it grants counts from then.
    pub(crate) sent: BootInstant,
    /// Whether an earlier attempt of the same call may have happened.
    pub(crate) doubted: bool,
}

/// Why nothing came back.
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

pub(crate) fn pool<C: Connect + Clone>(connector: C) -> HyperClient<C, Upload> {
    HyperClient::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .http1_max_buf_size(READ_BUFFER_BYTES)
        .build(connector)
}

impl Transport {
    pub(crate) fn plain() -> Self {
        Self::Plain(pool(tcp_connector()))
    }

    pub(crate) fn uses_tls(&self) -> bool {
        !matches!(self, Self::Plain(_))
    }

    pub(crate) fn has_credentials(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            #[cfg(feature = "tls")]
            Self::Tls(https) => https.has_credentials(),
        }
    }

    /// Reads `host:port`, with or without a scheme. A scheme must be that of this transport.
    pub(crate) fn address(&self, text: &str) -> crate::Result<Authority> {
        let reason = match self.uses_tls() {
            true if text.starts_with("http://") => {
                "plain HTTP can't be combined with a token, a certificate, a CA or https endpoints; write https://"
            }
            false if text.starts_with("https://") && cfg!(feature = "tls") => {
                "the other endpoints use plain HTTP; write https:// for all of them"
            }
            false if text.starts_with("https://") => "https needs the feature `tls` of annulus-client",
            _ => return endpoint(text),
        };
        Err(invalid("endpoint", text, reason))
    }

    async fn request(&self, request: impl Fn() -> Request<Upload>) -> Result<Response<Incoming>, Failure> {
        match self {
            Self::Plain(pool) => pool.request(request()).await.map_err(|error| failure(&error)),
            #[cfg(feature = "tls")]
            Self::Tls(https) => https
                .send(request)
                .await
                .map_err(|error| crate::tls::handshake_failure(&error).unwrap_or_else(|| failure(&error))),
        }
    }

    /// Sends a message and reads the whole response. `deadline` is for the connection and the start of the response. It is later if the
    /// body of the message takes long, and the body of the response may take as long as it needs while it makes progress.
    pub(crate) async fn send(&self, to: &Authority, message: &Message, deadline: Instant) -> Result<Answer, Failure> {
        self.send_with(to, message, None, deadline, &AnswerMemory::uncounted(MAX_ANSWER_BYTES)).await
    }

    /// As [`Transport::send`], for a member of this store, with so much room for the answer. One that there is no room for is an answer without a body.
    pub(crate) async fn send_with(
        &self,
        to: &Authority,
        message: &Message,
        cluster: Option<&HeaderValue>,
        deadline: Instant,
        room: &AnswerMemory,
    ) -> Result<Answer, Failure> {
        let body = Upload::new(message.body.clone());
        let request = || request(to, message, cluster, body.clone());
        let sent = BootInstant::now();
        let patience = deadline.saturating_duration_since(Instant::now());
        let progress = body.progress();
        let response = match progress.wait(self.request(request), patience).await {
            Some(response) => response?,
            None => return Err(Failure::NoReply(format!("no response within {}", ttl_text(patience)))),
        };
        let (parts, body) = response.into_parts();
        let body = Download::new(body, patience.max(LEAST_PAUSE));
        let answer = |body, long_body, lack| {
            let (status, headers) = (parts.status, parts.headers);
            Answer { status, headers, body, long_body, lack, sent, doubted: false }
        };
        if message.method == Method::GET && parts.status.is_success() && room.is_passed_on(&body) {
            return Ok(match room.pass_on(body, to) {
                Ok(long_body) => answer(Bytes::new(), Some(Box::new(long_body)), None),
                Err(lack) => answer(Bytes::new(), None, Some(lack)),
            });
        }
        let (body, lack) = match room.collect(body).await {
            Ok(body) => (body, None),
            Err(Unread::MemoryLimit(lack)) => (Bytes::new(), Some(lack)),
            // What became of a write is told by the status alone, so that a body that broke off does not matter.
            _ if message.method != Method::GET => (Bytes::new(), None),
            Err(Unread::Broken(error @ Interrupted::Stalled { .. })) => {
                return Err(Failure::NoReply(error.to_string()));
            }
            Err(Unread::Broken(error)) => return Err(Failure::Broken(error.to_string())),
        };
        Ok(answer(body, None, lack))
    }
}

/// Why there is no response.
fn failure(error: &hyper_util::client::legacy::Error) -> Failure {
    match open_files::exhausted(error) {
        Some(reason) if error.is_connect() => Failure::OpenFiles(reason),
        _ if error.is_connect() => Failure::Connect(root_cause(error)),
        _ => Failure::Broken(format!("the connection broke ({})", root_cause(error))),
    }
}

fn request(to: &Authority, message: &Message, cluster: Option<&HeaderValue>, body: Upload) -> Request<Upload> {
    // The scheme is not sent. The connector of the pool decides about TLS.
    let uri = Uri::builder().scheme(Scheme::HTTP).authority(to.clone()).path_and_query(message.path.clone());
    let uri = uri.build().expect("all three parts are already parsed");
    let mut request = Request::new(body);
    *request.method_mut() = message.method.clone();
    *request.uri_mut() = uri;
    *request.headers_mut() = message.headers.clone();
    if let Some(cluster) = cluster {
        request.headers_mut().entry(CLUSTER).or_insert_with(|| cluster.clone());
    }
    request
}

/// The innermost cause: `Connection refused (os error 111)` rather than `client error (Connect)`.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

impl Answer {
    /// The epoch of the answering node's map.
    pub(crate) fn epoch(&self) -> Option<u64> {
        self.headers.get("annulus-epoch")?.to_str().ok()?.parse().ok()
    }

    /// Who leads the partition that was asked for, if it is not the node that answered.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        self.headers.get("annulus-leader")?.to_str().ok()?.parse().ok()
    }

    /// How long the node asks to be left alone. (The form with a date is not used by Annulus.)
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        let seconds: u64 = self.headers.get(header::RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
        Some(Duration::from_secs(seconds))
    }

    /// Whether the member denied access (see [`Problem::is_denied`]).
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.status.as_u16(), 400 | 401 | 403) && self.problem().is_denied()
    }

    /// The problem that this answer tells.
    pub(crate) fn problem(&self) -> Problem {
        Problem::read(self.status.as_u16(), &self.body)
    }
}
