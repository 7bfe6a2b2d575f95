//! The security fields of a StorageCluster, and the names that the operator, sidecars and `kubectl annulus` agree on.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::limits::{AuditedPrefixes, Limits};
use crate::schema;
use crate::storage_access::Grant;

/// Key of the CA bundle in ConfigMaps and Secrets.
pub const CA_KEY: &str = "ca.crt";
/// Key of the certificate in Secrets.
pub const CERTIFICATE_KEY: &str = "tls.crt";
/// Key of the certificate's private key in Secrets.
pub const PRIVATE_KEY: &str = "tls.key";
/// Key of the token in a Secret of `spec.security.tokens`.
pub const TOKEN_KEY: &str = "token";
/// Key of the token that stays valid during a rotation.
pub const PREVIOUS_TOKEN_KEY: &str = "previous";
/// Type of the condition that reports whether the security settings of the spec are in effect.
pub const CONDITION: &str = "SecurityReady";

/// Name of the ConfigMap with the store's CA bundle in `client_namespace`.
pub fn ca_config_map(cluster: &str, store_namespace: &str, client_namespace: &str) -> String {
    if client_namespace == store_namespace {
        format!("{cluster}-ca")
    } else {
        format!("{cluster}.{store_namespace}-ca")
    }
}

/// Name of the Secret that members mount.
pub fn member_secret(cluster: &str) -> String {
    format!("{cluster}-tls")
}

/// The DNS name that identifies the certificate of a member.
pub fn member_name(cluster: &str, namespace: &str) -> String {
    format!("{cluster}-members.{namespace}.svc")
}

/// Audience of ServiceAccount tokens for the store of this name.
pub fn audience(cluster: &str, namespace: &str) -> String {
    format!("annulus.dev/{namespace}/{cluster}")
}

/// Audience of ServiceAccount tokens for the store with this `status.clusterId`.
pub fn audience_of_id(store_id: &str) -> String {
    format!("annulus.dev/{store_id}")
}

/// Name of the ServiceAccount that `kubectl annulus` creates tokens for.
pub fn admin_service_account(cluster: &str) -> String {
    format!("{cluster}-admin")
}

/// Splits `NAME` or `NAME.NAMESPACE`, as written in `own_namespace`, into the name and the namespace of a StorageCluster.
pub fn split_reference<'a>(reference: &'a str, own_namespace: &'a str) -> (&'a str, &'a str) {
    reference.split_once('.').unwrap_or((reference, own_namespace))
}

/// Authentication of clients.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Security {
    /// Whether clients must authenticate. Changing it does not restart members.
    ///
    /// - Open: any client that can reach the store can read and change all keys and locks.
    /// - Authenticated: a client needs an identity, and a StorageAccess that allows its request.
    ///
    /// If it is not set, an existing store stays as it is. A new one is Authenticated, and all ServiceAccounts of its namespace can
    /// use all keys and locks until the first StorageAccess is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Clients")]
    pub clients: Option<Clients>,
    /// If true, members log rejected requests and admin actions to standard output as JSON lines. Changing it restarts
    /// the members one at a time. Default: false.
    pub audit: bool,
    /// Prefixes for which the store records who writes and deletes keys, at most 1024. `kubectl annulus audit` shows the
    /// records. Changing them does not restart members. Example: {"keys": ["config/"]}.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audited_prefixes: Option<AuditedPrefixes>,
    /// Tokens for clients outside Kubernetes. Example: [{"user": "alice", "secretName": "alice-token"}].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub tokens: Vec<TokenSecret>,
}

/// Whether clients need an identity.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clients {
    /// Every client has all rights on keys and locks.
    #[default]
    Open,
    /// Access rules apply.
    Authenticated,
}

impl Clients {
    /// Returns the value for a StorageCluster that does not set `spec.security.clients`. `recorded` is the one in its status.
    pub fn when_unset(has_store: bool, recorded: Option<Self>) -> Self {
        if has_store { recorded.unwrap_or(Self::Open) } else { Self::Authenticated }
    }
}

