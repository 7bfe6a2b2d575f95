//! Streaming of large responses through a sidecar. A truncated response must never look complete.

use std::net::SocketAddr;
use std::sync::Arc;

use annulus_client::sidecar::MIN_MEMORY;
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::fake::{Fake, PART_BYTES, Turn, answer};
use crate::sidecar::{TIMEOUT, in_flight, sidecar};

/// Larger than the buffers of two sockets.
const LONG: usize = 32 << 20;
/// Memory that a streamed response reserves, regardless of its size.
const HELD: usize = 256 * 1024;

/// Sends a GET without reading the response.
async fn start_get(at: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    let mut stream = socket.connect(at).await.unwrap();
    stream.write_all(b"GET /v1/kv/a HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
    stream
}

/// Reads the head of a response. Returns it with the start of the body.
async fn read_head(stream: &mut TcpStream) -> (String, Vec<u8>) {
    let mut read = Vec::new();
    let end = loop {
        assert!(timeout(TIMEOUT, stream.read_buf(&mut read)).await.unwrap().unwrap() > 0, "no head");
        if let Some(end) = read.windows(4).position(|end| end == b"\r\n\r\n") {
            break end + 4;
        }
    };
    let body = read.split_off(end);
    (String::from_utf8(read).unwrap(), body)
}

/// Reads until the connection is closed or reset.
async fn read_rest(stream: &mut TcpStream, body: &mut Vec<u8>) {
    while timeout(TIMEOUT, stream.read_buf(body)).await.unwrap().is_ok_and(|read| read > 0) {}
}

/// Writes a value of this length. Returns whether the sidecar has memory for it.
async fn has_memory(at: SocketAddr, bytes: usize) -> bool {
    let mut stream = TcpStream::connect(at).await.unwrap();
    let head = format!("PUT /v1/kv/b HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\nexpect: 100-continue\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let (head, _) = read_head(&mut stream).await;
    if head.starts_with("HTTP/1.1 429") {
        return false;
    }
    assert!(head.starts_with("HTTP/1.1 100"), "{head}");
    stream.write_all(&vec![b'v'; bytes]).await.unwrap();
    let (head, _) = read_head(&mut stream).await;
    assert!(head.starts_with("HTTP/1.1 201"), "{head}");
    true
}

#[tokio::test]
async fn large_response_is_streamed_to_a_slow_reader_with_little_memory() {
    let long = Turn::Long { bytes: LONG, is_declared: true };
    let fake = Fake::start([Turn::Break, long, answer(201), answer(201)]).await;
    let sidecar = sidecar(&fake).await;
    let mut reader = start_get(sidecar).await;
    let (head, mut body) = read_head(&mut reader).await;
    assert!(head.starts_with("HTTP/1.1 200") && head.contains(&format!("content-length: {LONG}\r\n")), "{head}");
    assert_eq!(fake.seen().len(), 2, "the connection to the member broke before there was a response");
    assert!(!has_memory(sidecar, MIN_MEMORY - HELD + 1).await, "the response takes some memory");
    assert!(has_memory(sidecar, MIN_MEMORY - HELD).await, "the rest is free");
    read_rest(&mut reader, &mut body).await;
    assert!(body.len() == LONG && body.iter().all(|byte| *byte == b'x'), "{} bytes", body.len());
    in_flight(sidecar, 0).await;
    let all_is_free = async {
        while !has_memory(sidecar, MIN_MEMORY).await {
            yield_now().await;
        }
    };
    timeout(TIMEOUT, all_is_free).await.unwrap();
}

#[tokio::test]
async fn truncated_response_never_looks_complete() {
    for is_declared in [true, false] {
        let cut = Arc::new(Notify::new());
        let fake = Fake::start([Turn::Cut { bytes: LONG, is_declared, cut: Arc::clone(&cut) }]).await;
        let mut reader = start_get(sidecar(&fake).await).await;
        // The member has not sent more than the first part yet.
        let (head, mut body) = read_head(&mut reader).await;
        while body.len() < PART_BYTES {
            assert!(timeout(TIMEOUT, reader.read_buf(&mut body)).await.unwrap().unwrap() > 0);
        }
        cut.notify_one();
        read_rest(&mut reader, &mut body).await;
        assert!(body.len() < 2 * PART_BYTES, "{} bytes", body.len());
        assert_eq!(head.contains(&format!("content-length: {LONG}\r\n")), is_declared, "{head}");
        assert_eq!(head.contains("transfer-encoding: chunked\r\n"), !is_declared, "{head}");
        assert!(!body.ends_with(b"0\r\n\r\n"), "the last chunk is missing");
        assert_eq!(fake.seen().len(), 1, "no other attempt can continue the response");
    }
}

#[tokio::test]
async fn truncated_response_resets_its_http_2_stream() {
    let cut = Arc::new(Notify::new());
    let fake = Fake::start([Turn::Cut { bytes: LONG, is_declared: false, cut: Arc::clone(&cut) }]).await;
    let address = sidecar(&fake).await;
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut client, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get(format!("http://{address}/v1/kv/a")).body(Empty::<Bytes>::new()).unwrap();
    let mut body = timeout(TIMEOUT, client.send_request(request)).await.unwrap().unwrap().into_body();
    assert!(timeout(TIMEOUT, body.frame()).await.unwrap().unwrap().is_ok());
    cut.notify_one();
    assert!(timeout(TIMEOUT, body.collect()).await.unwrap().is_err());
}
