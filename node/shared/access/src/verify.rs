//! Verifies tokens without calling another service.
//!
//! A ServiceAccount token is a JWT (RFC 7519). The trusted key decides the algorithm, never the token. Claims are parsed only after the
//! signature is verified.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use constant_time_eq::constant_time_eq;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::password::Passwords;
use crate::policy::{Jwk, MIN_TOKEN_BYTES, Policy, ServiceAccounts, Token, hash};
use crate::rule::SERVICE_ACCOUNT_PREFIX;

/// The token of a deleted pod is valid until it expires.
const MAX_LIFETIME_S: i64 = 3600;
/// A member accepts a new token if its clock is behind by up to this much. The expiry has no tolerance, because the
/// kubelet renews a one-hour token 12 minutes before it expires.
const CLOCK_TOLERANCE_S: i64 = 360;
const MAX_TOKEN_BYTES: usize = 8192;

/// The subject of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    /// The name used in rules.
    pub subject: String,
    /// First second since 1970 in which the token is no longer valid.
    pub expires_at_s: i64,
}

/// The reason why a token is invalid. It is logged, but never sent to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// It is neither a static token nor a JWT.
    #[error("the token is unknown or malformed")]
    Unknown,
    /// The token was modified, or belongs to another Kubernetes cluster.
    #[error("the token is not signed by a known key of the API server")]
    Signature,
    /// `iss` is wrong.
    #[error("the token has another issuer")]
    Issuer,
    /// `aud` is wrong.
    #[error("the token does not have the audience of this store")]
    Audience,
    /// `sub` is wrong.
    #[error("the token does not belong to a ServiceAccount")]
    Subject,
    /// `exp` is too late or missing.
    #[error("the token has a lifetime of more than one hour")]
    Lifetime,
    /// `nbf` or `iat` is in the future.
    #[error("the token is not valid yet; check the clocks")]
    NotYetValid,
    #[error("the token has expired")]
    Expired,
}

/// Verifies the tokens of one policy.
#[derive(Debug, Default)]
pub struct Verifier {
    tokens: Vec<Token>,
    service_accounts: ServiceAccounts,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Critical extensions. None are supported.
    crit: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    aud: Option<Audience>,
    iat: Option<i64>,
    nbf: Option<i64>,
    exp: Option<i64>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

impl Verifier {
    /// Accepts the tokens of this policy.
    pub fn new(policy: &Policy) -> Self {
        Self { tokens: policy.tokens.clone(), service_accounts: policy.service_accounts.clone() }
    }

    /// Also accepts the tokens that logins with these passwords return.
    pub fn with_passwords(mut self, passwords: &Passwords) -> Self {
        for (user, password) in passwords {
            self.tokens.push(Token { user: user.clone(), sha256: password.sha256.clone(), expires_at: None });
        }
        self
    }

    /// Returns the subject of a token that is valid at `now_s` (Unix time in seconds).
    pub fn verify(&self, token: &[u8], now_s: i64) -> Result<Verified, Rejection> {
        if !(MIN_TOKEN_BYTES..=MAX_TOKEN_BYTES).contains(&token.len()) {
            return Err(Rejection::Unknown);
        }
        let verified = match self.find_static(token) {
            Some(verified) => verified,
            None => self.check_claims(self.signed_claims(token)?, now_s)?,
        };
        if now_s < verified.expires_at_s { Ok(verified) } else { Err(Rejection::Expired) }
    }

    /// Compares with all hashes, so that the time does not depend on the match.
    fn find_static(&self, token: &[u8]) -> Option<Verified> {
        let hash = hash(token);
        let matching = self.tokens.iter().filter(|known| constant_time_eq(known.sha256.as_bytes(), hash.as_bytes()));
        let (expires_at_s, user) = matching.map(|known| (known.expires_at.unwrap_or(i64::MAX), &known.user)).max()?;
        Some(Verified { subject: user.clone(), expires_at_s })
    }

    fn signed_claims(&self, token: &[u8]) -> Result<Claims, Rejection> {
        let parts: Vec<&[u8]> = token.splitn(4, |byte| *byte == b'.').collect();
        let [header, claims, signature] = parts[..] else { return Err(Rejection::Unknown) };
        let signed = &token[..header.len() + 1 + claims.len()];
        let Header { alg, kid, crit: None } = parse(header)? else { return Err(Rejection::Unknown) };
        let signature = decode(signature).ok_or(Rejection::Unknown)?;
        let mut keys = self.service_accounts.keys.iter().filter(|key| kid.as_ref().is_none_or(|kid| *kid == key.kid));
        keys.find_map(|key| verify_signature(key, &alg, signed, &signature)).ok_or(Rejection::Signature)?;
        parse(claims)
    }

    fn check_claims(&self, claims: Claims, now_s: i64) -> Result<Verified, Rejection> {
        let ServiceAccounts { issuers, audiences, .. } = &self.service_accounts;
        let require = |holds: bool, rejection| if holds { Ok(()) } else { Err(rejection) };
        let named = match &claims.aud {
            Some(Audience::One(one)) => std::slice::from_ref(one),
            Some(Audience::Several(several)) => several,
            None => &[],
        };
        require(issuers.contains(&claims.iss), Rejection::Issuer)?;
        require(named.iter().any(|audience| audiences.contains(audience)), Rejection::Audience)?;
        require(claims.sub.starts_with(SERVICE_ACCOUNT_PREFIX), Rejection::Subject)?;
        let (issued_s, expires_at_s) = claims.iat.zip(claims.exp).ok_or(Rejection::Lifetime)?;
        require(expires_at_s.saturating_sub(issued_s) <= MAX_LIFETIME_S, Rejection::Lifetime)?;
        let starts_s = issued_s.max(claims.nbf.unwrap_or(issued_s));
        require(starts_s <= now_s.saturating_add(CLOCK_TOLERANCE_S), Rejection::NotYetValid)?;
        Ok(Verified { subject: claims.sub, expires_at_s })
    }
}

fn verify_signature(key: &Jwk, algorithm: &str, signed: &[u8], signature: &[u8]) -> Option<()> {
    let curve = match (key.kty.as_str(), key.crv.as_str(), algorithm) {
        ("RSA", _, "RS256") => {
            let key = RsaPublicKeyComponents { n: decode(&key.n)?, e: decode(&key.e)? };
            return key.verify(&signature::RSA_PKCS1_2048_8192_SHA256, signed, signature).ok();
        }
        ("EC", "P-256", "ES256") => &signature::ECDSA_P256_SHA256_FIXED,
        ("EC", "P-384", "ES384") => &signature::ECDSA_P384_SHA384_FIXED,
        _ => return None,
    };
    // 4 marks a point with both coordinates (SEC 1).
    let point = [vec![4], decode(&key.x)?, decode(&key.y)?].concat();
    UnparsedPublicKey::new(curve, point).verify(signed, signature).ok()
}

fn decode(text: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

fn parse<T: DeserializeOwned>(part: &[u8]) -> Result<T, Rejection> {
    decode(part).and_then(|json| serde_json::from_slice(&json).ok()).ok_or(Rejection::Unknown)
}
