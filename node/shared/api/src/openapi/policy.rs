//! Schemas of the types of `annulus-access`, which does not depend on schemars.
//!
//! Each struct is a remote definition for serde, so it does not compile if its fields differ from those of the original.
//! Serde can't do that for `FullPolicy` and the parts that it adds, which are not exhaustive.

#![allow(dead_code, reason = "only the schemas are used")]

use std::collections::BTreeMap;

use annulus_access::{self as access, Can, ClientTls, Clients, MemberTlsStep};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::{Map, Value};

fn clients(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"enum": Clients::ALL})
}

/// TLS on the ports of members.
#[derive(Deserialize, JsonSchema)]
#[serde(remote = "access::Tls", deny_unknown_fields)]
#[schemars(rename = "TlsSettings")]
struct TlsSettings {
    #[schemars(with = "Value", extend("enum" = ClientTls::ALL))]
    clients: ClientTls,
    #[schemars(with = "Value", extend("enum" = MemberTlsStep::ALL))]
    members: MemberTlsStep,
}

/// The security settings and the certificates of one member.
#[derive(Deserialize, JsonSchema)]
#[serde(remote = "access::MemberSecurity")]
#[schemars(transform = optional(&[]))]
pub(super) struct MemberSecurity {
    /// The version in effect on this member.
    policy_version: u64,
    #[schemars(schema_with = "clients")]
    clients: Clients,
    #[schemars(with = "TlsSettings")]
    tls: access::Tls,
    /// Number of connections to other members that do not use TLS.
    plain_links: usize,
    /// SHA-256 of the member's certificate.
    #[schemars(extend("nullable" = true))]
    certificate: Option<String>,
    /// Expiry time of the member's certificate, in seconds since 1970.
    #[schemars(extend("nullable" = true))]
    expires_at: Option<i64>,
    /// SHA-256 of each trusted CA.
    authorities: Vec<String>,
    /// An error message if the member cannot use its TLS files or its certificate has expired.
    #[schemars(extend("nullable" = true))]
    problem: Option<String>,
}

/// The policy of a store, and the number of its changes.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = optional(&["version", "policy"]))]
pub(super) struct VersionedPolicy {
    version: u64,
    #[schemars(with = "Policy")]
    policy: access::Policy,
    /// Rules by their names. Returned only with `keyspace_rules=true`, once all members support keyspaces. A request without
    /// this field keeps them, except for subjects that it removes from the rule of the same name in `policy.rules`.
    keyspace_rules: BTreeMap<String, KeyspaceRule>,
    /// Limits by the names of their rules. Returned only with `limits=true`, from format level 15. A request without this field
    /// keeps them.
    limits: BTreeMap<String, LimitRule>,
    /// Returned only with `audit=true`, from format level 15. A request without this field keeps it.
    audit: AuditRules,
    /// Rules by their names. Returned only with `prefix_rules=true`, from format level 16. A request without this field keeps them,
    /// like `keyspace_rules`.
    prefix_rules: BTreeMap<String, PrefixRule>,
    /// By the names of their users. Returned only with `passwords=true`, from format level 16. A request without this field keeps them.
    passwords: BTreeMap<String, Password>,
}

/// Gives rights on prefixes of one keyspace to all subjects. The user `system:certificates` matches all client certificates.
#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
struct PrefixRule {
    #[schemars(with = "Vec<Subject>", length(min = 1))]
    subjects: Vec<access::Subject>,
    keyspace: String,
    /// Each item has `keys`.
    #[schemars(with = "Vec<Grant>", length(min = 1))]
    allow: Vec<access::Grant>,
}

/// The hash of a password. Its token is the 32 bytes of PBKDF2 with HMAC-SHA-256, in lower-case hexadecimal digits.
#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
struct Password {
    /// This text is the salt.
    #[schemars(pattern("^[0-9a-f]{32}$"))]
    salt: String,
    #[schemars(range(min = 1000, max = 5_000_000))]
    iterations: u32,
    /// SHA-256 of the token.
    #[schemars(pattern("^[0-9a-f]{64}$"))]
    sha256: String,
}

/// A request rate, quotas, or both. If several rules limit one subject or prefix, the smallest limit applies.
#[derive(Deserialize, JsonSchema)]
#[schemars(transform = optional(&[]))]
struct LimitRule {
    /// The subjects of `requests_per_second`. Quotas don't depend on them.
    #[schemars(with = "Vec<Subject>")]
    subjects: Vec<access::Subject>,
    /// Limit for each subject.
    #[schemars(range(min = 1))]
    requests_per_second: Option<u32>,
    /// All rules together have at most 1,024 different prefixes, with 32 KiB in total.
    quotas: Vec<Quota>,
}

