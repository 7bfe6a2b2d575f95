//! One HTTP/1.1 connection, with or without TLS.
//!
//! It is opened again only after a response with `Connection: close`, which a member sends while it is not ready.

use annulus_harness::{Events, HttpResponse};
use annulus_http::Stream;
use annulus_tls::Connector;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub struct Connection {
    address: String,
    tls: Option<Connector>,
    sender: SendRequest<Full<Bytes>>,
    must_reopen: bool,
    pub token: Option<String>,
}

impl Connection {
    pub async fn open(address: &str, tls: Option<&Connector>, token: Option<String>) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream = match tls {
            Some(tls) => Stream::Tls(Box::new(tls.connect("127.0.0.1", stream).await?)),
            None => Stream::Tcp(stream),
        };
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self { address: address.to_owned(), tls: tls.cloned(), sender, must_reopen: false, token })
    }

    /// `head` is a method and a path, and one more line for each header.
    pub async fn request(&mut self, head: &str, body: impl ToString) -> Result<Response<Incoming>> {
        if self.must_reopen {
            *self = Self::open(&self.address, self.tls.as_ref(), self.token.clone()).await?;
        }
        let mut lines = head.lines();
        let (method, path) = lines.next().and_then(|line| line.split_once(' ')).unwrap();
        let mut request = Request::builder().method(method).uri(path).header("host", "test");
        let authorization = self.token.as_ref().map(|token| format!("authorization: Bearer {token}"));
        for (name, value) in lines.chain(authorization.as_deref()).map(|line| line.split_once(": ").unwrap()) {
            request = request.header(name, value);
        }
        self.sender.ready().await?;
        let response = self.sender.send_request(request.body(body.to_string().into())?).await?;
        self.must_reopen = response.headers().get("connection").is_some_and(|value| value == "close");
        Ok(response)
    }

    pub async fn watch(mut self, head: &str) -> Events {
        let response = self.request(head, "").await.unwrap();
        assert_eq!(response.status(), 200, "{head}");
        Events::new(response.into_body())
    }

    pub async fn try_send(&mut self, head: &str, body: impl ToString) -> Result<HttpResponse> {
        let (parts, body) = self.request(head, body).await?.into_parts();
        // The body of a watch never ends.
        let is_watch = parts.headers.get("content-type").is_some_and(|kind| kind == "text/event-stream");
        let body = if is_watch { Bytes::new() } else { body.collect().await?.to_bytes() };
        Ok(HttpResponse { status: parts.status.as_u16(), headers: parts.headers, body })
    }

    pub async fn send(&mut self, head: &str, body: impl ToString) -> HttpResponse {
        self.try_send(head, body).await.unwrap_or_else(|error| panic!("{head}: {error:?}"))
    }

    pub async fn expect(&mut self, status: u16, head: &str, body: impl ToString) -> HttpResponse {
        let response = self.send(head, body).await;
        assert_eq!(response.status, status, "{head}: {}", response.text());
        response
    }
}
