//! Errors of certificates and handshakes, with their remedies.

use std::io;

use tokio_rustls::rustls::{self, AlertDescription, CertificateError};

use crate::certificate::time_text;

/// An unusable certificate or key. The error never contains key material.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file} can't be used: {reason}")]
pub struct Error {
    /// The path in backticks, or another description of the source.
    pub file: String,
    pub reason: String,
}

/// The cause of a failed handshake. `None` if the error is not from TLS.
///
/// With TLS 1.3, a client learns only at its first read that its certificate was rejected.
pub fn explain(error: &io::Error) -> Option<String> {
    let inner = error.get_ref()?;
    match inner.downcast_ref::<rustls::Error>() {
        Some(error) => Some(describe(error)),
        None => explain(inner.downcast_ref()?),
    }
}

pub(crate) fn describe(error: &rustls::Error) -> String {
    use AlertDescription::{BadCertificate, CertificateExpired, CertificateUnknown, DecryptError, UnknownCA};
    match error {
        rustls::Error::InvalidCertificate(error) => describe_certificate(error),
        rustls::Error::AlertReceived(UnknownCA | DecryptError) => {
            "the peer does not trust the CA of the local certificate".to_owned()
        }
        rustls::Error::AlertReceived(CertificateExpired) => {
            "the local certificate has expired or is not valid yet, by the peer's clock".to_owned()
        }
        rustls::Error::AlertReceived(BadCertificate | CertificateUnknown) => {
            "the peer rejected the local certificate".to_owned()
        }
        rustls::Error::InvalidMessage(_) => {
            "the peer does not use TLS on this port, or has too many connections".to_owned()
        }
        other => other.to_string(),
    }
}

fn describe_certificate(error: &CertificateError) -> String {
    let text = |time: &rustls::pki_types::UnixTime| time_text(time.as_secs().cast_signed());
    match error {
        CertificateError::ExpiredContext { time, not_after } => {
            format!("the certificate expired at {}, and it is {}", text(not_after), text(time))
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            format!(
                "the certificate is valid only from {}, and it is {}; check the clock",
                text(not_before),
                text(time)
            )
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the certificate is not signed by a trusted CA; check the CA file, and that intermediate CAs follow the certificate".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, .. } => {
            format!("the certificate does not have the name `{}`", expected.to_str())
        }
        CertificateError::Other(cause) => format!("the certificate is invalid ({cause}); it must be X.509 version 3, and not a CA"),
        other => format!("the certificate is invalid: {other}"),
    }
}
