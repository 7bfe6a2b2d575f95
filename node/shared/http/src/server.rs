//! Accepts connections and serves each one to its end.

use std::convert::Infallible;
use std::fmt;
use std::future::Future;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::rt::bounds::Http2ServerConnExec;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::body::Body;
use crate::closable::Sockets;
use crate::connection::{Connection, Returned, Stream, TimedStream, Timeouts, Upgraded};
use crate::framing::{Fault, MAX_HEAD_BYTES};
use crate::handover::Handover;
use crate::http2;
use crate::listener::Listener;
use crate::malformed;
use crate::problem::{Kind, Problem};
use crate::quota::{Quota, Reservation};
use crate::request_body::RequestBody;
use crate::response::Response;

/// Open requests of one HTTP/2 connection.
const DEFAULT_STREAMS: u32 = 256;
/// The same on a port with gRPC. A gRPC client opens no second connection, and some need a stream for each watch.
/// [`Exchange::take_turn`](crate::Exchange::take_turn) limits the responses of the other requests.
pub const MAX_STREAMS: u32 = 2304;
/// During a burst of new connections, the other tasks of the thread run after this time.
const ACCEPT_TURN: Duration = Duration::from_millis(20);
/// Start of an HTTP/2 connection. No HTTP/1 method begins with it.
const HTTP2_PREFACE: &[u8] = b"PRI";

/// Called with each problem that is reported before a handler receives a request.
#[derive(Clone)]
pub struct OnRejected(Arc<dyn Fn(&Problem) + Send + Sync>);

impl OnRejected {
    /// Calls this function.
    pub fn new(call: impl Fn(&Problem) + Send + Sync + 'static) -> Self {
        Self(Arc::new(call))
    }
}

impl Default for OnRejected {
    fn default() -> Self {
        Self::new(|_| {})
    }
}

impl fmt::Debug for OnRejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnRejected")
    }
}

/// A port that accepts a limited number of connections.
#[derive(Debug)]
pub struct Server {
    /// The source of connections.
    pub listener: Listener,
    /// The limit on open connections.
    pub connections: Quota,
    /// For rejected connections and requests.
    pub on_rejected: OnRejected,
    /// The kind of server, for messages: `member`.
    pub name: &'static str,
    /// Time for open requests to end during shutdown.
    pub shutdown_timeout: Duration,
}

/// An accepted connection and its place in the quota.
#[derive(Debug)]
pub struct Accepted {
    stream: Stream,
    /// Bytes of HTTP that were already read from the stream.
    opening: Vec<u8>,
    source: Option<SocketAddr>,
    on_rejected: OnRejected,
    place: Option<Reservation>,
    max_streams: u32,
}

impl Server {
    /// Accepts connections until `stop` becomes true or its sender is dropped. Then waits for the open connections to end. `spawn`
    /// starts the task that serves a connection.
    pub async fn run(self, mut stop: watch::Receiver<bool>, spawn: impl Fn(&mut JoinSet<()>, Accepted)) {
        let Self { name, shutdown_timeout, .. } = self;
        let mut tasks = JoinSet::new();
        let mut turn_began = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                Some(_) = tasks.join_next() => {}
                stream = self.listener.next() => {
                    if let Some(accepted) = self.admit(stream) {
                        spawn(&mut tasks, accepted);
                    }
                }
            }
            if turn_began.elapsed() >= ACCEPT_TURN {
                tokio::task::yield_now().await;
                turn_began = Instant::now();
            }
        }
        drop(self);
        if timeout(shutdown_timeout, async { while tasks.join_next().await.is_some() {} }).await.is_err() {
            tracing::warn!(connections = tasks.len(), "connections were still open when the {name} stopped");
        }
    }

    fn admit(&self, stream: Stream) -> Option<Accepted> {
        let Some(place) = self.connections.take(1) else {
            self.reject(stream);
            return None;
        };
        Some(Accepted { on_rejected: self.on_rejected.clone(), place: Some(place), ..Accepted::new(stream) })
    }

    /// Sends the reason and closes. Takes neither a task nor a wait, so that a flood of connections stays cheap.
    fn reject(&self, stream: Stream) {
        let (name, limit) = (self.name, self.connections.limit());
        let detail = format!("this {name} accepts at most {limit} at the same time");
        let problem = Problem::temporary(Kind::TooManyConnections, detail).with("limit", limit);
        (self.on_rejected.0)(&problem);
        let response = last_response(problem);
        // If this fails, the client sees a closed connection.
        let _ = match stream {
            Stream::Tcp(stream) => stream.into_std().and_then(|stream| write_and_close(stream, &response)),
            Stream::Unix(stream) => stream.into_std().and_then(|stream| write_and_close(stream, &response)),
            // No listener returns these.
            Stream::Tls(_) | Stream::Closable(_) => Ok(()),
        };
    }
}

