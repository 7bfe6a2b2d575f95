//! Plans the changes of the webhook's certificates: a pure function from the current state and time to the next step.
//!
//! `rotation` decides the order of the steps. This module compares the Secret and the webhook configuration for it, and
//! computes how long to wait. The API server trusts the certificate of every replica at every step.
//!
//! # Why the operator manages its certificates
//!
//! A Secret from the chart would be emptied by an upgrade, unless the upgrading user is allowed to use `lookup`.
//! Requiring cert-manager would add a dependency to install before the first pod.
//!
//! The leader writes one Secret, and all replicas watch it. Each step depends only on the Secret and the webhook
//! configuration, so another replica can take over at any point. A new CA is stored next to the old ones and added to
//! `caBundle`. It issues a certificate ten seconds later, when all API servers have the change. The old CAs are removed
//! after an hour.
//!
//! A deleted Secret is not restored, because deleting it is the way to request a new key. Replicas keep serving their
//! certificate until there is a new one, and its CA stays trusted. The webhook configuration owns the Secret, so that
//! uninstalling the chart deletes it. The chart does not set `caBundle`, so that upgrades leave it unchanged.

use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate};

use crate::rotation::{self, Ca, Delays, Situation, renewal_s};

/// Lifetime of a CA, in seconds.
pub const AUTHORITY_S: i64 = 10 * 365 * 24 * 3600;
/// Lifetime of a serving certificate, in seconds.
pub const SERVING_S: i64 = 90 * 24 * 3600;
/// Certificates are backdated by this many seconds, to allow for clock skew.
pub const BACKDATED_S: i64 = 3600;
/// Seconds between trusting a new CA and using it. API servers need a second or two to load a changed configuration.
pub const TRUST_DELAY_S: i64 = 10;
/// Time after which all replicas have loaded a new certificate.
const OLD_CA_RETENTION_S: i64 = 3600;
/// Maximum interval between checks, because clocks can jump and machines can be suspended.
const CHECK_INTERVAL_S: i64 = 3600;
/// Maximum number of CAs besides the newest. Further ones were added by others or left by interrupted rotations.
const OLD_AUTHORITIES: usize = 3;

/// A certificate, in DER.
pub type Der = Vec<u8>;

/// The certificates in the Secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Kept {
    /// CA certificates, newest first.
    pub authorities: Vec<Der>,
    /// Whether the Secret has the matching key for the newest CA.
    pub has_key: bool,
    /// The serving certificate, or `None` if it is missing or unusable.
    pub serving: Option<Der>,
}

/// The next step of the certificate rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Create a CA.
    Begin {
        /// Older CAs to keep, because their certificates may still be served.
        beside: Vec<Der>,
    },
    /// Set `caBundle` to exactly the stored CAs.
    Trust,
    /// Issue a serving certificate from the newest CA.
    Issue,
    /// Remove all CAs except the newest.
    Forget,
    /// Wait for this number of seconds.
    Wait(i64),
}

