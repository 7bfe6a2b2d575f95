//! Creates certificate authorities and certificates, with ECDSA keys on P-256. The caller decides when.

use std::fmt;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use x509_parser::pem::parse_x509_pem;

use crate::member::operator_name;
use crate::pem::Pem;

/// A certificate is valid for this long before its creation, because clocks differ.
pub const BACKDATED_S: i64 = 600;
/// Maximum number of cross-signed certificates in one chain. See [`Authority::succeeding`].
pub const MAX_CROSS_SIGNED: u8 = 3;

/// A certificate and its key, both in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Pair {
    pub certificate: String,
    /// Its key, in PKCS #8.
    pub key: String,
}

/// A failure to create a certificate.
#[derive(Debug, thiserror::Error)]
#[error("a certificate can't be created: {0}")]
pub struct Error(String);

/// The time in which a certificate is valid, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before_s: i64,
    pub not_after_s: i64,
}

/// A certificate authority with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority(pub Pair);

impl Validity {
    /// From [`BACKDATED_S`] before now until `lifetime_s` after now.
    pub fn starting(now_s: i64, lifetime_s: i64) -> Self {
        Self { not_before_s: now_s - BACKDATED_S, not_after_s: now_s.saturating_add(lifetime_s) }
    }
}

impl Pair {
    /// Whether both can be read, and the key belongs to the certificate.
    pub fn is_matching(&self) -> bool {
        let (certificate, key) = self.to_pem();
        certificate.read().and_then(|certificate| certificate.with_key(&key.read()?)).is_ok()
    }

    /// Whether the first certificate in `ca` has signed this one.
    pub fn is_signed_by(&self, ca: &str) -> bool {
        let verified = || {
            let (_, own) = parse_x509_pem(self.certificate.as_bytes()).ok()?;
            let (_, ca) = parse_x509_pem(ca.as_bytes()).ok()?;
            own.parse_x509().ok()?.verify_signature(Some(ca.parse_x509().ok()?.public_key())).ok()
        };
        verified().is_some()
    }

    /// The common name of the first certificate.
    pub fn common_name(&self) -> Option<String> {
        let (_, pem) = parse_x509_pem(self.certificate.as_bytes()).ok()?;
        Some(pem.parse_x509().ok()?.subject().iter_common_name().next()?.as_str().ok()?.to_owned())
    }

    fn signs_authorities(&self) -> bool {
        let depth = || {
            let (_, pem) = parse_x509_pem(self.certificate.as_bytes()).ok()?;
            pem.parse_x509().ok()?.basic_constraints().ok()??.value.path_len_constraint
        };
        depth() > Some(0)
    }

    /// The certificate and the key, for [`Options::identity`](crate::Options::identity).
    pub fn to_pem(&self) -> (Pem, Pem) {
        (Pem::Text(self.certificate.clone()), Pem::Text(self.key.clone()))
    }
}

impl Authority {
    /// A new authority. It can't issue other authorities.
    pub fn new(name: &str, validity: Validity) -> Result<Self, Error> {
        Self::create(name, validity, 0, None).map(|(authority, _)| authority)
    }

    /// A new authority that can sign its successors. Also returns its own certificate, cross-signed by `previous`. With that
    /// in a chain, a client that trusts only `previous` accepts the certificates of the new authority.
    pub fn succeeding(
        previous: Option<&Self>,
        name: &str,
        validity: Validity,
    ) -> Result<(Self, Option<String>), Error> {
        Self::create(name, validity, MAX_CROSS_SIGNED, previous.filter(|previous| previous.0.signs_authorities()))
    }

    fn create(
        name: &str,
        validity: Validity,
        depth: u8,
        previous: Option<&Self>,
    ) -> Result<(Self, Option<String>), Error> {
        let key = KeyPair::generate()?;
        // Some clients try only one of two authorities with the same name. A common name has at most 64 characters.
        let suffix: String =
            Sha256::digest(key.public_key_raw())[..4].iter().map(|byte| format!("{byte:02x}")).collect();
        let mut parameters = parameters(&format!("{name:.55} {suffix}"), Vec::new(), validity)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(depth));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let authority = Self(Pair { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() });
        parameters.use_authority_key_identifier_extension = true;
        let cross_signed =
            previous.map(|previous| Ok::<_, Error>(parameters.signed_by(&key, &previous.issuer()?)?.pem()));
        Ok((authority, cross_signed.transpose()?))
    }

    /// A certificate for members that clients reach by these DNS names and IP addresses.
    pub fn member(&self, member_name: &str, hosts: &[String], validity: Validity) -> Result<Pair, Error> {
        let others = hosts.iter().filter(|host| *host != member_name).cloned();
        let names = std::iter::once(member_name.to_owned()).chain(others).collect();
        let purposes = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(parameters("annulus member", names, validity)?, &purposes)
    }

    /// A certificate for the operator.
    pub fn operator(&self, member_name: &str, validity: Validity) -> Result<Pair, Error> {
        let names = vec![operator_name(member_name)];
        self.sign(parameters("annulus operator", names, validity)?, &[ExtendedKeyUsagePurpose::ClientAuth])
    }

    /// A certificate for a user.
    pub fn user(&self, name: &str, validity: Validity) -> Result<Pair, Error> {
        self.sign(parameters(name, Vec::new(), validity)?, &[ExtendedKeyUsagePurpose::ClientAuth])
    }

    /// A certificate for a server that is not a member.
    pub fn server(&self, common_name: &str, hosts: &[String], validity: Validity) -> Result<Pair, Error> {
        self.sign(parameters(common_name, hosts.to_vec(), validity)?, &[ExtendedKeyUsagePurpose::ServerAuth])
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, Error> {
        if !self.0.is_matching() {
            return Err(Error(
                "the key of the CA does not belong to its certificate, or one of them is damaged".to_owned(),
            ));
        }
        Ok(Issuer::from_ca_cert_pem(&self.0.certificate, KeyPair::from_pem(&self.0.key)?)?)
    }

    fn sign(&self, mut parameters: CertificateParams, purposes: &[ExtendedKeyUsagePurpose]) -> Result<Pair, Error> {
        let (issuer, key) = (self.issuer()?, KeyPair::generate()?);
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = purposes.to_vec();
        Ok(Pair { certificate: parameters.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
    }
}

fn parameters(common_name: &str, names: Vec<String>, validity: Validity) -> Result<CertificateParams, Error> {
    let at = |time_s| {
        OffsetDateTime::from_unix_timestamp(time_s)
            .map_err(|_| Error("it must expire before the year 10000".to_owned()))
    };
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    (parameters.not_before, parameters.not_after) = (at(validity.not_before_s)?, at(validity.not_after_s)?);
    Ok(parameters)
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

impl fmt::Debug for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pair").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}
