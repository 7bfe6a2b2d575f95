//! The public content of a certificate.

use std::net::IpAddr;
use std::time::SystemTime;

use sha2::{Digest, Sha256};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate};

/// The public content of a certificate. Its signature is not verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Common name of the subject; empty unless there is exactly one.
    pub common_name: String,
    /// DNS names and IP addresses.
    pub names: Vec<String>,
    /// Start of the validity, in seconds since 1970.
    pub not_before_s: i64,
    /// End of the validity, in seconds since 1970.
    pub not_after_s: i64,
    /// SHA-256 of the certificate, in hexadecimal digits.
    pub fingerprint: String,
}

impl Certificate {
    /// The readable certificates of a PEM text, in their order.
    pub fn all_in(pem: &[u8]) -> Vec<Self> {
        CertificateDer::pem_slice_iter(pem).map_while(Result::ok).filter_map(|der| Self::from_der(&der)).collect()
    }

    pub(crate) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let common_name = match parsed.subject().iter_common_name().collect::<Vec<_>>()[..] {
            [name] => name.as_str().unwrap_or_default().to_owned(),
            _ => String::new(),
        };
        let extension = parsed.subject_alternative_name().ok()?;
        let names = extension.iter().flat_map(|names| &names.value.general_names).filter_map(name_text).collect();
        Some(Self {
            common_name,
            names,
            not_before_s: parsed.validity().not_before.timestamp(),
            not_after_s: parsed.validity().not_after.timestamp(),
            fingerprint: Sha256::digest(der).iter().map(|byte| format!("{byte:02x}")).collect(),
        })
    }

    /// Returns the CA that expires first, among those that the first certificate of `chain` depends on. The CAs are in
    /// `chain` and in `trusted`, both in PEM. A CA that was renewed with the same key counts with its later expiry.
    pub fn first_expiring_ca(chain: &[u8], trusted: &[u8]) -> Option<Self> {
        let read = |pem| CertificateDer::pem_slice_iter(pem).map_while(Result::ok);
        let ders: Vec<_> = read(chain).chain(read(trusted)).collect();
        let mut rest: Vec<_> =
            ders.iter().filter_map(|der| Some((X509Certificate::from_der(der).ok()?.1, der))).collect();
        let (mut signed, mut issuers) = ((!rest.is_empty()).then(|| rest.remove(0).0)?, Vec::new());
        while signed.issuer() != signed.subject() || issuers.is_empty() {
            let has_signed = |ca: &X509Certificate<'_>| {
                ca.subject() == signed.issuer() && signed.verify_signature(Some(ca.public_key())).is_ok()
            };
            let places = (0..rest.len()).filter(|place| has_signed(&rest[*place].0));
            let Some(place) = places.max_by_key(|place| rest[*place].0.validity().not_after) else { break };
            let (issuer, der) = rest.remove(place);
            issuers.extend(Self::from_der(der));
            signed = issuer;
        }
        issuers.into_iter().min_by_key(|issuer| issuer.not_after_s)
    }

    /// Whether it has exactly this name. A wildcard does not count.
    pub fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }
}

/// Returns the user of a certificate without a common name: its only URI, as in SPIFFE. Returns `None` if it has a common name,
/// also an unusable one.
pub(crate) fn user_without_common_name(der: &[u8]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(der).ok()?;
    if parsed.subject().iter_common_name().next().is_some() {
        return None;
    }
    let extension = parsed.subject_alternative_name().ok()?;
    let names = extension.iter().flat_map(|names| &names.value.general_names);
    let uris =
        Vec::from_iter(names.filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None }));
    // A URI without a scheme could be the name of another user.
    if let [uri] = uris[..]
        && uri.contains("://")
    {
        Some(uri.to_owned())
    } else {
        None
    }
}

fn name_text(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            v4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// The current time, in seconds since 1970.
pub fn unix_time() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs().cast_signed())
}

pub(crate) fn time_text(time_s: i64) -> String {
    let Ok(time) = ASN1Time::from_timestamp(time_s).map(|time| time.to_datetime()) else { return time_s.to_string() };
    format!("{}T{:02}:{:02}:{:02}Z", time.date(), time.hour(), time.minute(), time.second())
}