/// The token of a user.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenSecret {
    /// Name of the user in the subjects of a StorageAccess. Example: alice.
    #[schemars(length(min = 1, max = 253))]
    pub user: String,
    /// Name of a Secret in this namespace. Its key `token` must contain at least 16 random characters. To rotate the
    /// token, keep the old one in the key `previous`. Changes to the Secret take effect within 90 seconds.
    #[schemars(schema_with = "schema::object_name")]
    pub secret_name: String,
}

/// Encryption and certificates.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Tls {
    /// Protocols that the client port accepts.
    ///
    /// - "Off": only HTTP. The quotes are required in YAML.
    /// - Optional: HTTP and HTTPS.
    /// - Required: only HTTPS.
    ///
    /// With Optional or Required, new sidecars use HTTPS and send a token. If the field is not set, the port accepts
    /// both protocols, and sidecars use HTTPS only if clients must authenticate.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "TlsClients")]
    pub clients: Option<TlsClients>,
    /// Mutual TLS on the peer and admin ports. An existing store goes through these steps in order. Each step starts
    /// when all members support it.
    ///
    /// - "Off": members do not use TLS. The quotes are required in YAML.
    /// - Accept: members accept TLS connections.
    /// - Connect: members also open their connections with TLS.
    /// - Required: members reject connections without TLS. This step can't be undone.
    ///
    /// Default: Required.
    pub members: TlsMembers,
    /// cert-manager issuer that signs the certificates. If not set, the operator creates its own CA. The issued Secrets
    /// must contain ca.crt. Use a dedicated CA, because the store accepts every certificate of the CA as an identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// Additional DNS names and IP addresses in the members' certificate. Example: ["store.example.com"].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 253), pattern(r"^(\*\.)?[a-z0-9:]([-a-z0-9.:]*[a-z0-9])?$")))]
    pub extra_names: Vec<String>,
    /// Lifetime of certificates. They are renewed after two thirds of this time, without a restart. With issuerRef, it
    /// must be at least 1h. Default: 90d. Range: 10m to 3650d.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::lifetime")]
    pub certificate_lifetime: Option<String>,
    /// Lifetime of the CA that the operator creates for this store. The CA is rotated after two thirds of this time.
    /// Both CAs are trusted during the rotation. Default: 3650d. Range: 30m to 3650d.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::lifetime")]
    pub ca_lifetime: Option<String>,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            clients: None,
            members: TlsMembers::Required,
            issuer_ref: None,
            extra_names: Vec::new(),
            certificate_lifetime: None,
            ca_lifetime: None,
        }
    }
}

/// Connections that the client port accepts.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsClients {
    /// Plain HTTP.
    Off,
    /// HTTP and HTTPS.
    #[default]
    Optional,
    /// HTTPS.
    Required,
}

/// The steps from plain connections between members to mutual TLS.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsMembers {
    /// Members need no certificate.
    #[default]
    Off,
    /// All members accept TLS.
    Accept,
    /// Members connect with TLS.
    Connect,
    /// Members reject plain connections.
    Required,
}

/// An issuer of cert-manager.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IssuerRef {
    /// Name of the issuer.
    #[schemars(schema_with = "schema::object_name")]
    pub name: String,
    /// Issuer, ClusterIssuer, or the kind of an external issuer. Default: Issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,
    /// API group of an external issuer. Default: cert-manager.io.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub group: Option<String>,
}