/// Limits all keys under a prefix, for every subject that writes them. It has `max_bytes`, `max_keys` or both.
#[derive(Deserialize, JsonSchema)]
#[schemars(inline, transform = optional(&["keys"]))]
struct Quota {
    /// Prefix of keys. Empty: all keys.
    keys: String,
    /// Bytes of keys and values, without replication.
    max_bytes: Option<u64>,
    max_keys: Option<u64>,
}

/// The prefixes whose writes and deletes are in the audit log, at most 1,024. An empty prefix matches all keys.
#[derive(Deserialize, JsonSchema)]
#[schemars(transform = optional(&[]))]
struct AuditRules {
    /// Prefixes of keys outside of keyspaces.
    keys: Vec<String>,
    /// Prefixes by the name of their keyspace.
    keyspaces: BTreeMap<String, Vec<String>>,
}

/// Gives one keyspace to all subjects. A subject can have only one keyspace.
#[derive(Deserialize, JsonSchema)]
#[schemars(transform = optional(&["subjects", "keyspace", "can"]))]
struct KeyspaceRule {
    #[schemars(with = "Vec<Subject>", length(min = 1))]
    subjects: Vec<access::Subject>,
    keyspace: String,
    /// `read`, or `read` and `write`.
    #[schemars(with = "Vec<Value>", length(min = 1), extend("items" = {"enum": [Can::Read, Can::Write]}))]
    can: Vec<Can>,
    /// ServiceAccounts that get the keyspace only if a call names it in the header `Annulus-Keyspace`. An item with only a
    /// namespace matches all its ServiceAccounts. Only from format level 14.
    #[serde(default)]
    #[schemars(with = "Vec<Subject>")]
    on_request: Vec<access::Subject>,
}

/// All security settings of a store.
#[derive(Deserialize, JsonSchema)]
#[serde(remote = "access::Policy", deny_unknown_fields)]
#[schemars(transform = optional(&["clients", "tls"]))]
struct Policy {
    #[schemars(schema_with = "clients")]
    clients: Clients,
    #[schemars(with = "TlsSettings")]
    tls: access::Tls,
    #[schemars(with = "ServiceAccounts")]
    service_accounts: access::ServiceAccounts,
    #[schemars(with = "Vec<Token>", length(max = 4096))]
    tokens: Vec<access::Token>,
    #[schemars(with = "BTreeMap<String, AccessRule>")]
    rules: BTreeMap<String, access::Rule>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(remote = "access::ServiceAccounts")]
#[schemars(inline, transform = optional(&[]))]
struct ServiceAccounts {
    issuers: Vec<String>,
    audiences: Vec<String>,
    /// Public keys of the API server (RFC 7517).
    #[schemars(with = "Vec<Map<String, Value>>", length(max = 64))]
    keys: Vec<access::Jwk>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(remote = "access::Token")]
#[schemars(inline, transform = optional(&["user", "sha256"]))]
struct Token {
    user: String,
    #[schemars(pattern("^[0-9a-f]{64}$"))]
    sha256: String,
    /// Seconds since 1970.
    expires_at: Option<i64>,
}

/// Gives all rights in `allow` to all subjects.
#[derive(Deserialize, JsonSchema)]
#[serde(remote = "access::Rule")]
#[schemars(rename = "AccessRule")]
struct AccessRule {
    #[schemars(with = "Vec<Subject>", length(min = 1))]
    subjects: Vec<access::Subject>,
    #[schemars(with = "Vec<Grant>", length(min = 1))]
    allow: Vec<access::Grant>,
}

/// Either `user`, or `serviceAccount` and `namespace`.
#[derive(Deserialize, JsonSchema)]
#[serde(remote = "access::Subject", rename_all = "camelCase")]
#[schemars(inline, transform = optional(&[]))]
struct Subject {
    user: Option<String>,
    service_account: Option<String>,
    namespace: Option<String>,
}

/// One of: a `keys` prefix with `read` or `write`, a `locks` prefix with `hold` or `inspect`, or no prefix with `admin` or
/// `metrics`.
#[derive(Deserialize, JsonSchema)]
#[serde(remote = "access::Grant")]
#[schemars(inline, transform = optional(&["can"]))]
struct Grant {
    keys: Option<String>,
    locks: Option<String>,
    #[schemars(with = "Vec<Value>", length(min = 1), extend("items" = {"enum": Can::ALL}))]
    can: Vec<Can>,
}

/// Makes all fields optional, except these.
fn optional(except: &'static [&'static str]) -> impl FnMut(&mut Schema) {
    move |schema| {
        schema.remove("required");
        if !except.is_empty() {
            schema.insert("required".to_owned(), except.into());
        }
    }
}
