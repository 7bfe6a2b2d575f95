//! The idle timeout of HTTP/1.

use std::sync::Arc;
use std::time::Duration;

use annulus_http::response::content;
use annulus_http::server::Accepted;
use annulus_http::{Body, Connection, Exchange, RequestBody, Stream, Timeouts};
use bytes::Bytes;
use futures_util::stream;
use http::Request;
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const IDLE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(20);

/// The sidecar has released the locks with `"renewal": "connection"` after two minutes, because their responses are silent.
#[tokio::test]
async fn a_connection_is_idle_only_after_its_response_has_ended() {
    let (server, mut client) = UnixStream::pair().unwrap();
    let timeouts = Timeouts { header: TIMEOUT, write: TIMEOUT, idle: IDLE, linger: TIMEOUT };
    let (_stop, stopped) = watch::channel(false);
    let handler = async |connection: Arc<Connection>, request: Request<RequestBody>| {
        let late = stream::once(async {
            sleep(5 * IDLE).await;
            Ok(Bytes::from("late"))
        });
        Ok(Exchange::new(&connection, &request).finish(Ok(content("text/plain", Body::stream(late))), false))
    };
    let serving = Accepted::new(Stream::Unix(server)).serve(timeouts, TokioExecutor::new(), stopped, handler);
    let requesting = async {
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    };
    let both = timeout(TIMEOUT, async { tokio::join!(serving, requesting).1 });
    let response = both.await.expect("the server closes the idle connection");
    assert!(response.ends_with("4\r\nlate\r\n0\r\n\r\n"), "{response}");
}
