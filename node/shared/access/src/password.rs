//! Passwords that users choose, for `Authenticate` of the etcd API.
//!
//! ```text
//!  password ──PBKDF2 with a salt (RFC 8018)──▶ token ──SHA-256──▶ stored hash
//! ```
//!
//! # Why the token is derived from the password
//!
//! Every member then accepts it, also after a restart, and the store needs no secret of its own. Only a login takes the slow step.
//! A new password has a new salt, so it ends the earlier token.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::policy::{Invalid, is_hexadecimal};
use crate::rule::check_user_name;

/// Longest password, in bytes.
pub const MAX_PASSWORD_BYTES: usize = 1024;
/// A new connection compares its token with those of all passwords.
const MAX_PASSWORDS: usize = 4096;
const SALT_BYTES: usize = 16;
/// The upper limit keeps a login within a few seconds.
const ITERATIONS: std::ops::RangeInclusive<u32> = 1000..=5_000_000;

/// Passwords by the names of their users.
pub type Passwords = BTreeMap<String, Password>;

/// The slow hash of a password.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Password {
    /// 32 lower-case hexadecimal digits. This text is the salt.
    pub salt: String,
    /// Number of iterations of PBKDF2 with HMAC-SHA-256.
    pub iterations: u32,
    /// SHA-256 of the token, in lower-case hexadecimal digits.
    pub sha256: String,
}

#[cfg(feature = "verify")]
impl Password {
    /// The number of iterations that OWASP recommends.
    pub const DEFAULT_ITERATIONS: u32 = 600_000;

    /// Hashes a password. The caller chooses a random salt. With the default iterations, this takes up to half a second.
    pub fn new(password: &[u8], salt: u128, iterations: u32) -> Self {
        let mut new = Self { salt: format!("{salt:032x}"), iterations, sha256: String::new() };
        new.sha256 = crate::policy::hash(new.derive(password).as_bytes());
        new
    }

    /// Returns the token, if the password is right. It takes as long as [`Password::new`].
    pub fn check(&self, password: &[u8]) -> Option<String> {
        let token = self.derive(password);
        let hash = crate::policy::hash(token.as_bytes());
        constant_time_eq::constant_time_eq(hash.as_bytes(), self.sha256.as_bytes()).then_some(token)
    }

    fn derive(&self, password: &[u8]) -> String {
        let (iterations, mut key) = (self.iterations.try_into().unwrap_or(std::num::NonZeroU32::MIN), [0; 32]);
        ring::pbkdf2::derive(ring::pbkdf2::PBKDF2_HMAC_SHA256, iterations, self.salt.as_bytes(), password, &mut key);
        key.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

pub(crate) fn validate(passwords: &Passwords) -> Result<(), Invalid> {
    if passwords.len() > MAX_PASSWORDS {
        return Err(Invalid(format!("a policy has at most {MAX_PASSWORDS} passwords, not {}", passwords.len())));
    }
    for (user, Password { salt, iterations, sha256 }) in passwords {
        check_user_name(user).map_err(|reason| Invalid(format!("passwords: {reason}")))?;
        if !is_hexadecimal(salt, SALT_BYTES) || !is_hexadecimal(sha256, 32) || !ITERATIONS.contains(iterations) {
            let (min, max) = ITERATIONS.into_inner();
            return Err(Invalid(format!(
                "the password of `{user}` must have a `salt` of 32 and a `sha256` of 64 lower-case hexadecimal digits, and {min} \
                 to {max} `iterations`"
            )));
        }
    }
    Ok(())
}
