//! Malformed requests, slow clients and too many connections. The sidecar responds or closes the connection, and keeps
//! serving.

use std::time::Duration;

use annulus_harness::{Dev, Http, Sidecar, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const WAIT_LIMIT: Duration = Duration::from_secs(30);

/// Sends raw bytes and reads until the server closes the connection.
async fn send_raw(address: &str, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.expect("connect to the sidecar");
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(bytes).await;
    let mut response = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(read @ 1..) =
        timeout(WAIT_LIMIT, stream.read(&mut buffer)).await.expect("the server responds or closes")
    {
        response.extend_from_slice(&buffer[..read]);
    }
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn malformed_requests_are_rejected() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let address = sidecar.address();
    let close = "Connection: close\r\n";
    let huge = format!("GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nX-Huge: {}\r\n\r\n", "h".repeat(100_000));
    let long = format!("PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", 100 << 20);
    let chunked = format!(
        "POST /v1/txn HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n{}",
        format!("100000\r\n{}\r\n", "c".repeat(1 << 20)).repeat(16)
    );
    for (bytes, begins) in [
        ("nonsense\r\n\r\n".to_owned(), "HTTP/1.1 400"),
        ("\0\x01\x02\x03".repeat(100), ""),
        (huge, "HTTP/1.1 431"),
        (format!("GET /v1/kv/a HTTP/1.1\r\n{close}\r\n"), "HTTP/1.1 400"),
        (format!("GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nHost: y\r\n{close}\r\n"), "HTTP/1.1 400"),
        (long, "HTTP/1.1 413"),
        (chunked, "HTTP/1.1 413"),
        (
            format!("PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n{close}\r\nzz\r\n"),
            "HTTP/1.1 400",
        ),
        (format!("BREW /v1/kv/a HTTP/1.1\r\nHost: x\r\n{close}\r\n"), "HTTP/1.1 405"),
        (format!("GET http://elsewhere/v1/kv/none HTTP/1.1\r\nHost: x\r\n{close}\r\n"), "HTTP/1.1 404"),
        (format!("CONNECT elsewhere:80 HTTP/1.1\r\nHost: x\r\n{close}\r\n"), "HTTP/1.1 404"),
        (format!("GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nAnnulus-Fance: 1\r\n{close}\r\n"), "HTTP/1.1 400"),
    ] {
        let response = send_raw(&address, bytes.as_bytes()).await;
        let shown: String = bytes.chars().take(80).collect();
        assert!(response.starts_with(begins), "{shown:?}: {response}");
        assert_eq!(Http::default().put(&address, "a", "x").await.expect("a response").status / 100, 2);
    }
}

#[tokio::test]
async fn slow_clients_do_not_block_others() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let (address, http) = (sidecar.address(), Http::default());
    http.put(&address, "large", "v".repeat(1 << 20)).await.expect("a response");
    let mut readers = Vec::new();
    for _ in 0..20 {
        let mut reader = TcpStream::connect(&address).await.expect("connect to the sidecar");
        reader.write_all(&b"GET /v1/kv/large HTTP/1.1\r\nHost: x\r\n\r\n".repeat(50)).await.expect("send the request");
        readers.push(reader);
    }
    let mut slow = TcpStream::connect(&address).await.expect("connect to the sidecar");
    slow.write_all(b"GET /v1/kv/a HTTP/1.1\r\nHos").await.expect("send the request");
    let closed = tokio::spawn(async move {
        let mut unread = [0; 100];
        timeout(WAIT_LIMIT, slow.read(&mut unread)).await.expect("it is closed in time")
    });
    while !closed.is_finished() {
        assert_eq!(http.get(&address, "/v1/kv/none").await.expect("a response").status, 404);
    }
    assert!(matches!(closed.await.expect("the task does not panic"), Ok(0) | Err(_)));
}

#[tokio::test]
async fn connections_are_limited_and_the_status_port_stays_available() {
    let dev = Dev::ready().await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let mut open = Vec::new();
    for number in 0..10_000 {
        let mut stream = TcpStream::connect(sidecar.address()).await.expect("connect to the sidecar");
        let has_room = open.len() < 1024;
        if has_room {
            // A connection without a request is closed after a few seconds, and this loop may take longer.
            stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("send the request");
        }
        let mut response = [0; 12];
        timeout(WAIT_LIMIT, stream.read_exact(&mut response)).await.expect("in time").expect("a response");
        let expected = if has_room { b"HTTP/1.1 200" } else { b"HTTP/1.1 503" };
        assert_eq!(&response, expected, "{number}");
        if has_room {
            open.push(stream);
        }
    }
    let metrics = Http::default().get(&sidecar.status_address(), "/metrics").await.expect("a response").text();
    assert!(metrics.contains("annulus_sidecar_connections 1024"), "{metrics}");
    drop(open);
    let is_served = async || {
        Http::default().get(&sidecar.address(), "/healthz").await.ok().filter(|response| response.status == 200)
    };
    until("new connections are accepted again", WAIT_LIMIT, is_served).await;
}
