//! The server's side of a handshake.
//!
//! rustls takes the first curve in the client's list. Some clients list P-384 first, which makes a handshake several times slower and
//! delays the other connections of the thread. So only clients that support no other curve get P-384.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{NamedGroup, ServerConfig, server};
use tokio_rustls::server::TlsStream;

use crate::pem::provider;

const FAST_CURVES: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];
/// Time for a rejected client to read the reason.
const LINGER: Duration = Duration::from_secs(1);

pub(crate) struct Acceptor {
    fast_curves: Arc<ServerConfig>,
    all_curves: Arc<ServerConfig>,
}

impl Acceptor {
    pub(crate) fn new(identity: &Arc<CertifiedKey>, clients: &Arc<dyn ClientCertVerifier>) -> Self {
        let config = |provider| {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .expect("ring supports both versions")
                .with_client_cert_verifier(Arc::clone(clients))
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(identity))));
            config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
            config.ignore_client_order = true;
            config.send_tls13_tickets = 1;
            Arc::new(config)
        };
        let mut fast = CryptoProvider::clone(&provider());
        fast.kx_groups.retain(|curve| FAST_CURVES.contains(&curve.name()));
        Self { fast_curves: config(Arc::new(fast)), all_curves: config(provider()) }
    }

    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<TlsStream<S>> {
        let start = LazyConfigAcceptor::new(server::Acceptor::default(), stream).await?;
        let has_fast_curve =
            start.client_hello().named_groups().unwrap_or_default().iter().any(|curve| FAST_CURVES.contains(curve));
        let config = if has_fast_curve { &self.fast_curves } else { &self.all_curves };
        match start.into_stream(Arc::clone(config)).into_fallible().await {
            Ok(stream) => Ok(stream),
            Err((error, mut stream)) => {
                // Closing a socket with unread bytes would destroy the alert, and the client would not know that its request was rejected.
                let _ = stream.shutdown().await;
                let _ = timeout(LINGER, copy(&mut stream, &mut sink())).await;
                Err(error)
            }
        }
    }
}
