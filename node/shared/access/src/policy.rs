//! The document that a store replicates next to its map.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use annulus_types::not_null;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::rule::{Rule, check_user_name};
use crate::settings::{ClientTls, Clients, MemberTlsStep, Tls};

/// Largest policy, as JSON without white space.
pub const MAX_POLICY_BYTES: usize = 4 * 1024 * 1024;
/// Shortest static token. A shorter one could be guessed from its hash.
pub const MIN_TOKEN_BYTES: usize = 16;
/// A new connection compares its token with all static tokens, and can try all public keys.
const MAX_TOKENS: usize = 4096;
const MAX_KEYS: usize = 64;

/// All security settings of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// Whether clients need credentials. It has no default in JSON, so that no store is opened by an omission.
    pub clients: Clients,
    /// TLS on the ports of members.
    pub tls: Tls,
    /// Accepted tokens of Kubernetes.
    #[serde(default)]
    pub service_accounts: ServiceAccounts,
    /// Accepted static tokens.
    #[serde(default)]
    pub tokens: Vec<Token>,
    /// Access rules by their names.
    #[serde(default)]
    pub rules: BTreeMap<String, Rule>,
}

/// The body of `GET` and `PUT /admin/v1/policy`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct VersionedPolicy {
    /// Rises with each change; 0: the store has no policy yet. A `PUT` names the version that it replaces.
    pub version: u64,
    pub policy: Policy,
}

/// Requirements for ServiceAccount tokens. If a list is empty, none is accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceAccounts {
    /// A token must have one of these issuers.
    pub issuers: Vec<String>,
    /// A token must have one of these audiences.
    pub audiences: Vec<String>,
    /// Public keys of the API server.
    pub keys: Vec<Jwk>,
}

/// A public key (RFC 7517), as `/openid/v1/jwks` returns it. Numbers are in base64url. Keys of other types are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(default)]
pub struct Jwk {
    /// Id of the key.
    pub kid: String,
    /// `RSA` or `EC`.
    pub kty: String,
    /// Modulus of an RSA key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub n: String,
    /// Exponent of an RSA key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub e: String,
    /// Curve of an EC key: `P-256` or `P-384`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub crv: String,
    /// First coordinate of an EC key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub x: String,
    /// Second coordinate of an EC key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub y: String,
}

/// The hash of a static token. A user has two of them during a rotation.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    pub user: String,
    /// SHA-256 of the token, in lower-case hexadecimal digits.
    pub sha256: String,
    /// End of its validity, in seconds since 1970.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<i64>,
}

/// A validation error in a policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

impl Token {
    /// The entry for a token that does not expire. White space around the token is ignored.
    pub fn new(user: impl Into<String>, token: &[u8]) -> Self {
        Self { user: user.into(), sha256: hash(token.trim_ascii()), expires_at: None }
    }
}

pub(crate) fn hash(token: &[u8]) -> String {
    Sha256::digest(token).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether the text has this number of bytes in lower-case hexadecimal digits.
pub(crate) fn is_hexadecimal(text: &str, bytes: usize) -> bool {
    text.len() == 2 * bytes && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

pub(crate) fn check_rule_name(name: &str) -> Result<(), Invalid> {
    if !(1..=512).contains(&name.len()) || name.contains(char::is_control) {
        return Err(Invalid("the name of a rule must have 1 to 512 bytes, without control characters".to_owned()));
    }
    Ok(())
}

impl Policy {
    /// Returns the namespaces in which each ServiceAccount has rights.
    pub fn open_namespaces(&self) -> BTreeSet<String> {
        let subjects = self.rules.values().flat_map(|rule| &rule.subjects);
        subjects.filter_map(|subject| subject.whole_namespace().map(str::to_owned)).collect()
    }

    /// Returns the first validation error. The size is not checked.
    pub fn validate(&self) -> Result<(), Invalid> {
        self.validate_settings().map_err(|reason| Invalid(reason.to_owned()))?;
        let (tokens, keys) = (self.tokens.len(), self.service_accounts.keys.len());
        if tokens > MAX_TOKENS || keys > MAX_KEYS {
            return Err(Invalid(format!(
                "a policy has at most {MAX_TOKENS} tokens and {MAX_KEYS} public keys, not {tokens} and {keys}"
            )));
        }
        let mut users = HashMap::new();
        for (index, Token { user, sha256, .. }) in self.tokens.iter().enumerate() {
            let invalid = |reason: &str| Invalid(format!("tokens[{index}]: {reason}"));
            check_user_name(user).map_err(|reason| invalid(&reason))?;
            if !is_hexadecimal(sha256, 32) {
                return Err(invalid("`sha256` must have 64 lower-case hexadecimal digits"));
            }
            if let Some(other) = users.insert(sha256, user).filter(|other| *other != user) {
                return Err(invalid(&format!("`{user}` and `{other}` have the same token")));
            }
        }
        for (name, rule) in &self.rules {
            check_rule_name(name)?;
            rule.validate().map_err(|reason| Invalid(format!("rule `{name}`: {reason}")))?;
        }
        Ok(())
    }

    fn validate_settings(&self) -> Result<(), &'static str> {
        match (self.clients, self.tls.clients, self.tls.members) {
            (Clients::Authenticated, ClientTls::Off, _) => {
                Err("`clients: Authenticated` needs `tls.clients` Optional or Required, because credentials need TLS")
            }
            (Clients::Authenticated, _, step) if step != MemberTlsStep::Required => Err(
                "`clients: Authenticated` needs `tls.members: Required`, because the peer and admin ports would bypass the rules",
            ),
            (_, ClientTls::Required, MemberTlsStep::Off) => Err(
                "`tls.clients: Required` needs at least `tls.members: Accept`, which checks that all members have certificates",
            ),
            _ => Ok(()),
        }
    }

    /// Like [`Policy::validate`], but also checks that this policy can replace a policy at the TLS step `current`.
    pub fn validate_after(&self, current: MemberTlsStep) -> Result<(), Invalid> {
        match current.towards(self.tls.members) {
            next if next == self.tls.members => self.validate(),
            next if next == current => Err(Invalid("`tls.members: Required` can't be reverted".to_owned())),
            next => {
                Err(Invalid(format!("`tls.members` is {current}, and changes one step at a time; set {next} first")))
            }
        }
    }
}
