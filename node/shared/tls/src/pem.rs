//! Reads certificates and keys.

use std::fmt;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, CipherSuite, RootCertStore};

use crate::certificate::Certificate;
use crate::error::Error;

const MAX_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// Certificates or a key in PEM.
#[derive(Clone, PartialEq, Eq)]
pub enum Pem {
    /// A file, which may change.
    File(PathBuf),
    /// The text itself.
    Text(String),
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "`{}`", path.display()),
            Self::Text(_) => f.write_str("the PEM text"),
        }
    }
}

/// The bytes that a [`Pem`] had at one moment.
#[derive(PartialEq, Eq)]
pub(crate) struct Content {
    name: String,
    pub(crate) bytes: Vec<u8>,
}

impl Pem {
    pub(crate) fn read(&self) -> Result<Content, Error> {
        let mut content = Content { name: format!("{self:?}"), bytes: Vec::new() };
        match self {
            Self::Text(text) => content.bytes.extend(text.as_bytes()),
            Self::File(path) => {
                let file = std::fs::File::open(path);
                let read = file.and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut content.bytes));
                if read.map_err(|error| content.error(error))? as u64 > MAX_FILE_BYTES {
                    return Err(content.error("it is larger than 4 MiB"));
                }
            }
        }
        // Windows editors add a byte order mark.
        if content.bytes.starts_with(b"\xEF\xBB\xBF") {
            content.bytes.drain(..3);
        }
        Ok(content)
    }
}

impl Content {
    pub(crate) fn error(&self, reason: impl ToString) -> Error {
        Error { file: self.name.clone(), reason: reason.to_string() }
    }

    /// At least one certificate.
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        match CertificateDer::pem_slice_iter(&self.bytes).collect::<Result<Vec<_>, _>>() {
            Ok(all) if all.is_empty() => {
                Err(self.error("it has no line `-----BEGIN CERTIFICATE-----`; it must be PEM"))
            }
            Ok(all) if all.iter().all(|der| Certificate::from_der(der).is_some()) => Ok(all),
            _ => Err(self.error("a certificate in it is truncated or damaged")),
        }
    }

    pub(crate) fn roots(&self) -> Result<Arc<RootCertStore>, Error> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|error| self.error(error))?;
        }
        Ok(Arc::new(roots))
    }

    /// This chain of certificates with its key.
    pub(crate) fn with_key(&self, key: &Self) -> Result<Arc<CertifiedKey>, Error> {
        let chain = self.certificates()?;
        // The parser's error could quote the key.
        let der = PrivateKeyDer::from_pem_slice(&key.bytes)
            .map_err(|_| key.error("it has no complete private key; it must be PEM without a password"))?;
        CertifiedKey::from_der(chain, der, &provider()).map(Arc::new).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                key.error(format!("the key does not belong to the certificate in {}", self.name))
            }
            rustls::Error::InvalidCertificate(_) => self.error("it must be an X.509 certificate of version 3"),
            _ => key.error("the key must be ECDSA (P-256, P-384), Ed25519, or RSA with 2048 to 4096 bits"),
        })
    }
}

/// The ciphers. AES-128 is first, because it is the fastest one.
pub fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, which docs/guarantees.md says")]
    let mut provider = ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}
