//! TLS for ports that do not identify their clients: the metrics of the operator and of sidecars.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::server::TlsStream;

use crate::acceptor::Acceptor;
use crate::error::Error;
use crate::pem::{Content, Pem};
use crate::reload::Reloading;

/// A server's certificate and key. Clones share them.
#[derive(Debug, Clone)]
pub struct ServerTls(Arc<Reloading<Acceptor>>);

impl ServerTls {
    /// Reads the files, and checks that the key belongs to the certificate.
    pub fn new(certificate: Pem, key: Pem) -> Result<Self, Error> {
        let build = |files: &[Content]| {
            Ok(Acceptor::new(&files[0].with_key(&files[1])?, &WebPkiClientVerifier::no_client_auth()))
        };
        Ok(Self(Arc::new(Reloading::new(vec![certificate, key], build)?)))
    }

    /// Runs the server's handshake. The caller limits the time.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<TlsStream<S>> {
        self.0.get().accept(stream).await
    }
}
