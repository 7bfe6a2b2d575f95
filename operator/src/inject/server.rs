//! The webhook's HTTPS server. Its certificate can be replaced without a restart.
//!
//! Clients are not authenticated. A response reveals only whether a StorageCluster with a given name exists. The number
//! of connections, their duration and the total memory for bodies are limited.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use annulus_http::response::{Response, json, text};
use annulus_http::server::Accepted;
use annulus_http::{Exchange, RequestBody, Stream, Timeouts, listener};
use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use hyper_util::rt::TokioExecutor;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, ServerConfig};

use super::lookups::Lookups;
use super::patch::Outcome;
use super::review;
use crate::metrics::Metrics;
use crate::text::chain;

/// The URL path of the webhook.
pub const PATH: &str = "/inject";
/// The same as the API server's own request limit.
const MAX_BODY_BYTES: usize = 3 * 1024 * 1024;
/// Total memory for request bodies.
const BODY_MEMORY_KIB: usize = 9 * 1024;
/// Enough for all API servers of a cluster.
const MAX_CONNECTIONS: usize = 128;
/// Timeout for the TLS handshake, and for the first request after it.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUTS: Timeouts = Timeouts {
    header: IO_TIMEOUT,
    write: IO_TIMEOUT,
    // API servers close idle connections after 90 s. A longer timeout here avoids closing a connection during a request.
    idle: Duration::from_secs(120),
    linger: Duration::from_secs(2),
};
/// Shorter than the webhook's `timeoutSeconds: 5`, so that the API server receives the error.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// The current serving certificate, shared between clones.
#[derive(Clone, Default)]
pub struct Certificate(Arc<RwLock<Option<Arc<CertifiedKey>>>>);

impl Certificate {
    /// Sets the certificate chain and key for new connections. Both are in PEM format.
    pub fn set(&self, certificates: &[u8], key: &[u8]) -> Result<(), String> {
        let read = CertificateDer::pem_slice_iter(certificates).collect::<Result<Vec<_>, _>>();
        let certificates = read.map_err(|error| format!("the certificate can't be read: {error}"))?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| format!("the key can't be read: {error}"))?;
        let certified = CertifiedKey::from_der(certificates, key, &annulus_tls::provider());
        let certified = certified.map_err(|error| format!("the certificate can't be served: {error}"))?;
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(certified));
        Ok(())
    }

    /// Returns whether a certificate has been loaded.
    pub fn is_set(&self) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).is_some()
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificate({})", if self.is_set() { "set" } else { "none" })
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The handler for admission reviews.
pub struct Webhook {
    lookups: Lookups,
    metrics: Arc<Metrics>,
    memory: Semaphore,
}

impl Webhook {
    /// Creates a handler that records its decisions in `metrics`.
    pub fn new(lookups: Lookups, metrics: Arc<Metrics>) -> Self {
        Self { lookups, metrics, memory: Semaphore::new(BODY_MEMORY_KIB) }
    }
}

/// Binds the webhook's port.
pub async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    listener::listen(address)
}

/// Serves requests until the process exits.
pub async fn serve(
    listener: TcpListener,
    certificate: Certificate,
    webhook: Arc<Webhook>,
) -> Result<(), rustls::Error> {
    let builder = ServerConfig::builder_with_provider(annulus_tls::provider());
    let mut config =
        builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_cert_resolver(Arc::new(certificate));
    // Without HTTP/2, the connection limit also limits concurrent requests.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = Arc::clone(&slots).acquire_owned().await else { return Ok(()) };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                listener::pause(&error).await;
                continue;
            }
        };
        let (acceptor, webhook) = (acceptor.clone(), Arc::clone(&webhook));
        tokio::spawn(async move {
            connection(stream, acceptor, webhook).await;
            drop(permit);
        });
    }
}

