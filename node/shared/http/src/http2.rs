//! Serves one HTTP/2 connection.
//!
//! ```text
//!  socket ─▶ intake: paces and repairs frames ─▶ hyper ─▶ request_body ─▶ handler
//!  socket ◀───────── gathered: joins writes ◀── hyper ◀─────────────────────┘
//! ```

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::rt::bounds::Http2ServerConnExec;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::body::Body;
use crate::connection::{Connection, TimedStream};
use crate::framing::MAX_HEAD_BYTES;
use crate::gathered::Gathered;
use crate::intake::{Intake, ROUND_FRAMES, Reader};
use crate::request_body::RequestBody;
use crate::response::Response;

/// Interval of pings on a silent HTTP/2 connection.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for a ping. On a slow link, the ping is queued behind the bodies in flight.
const PING_TIMEOUT: Duration = Duration::from_secs(300);
/// Minimum time between two warnings of this process about the frames of clients.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Serves requests until the connection ends. The outer error is that of a write.
pub(crate) async fn serve<E, F>(
    stream: TimedStream,
    respond: impl Fn(Request<RequestBody>) -> F,
    executor: E,
    max_streams: u32,
    connection: &Connection,
    mut stop: watch::Receiver<bool>,
) -> io::Result<hyper::Result<()>>
where
    F: Future<Output = Result<Response, Infallible>> + 'static,
    E: Http2ServerConnExec<F, Body>,
{
    let intake = Arc::<Intake>::default();
    let service = service_fn(|request: Request<Incoming>| respond(request.map(|body| intake.bodies.add(body))));
    let mut http = Builder::new(executor);
    http.timer(TokioTimer::new())
        .max_concurrent_streams(max_streams)
        .max_pending_accept_reset_streams(2 * ROUND_FRAMES)
        .max_local_error_reset_streams(None)
        // A longer head gets a response without a body. `Exchange` finds heads that are only a little too long.
        .max_header_list_size(u32::try_from(2 * MAX_HEAD_BYTES).expect("128 KiB fits"))
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    let serve = |stream| async move {
        let mut serving = pin!(http.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            biased;
            ended = &mut serving => return ended,
            _ = stop.wait_for(|stop| *stop) => {}
            () = connection.going_away.notified() => {}
        }
        serving.as_mut().graceful_shutdown();
        serving.await
    };
    let mut serving = pin!(Gathered::drive(Reader::new(stream, Arc::clone(&intake)), serve));
    let ended = poll_fn(|cx| {
        intake.start_round();
        serving.as_mut().poll(cx)
    });
    tokio::select! {
        biased;
        ended = ended => Ok(ended?.inspect_err(|error| log_violation(error, connection))),
        () = connection.aborted() => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

/// Logs the error if h2 has ended the connection because of the client's frames. Such a client usually reconnects without a message.
fn log_violation(error: &hyper::Error, connection: &Connection) {
    static LOGGED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    let cause = error.source().and_then(|cause| cause.downcast_ref::<h2::Error>());
    let Some(cause) = cause.filter(|cause| cause.is_library()) else { return };
    let mut logged_at = LOGGED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
        *logged_at = Some(Instant::now());
        let client = connection.source().map(tracing::field::display);
        tracing::warn!(client, %cause, "a connection was closed, because its client has broken a rule of HTTP/2");
    }
}
