//! The connections of one client. It has at most one request in flight, so it has at most one connection to each member.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::response::Parts;
use http::{HeaderMap, HeaderValue, request};
use http_body_util::{BodyExt, Full};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::TokioExecutor;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::error::Failure;

/// The CA that a client trusts, and its token. The default has neither.
#[derive(Clone)]
pub(crate) struct Credentials {
    tls: Arc<ClientConfig>,
    authorization: Option<HeaderValue>,
}

impl Credentials {
    pub(crate) fn new(ca_file: &Path, token: &str) -> Result<Self, Failure> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(ca_file).map_err(Failure::from_error)?).map_err(Failure::from_error)?;
        let authorization = HeaderValue::try_from(format!("Bearer {token}")).map_err(Failure::from_error)?;
        Ok(Self { tls: tls_config(roots), authorization: Some(authorization) })
    }

    /// Returns the URL of an address. A token is sent only with TLS.
    pub(crate) fn url(&self, address: &str) -> String {
        format!("{}://{address}", if self.authorization.is_some() { "https" } else { "http" })
    }
}

impl Default for Credentials {
    fn default() -> Self {
        Self { tls: tls_config(RootCertStore::empty()), authorization: None }
    }
}

fn tls_config(roots: RootCertStore) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(annulus_tls::provider());
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports the default versions");
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
}

pub(crate) struct Transport {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    authorization: Option<HeaderValue>,
}

/// A complete response.
pub(crate) struct Response {
    pub(crate) head: Parts,
    pub(crate) body: Bytes,
    pub(crate) trailers: Option<HeaderMap>,
}

impl Transport {
    pub(crate) fn http1(credentials: &Credentials) -> Self {
        Self::new(&Client::builder(TokioExecutor::new()), credentials.clone())
    }

    pub(crate) fn http2() -> Self {
        Self::new(Client::builder(TokioExecutor::new()).http2_only(true), Credentials::default())
    }

    fn new(builder: &Builder, credentials: Credentials) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        Self {
            client: builder.build(HttpsConnector::from((tcp, credentials.tls))),
            authorization: credentials.authorization,
        }
    }

    pub(crate) async fn send(&self, mut request: request::Builder, body: Bytes) -> Result<Response, Failure> {
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(Full::new(body)).map_err(Failure::from_error)?;
        let (head, body) = self.client.request(request).await.map_err(Failure::from_error)?.into_parts();
        let collected = body.collect().await.map_err(Failure::from_error)?;
        Ok(Response { head, trailers: collected.trailers().cloned(), body: collected.to_bytes() })
    }
}
