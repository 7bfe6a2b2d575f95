//! HTTP requests to a port of a pod. They go through the API server, which reaches pods that this machine does not.
//!
//! ```text
//!  with credentials ──▶ port forwarding ──▶ TLS, verified ──▶ request with the token
//!  without ───────────▶ port forwarding, or else the API server's proxy for pods
//! ```
//!
//! The proxy is the second choice, because a NetworkPolicy can block it. It never gets a token: it does not verify the pod's certificate.

use annulus_api::agent;
use bytes::Bytes;
use futures_util::FutureExt;
use http::header::{AUTHORIZATION, HOST};
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Portforwarder};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tower::BoxError;

use crate::connect::{Server, chain};
use crate::credentials::Credentials;
use crate::port_error::Error;

const MAX_RESPONSE_BYTES: usize = 64 << 20;

#[derive(Debug, Clone)]
pub(crate) struct Request<'a> {
    pub(crate) pod: &'a str,
    pub(crate) port: u16,
    pub(crate) method: Method,
    /// Path and query.
    pub(crate) path: &'a str,
    pub(crate) body: Bytes,
}

/// A response of the pod, or an error of the proxy.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
}

/// Port forwarding that ends when it is dropped.
struct Tunnel(Portforwarder);

impl<'a> Request<'a> {
    pub(crate) fn get(pod: &'a str, port: u16, path: &'a str) -> Self {
        Self { pod, port, method: Method::GET, path, body: Bytes::new() }
    }

    /// Sends the request at most once. The caller sets the timeout.
    pub(crate) async fn send(&self, server: &Server, credentials: Option<&Credentials>) -> Result<Response, Error> {
        let pods = Api::<Pod>::namespaced(server.client.clone(), &server.namespace);
        let error = match pods.portforward(self.pod, &[self.port]).await {
            Ok(forwarder) => return self.through_tunnel(Tunnel(forwarder), credentials).await,
            Err(error) => Error::of_api(server, "get and create pods/portforward", error),
        };
        if credentials.is_some() {
            return Err(error);
        }
        let response = self.through_proxy(server).await?;
        let is_forbidden = response.status == StatusCode::FORBIDDEN && response.problem().is_none();
        if is_forbidden { Err(error) } else { Ok(response) }
    }

    async fn through_tunnel(&self, mut tunnel: Tunnel, credentials: Option<&Credentials>) -> Result<Response, Error> {
        let (stream, failure) =
            tunnel.0.take_stream(self.port).zip(tunnel.0.take_error(self.port)).expect("this port is forwarded");
        let request = http::Request::builder().method(&self.method).uri(self.path);
        let mut request = request.header(HOST, self.pod).body(Full::new(self.body.clone())).map_err(Error::failed)?;
        agent::add_to(request.headers_mut());
        let exchanged = async {
            let Some(credentials) = credentials else { return exchange(stream, request).await };
            let stream = credentials.connector.connect(self.pod, stream).await.map_err(handshake_failure)?;
            request.headers_mut().insert(AUTHORIZATION, credentials.authorization.clone());
            exchange(stream, request).await
        };
        tokio::select! {
            // The kubelet knows why the stream has ended.
            biased;
            Some(reason) = failure => Err(Error::Failed(forwarding_failure(self.port, &reason))),
            response = exchanged => response,
        }
    }

    async fn through_proxy(&self, server: &Server) -> Result<Response, Error> {
        let Self { pod, port, method, path, body } = self;
        let uri = format!("/api/v1/namespaces/{}/pods/{pod}:{port}/proxy{path}", server.namespace);
        let mut request =
            http::Request::builder().method(method).uri(uri).body(body.clone().into()).map_err(Error::failed)?;
        agent::add_to(request.headers_mut());
        Response::read(server.client.send(request).await.map_err(Error::failed)?).await
    }
}

/// Opens a connection for many requests, with TLS if there are credentials. It ends when its sender and its last response are dropped.
pub(crate) async fn open(
    server: &Server,
    pod: &str,
    port: u16,
    credentials: Option<&Credentials>,
) -> Result<SendRequest<Incoming>, Error> {
    async fn start(
        tunnel: Tunnel,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<SendRequest<Incoming>, Error> {
        let (sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(Error::failed)?;
        // The connection reports its errors through the responses.
        tokio::spawn(connection.map(|_| drop(tunnel)));
        Ok(sender)
    }
    let forwarder = Api::<Pod>::namespaced(server.client.clone(), &server.namespace).portforward(pod, &[port]).await;
    let mut tunnel =
        Tunnel(forwarder.map_err(|error| Error::of_api(server, "get and create pods/portforward", error))?);
    let stream = tunnel.0.take_stream(port).expect("this port is forwarded");
    match credentials {
        Some(credentials) => {
            start(tunnel, credentials.connector.connect(pod, stream).await.map_err(handshake_failure)?).await
        }
        None => start(tunnel, stream).await,
    }
}

fn handshake_failure(error: std::io::Error) -> Error {
    Error::Failed(format!("the TLS handshake failed: {}", annulus_tls::explain(&error).unwrap_or(chain(&error))))
}

/// Shortens the most common error. Container runtimes describe it in several lines.
fn forwarding_failure(port: u16, reason: &str) -> String {
    let reason = if reason.contains("connection refused") { "connection refused" } else { reason.trim() };
    format!("port {port} can't be forwarded: {reason}")
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: http::Request<Full<Bytes>>,
) -> Result<Response, Error> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(Error::failed)?;
    let response = async move { Response::read(sender.send_request(request).await.map_err(Error::failed)?).await };
    // The connection reports its errors through the response.
    let connection = connection.then(|_| std::future::pending());
    tokio::select! {
        response = response => response,
        never = connection => never,
    }
}

impl Response {
    async fn read(response: http::Response<impl hyper::body::Body<Error: Into<BoxError>>>) -> Result<Self, Error> {
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.map_err(Error::failed)?;
        Ok(Self { status, body: body.to_bytes() })
    }

    /// The type of an error of a member or a sidecar. Errors of the API server have none.
    pub(crate) fn problem(&self) -> Option<String> {
        self.error_field("type")
    }

    /// The text of an error. Members and sidecars call it `detail`, and the API server calls it `message`.
    pub(crate) fn reason(&self) -> String {
        self.error_field("detail").or_else(|| self.error_field("message")).unwrap_or_else(|| self.status.to_string())
    }

    fn error_field(&self, name: &str) -> Option<String> {
        Some(serde_json::from_slice::<Value>(&self.body).ok()?[name].as_str()?.trim_end().to_owned())
    }

    /// The body of a successful response.
    pub(crate) fn text(&self) -> Result<String, Error> {
        if !self.status.is_success() {
            return Err(Error::Failed(format!("{} ({})", self.reason(), self.status.as_u16())));
        }
        Ok(String::from_utf8_lossy(&self.body).into_owned())
    }

    /// The body of a successful response, parsed.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_str(&self.text()?).map_err(|error| Error::Failed(format!("invalid response: {error}")))
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.0.abort();
    }
}
