//! Requests that hyper cannot read are rejected in plain words.

use std::sync::Arc;
use std::time::Duration;

use annulus_http::server::Accepted;
use annulus_http::{Connection, Exchange, Memory, Quota, RequestBody, Stream, Timeouts, response, upload};
use http::{Request, StatusCode};
use hyper_util::rt::TokioExecutor;
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Sends these bytes and nothing more. Returns the response of a server that reads the body of each request.
async fn send(bytes: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let accepted = Accepted::new(Stream::Tcp(listener.accept().await.unwrap().0));
    let timeouts = Timeouts { header: TIMEOUT, write: TIMEOUT, idle: TIMEOUT, linger: TIMEOUT };
    let (_stop, stopped) = watch::channel(false);
    let handler = async |connection: Arc<Connection>, request: Request<RequestBody>| {
        let exchange = Exchange::new(&connection, &request);
        let memory = Memory { quota: Quota::new(1000, Gauge::default()), server: "test" };
        let limits = upload::Limits { bytes: 1000, memory: &memory, timeout: TIMEOUT };
        let read = upload::read(request.into_body(), limits).await;
        Ok(exchange.finish(read.map(|_| response::empty(StatusCode::NO_CONTENT)), true))
    };
    let serving = accepted.serve(timeouts, TokioExecutor::new(), stopped, handler);
    let requesting = async {
        client.write_all(bytes.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    };
    timeout(TIMEOUT, async { tokio::join!(serving, requesting).1 }).await.unwrap()
}

#[tokio::test]
async fn a_malformed_head_is_rejected_with_the_remedy() {
    for (head, reason) in [
        ("G@T / HTTP/1.1", "its method has a character"),
        ("GET /a b HTTP/1.1", "a space in the path is written `%20`"),
        ("GET / HTTP/7.0", "must end with `HTTP/1.1`"),
        ("GET /\u{1} HTTP/1.1", "must be percent-encoded"),
        ("GET / HTTP/1.1\r\nno colon", "each one is a line like `Name: value`"),
        ("GET / HTTP/1.1\r\nHost : a", "without a space before the colon"),
        ("PUT / HTTP/1.1\r\nContent-Length: +5", "`Content-Length` must be a whole number"),
        ("PUT / HTTP/1.1\r\nTransfer-Encoding: gzip", "`Transfer-Encoding` must be `chunked`"),
        ("PUT / HTTP/1.0\r\nTransfer-Encoding: chunked", "`Transfer-Encoding` needs HTTP/1.1"),
    ] {
        let response = send(&format!("{head}\r\n\r\n")).await;
        assert!(response.starts_with("HTTP/1.1 400") && response.contains(reason), "{head}\n{response}");
        assert!(!response.contains("parsed"), "{response}");
    }
}

#[tokio::test]
async fn a_malformed_body_is_rejected_with_the_reason() {
    for (encoding, body, reason) in [
        ("Transfer-Encoding: chunked", "x\r\n", "each one is its length in hexadecimal digits"),
        ("Transfer-Encoding: chunked", "1\r\nabc\r\n", "each one is its length in hexadecimal digits"),
        ("Transfer-Encoding: chunked", "5\r\na", "the connection ended before all of it arrived"),
        ("Content-Length: 5", "abc", "the connection ended before all of it arrived"),
    ] {
        let response = send(&format!("PUT / HTTP/1.1\r\nHost: a\r\n{encoding}\r\n\r\n{body}")).await;
        assert!(response.starts_with("HTTP/1.1 400") && response.contains(reason), "{body}\n{response}");
    }
}