/// The bytes of an HTTP/1.1 response that hyper does not write. The connection closes after it.
fn last_response(problem: Problem) -> Vec<u8> {
    let body = problem.to_json();
    let response = problem.into_response();
    let (status, length) = (response.status(), body.len());
    let head =
        format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\ncache-control: no-store\r\nconnection: close\r\n");
    let mut bytes = head.into_bytes();
    for (name, value) in response.headers() {
        bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    bytes.extend_from_slice(b"\r\n");
    bytes.extend_from_slice(&body);
    bytes
}

/// Writes to a socket in non-blocking mode. A new socket has an empty send buffer, so the response fits.
fn write_and_close(mut socket: impl Read + Write, response: &[u8]) -> io::Result<()> {
    // Closing a socket with unread bytes would destroy the response.
    let mut unread = [0; 4096];
    while matches!(socket.read(&mut unread), Ok(1..)) {}
    socket.write_all(response)
}

/// Waits until `stop` becomes true or its sender is dropped.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

impl Accepted {
    /// A connection that the caller has accepted and limits itself.
    pub fn new(stream: Stream) -> Self {
        let source = if let Stream::Tcp(stream) = &stream { stream.peer_addr().ok() } else { None };
        // A socket for IPv6 reports IPv4 clients in another form.
        let source = source.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()));
        Self {
            stream,
            opening: Vec::new(),
            source,
            on_rejected: OnRejected::default(),
            place: None,
            max_streams: DEFAULT_STREAMS,
        }
    }

    /// Allows [`MAX_STREAMS`] open requests.
    pub fn with_grpc(self) -> Self {
        Self { max_streams: MAX_STREAMS, ..self }
    }

    /// Adds a TCP connection to `sockets`. Call it before the handshake.
    pub fn closable_by(self, sockets: &Sockets) -> Self {
        let Stream::Tcp(stream) = self.stream else { return self };
        Self { stream: Stream::Closable(sockets.add(stream)), ..self }
    }

    /// Address of the client; `None` for a Unix socket.
    pub fn source(&self) -> Option<SocketAddr> {
        self.source
    }

    /// Runs a handshake before HTTP. It returns the stream to serve, the bytes of HTTP that it has read, and its result.
    pub async fn after_handshake<T>(
        self,
        handshake: impl AsyncFnOnce(Stream) -> io::Result<(Stream, Vec<u8>, T)>,
    ) -> io::Result<(Self, T)> {
        let (stream, opening, result) = handshake(self.stream).await?;
        Ok((Self { stream, opening, ..self }, result))
    }

    /// Serves the connection to its end. After `stop`, the open requests are the last ones.
    ///
    /// `executor` runs the requests of HTTP/2: [`LocalExecutor`] for a handler that stays on one thread.
    pub async fn serve<E, F>(
        mut self,
        timeouts: Timeouts,
        executor: E,
        mut stop: watch::Receiver<bool>,
        handler: impl Fn(Arc<Connection>, Request<RequestBody>) -> F,
    ) where
        F: Future<Output = Result<Response, Infallible>> + 'static,
        E: Http2ServerConnExec<Pin<Box<F>>, Body>,
    {
        let opening = tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            opening = timeout(timeouts.header, read_opening(&mut self.stream, self.opening)) => opening,
        };
        let opening = match opening {
            Ok(Ok(opening)) => opening,
            Ok(Err(error)) => return tracing::debug!(%error, "a connection ended before its first request"),
            Err(_) => return tracing::debug!("a connection without a request was closed"),
        };
        let is_http1 = !opening.starts_with(HTTP2_PREFACE);
        let connection = Connection::new(is_http1, self.source);
        if let Some(place) = self.place {
            connection.replace_place(place);
        }
        let stream = TimedStream::new(self.stream, opening, Arc::clone(&connection), timeouts);
        // The boxes are freed early: the handler's when the response starts, and hyper's at a handover. This keeps watches small.
        let respond = |request| Box::pin(handler(Arc::clone(&connection), request));
        // hyper's auto builder cannot limit the size of heads.
        let ended = if is_http1 {
            let service = service_fn(|request: Request<Incoming>| respond(request.map(RequestBody::from)));
            Box::pin(serve_http1(TokioIo::new(stream), service, &connection, stop)).await
        } else {
            match Box::pin(http2::serve(stream, respond, executor, self.max_streams, &connection, stop)).await {
                Ok(ended) => ended.map(|()| None),
                Err(error) => return tracing::debug!(%error, "a connection ended with an error"),
            }
        };
        if let Err(error) = &ended {
            tracing::debug!(%error, "a connection ended with an error");
        }
        let Some(Returned { mut stream, mut held_back, mut lingers }) = connection.returned() else { return };
        if let Some(upgrade) = connection.take_upgrade().filter(|_| ended.is_ok()) {
            let connection = Arc::clone(&connection);
            return drop(upgrade.send(Upgraded { stream, write_timeout: timeouts.write, connection }));
        }
        let error = match ended {
            Ok(Some(handover)) => return send_handover(handover, &mut stream, timeouts.write, &connection).await,
            ended => ended.err(),
        };
        if let Some(error) = error.filter(|error| error.is_parse() && !held_back.is_empty()) {
            let problem = unparsable(&connection, &error);
            (self.on_rejected.0)(&problem);
            (held_back, lingers) = (last_response(problem), true);
        }
        let sending = async {
            stream.write_all(&held_back).await?;
            stream.flush().await
        };
        if !held_back.is_empty() && !matches!(timeout(timeouts.write, sending).await, Ok(Ok(()))) {
            return;
        }
        if lingers {
            linger(stream, timeouts.linger).await;
        }
    }
}

