//! Correct HTTP/2 clients that reach the limits of h2. None may lose its connection.

use std::time::Duration;

use annulus_http::response::content;
use annulus_http::server::{Accepted, MAX_STREAMS};
use annulus_http::{Exchange, RequestBody, Stream, Timeouts};
use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt;
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(60);
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const END_STREAM: u8 = 1;
const ACKNOWLEDGEMENT: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Starts a POST. `/read` returns the length of its body after [`Client::release`], and `/drop` responds at once.
fn start(stream: u32, path: &str) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, stream, &[b"\x83\x86\x04\x05", path.as_bytes()].concat())
}

struct Client {
    socket: BufReader<UnixStream>,
    release: watch::Sender<bool>,
    _stop: watch::Sender<bool>,
}

impl Client {
    async fn connect() -> Self {
        let (socket, served) = UnixStream::pair().unwrap();
        let ((stop, stopped), (release, released)) = (watch::channel(false), watch::channel(false));
        let timeouts = Timeouts { header: TIMEOUT, write: TIMEOUT, idle: TIMEOUT, linger: TIMEOUT };
        let handler = move |connection: std::sync::Arc<_>, request: Request<RequestBody>| {
            let mut released = released.clone();
            async move {
                let (exchange, mut text) = (Exchange::new(&connection, &request), "dropped".to_owned());
                if request.uri().path() == "/read" {
                    _ = released.wait_for(|released| *released).await;
                    text = request
                        .collect()
                        .await
                        .map_or_else(|error| error.to_string(), |it| it.to_bytes().len().to_string());
                }
                Ok(exchange.finish(Ok(content("text/plain", Bytes::from(text))), false))
            }
        };
        tokio::spawn(Accepted::new(Stream::Unix(served)).with_grpc().serve(
            timeouts,
            TokioExecutor::new(),
            stopped,
            handler,
        ));
        let mut client = Self { socket: BufReader::new(socket), release, _stop: stop };
        client.send(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, b"")].concat()).await;
        // The window of the server applies after this acknowledgement.
        client.send(&frame(SETTINGS, ACKNOWLEDGEMENT, 0, b"")).await;
        client
    }

    /// Sends frames, and waits until the server has processed them.
    async fn send(&mut self, frames: &[u8]) {
        let (mut reader, mut writer) = tokio::io::split(&mut self.socket);
        let frames = [frames, &frame(PING, 0, 0, &[0; 8])].concat();
        let (written, _) = tokio::join!(writer.write_all(&frames), receive(&mut reader, PING, 0));
        written.unwrap();
    }

    /// Ends the body of a request for `/read`, and returns the response.
    async fn finish(&mut self, stream: u32) -> String {
        self.release.send_replace(true);
        self.socket.write_all(&frame(DATA, END_STREAM, stream, b"")).await.unwrap();
        String::from_utf8(receive(&mut self.socket, DATA, stream).await).unwrap()
    }

    async fn assert_works(&mut self) {
        self.send(&start(1_000_001, "/read")).await;
        assert_eq!(self.finish(1_000_001).await, "0");
    }
}

/// Returns the payload of the next frame of this kind and stream.
async fn receive(socket: &mut (impl AsyncReadExt + Unpin), kind: u8, stream: u32) -> Vec<u8> {
    loop {
        let mut head = [0; 9];
        timeout(TIMEOUT, socket.read_exact(&mut head)).await.unwrap().unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        socket.read_exact(&mut payload).await.unwrap();
        assert_ne!(head[3], GO_AWAY, "{}", String::from_utf8_lossy(&payload));
        if head[3] == kind && head[5..] == stream.to_be_bytes() {
            return payload;
        }
    }
}

#[tokio::test]
async fn small_and_empty_frames_wait_for_a_handler_that_does_not_read() {
    let mut client = Client::connect().await;
    let pair = [frame(DATA, 0, 1, b"renewal"), frame(DATA, 0, 1, b"")].concat();
    client.send(&[start(1, "/read"), pair.repeat(20_000)].concat()).await;
    for _ in 0..3000 {
        client.send(&pair).await;
    }
    assert_eq!(client.finish(1).await, "161000");
}

#[tokio::test]
async fn every_stream_may_have_an_unread_small_frame() {
    let mut client = Client::connect().await;
    let request = |stream| [start(stream, "/read"), frame(DATA, 0, stream, b"x")].concat();
    client.send(&Vec::from_iter((0..MAX_STREAMS).flat_map(|number| request(2 * number + 1)))).await;
    assert_eq!(client.finish(1).await, "1");
}

#[tokio::test]
async fn an_endless_backlog_ends_only_its_request() {
    let mut client = Client::connect().await;
    client.send(&[start(1, "/read"), start(3, "/read"), frame(DATA, 0, 3, b"x")].concat()).await;
    for _ in 0..12 {
        client.send(&frame(DATA, 0, 1, &[0; 200]).repeat(1024)).await;
    }
    assert!(client.finish(1).await.contains("in small frames were waiting"));
    assert_eq!(client.finish(3).await, "1");
}

#[tokio::test]
async fn frames_may_follow_the_response() {
    let mut client = Client::connect().await;
    client.socket.write_all(&start(1, "/drop")).await.unwrap();
    assert_eq!(receive(&mut client.socket, DATA, 1).await, b"dropped");
    client.send(&frame(DATA, 0, 1, b"renewal").repeat(10_000)).await;
    client.assert_works().await;
}

#[tokio::test]
async fn any_number_of_requests_may_be_cancelled_at_once() {
    let mut client = Client::connect().await;
    let cancelled = |stream| [start(stream, "/read"), frame(RESET, 0, stream, &8_u32.to_be_bytes())].concat();
    client.send(&Vec::from_iter((0..20_000).flat_map(|number| cancelled(2 * number + 1)))).await;
    client.assert_works().await;
}

#[tokio::test]
async fn any_number_of_frames_may_arrive_for_closed_streams() {
    let mut client = Client::connect().await;
    client.send(&start(9999, "/drop")).await;
    client.send(&Vec::from_iter((0..3000).flat_map(|number| frame(DATA, END_STREAM, 2 * number + 1, b"late")))).await;
    client.assert_works().await;
}
