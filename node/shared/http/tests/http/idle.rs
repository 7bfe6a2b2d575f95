//! The idle timeout of HTTP/1.

use std::sync::Arc;
use std::time::Duration;

use annulus_http::response::content;
use annulus_http::server::Accepted;
use annulus_http::{Body, Connection, Exchange, RequestBody, Stream, Timeouts};
use bytes::Bytes;
use futures_util::future::ready;
use futures_util::{FutureExt, stream};
use http::Request;
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::timeout;

const IDLE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(20);

/// Requests a response that is silent until `silence` ends. Returns it when the server has closed the connection.
async fn read_until_closed(idle: Duration, silence: impl Future<Output = ()> + Send + 'static) -> String {
    let (server, mut client) = UnixStream::pair().unwrap();
    let timeouts = Timeouts { header: TIMEOUT, write: TIMEOUT, idle, linger: TIMEOUT };
    let ((_stop, stopped), silence) = (watch::channel(false), silence.shared());
    let handler = move |connection: Arc<Connection>, request: Request<RequestBody>| {
        let body = Body::stream(stream::once(silence.clone().map(|()| Ok(Bytes::from("late")))));
        ready(Ok(Exchange::new(&connection, &request).finish(Ok(content("text/plain", body)), false)))
    };
    let serving = Accepted::new(Stream::Unix(server)).serve(timeouts, TokioExecutor::new(), stopped, handler);
    let requesting = async {
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    };
    timeout(TIMEOUT, async { tokio::join!(serving, requesting).1 }).await.expect("the idle connection is closed")
}

/// The sidecar holds a lock with `"renewal": "connection"` only while its silent response is open.
#[tokio::test]
async fn a_connection_is_idle_only_after_its_response_has_ended() {
    // The response is silent until a later connection with a longer timeout has been closed as idle.
    let other_is_closed = read_until_closed(5 * IDLE, ready(())).map(drop);
    let response = read_until_closed(IDLE, other_is_closed).await;
    assert!(response.ends_with("4\r\nlate\r\n0\r\n\r\n"), "{response}");
}
