//! Requests over TLS, with the client's credentials.
//!
//! # Invariants
//!
//! A token is never sent without TLS. Only this module has the token, and it opens no plain connections.

mod connector;
mod token;

use std::sync::Arc;
use std::time::Duration;

use annulus_tls::{Connector, Options};
use http::header::AUTHORIZATION;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{Client as HyperClient, Error as HyperError};

use crate::connection::{pool, tcp_connector};
use crate::error::{Result, invalid};
use crate::transfer::Upload;
pub(crate) use connector::handshake_failure;
use connector::{ConnectedAt, HttpsConnector};
pub(crate) use token::Source;
use token::Token;

/// A connection keeps the certificate of its handshake. It is replaced after this time, so that a renewed certificate takes effect.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(30);

/// The TLS options of a [`Builder`](crate::Builder).
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    pub(crate) connector: Option<Connector>,
    pub(crate) files: Options,
    pub(crate) token: Option<Source>,
}

impl Settings {
    pub(crate) fn is_empty(&self) -> bool {
        self.connector.is_none() && self.files == Options::default() && self.token.is_none()
    }
}

/// A pool of TLS connections.
#[derive(Debug)]
pub(crate) struct Https {
    pool: HyperClient<HttpsConnector, Upload>,
    connector: HttpsConnector,
    token: Option<Arc<Token>>,
    may_have_certificate: bool,
}

impl Https {
    /// Reads all files.
    pub(crate) fn new(Settings { connector, files, token }: Settings) -> Result<Self> {
        let may_have_certificate = connector.is_some() || files.identity.is_some();
        let tls = match connector {
            Some(connector) if files == Options::default() => connector,
            Some(_) => {
                return Err(invalid("option", "tls", "it can't be combined with `ca_file` or `client_certificate`"));
            }
            None => Connector::new(files)
                .map_err(|error| invalid("TLS file", error.file.trim_matches('`'), &error.reason))?,
        };
        let token = token.map(Token::new).transpose()?.map(Arc::new);
        let connector = HttpsConnector { tcp: tcp_connector(), tls, reports_age: may_have_certificate };
        Ok(Self { pool: pool(connector.clone()), connector, token, may_have_certificate })
    }

    pub(crate) fn with_new_pool(&self) -> Self {
        let (connector, token) = (self.connector.clone(), self.token.clone());
        Self { pool: pool(connector.clone()), connector, token, may_have_certificate: self.may_have_certificate }
    }

    pub(crate) fn has_credentials(&self) -> bool {
        self.token.is_some() || self.may_have_certificate
    }

    /// Sends a request. Retries once if the token is rejected and its file now contains a different one.
    pub(crate) async fn send(
        &self,
        request: impl Fn() -> Request<Upload>,
    ) -> std::result::Result<Response<Incoming>, HyperError> {
        let (mut authorization, mut may_repeat) = (self.token.as_deref().map(Token::header), true);
        loop {
            // The block keeps the request out of the future.
            let (captured, response) = {
                let mut request = request();
                if let Some(value) = &authorization {
                    request.headers_mut().insert(AUTHORIZATION, value.clone());
                }
                (self.may_have_certificate.then(|| capture_connection(&mut request)), self.pool.request(request))
            };
            let response = response.await?;
            if let Some(captured) = captured
                && response.extensions().get().is_some_and(|ConnectedAt(at)| at.elapsed() >= MAX_CONNECTION_AGE)
                && let Some(connection) = &*captured.connection_metadata()
            {
                connection.poison();
            }
            let rejected = authorization.filter(|_| may_repeat && response.status() == http::StatusCode::UNAUTHORIZED);
            let Some(newer) = rejected.and_then(|rejected| self.token.as_ref()?.newer_than(&rejected)) else {
                return Ok(response);
            };
            (authorization, may_repeat) = (Some(newer), false);
        }
    }
}
