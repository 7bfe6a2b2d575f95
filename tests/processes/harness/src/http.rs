//! A plain HTTP client without retries or routing, which sees the same responses as `curl`.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use ::http::{HeaderMap, Method, Request, Response, header};
use annulus_client::annulus_tls::{Connector, Options, Pem};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::credentials::Credentials;

/// Longer than a member's own request timeout.
const WAIT_LIMIT: Duration = Duration::from_secs(15);

/// An HTTP client that sends each request once, to the given address.
#[derive(Debug, Clone)]
pub struct Http {
    client: Client<HttpConnector, Full<Bytes>>,
    tls: Option<Connector>,
    token_file: Option<PathBuf>,
}

/// An HTTP response with its complete body.
#[derive(Debug, Clone)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// A request that got no response.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Failure {
    /// There was no connection, so nothing was sent.
    #[error("no connection: {0}")]
    NotSent(String),
    /// The member may have received the request.
    #[error("no response: {0}")]
    Unknown(String),
}

impl Default for Http {
    fn default() -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self { client: Client::builder(TokioExecutor::new()).build(connector), tls: None, token_file: None }
    }
}

impl Http {
    /// With a CA, each request has its own TLS connection.
    pub fn with_credentials(Credentials { ca, token_file }: Credentials) -> Self {
        let connector = |ca| Connector::new(Options { ca: Some(Pem::File(ca)), ..Options::default() });
        Self { tls: ca.map(connector).transpose().expect("the CA file can be used"), token_file, ..Self::default() }
    }

    /// Sends a request to `address` (`host:port`) and reads the whole response.
    pub async fn send(
        &self,
        method: Method,
        address: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<HttpResponse, Failure> {
        let mut request = Request::builder().method(method).uri(format!("http://{address}{path}"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).expect("the request is valid");
        let exchange = async {
            let response = match &self.tls {
                Some(tls) => self.request_with_tls(tls, address, request).await?,
                None => self.client.request(request).await.map_err(|error| {
                    if error.is_connect() {
                        Failure::NotSent(error.to_string())
                    } else {
                        Failure::Unknown(error.to_string())
                    }
                })?,
            };
            let (parts, body) = response.into_parts();
            let body = body.collect().await.map_err(|error| Failure::Unknown(error.to_string()))?.to_bytes();
            Ok(HttpResponse { status: parts.status.as_u16(), headers: parts.headers, body })
        };
        timeout(WAIT_LIMIT, exchange)
            .await
            .unwrap_or_else(|_| Err(Failure::Unknown(format!("timed out after {WAIT_LIMIT:?}"))))
    }

    async fn request_with_tls(
        &self,
        tls: &Connector,
        address: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Failure> {
        let connect = async {
            request.headers_mut().insert(header::HOST, address.parse()?);
            if let Some(file) = &self.token_file {
                let bearer = format!("Bearer {}", std::fs::read_to_string(file)?.trim());
                request.headers_mut().insert(header::AUTHORIZATION, bearer.parse()?);
            }
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let stream = tls.connect(request.uri().host().unwrap_or_default(), stream).await?;
            Ok::<_, Box<dyn Error + Send + Sync>>(http1::handshake(TokioIo::new(stream)).await?)
        };
        let (mut sender, connection) = connect.await.map_err(|error| Failure::NotSent(error.to_string()))?;
        tokio::spawn(connection);
        sender.send_request(request).await.map_err(|error| Failure::Unknown(error.to_string()))
    }

    /// Sends a GET request.
    pub async fn get(&self, address: &str, path: &str) -> Result<HttpResponse, Failure> {
        self.send(Method::GET, address, path, &[], Bytes::new()).await
    }

    /// Puts a value under a key that needs no encoding.
    pub async fn put(&self, address: &str, key: &str, value: impl Into<Bytes>) -> Result<HttpResponse, Failure> {
        self.send(Method::PUT, address, &format!("/v1/kv/{key}"), &[], value).await
    }

    /// Whether the member is ready.
    pub async fn ready(&self, client_address: &str) -> bool {
        self.get(client_address, "/readyz").await.is_ok_and(|response| response.status == 200)
    }
}

impl HttpResponse {
    /// Returns the value of a header, or an empty string if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The version in the `ETag`.
    pub fn version(&self) -> Option<u64> {
        self.header("etag").strip_prefix('"')?.strip_suffix('"')?.parse().ok()
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("not JSON ({error}): {}", self.text()))
    }
}