/// Other namespaces that share the store.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Access {
    /// Namespaces whose pods, StorageAccess and StorageKeyspace resources may refer to this store, as NAME.NAMESPACE. Each gets a ConfigMap with the
    /// CA bundle. A namespace that is created again needs a confirmation: see status.security.unconfirmedNamespaces. Example: ["team-a"].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 128), inner(length(max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")))]
    pub namespaces: Vec<String>,
    /// Maximum rights that the StorageAccess resources in each listed namespace can grant. They can never grant admin.
    /// A namespace without an entry can grant all rights on keys and locks that start with its name and a slash.
    /// Example: {"team-a": [{"keys": "a/", "can": ["read"]}]}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "grants_schema")]
    pub limits: BTreeMap<String, Vec<Grant>>,
    /// Request rate and quotas of each listed namespace. They apply also if its StorageAccess resources have no limits. The
    /// ServiceAccounts that these resources name share requestsPerSecond. With quotas, the namespace can grant write only under
    /// their prefixes. A namespace without an entry has no ceiling. Changing them does not restart members.
    /// Example: {"team-a": {"requestsPerSecond": 2000, "quotas": [{"keys": "team-a/", "maxBytes": "10Gi"}]}}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 128))]
    pub ceilings: BTreeMap<String, Limits>,
    /// Limits on the StorageKeyspace resources of each namespace. They include the retained data of deleted resources. A listed
    /// namespace without an entry has the defaults, and the store's own namespace has no limits. Lower limits shrink no keyspace.
    /// Example: {"team-a": {"count": 2, "quota": "16Gi"}}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 129))]
    pub keyspaces: BTreeMap<String, KeyspaceLimits>,
}

/// Grants by namespace. The API server needs both bounds to estimate the cost of the grants' rules.
fn grants_schema(generator: &mut SchemaGenerator) -> Schema {
    let grant = generator.subschema_for::<Grant>();
    json_schema!({ "type": "object", "maxProperties": 128, "additionalProperties": { "type": "array", "maxItems": 64, "items": grant } })
}

/// Limits on the keyspaces of one namespace.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct KeyspaceLimits {
    /// Maximum number of keyspaces. Default: 8. Range: 0 to 1024.
    #[schemars(range(min = 0, max = 1024))]
    pub count: u16,
    /// Maximum sum of their quotas. Default: 4Gi.
    #[schemars(schema_with = "schema::size")]
    pub quota: String,
    /// Highest maxRequestSize of a keyspace. Default: 1536Ki.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub max_request_size: Option<String>,
    /// Highest maxTxnOps of a keyspace. Default: 128. Range: 128 to 10000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 128, max = 10000))]
    pub max_txn_ops: Option<u16>,
}

impl Default for KeyspaceLimits {
    fn default() -> Self {
        Self { count: 8, quota: "4Gi".to_owned(), max_request_size: None, max_txn_ops: None }
    }
}

/// Security settings that are in effect. Until status.clusterId is set, no store exists, and clients, tlsClients and tlsMembers have no meaning.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct SecurityStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// Whether clients need an identity: Open or Authenticated.
    pub clients: Clients,
    /// Protocols that the client port accepts: Off (HTTP), Optional (HTTP and HTTPS) or Required (HTTPS).
    pub tls_clients: TlsClients,
    /// Step of mutual TLS between members: Off, Accept, Connect or Required. At Required, the admin port needs TLS and an identity.
    pub tls_members: TlsMembers,
    /// Audience that ServiceAccount tokens need.
    pub audience: String,
    /// Version of the security settings and access rules in the store, or 0 if the store has none yet.
    pub policy_version: i64,
    /// Members that have not confirmed policyVersion. They use the last version that they received.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members_behind: Vec<String>,
    /// Earliest expiry time of the certificates that members use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires: Option<String>,
    /// Time at which the newest CA expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_expires: Option<String>,
    /// Current step of a CA rotation: DistributingCA or ReplacingCertificates. Absent if no rotation is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_rotation: Option<String>,
    /// UID of each namespace that spec.access.namespaces has admitted.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub namespace_uids: BTreeMap<String, String>,
    /// Listed namespaces that were deleted, or now have another UID. They have no access until the annotation
    /// annulus.dev/confirm-namespaces has their new UID.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_namespaces: Vec<String>,
    /// Reason why a part of spec.security, spec.tls or spec.access is not in effect. Absent if all are in effect. See
    /// docs/troubleshooting.md#securityready
    #[serde(skip_serializing_if = "String::is_empty")]
    pub waits_for: String,
    /// Explanation of waitsFor, and what to do.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}
