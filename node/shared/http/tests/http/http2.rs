//! HTTP/2 clients that read slowly, or not at all. The clock only moves when a test moves it, so that a busy machine changes nothing.

use std::pin::pin;
use std::sync::mpsc;
use std::time::Duration;

use annulus_http::response::content;
use annulus_http::server::Accepted;
use annulus_http::{Exchange, Stream, Timeouts};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep};

/// Limit on the real time of each wait.
const TIMEOUT: Duration = Duration::from_secs(20);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The client's flow-control window, in bytes.
const WINDOW: u32 = 16 * 1024;
const BODY_BYTES: usize = 1024 * 1024;

/// A client, and the server of its only connection.
struct Pair {
    client: SendRequest<Empty<Bytes>>,
    server: JoinHandle<()>,
    /// Tokio auto-advances a paused clock, unless a blocking task runs. This one runs until the test ends.
    _clock: mpsc::SyncSender<()>,
    _stop: watch::Sender<bool>,
}

impl Pair {
    async fn connect() -> Self {
        let (clock, ended) = mpsc::sync_channel::<()>(1);
        tokio::task::spawn_blocking(move || ended.recv());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accepted = Accepted::new(Stream::Tcp(listener.accept().await.unwrap().0));
        let timeouts = Timeouts {
            header: Duration::from_secs(10),
            write: WRITE_TIMEOUT,
            idle: Duration::from_secs(120),
            linger: Duration::from_secs(2),
        };
        let (stop, stopped) = watch::channel(false);
        let server = tokio::spawn(accepted.serve(
            timeouts,
            TokioExecutor::new(),
            stopped,
            async |connection, request: Request<_>| {
                let exchange = Exchange::new(&connection, &request);
                if request.uri().path() == "/late" {
                    sleep(3 * WRITE_TIMEOUT).await;
                }
                let body = Bytes::from(vec![b'x'; if request.uri().path() == "/long" { BODY_BYTES } else { 1 }]);
                Ok(exchange.finish(Ok(content("text/plain", body)), false))
            },
        ));
        let mut builder = Builder::new(TokioExecutor::new());
        let handshake = builder.initial_stream_window_size(WINDOW).handshake(TokioIo::new(stream));
        let (client, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Self { client, server, _clock: clock, _stop: stop }
    }

    async fn get(&mut self, path: &str) -> hyper::Result<http::Response<hyper::body::Incoming>> {
        let request = Request::get(format!("http://a{path}")).body(Empty::new()).unwrap();
        self.client.send_request(request).await
    }
}

/// Moves the clock in these steps until the future ends.
async fn pass_time<T>(step: Duration, future: impl Future<Output = T>) -> T {
    let (mut future, started) = (pin!(future), std::time::Instant::now());
    loop {
        tokio::select! {
            biased;
            result = &mut future => return result,
            () = advance(step) => assert!(started.elapsed() < TIMEOUT, "it takes too long"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stops_reading_is_disconnected() {
    let mut pair = Pair::connect().await;
    let mut body = pair.get("/long").await.unwrap().into_body();
    assert!(body.frame().await.unwrap().is_ok());
    let stopped_at = Instant::now();
    // The server sends what the client allows, and then waits for it.
    pass_time(WRITE_TIMEOUT / 10, pair.server).await.unwrap();
    assert!(stopped_at.elapsed() >= WRITE_TIMEOUT);
    assert!(body.collect().await.is_err(), "the response is not complete");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_slowly_gets_everything() {
    let mut pair = Pair::connect().await;
    let mut body = pair.get("/long").await.unwrap().into_body();
    let (mut read, mut pauses) = (0, 0);
    while let Some(frame) = body.frame().await {
        read += frame.unwrap().into_data().unwrap().len();
        advance(WRITE_TIMEOUT / 5).await;
        pauses += 1;
    }
    assert_eq!(read, BODY_BYTES);
    assert!(pauses > 30, "{pauses}");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_was_paused_does_not_blame_the_client() {
    let mut pair = Pair::connect().await;
    let mut body = pair.get("/long").await.unwrap().into_body();
    let mut read = 0;
    while let Some(frame) = body.frame().await {
        read += frame.unwrap().into_data().unwrap().len();
        advance(2 * WRITE_TIMEOUT).await;
    }
    assert_eq!(read, BODY_BYTES);
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_unread_responses_stays_open() {
    let mut pair = Pair::connect().await;
    for _ in 0..2 {
        assert_eq!(pair.get("/").await.unwrap().collect().await.unwrap().to_bytes(), "x");
        // The total stays below the ping timeout, because this clock does not wait for ping responses.
        for _ in 0..6 {
            advance(WRITE_TIMEOUT / 2).await;
        }
    }
    assert!(pass_time(WRITE_TIMEOUT / 2, pair.get("/late")).await.is_ok());
}
