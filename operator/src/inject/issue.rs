//! Names and lifetimes of the webhook's certificates. The caller decides when one is created.

use annulus_tls::issue::{Authority, Validity};
pub use annulus_tls::issue::{Error, Pair};

use super::certificates::{AUTHORITY_S, BACKDATED_S, SERVING_S};

const NAME: &str = "annulus-operator webhook";

/// Creates a certificate authority.
pub fn authority(now_s: i64) -> Result<Pair, Error> {
    Ok(Authority::new(NAME, validity(now_s, AUTHORITY_S))?.0)
}

/// Issues a serving certificate for these DNS names.
pub fn serving(authority: &Pair, names: &[String], now_s: i64) -> Result<Pair, Error> {
    Authority(authority.clone()).server(NAME, names, validity(now_s, SERVING_S))
}

/// Returns whether the key matches the first certificate. Both are in PEM format.
pub fn belongs(certificate: &[u8], key: &str) -> bool {
    Pair { certificate: String::from_utf8_lossy(certificate).into_owned(), key: key.to_owned() }.is_matching()
}

fn validity(now_s: i64, lifetime_s: i64) -> Validity {
    Validity { not_before_s: now_s - BACKDATED_S, not_after_s: now_s - BACKDATED_S + lifetime_s }
}