async fn connection(stream: TcpStream, acceptor: TlsAcceptor, webhook: Arc<Webhook>) {
    // A client that disconnects or is too slow gets no response.
    let Ok(Ok(stream)) = timeout(IO_TIMEOUT, acceptor.accept(stream)).await else { return };
    // There is no graceful shutdown, so this channel never fires.
    let (_sender, stop) = watch::channel(false);
    let accepted = Accepted::new(Stream::Tls(Box::new(stream)));
    let serving = accepted.serve(TIMEOUTS, TokioExecutor::new(), stop, |connection, request: Request<RequestBody>| {
        let webhook = Arc::clone(&webhook);
        async move {
            let exchange = Exchange::new(&connection, &request);
            let result = match exchange.fault() {
                Some(fault) => Err(fault.into()),
                None => Ok(handle_with_timeout(&webhook, request).await),
            };
            Ok(exchange.finish(result, false))
        }
    });
    serving.await;
}

async fn handle_with_timeout(webhook: &Webhook, request: Request<RequestBody>) -> Response {
    match timeout(RESPONSE_TIMEOUT, handle(webhook, request)).await {
        Ok(response) => response,
        Err(_) => {
            webhook.metrics.injected("failed");
            let limit = RESPONSE_TIMEOUT.as_secs();
            let why = format!("timed out after {limit} s: the request or the API server was too slow");
            text(StatusCode::GATEWAY_TIMEOUT, &why)
        }
    }
}

async fn handle<B>(webhook: &Webhook, request: Request<B>) -> Response
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    if request.uri().path() != PATH {
        return text(StatusCode::NOT_FOUND, "send AdmissionReviews to /inject");
    }
    if request.method() != Method::POST {
        return text(StatusCode::METHOD_NOT_ALLOWED, "send AdmissionReviews with POST");
    }
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if kind.split(';').next().map(str::trim) != Some("application/json") {
        return text(StatusCode::UNSUPPORTED_MEDIA_TYPE, "the content type must be application/json");
    }
    let too_large = || text(StatusCode::PAYLOAD_TOO_LARGE, "the AdmissionReview is larger than the limit of 3 MiB");
    let content_length = request.body().size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
    let bytes = content_length.unwrap_or(MAX_BODY_BYTES);
    if content_length.is_some_and(|bytes| bytes > MAX_BODY_BYTES) {
        return too_large();
    }
    // Wait for memory. The caller's timeout limits the wait.
    let kib = u32::try_from(bytes.min(MAX_BODY_BYTES).div_ceil(1024)).unwrap_or(u32::MAX);
    let Ok(_permit) = webhook.memory.acquire_many(kib).await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, "the operator is shutting down");
    };
    let body = match Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => return too_large(),
        Err(_) => return text(StatusCode::BAD_REQUEST, "the request body is incomplete"),
    };
    handle_review(webhook, &body).await
}

async fn handle_review(webhook: &Webhook, body: &[u8]) -> Response {
    let request = match review::read(body) {
        Ok(request) => request,
        Err(why) => {
            webhook.metrics.injected("malformed");
            return text(StatusCode::BAD_REQUEST, &why);
        }
    };
    let outcome = match &request.new_pod {
        None => Ok(Outcome::Untouched(None)),
        Some(pod) => webhook.lookups.outcome(&request.namespace, pod).await,
    };
    match outcome {
        Ok(outcome) => {
            let (name, why) = match &outcome {
                Outcome::Untouched(why) => ("untouched", why.clone().unwrap_or_default()),
                Outcome::Refused(refusal) => ("refused", refusal.to_string()),
                Outcome::Patched(_) => ("patched", String::new()),
            };
            webhook.metrics.injected(name);
            if !why.is_empty() {
                tracing::info!(namespace = request.namespace, outcome = name, "a pod gets no sidecar: {why}");
            }
            json(review::answer(&request.uid, &outcome).to_string().into_bytes())
        }
        // The API server then applies the webhook's `failurePolicy`.
        Err(error) => {
            webhook.metrics.injected("failed");
            let why = chain(&error);
            tracing::warn!(namespace = request.namespace, error = why, "cannot decide whether to inject a sidecar");
            text(StatusCode::INTERNAL_SERVER_ERROR, &why)
        }
    }
}
