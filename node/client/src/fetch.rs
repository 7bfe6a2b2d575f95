//! Fetches the ring from one address, and classifies the failures.

use annulus_api::header::{PREFER, RELAY, ROLE, WITH_ROLE};
use annulus_api::problem::Kind;
use annulus_api::route::Route;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use tokio::time::Instant;

use crate::connection::Failure;
use crate::error::{Error, WRONG_PORT};
use crate::problem::Problem;
use crate::ring::Ring;
use crate::transport::{Message, Transport};

/// An error while fetching the ring from one address.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoRing {
    #[error("{0}")]
    Denied(Box<Problem>),
    #[error("{WRONG_PORT}: {0}")]
    WrongPort(String),
    #[error("{0}")]
    NoResponse(Failure),
    #[error("{0}")]
    Unavailable(Box<Problem>),
}

/// The ring of one address.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) ring: Ring,
    /// Whether the response had the header [`RELAY`].
    pub(crate) needs_relay: bool,
    /// The value of the header [`ROLE`].
    pub(crate) role: Option<String>,
}

/// Fetches the ring from one address.
pub(crate) async fn fetch(transport: &Transport, address: &Authority, deadline: Instant) -> Result<Fetched, NoRing> {
    fetch_with(transport, address, HeaderMap::new(), deadline).await
}

/// Fetches the ring and the role of the store.
pub(crate) async fn fetch_with_role(
    transport: &Transport,
    address: &Authority,
    deadline: Instant,
) -> Result<Fetched, NoRing> {
    fetch_with(transport, address, HeaderMap::from_iter([(PREFER, HeaderValue::from_static(WITH_ROLE))]), deadline)
        .await
}

async fn fetch_with(
    transport: &Transport,
    address: &Authority,
    headers: HeaderMap,
    deadline: Instant,
) -> Result<Fetched, NoRing> {
    let message = Message {
        method: Method::GET,
        path: PathAndQuery::from_static(Route::Ring.path()),
        headers,
        body: bytes::Bytes::new(),
    };
    let reply = match transport.send(address, &message, deadline).await {
        // A member may have exited at this moment. The next connection is refused then.
        Err(Failure::Broken(_)) => transport.send(address, &message, deadline).await,
        sent => sent,
    };
    let wrong_port = |reason: &str| NoRing::WrongPort(reason.to_owned());
    let reply = reply.map_err(|failure| match failure {
        // The alert that explains a rejected certificate can be lost when the connection is reset.
        Failure::Broken(_) if transport.uses_tls() => NoRing::NoResponse(Failure::Tls(
            "the connection was closed after the handshake; check the client certificate and the port".to_owned(),
        )),
        Failure::Broken(_) => wrong_port("it does not respond to HTTP"),
        failure => NoRing::NoResponse(failure),
    })?;
    if reply.status == StatusCode::OK {
        let role = reply.headers.get(ROLE).map(|role| String::from_utf8_lossy(role.as_bytes()).into_owned());
        return serde_json::from_slice(&reply.body)
            .map(|ring| Fetched { ring, needs_relay: reply.headers.contains_key(RELAY), role })
            .map_err(|_| wrong_port("its response to GET /v1/ring does not describe a store"));
    }
    let problem = Box::new(reply.problem());
    Err(match reply.status {
        // A proxy responds with these if the store does not.
        status if status.is_server_error() => NoRing::Unavailable(problem),
        status if problem.r#type.is_empty() => {
            wrong_port(&format!("another server responds there (HTTP status {})", status.as_u16()))
        }
        _ if problem.is(Kind::UnknownPath) => wrong_port("it is another port of Annulus, probably the admin port"),
        _ if problem.is_denied() => NoRing::Denied(problem),
        _ => NoRing::Unavailable(problem),
    })
}

/// The failures of several addresses.
#[derive(Debug, Default)]
pub(crate) struct Failures(Vec<(Authority, NoRing)>);

impl Failures {
    pub(crate) fn push(&mut self, address: Authority, failure: NoRing) {
        self.0.push((address, failure));
    }

    pub(crate) fn only_tls_failed(&self) -> bool {
        self.0
            .iter()
            .all(|(_, failure)| matches!(failure, NoRing::NoResponse(Failure::Tls(_) | Failure::PlainResponse)))
    }

    /// The error of the first member that denied access.
    fn denial(&self) -> Option<Error> {
        self.0.iter().find_map(|(_, failure)| match failure {
            NoRing::Denied(problem) => Some(Error::Refused(problem.clone())),
            _ => None,
        })
    }

    pub(crate) fn error(&self) -> Error {
        let reasons: Vec<String> = self.0.iter().map(|(address, failure)| format!("{address}: {failure}")).collect();
        let attempts = u32::try_from(reasons.len()).unwrap_or(u32::MAX);
        self.denial().unwrap_or_else(|| Error::Unavailable { reason: reasons.join("; "), overloaded: false, attempts })
    }
}
