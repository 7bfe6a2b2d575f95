//! Connection limits, timeouts, HTTP/2 and memory use.

use hyper_util::rt::TokioIo;

use super::*;
use annulus_http::server::LocalExecutor;

#[test]
fn connections_over_the_limit_are_rejected_until_one_closes() {
    let limits = Limits { max_connections: 2, ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        let mut first = server.connect().await;
        let mut second = server.connect().await;
        assert_eq!(first.call("GET /healthz", &[], b"").await.status, 200);
        assert_eq!(second.call("GET /healthz", &[], b"").await.status, 200);
        let mut third = server.connect().await;
        let response = third.response().await;
        assert_eq!(response.problem(503, "too-many-connections")["limit"], 2);
        third.closed().await;
        assert_eq!(server.resources.metrics.http.connections_refused.get(), 1);
        drop(first);
        // The server rejects connections until it has noticed the close.
        loop {
            let mut client = server.connect().await;
            client.send(b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n").await;
            if client.read().await && client.unread.starts_with(b"HTTP/1.1 200") {
                break;
            }
        }
    });
}

#[test]
fn an_idle_connection_is_closed_and_a_waiting_one_is_not() {
    let soon = Duration::from_millis(50);
    let limits = Limits { idle_timeout: soon, header_timeout: soon, ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        let mut idle = server.connect().await;
        assert_eq!(idle.call("GET /healthz", &[], b"").await.status, 200);
        server.fake.silent.set(true);
        let mut waiting = server.connect().await;
        waiting.send(b"GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n").await;
        idle.closed().await;
        // The request is still pending long after the idle timeout.
        let more = tokio::time::timeout(Duration::from_millis(200), waiting.read()).await;
        assert!(more.is_err(), "{more:?}");
    });
}

#[test]
fn an_http2_client_that_does_not_finish_its_preface_is_disconnected() {
    let limits = Limits { header_timeout: Duration::from_millis(50), ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        let mut client = server.connect().await;
        client.send(b"PRI * HTTP/2.0\r\n").await;
        let ended = async { while client.read().await {} };
        tokio::time::timeout(Duration::from_secs(10), ended).await.expect("the server closes the connection");
    });
}

#[test]
fn a_client_that_does_not_read_is_disconnected() {
    let limits = Limits { write_timeout: Duration::from_millis(50), ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        server.fake.put("a", vec![0; 1024 * 1024]);
        let mut client = server.connect().await;
        let requests = b"GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n".repeat(64);
        client.send(&requests).await;
        let connections = &server.resources.metrics.http.client_connections;
        let mut tick = tokio::time::interval(Duration::from_millis(5));
        while connections.get() > 0 || server.fake.submitted.borrow().is_empty() {
            tick.tick().await;
        }
        assert_eq!(server.resources.metrics.http.bytes_in_flight.get(), 0);
    });
}

