//! The client's side of a connection.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::error::Error;
use crate::pem::{Pem, provider};
use crate::reload::Reloading;

/// Settings of a [`Connector`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// Trusted CAs; `None`: the system's root certificates.
    pub ca: Option<Pem>,
    /// The client's certificate and its key.
    pub identity: Option<(Pem, Pem)>,
    /// Name that the server's certificate must have; `None`: the host of each connection.
    pub server_name: Option<String>,
}

/// Starts TLS on connections. Clones share their files and sessions.
#[derive(Debug, Clone)]
pub struct Connector {
    config: Arc<Reloading<ClientConfig>>,
    server_name: Option<String>,
}

impl Connector {
    /// Reads the files. They are read again when they change.
    pub fn new(options: Options) -> Result<Self, Error> {
        Self::with_protocols(options, &[])
    }

    /// Like [`Self::new`], but offers HTTP/2 in the handshake, as servers for gRPC require.
    pub fn for_http2(options: Options) -> Result<Self, Error> {
        Self::with_protocols(options, &["h2"])
    }

    fn with_protocols(
        Options { ca, identity, server_name }: Options,
        protocols: &'static [&str],
    ) -> Result<Self, Error> {
        let sources = identity.into_iter().flat_map(<[Pem; 2]>::from).chain(ca).collect();
        let config = Reloading::new(sources, move |contents| {
            let (identity, ca) = match contents {
                [certificate, key, ca @ ..] => (Some(certificate.with_key(key)?), ca.first()),
                ca => (None, ca.first()),
            };
            let mut config = client_config(ca.map_or_else(system_roots, |ca| ca.roots())?, identity);
            config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
            Ok(config)
        })?;
        Ok(Self { config: Arc::new(config), server_name })
    }

    /// Runs the handshake with `host`, a name or an IP address. The caller limits the time. See [`explain`](crate::explain) for errors.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>> {
        connect(self.config.get(), self.server_name.as_deref().unwrap_or(host), stream).await
    }
}

pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    config: Arc<ClientConfig>,
    host: &str,
    stream: S,
) -> io::Result<TlsStream<S>> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("`{host}` is not a valid host name")))?;
    TlsConnector::from(config).connect(name, stream).await
}

pub(crate) fn client_config(roots: Arc<RootCertStore>, identity: Option<Arc<CertifiedKey>>) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("ring supports both versions").with_root_certificates(roots);
    match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    }
}

fn system_roots() -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        let reason = "there are none; name a CA file".to_owned();
        return Err(Error { file: "the system's root certificates".to_owned(), reason });
    }
    Ok(Arc::new(roots))
}
