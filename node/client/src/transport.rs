//! Sends a single HTTP request, without routing or retries.
//!
//! Connections are pooled. If the server closes a pooled connection just as a request is written, the outcome is
//! unknown. The client therefore drops idle connections well before a node does (10 s).

use std::time::Duration;

use annulus_api::header::{CLUSTER, EPOCH, LEADER};
use annulus_clock::BootInstant;
use annulus_net::names::Resolver;
use annulus_net::open_files;
use annulus_types::id::MemberId;
use bytes::Bytes;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client as HyperClient;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::time::Instant;

use crate::connection::{Failure, pool, tcp_connector};
use crate::error::{Error, invalid};
use crate::long_body::LongBody;
use crate::options::ttl_text;
use crate::problem::Problem;
use crate::response_memory::{MemoryLimit, ReadError, ResponseMemory};
use crate::transfer::{Download, Interrupted, Upload};
use crate::version::Version;

/// Minimum idle timeout while reading a response body.
const MIN_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response. Real responses are much smaller: a page ends with the value that exceeds 1 MiB, and the
/// reads of a transaction are also limited.
pub(crate) const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// Sends requests: either all with TLS, or all without it.
#[derive(Debug, Clone)]
pub(crate) enum Transport {
    Plain(HyperClient<HttpConnector<Resolver>, Upload>),
    #[cfg(feature = "tls")]
    Tls(std::sync::Arc<crate::tls::Https>),
}

/// A request without a destination.
#[derive(Debug, Clone)]
pub(crate) struct Message {
    pub(crate) method: Method,
    pub(crate) path: PathAndQuery,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// Returns a `POST` with a JSON body.
pub(crate) fn post(path: PathAndQuery, body: Bytes) -> Message {
    let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    Message { method: Method::POST, path, headers, body }
}

/// A response from a member.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    /// Empty if it was not read.
    pub(crate) body: Bytes,
    /// A large body that the caller streams instead of buffering it (see [`ResponseMemory::streaming`]).
    pub(crate) long_body: Option<Box<LongBody<Download<Incoming>>>>,
    /// Set if a memory limit prevented reading the body.
    pub(crate) exceeded_limit: Option<MemoryLimit>,
    /// The time just before the request was sent. Leases are measured from here.
    pub(crate) sent: BootInstant,
    /// Whether an earlier attempt of the same call may have been applied.
    pub(crate) after_unknown_attempt: bool,
}

impl Transport {
    pub(crate) fn plain() -> Self {
        Self::Plain(pool(tcp_connector()))
    }

    /// Returns a transport with the same credentials, and without open connections.
    pub(crate) fn with_new_pool(&self) -> Self {
        match self {
            Self::Plain(_) => Self::plain(),
            #[cfg(feature = "tls")]
            Self::Tls(https) => Self::Tls(std::sync::Arc::new(https.with_new_pool())),
        }
    }

    pub(crate) fn uses_tls(&self) -> bool {
        !matches!(self, Self::Plain(_))
    }

    pub(crate) fn has_credentials(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            #[cfg(feature = "tls")]
            Self::Tls(https) => https.has_credentials(),
        }
    }

    /// Parses `host:port` with an optional scheme, which must match this transport.
    pub(crate) fn address(&self, text: &str) -> Result<Authority, Error> {
        let reason = match self.uses_tls() {
            true if text.starts_with("http://") => {
                "plain HTTP can't be combined with a token, a certificate, a CA or https endpoints; write https://"
            }
            false if text.starts_with("https://") && cfg!(feature = "tls") => {
                "the other endpoints use plain HTTP; write https:// for all of them"
            }
            false if text.starts_with("https://") => "https needs the feature `tls` of annulus-client",
            _ => return endpoint(text),
        };
        Err(invalid("endpoint", text, reason))
    }

    async fn request(&self, request: impl Fn() -> Request<Upload>) -> Result<Response<Incoming>, Failure> {
        match self {
            Self::Plain(pool) => pool.request(request()).await.map_err(|error| failure(&error)),
            #[cfg(feature = "tls")]
            Self::Tls(https) => https
                .send(request)
                .await
                .map_err(|error| crate::tls::handshake_failure(&error).unwrap_or_else(|| failure(&error))),
        }
    }

    /// Sends a message and reads the whole response. `deadline` covers connecting and the response headers, and is
    /// extended during a slow upload. The response body has no time limit while it makes progress.
    pub(crate) async fn send(&self, to: &Authority, message: &Message, deadline: Instant) -> Result<Reply, Failure> {
        let memory = ResponseMemory::uncounted(MAX_RESPONSE_BYTES);
        self.send_with(to, message, None, deadline, std::future::pending(), &memory).await
    }

    /// Sends a message, and returns the start of its response. It has no time limit.
    pub(crate) async fn open(
        &self,
        to: &Authority,
        message: &Message,
        cluster: &HeaderValue,
    ) -> Result<Response<Incoming>, Failure> {
        self.request(|| request(to, message, Some(cluster), Upload::new(message.body.clone()))).await
    }

    /// Like [`Transport::send`], with a cluster id and a memory limit. A response over the limit is returned without
    /// its body. The wait for the response also ends when `frozen` does.
    pub(crate) async fn send_with(
        &self,
        to: &Authority,
        message: &Message,
        cluster: Option<&HeaderValue>,
        deadline: Instant,
        frozen: impl Future<Output = ()>,
        response_memory: &ResponseMemory,
    ) -> Result<Reply, Failure> {
        let body = Upload::new(message.body.clone());
        let request = || request(to, message, cluster, body.clone());
        let sent = BootInstant::now();
        let timeout = deadline.saturating_duration_since(Instant::now());
        let progress = body.progress();
        let frozen = async {
            // On a slow line, a probe would wait behind the body.
            progress.settled().await;
            frozen.await;
        };
        let response = tokio::select! {
            biased;
            response = progress.wait(self.request(request), timeout) => response.ok_or_else(|| timed_out(timeout))??,
            () = frozen => return Err(left_member()),
        };
        let (parts, body) = response.into_parts();
        let body = Download::new(body, timeout.max(MIN_READ_TIMEOUT));
        let reply = |body, long_body, exceeded_limit| Reply {
            long_body,
            exceeded_limit,
            ..Reply::new(parts.status, parts.headers, body, sent)
        };
        if message.method == Method::GET && parts.status.is_success() && response_memory.should_stream(&body) {
            return Ok(match response_memory.stream(body, to) {
                Ok(long_body) => reply(Bytes::new(), Some(Box::new(long_body)), None),
                Err(exceeded_limit) => reply(Bytes::new(), None, Some(exceeded_limit)),
            });
        }
        let (body, exceeded_limit) = match response_memory.collect(body).await {
            Ok(body) => (body, None),
            Err(ReadError::MemoryLimit(exceeded_limit)) => (Bytes::new(), Some(exceeded_limit)),
            // The status alone reports the outcome of a write, so a truncated body does not matter.
            _ if message.method != Method::GET => (Bytes::new(), None),
            Err(ReadError::Broken(error @ Interrupted::Stalled { .. })) => {
                return Err(Failure::NoReply(error.to_string()));
            }
            Err(ReadError::Broken(error)) => return Err(Failure::Broken(error.to_string())),
        };
        Ok(reply(body, None, exceeded_limit))
    }
}

