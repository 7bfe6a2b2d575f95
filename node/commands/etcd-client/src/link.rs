//! One HTTP/2 connection, and the start of a call on it.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use annulus_etcd::{Format, Status};
use annulus_net::names;
use annulus_tls::Connector;
use bytes::Bytes;
use futures_util::stream::poll_fn;
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, timeout};

/// Unread bytes of one call.
const STREAM_WINDOW: u32 = 256 * 1024;
/// Calls that are not read must not use up the window of the others.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// The reason why a call has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The server has not received the request.
    #[error("{0}")]
    NotSent(String),
    /// The connection broke, and the server may have applied the request.
    #[error("{0}")]
    Broken(String),
    /// The server returned an error.
    #[error(transparent)]
    Status(#[from] Status),
}

/// The times after which a silent server counts as failed.
#[derive(Debug, Clone, Copy)]
pub struct Pings {
    pub interval: Duration,
    /// Also the limit for opening a connection.
    pub timeout: Duration,
    /// Whether a connection without calls sends pings. etcd closes such a connection.
    pub while_idle: bool,
}

/// The head of a request.
#[derive(Debug, Clone)]
pub struct Call {
    pub path: String,
    pub format: Format,
    pub headers: HeaderMap,
}

/// A connection. It closes when all its clones and calls are dropped.
#[derive(Debug, Clone)]
pub struct Link {
    address: Arc<Authority>,
    scheme: Scheme,
    sender: SendRequest<BoxBody<Bytes, Infallible>>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) opened: Instant,
}

/// The readiness probes that all calls of a connection share.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    /// Locked during a probe and the pause after it.
    pub(crate) probing: Arc<Mutex<()>>,
    /// Set when the member can't serve, and another one has replaced it.
    pub(crate) is_replaced: watch::Sender<bool>,
}

impl Link {
    pub(crate) async fn open(address: &Authority, tls: Option<&Connector>, pings: Pings) -> Result<Self, Failure> {
        let opening = async {
            // Calls don't name their store, so only TLS notices that an earlier address now belongs to another one.
            let stream = match tls {
                Some(_) => names::connect_or_earlier(address.as_str()).await,
                None => names::connect(address.as_str(), pings.timeout).await,
            };
            let stream = stream.map_err(|error| error.to_string())?;
            stream.set_nodelay(true).map_err(|error| error.to_string())?;
            let Some(tls) = tls else { return handshake(stream, pings).await };
            let stream = tls.connect(address.host(), stream).await.map_err(|error| {
                format!("the TLS handshake failed: {}", annulus_tls::explain(&error).unwrap_or(error.to_string()))
            })?;
            handshake(stream, pings).await
        };
        let opened = timeout(pings.timeout, opening).await;
        let sender = opened.unwrap_or_else(|_| Err(format!("no connection within {:?}", pings.timeout)));
        let sender = sender.map_err(|reason| Failure::NotSent(format!("{address}: {reason}")))?;
        Ok(Self {
            address: Arc::new(address.clone()),
            scheme: if tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP },
            sender,
            readiness: Arc::default(),
            opened: Instant::now(),
        })
    }

    /// Returns the address of the server.
    pub fn address(&self) -> &Authority {
        &self.address
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.address, &other.address)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Returns the status of a member's `/readyz`.
    pub(crate) async fn probe(&self, within: Duration) -> Option<StatusCode> {
        let call = Call { path: "/readyz".to_owned(), format: Format::Json, headers: HeaderMap::new() };
        let probing = async {
            let (head, mut body) = self.send(&call, Bytes::new()).await.ok()?.into_parts();
            // An unread body would reset the stream.
            while let Some(Ok(_)) = body.frame().await {}
            Some(head.status)
        };
        timeout(within, probing).await.ok()?
    }

    /// Starts a call with a complete body.
    pub async fn send(&self, call: &Call, body: Bytes) -> Result<Response<Incoming>, Failure> {
        self.start(call, Full::new(body).boxed()).await
    }

    /// Starts a call whose requests follow. They end when their sender is dropped.
    pub async fn stream(
        &self,
        call: &Call,
        mut requests: mpsc::Receiver<Bytes>,
    ) -> Result<Response<Incoming>, Failure> {
        let frames = poll_fn(move |context| requests.poll_recv(context).map(|part| Some(Ok(Frame::data(part?)))));
        self.start(call, StreamBody::new(frames).boxed()).await
    }

    async fn start(&self, call: &Call, body: BoxBody<Bytes, Infallible>) -> Result<Response<Incoming>, Failure> {
        let uri = Uri::builder().scheme(self.scheme.clone()).authority(self.address().clone());
        let mut request = Request::new(body);
        *request.uri_mut() = uri.path_and_query(&call.path).build().map_err(Status::invalid)?;
        let is_probe = ["/version", "/health", "/livez", "/readyz"].iter().any(|path| call.path.starts_with(path));
        *request.method_mut() = if is_probe { Method::GET } else { Method::POST };
        *request.headers_mut() = call.headers.clone();
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(call.format.content_type()));
        annulus_api::agent::add_to(request.headers_mut());
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        self.sender.clone().try_send_request(request).await.map_err(|mut error| match error.take_message() {
            Some(_) => Failure::NotSent(format!("{}: the connection is closed", self.address)),
            None => broken(&self.address, &error.into_error()),
        })
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    pings: Pings,
) -> Result<SendRequest<BoxBody<Bytes, Infallible>>, String> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_while_idle(pings.while_idle);
    builder.keep_alive_interval(pings.interval).keep_alive_timeout(pings.timeout);
    builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    // Each late response to a cancelled call counts as such an error, for the life of the connection.
    builder.max_local_error_reset_streams(None);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    // Each call reports the failure of its connection.
    tokio::spawn(connection);
    Ok(sender)
}

/// Describes the innermost cause of a failed connection.
pub(crate) fn broken(address: &Authority, error: &hyper::Error) -> Failure {
    let causes = std::iter::successors(Some(error as &dyn Error), |cause| (*cause).source());
    Failure::Broken(format!("{address}: the connection broke ({})", causes.last().unwrap_or(error)))
}