/// Returns the next step. `trusted` has the `caBundle` of each webhook, and `trusted_for_s` is how long those have
/// matched the stored CAs. `names` are the DNS names that the certificate must cover.
pub fn decide(kept: Option<&Kept>, trusted: &[Vec<Der>], trusted_for_s: i64, now_s: i64, names: &[String]) -> Step {
    let of_configuration = || trusted.iter().flatten();
    let Some(kept) = kept else { return begin(of_configuration(), now_s) };
    let newest = kept.authorities.first().filter(|newest| kept.has_key && is_authority(newest, now_s));
    let Some(newest) = newest else {
        return begin(kept.authorities.iter().chain(of_configuration()), now_s);
    };
    let serving = kept.serving.as_ref().filter(|serving| is_usable(serving, newest, now_s, names)).and_then(valid);
    let serving_due_s = serving.map_or(now_s, |(from, until)| renewal_s(from, until));
    let authority_due_s = valid(newest).map_or(now_s, |(from, until)| renewal_s(from, until));
    let situation = Situation {
        lacks_ca: trusted.iter().any(|bundle| *bundle != kept.authorities),
        has_old_cas: kept.authorities.len() > 1,
        has_old_signer: serving.is_none(),
        is_outdated: now_s >= serving_due_s,
        issued_for_s: serving.map_or(0, |(from, _)| now_s - (from + BACKDATED_S)),
        // Replicas and API servers don't report what they have loaded, so only the delays apply.
        is_confirmed: true,
        published_for_s: trusted_for_s,
        ..Situation::default()
    };
    let ca = if now_s >= authority_due_s { Ca::Outdated } else { Ca::Current };
    if ca.must_be_replaced(situation.lacks_ca || situation.has_old_signer) {
        return begin(kept.authorities.iter(), now_s);
    }
    let delays = Delays {
        // A certificate from an older CA may still be in use. That is better than a new one that only some API servers
        // trust. Without an older CA, there is no such certificate.
        distribution_s: if situation.has_old_cas { TRUST_DELAY_S } else { 0 },
        last_chance_s: None,
        retention_s: Some(OLD_CA_RETENTION_S),
    };
    let wait_s = match rotation::next(situation, delays) {
        Some(rotation::Step::AddCa) => return Step::Trust,
        Some(rotation::Step::Issue) => return Step::Issue,
        Some(rotation::Step::DropOldCas) => return Step::Forget,
        None if situation.has_old_signer => delays.distribution_s - trusted_for_s,
        None if situation.has_old_cas => OLD_CA_RETENTION_S - situation.issued_for_s,
        None => serving_due_s.min(authority_due_s) - now_s,
    };
    Step::Wait(wait_s.clamp(1, CHECK_INTERVAL_S))
}

fn begin<'a>(known: impl Iterator<Item = &'a Der>, now_s: i64) -> Step {
    let mut beside: Vec<Der> = Vec::new();
    for authority in known.filter(|authority| is_authority(authority, now_s)) {
        if beside.len() < OLD_AUTHORITIES && !beside.contains(authority) {
            beside.push(authority.clone());
        }
    }
    Step::Begin { beside }
}

/// Returns the validity period of a certificate, in Unix seconds.
fn valid(certificate: &Der) -> Option<(i64, i64)> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some((parsed.validity().not_before.timestamp(), parsed.validity().not_after.timestamp()))
}

fn is_valid(parsed: &X509Certificate<'_>, now_s: i64) -> bool {
    (parsed.validity().not_before.timestamp()..parsed.validity().not_after.timestamp()).contains(&now_s)
}

fn is_authority(certificate: &Der, now_s: i64) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return false };
    is_valid(&parsed, now_s) && parsed.is_ca()
}

/// Returns whether the serving certificate is valid, signed by the newest CA, and covers all names.
fn is_usable(serving: &Der, newest: &Der, now_s: i64, names: &[String]) -> bool {
    let (Ok((_, parsed)), Ok((_, authority))) = (X509Certificate::from_der(serving), X509Certificate::from_der(newest))
    else {
        return false;
    };
    let extensions = parsed.extensions().iter().filter_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(alternative) => Some(&alternative.general_names),
        _ => None,
    });
    let found: Vec<&str> = extensions
        .flatten()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(*name),
            _ => None,
        })
        .collect();
    is_valid(&parsed, now_s)
        && names.iter().all(|name| found.contains(&name.as_str()))
        && parsed.verify_signature(Some(authority.public_key())).is_ok()
}

/// Parses the certificates in PEM text, and skips other blocks.
pub fn read_pem(text: &[u8]) -> Vec<Der> {
    let blocks = Pem::iter_from_buffer(text).map_while(Result::ok);
    blocks.filter(|block| block.label == "CERTIFICATE").map(|block| block.contents).collect()
}