/// Serves requests until the connection ends, or until only the body of a handover is left.
async fn serve_http1<F>(
    stream: TokioIo<TimedStream>,
    service: impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future = F>,
    connection: &Connection,
    mut stop: watch::Receiver<bool>,
) -> hyper::Result<Option<Handover>>
where
    F: Future<Output = Result<Response, Infallible>> + 'static,
{
    let mut http = http1::Builder::new();
    // The stream has a timeout for heads. hyper's would also close idle connections.
    http.max_header_size(MAX_HEAD_BYTES).timer(TokioTimer::new()).header_read_timeout(None);
    // A connection keeps the buffer that a large body has grown, and no budget counts it.
    http.max_buf_size(2 * MAX_HEAD_BYTES);
    let mut serving = std::pin::pin!(http.serve_connection(stream, service));
    let mut is_stopping = false;
    loop {
        tokio::select! {
            biased;
            ended = &mut serving => return ended.map(|()| None),
            handover = connection.handed_over() => return Ok(handover),
            () = stopped(&mut stop), if !is_stopping => {
                is_stopping = true;
                serving.as_mut().graceful_shutdown();
            }
        }
    }
}

async fn send_handover(handover: Handover, stream: &mut Stream, write_timeout: Duration, connection: &Connection) {
    tokio::select! {
        biased;
        sent = handover.send(stream, write_timeout) => if let Err(error) = sent {
            tracing::debug!(%error, "a connection ended with an error");
        },
        () = connection.aborted() => {}
    }
}

/// The reason why hyper could not parse the head of a request.
fn unparsable(connection: &Connection, error: &hyper::Error) -> Problem {
    match connection.receive() {
        Some(fault) => fault.into(),
        None if error.is_parse_too_large() => Fault::HeadTooLarge.into(),
        None => Problem::new(Kind::MalformedRequest, format!("the request is rejected: {}", malformed::head(error))),
    }
}

/// The first bytes of a connection, enough to distinguish HTTP/1 from HTTP/2.
async fn read_opening(stream: &mut Stream, mut opening: Vec<u8>) -> io::Result<Vec<u8>> {
    while opening.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&opening) {
        opening.reserve(1024);
        if stream.read_buf(&mut opening).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    opening.shrink_to_fit();
    Ok(opening)
}

/// Discards what the client is still sending until it closes the connection, or until the timeout.
async fn linger(mut stream: Stream, duration: Duration) {
    let until = Instant::now() + duration;
    let _ = timeout_at(until, stream.shutdown()).await;
    let mut unread = vec![0; 8192];
    while matches!(timeout_at(until, stream.read(&mut unread)).await, Ok(Ok(1..))) {}
}

/// Runs futures on the current thread.
#[derive(Debug, Clone, Copy)]
pub struct LocalExecutor;

impl<F: Future + 'static> Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}
