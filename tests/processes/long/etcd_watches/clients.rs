//! Clients for streams, which read only when the test asks for a response.

use annulus_etcd::Format;
use annulus_etcd::messages::{Empty, WatchCreateRequest, WatchRequest, WatchResponse};
use annulus_harness::{Store, until};
use bytes::{Buf, Bytes, BytesMut};
use http::Request;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::keyspaces::scene::WAIT_LIMIT;

/// A stream of watches over gRPC, on its own connection.
pub(crate) struct Watches {
    requests: mpsc::Sender<std::io::Result<Frame<Bytes>>>,
    received: Received,
}

/// A stream of JSON responses over HTTP/1.
pub(crate) struct Lines(Received);

struct Received {
    body: Incoming,
    buffer: BytesMut,
    _connection: JoinSet<hyper::Result<()>>,
}

impl Received {
    /// Appends the next data to the buffer. The error has the code and the text of gRPC, if there are any.
    async fn read(&mut self) -> Result<(), String> {
        let frame = timeout(WAIT_LIMIT, self.body.frame()).await.expect("the member responds").ok_or("ended")?;
        let data = frame.map_err(|error| error.to_string())?.into_data().map_err(|frame| {
            let trailers = frame.into_trailers().unwrap();
            ["grpc-status", "grpc-message"].map(|name| trailers[name].to_str().unwrap()).join(" ")
        })?;
        self.buffer.extend_from_slice(&data);
        Ok(())
    }
}

impl Watches {
    /// Opens a stream, and waits until its first watch is created.
    pub(super) async fn open(store: &Store, index: usize, create: WatchCreateRequest) -> Self {
        Self::open_with(store, index, create, false).await
    }

    pub(super) async fn open_with(
        store: &Store,
        index: usize,
        create: WatchCreateRequest,
        requires_leader: bool,
    ) -> Self {
        let socket = connect(&store.spec(index).client_address).await;
        Self::over(socket, "hasleader", &requires_leader.to_string(), create).await
    }

    /// Sends one field of metadata.
    pub(crate) async fn over(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        name: &str,
        value: &str,
        create: WatchCreateRequest,
    ) -> Self {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.unwrap();
        let ((requests, mut receiver), connection) = (mpsc::channel(16), JoinSet::from_iter([connection]));
        let request = Request::post("http://test/etcdserverpb.Watch/Watch")
            .header("content-type", "application/grpc")
            .header(name, value)
            .body(StreamBody::new(futures_util::stream::poll_fn(move |context| receiver.poll_recv(context))));
        let (head, body) = sender.send_request(request.unwrap()).await.unwrap().into_parts();
        assert_eq!(head.headers.get("grpc-message"), None);
        let mut watches =
            Self { requests, received: Received { body, buffer: BytesMut::new(), _connection: connection } };
        assert!(!watches.create(create).await.canceled);
        watches
    }

    async fn send(&self, request: WatchRequest) {
        self.requests.send(Ok(Frame::data(Format::Grpc.streamed(&request)))).await.unwrap();
    }

    pub(crate) async fn create(&mut self, create: WatchCreateRequest) -> WatchResponse {
        self.send(WatchRequest { create_request: Some(create), ..WatchRequest::default() }).await;
        let response = self.next().await.unwrap();
        assert!(response.created, "{response:?}");
        response
    }

    pub(super) async fn request_progress(&self) {
        self.send(WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() }).await;
    }

    pub(crate) async fn next(&mut self) -> Result<WatchResponse, String> {
        loop {
            let buffer = &mut self.received.buffer;
            let end = buffer.get(1..5).map(|mut length| 5 + length.get_u32() as usize);
            if let Some(end) = end.filter(|end| *end <= buffer.len()) {
                return Ok(WatchResponse::decode(buffer.split_to(end).freeze().slice(5..)).unwrap());
            }
            self.received.read().await?;
        }
    }

    /// Reads one event for each revision from `first` to at least `last`. Returns the next revision.
    pub(crate) async fn expect_revisions(&mut self, first: u64, last: u64) -> u64 {
        let mut next = first;
        while next <= last {
            let response = self.next().await.unwrap();
            for event in response.events {
                assert_eq!(event.kv.unwrap().mod_revision.cast_unsigned(), next);
                next += 1;
            }
            assert_eq!(response.header.unwrap().revision.cast_unsigned() + 1, next);
        }
        next
    }
}

impl Lines {
    /// Sends a request to a path below `/v3/`.
    pub(super) async fn open(store: &Store, index: usize, path: &str, body: Value) -> Self {
        Self::over(connect(&store.spec(index).client_address).await, None, path, body).await
    }

    pub(crate) async fn over(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        token: Option<&str>,
        path: &str,
        body: Value,
    ) -> Self {
        let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await.unwrap();
        let connection = JoinSet::from_iter([connection]);
        let request = Request::post(format!("/v3/{path}")).header("host", "test");
        let request = token.into_iter().fold(request, |request, token| request.header("authorization", token));
        let response = sender.send_request(request.body(Full::<Bytes>::from(body.to_string())).unwrap()).await.unwrap();
        Self(Received { body: response.into_body(), buffer: BytesMut::new(), _connection: connection })
    }

    /// Returns the next result, or the text of the error.
    pub(crate) async fn next(&mut self) -> Result<Value, String> {
        let mut searched = 0;
        loop {
            if let Some(at) = self.0.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                let mut line: Value = serde_json::from_slice(&self.0.buffer.split_to(searched + at + 1)).unwrap();
                return line.get_mut("result").map(Value::take).ok_or_else(|| line["error"].to_string());
            }
            searched = self.0.buffer.len();
            self.0.read().await?;
        }
    }
}

pub(crate) async fn connect(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).await.unwrap();
    socket.set_nodelay(true).unwrap();
    socket
}

pub(super) fn all_keys(start_revision: u64) -> WatchCreateRequest {
    WatchCreateRequest { range_end: "\0".into(), start_revision: start_revision.cast_signed(), ..one_key("\0") }
}

pub(crate) fn one_key(key: &str) -> WatchCreateRequest {
    WatchCreateRequest { key: key.to_owned().into(), ..WatchCreateRequest::default() }
}

pub(super) async fn until_metric(store: &Store, name: &str, value: u32) {
    let has_value = async || (store.metric(0, name).await? == f64::from(value)).then_some(());
    until(&format!("{name} is {value}"), WAIT_LIMIT, has_value).await;
}