#[test]
fn bytes_in_flight_are_bounded_over_all_connections() {
    let limits = Limits { max_bytes_in_flight: 1000, ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        server.fake.silent.set(true);
        let mut first = server.connect().await;
        first
            .send(&[&b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 800\r\n\r\n"[..], &[0; 800]].concat())
            .await;
        let mut tick = tokio::time::interval(Duration::from_millis(1));
        while server.fake.submitted.borrow().is_empty() {
            tick.tick().await;
        }
        let response = server.call("PUT /v1/kv/b", &[], &[0; 300]).await;
        assert_eq!(response.problem(429, "overloaded")["limit"], 1000);
        assert_eq!(response.header("retry-after"), Some("1"));
        drop(first);
        while server.resources.metrics.http.bytes_in_flight.get() > 0 {
            tick.tick().await;
        }
        server.fake.silent.set(false);
        assert_eq!(server.call("PUT /v1/kv/b", &[], &[0; 300]).await.status, 201);
    });
}

#[test]
fn pipelined_responses_keep_their_order() {
    client_port(async |server| {
        let mut client = server.connect().await;
        let requests: String = (0..50)
            .map(|n| format!("PUT /v1/kv/{n} HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nxGET /v1/kv/{n} HTTP/1.1\r\nHost: a\r\n\r\n"))
            .collect();
        client.send(requests.as_bytes()).await;
        for n in 0..50 {
            let put = client.response().await;
            assert_eq!((put.status, put.header("etag")), (201, Some(&*format!("\"{}\"", 17 + n))));
            assert_eq!(client.response().await.status, 200);
        }
    });
}

#[test]
fn http2_works_with_prior_knowledge() {
    client_port(async |server| {
        let stream = TcpStream::connect(server.address).await.unwrap();
        let handshake = hyper::client::conn::http2::handshake(LocalExecutor, TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.unwrap();
        let connection = spawn_local(connection);
        let body = http_body_util::Full::new(Bytes::from_static(b"value"));
        let request = http::Request::put(format!("http://{}/v1/kv/a%2Fb?ttl=1m", server.address)).body(body).unwrap();
        let response = sender.send_request(request).await.unwrap();
        assert_eq!((response.status().as_u16(), response.headers()["etag"].to_str().unwrap()), (201, "\"17\""));
        assert_eq!(response.headers()["annulus-epoch"], "5");
        let large = http_body_util::Full::new(Bytes::from(vec![0; 1_048_577]));
        let request = http::Request::put(format!("http://{}/v1/kv/c", server.address)).body(large).unwrap();
        assert_eq!(sender.send_request(request).await.unwrap().status().as_u16(), 413);
        assert_eq!(server.fake.keys.borrow()[&b"a/b"[..]].value, "value");
        drop(sender);
        connection.await.unwrap().unwrap();
    });
}

#[test]
fn http2_waits_briefly_for_the_short_body_of_a_rejected_request() {
    client_port(async |server| {
        let stream = TcpStream::connect(server.address).await.unwrap();
        let handshake = hyper::client::conn::http2::handshake(LocalExecutor, TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.unwrap();
        let connection = spawn_local(connection);
        let frames = futures_util::stream::pending::<std::io::Result<hyper::body::Frame<Bytes>>>();
        let request = http::Request::put("http://a/v1/kv/a?ttl=soon").header("content-length", 1);
        let started = std::time::Instant::now();
        let response = sender.send_request(request.body(http_body_util::StreamBody::new(frames)).unwrap()).await;
        assert_eq!(response.unwrap().status().as_u16(), 422);
        assert!(started.elapsed() >= Duration::from_millis(250));
        connection.abort();
    });
}

#[test]
fn the_idle_timeout_does_not_cut_off_a_slow_reader() {
    let limits = Limits { idle_timeout: Duration::from_millis(100), ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        server.fake.put("a", vec![b'x'; 4 << 20]);
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        // With a small buffer, most of the response waits at the server.
        socket.set_recv_buffer_size(32 * 1024).unwrap();
        let mut client = Client { stream: socket.connect(server.address).await.unwrap(), unread: Vec::new() };
        client.send(b"GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let (mut tick, mut read) = (tokio::time::interval(Duration::from_millis(10)), 0);
        while read < 4 << 20 {
            tick.tick().await;
            let mut part = vec![0; 64 * 1024];
            let count = client.stream.read(&mut part).await.unwrap();
            assert!(count > 0, "closed after {read} bytes");
            read += count;
        }
    });
}

/// A connection over HTTP/2 that grants the server this window for each response.
async fn http2(
    server: &Server,
    window: u32,
) -> hyper::client::conn::http2::SendRequest<http_body_util::combinators::BoxBody<Bytes, std::io::Error>> {
    let stream = TcpStream::connect(server.address).await.unwrap();
    let mut builder = hyper::client::conn::http2::Builder::new(LocalExecutor);
    let handshake = builder.initial_stream_window_size(window).handshake(TokioIo::new(stream)).await;
    let (sender, connection) = handshake.unwrap();
    // It ends with the test.
    spawn_local(async move { _ = connection.await });
    sender
}

fn in_parts(
    parts: impl futures_util::Stream<Item = Bytes> + Send + Sync + 'static,
) -> http_body_util::combinators::BoxBody<Bytes, std::io::Error> {
    use futures_util::StreamExt;
    http_body_util::combinators::BoxBody::new(http_body_util::StreamBody::new(
        parts.map(|part| Ok(hyper::body::Frame::data(part))),
    ))
}

#[test]
fn slow_bodies_over_http2_may_take_longer_than_the_timeout() {
    let soon = Duration::from_millis(500);
    let limits = Limits { body_timeout: soon, write_timeout: soon, ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        let mut sender = http2(&server, 65_535).await;
        let uri = format!("http://{}/v1/kv/a", server.address);
        let parts = futures_util::stream::unfold(0, |sent| async move {
            tokio::time::sleep(Duration::from_millis(40)).await;
            (sent < 16).then(|| (Bytes::from(vec![b'x'; annulus_http::upload::PACE_BYTES]), sent + 1))
        });
        let put = http::Request::put(&uri).body(in_parts(parts)).unwrap();
        assert_eq!(sender.send_request(put).await.unwrap().status().as_u16(), 201);
        let get = http::Request::get(&uri).body(in_parts(futures_util::stream::empty())).unwrap();
        let mut body = sender.send_request(get).await.unwrap().into_body();
        let mut read = 0;
        while let Some(frame) = http_body_util::BodyExt::frame(&mut body).await {
            read += frame.unwrap().into_data().unwrap().len();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(read, 16 * annulus_http::upload::PACE_BYTES);
    });
}

#[test]
fn a_head_that_is_too_large_over_http2_is_431_with_the_limit() {
    client_port(async |server| {
        let mut sender = http2(&server, 65_535).await;
        let request = http::Request::get(format!("http://{}/v1/kv/a", server.address)).header("x", "x".repeat(100_000));
        let response =
            sender.send_request(request.body(in_parts(futures_util::stream::empty())).unwrap()).await.unwrap();
        assert_eq!(
            (response.status().as_u16(), &response.headers()["cache-control"]),
            (431, &"no-store".parse().unwrap())
        );
        let body = http_body_util::BodyExt::collect(response.into_body()).await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&body).contains("problems/head-too-large"));
    });
}

#[test]
fn no_response_may_be_cached() {
    client_port(async |server| {
        server.fake.put("a", "v");
        for request in [
            "GET /v1/kv/a",
            "HEAD /v1/kv/a",
            "PUT /v1/kv/a",
            "DELETE /v1/kv/a",
            "GET /v1/kv/a",
            "GET /v1/kv",
            "GET /v1/ring",
            "GET /healthz",
            "GET /readyz",
            "GET /metrics",
            "GET /openapi.json",
            "GET /nothing",
            "PATCH /v1/kv/a",
        ] {
            let response = server.call(request, &[], b"").await;
            assert_eq!(response.header("cache-control"), Some("no-store"), "{request} {}", response.status);
        }
    });
}

#[test]
fn a_stopping_member_closes_connections_after_each_response() {
    client_port(async |server| {
        let mut client = server.connect().await;
        assert_eq!(client.call("GET /healthz", &[], b"").await.header("connection"), None);
        server.resources.leave();
        let response = client.call("GET /healthz", &[], b"").await;
        assert_eq!((response.status, response.header("connection")), (200, Some("close")));
        client.closed().await;
    });
}

#[test]
fn shutdown_finishes_open_requests_and_rejects_new_connections() {
    client_port(async |server| {
        server.fake.put("a", "v");
        let mut idle = server.connect().await;
        assert_eq!(idle.call("GET /v1/kv/a", &[], b"").await.status, 200);
        let mut open = server.connect().await;
        open.send(b"PUT /v1/kv/b HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nva").await;
        let mut tick = tokio::time::interval(Duration::from_millis(1));
        while server.resources.metrics.http.bytes_in_flight.get() == 0 {
            tick.tick().await;
        }
        server.shutdown.send(true).unwrap();
        idle.closed().await;
        assert!(TcpStream::connect(server.address).await.is_err());
        open.send(b"lue").await;
        assert_eq!(open.response().await.status, 201);
        open.closed().await;
        server.serving.await.unwrap();
    });
}

#[test]
fn a_rejected_body_is_discarded_or_the_response_announces_the_close() {
    client_port(|server| async move {
        let mut client = server.connect().await;
        assert_eq!(client.call("PUT /v1/kv/a?ttl=never", &[], &[0; 30_000]).await.header("connection"), None);
        let unsent = client.call("PUT /v1/kv/a?ttl=never", &["Content-Length: 1000000"], b"").await;
        assert_eq!((unsent.status, unsent.header("connection")), (422, Some("close")));
    });
}