/// Returns the failure of an attempt that has used up its time.
pub(crate) fn timed_out(timeout: Duration) -> Failure {
    Failure::NoReply(format!("no response within {}", ttl_text(timeout)))
}

/// Returns the failure of an attempt whose member is frozen or not ready.
pub(crate) fn left_member() -> Failure {
    Failure::NoReply("no response, although other members respond".to_owned())
}

/// Classifies an error from hyper.
fn failure(error: &hyper_util::client::legacy::Error) -> Failure {
    match open_files::exhausted(error) {
        Some(reason) if error.is_connect() => Failure::OpenFiles(reason),
        _ if error.is_connect() => Failure::Connect(root_cause(error)),
        _ => Failure::Broken(format!("the connection broke ({})", root_cause(error))),
    }
}

fn request(to: &Authority, message: &Message, cluster: Option<&HeaderValue>, body: Upload) -> Request<Upload> {
    // The scheme is not sent. The connector of the pool decides about TLS.
    let uri = Uri::builder().scheme(Scheme::HTTP).authority(to.clone()).path_and_query(message.path.clone());
    let uri = uri.build().expect("all three parts are already parsed");
    let mut request = Request::new(body);
    *request.method_mut() = message.method.clone();
    *request.uri_mut() = uri;
    *request.headers_mut() = message.headers.clone();
    annulus_api::agent::add_to(request.headers_mut());
    if let Some(cluster) = cluster {
        request.headers_mut().entry(CLUSTER).or_insert_with(|| cluster.clone());
    }
    request
}

/// The innermost cause: `Connection refused (os error 111)` rather than `client error (Connect)`.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

impl Reply {
    pub(crate) fn new(status: StatusCode, headers: HeaderMap, body: Bytes, sent: BootInstant) -> Self {
        Self { status, headers, body, long_body: None, exceeded_limit: None, sent, after_unknown_attempt: false }
    }

    /// Returns the epoch of the responding node's map.
    pub(crate) fn epoch(&self) -> Option<u64> {
        self.headers.get(EPOCH)?.to_str().ok()?.parse().ok()
    }

    /// Returns the leader of the partition, if it is not the responding node.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        self.headers.get(LEADER)?.to_str().ok()?.parse().ok()
    }

    /// Returns the version in the `ETag`.
    pub(crate) fn version(&self) -> Option<Version> {
        self.headers.get(header::ETAG)?.to_str().ok()?.parse().ok()
    }

    /// Returns the `Retry-After` delay. Annulus does not use the date form.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        let seconds: u64 = self.headers.get(header::RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
        Some(Duration::from_secs(seconds))
    }

    /// Whether the member denied access (see [`Problem::is_denied`]).
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.status.as_u16(), 400 | 401 | 403) && self.problem().is_denied()
    }

    /// Parses the body as a problem.
    pub(crate) fn problem(&self) -> Problem {
        Problem::read(self.status.as_u16(), &self.body)
    }
}

/// Reads `host:port`, `http://host:port` and `https://host:port`.
fn endpoint(text: &str) -> Result<Authority, Error> {
    let error = |reason: &str| invalid("endpoint", text, reason);
    let rest = text.strip_prefix("http://").or(text.strip_prefix("https://")).unwrap_or(text);
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let authority: Authority = rest.parse().map_err(|_| error("it should be host:port, such as 127.0.0.1:7070"))?;
    match authority.port_u16() {
        Some(port) if port > 0 && !rest.contains('@') => Ok(authority),
        _ => Err(error("it should be host:port, such as 127.0.0.1:7070")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_host_and_a_port() {
        for text in ["127.0.0.1:7070", "http://node-1.annulus:7070", "https://[::1]:7070/"] {
            assert!(endpoint(text).is_ok(), "{text}");
        }
        for text in ["", "127.0.0.1", "ftp://a:1", "a:0", "a:99999", "http://a:1/path", "user@a:1", "a b:1"] {
            assert!(endpoint(text).is_err(), "{text}");
        }
    }
}
