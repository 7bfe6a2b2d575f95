//! Administration of keyspaces.

use annulus_types::keyspace::RequestLimits;
use annulus_types::not_null;
use serde::{Deserialize, Serialize};

/// The settings and the size of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Keyspace {
    pub name: String,
    /// Changes when the keyspace is restored, imported or created again. Lists and older releases don't have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The partition that stores the whole keyspace.
    pub partition: u32,
    pub revision: u64,
    /// Reads and watches below this revision are rejected.
    pub compacted_revision: u64,
    pub keys: u64,
    pub leases: u64,
    /// Size of the current keys and leases.
    pub bytes: u64,
    /// Size of the earlier revisions.
    pub history_bytes: u64,
    /// Limit on `bytes`.
    pub quota_bytes: u64,
    /// Age at which revisions are compacted.
    pub history_ms: u64,
    /// Limit on the size of a request of the KV service.
    #[serde(default = "default_request_bytes")]
    pub max_request_bytes: u64,
    /// Limit on the comparisons of a transaction, and on the operations in each branch.
    #[serde(default = "default_txn_ops")]
    pub max_txn_ops: u64,
}

/// Returns `max_request_bytes` for a response of an older release.
pub fn default_request_bytes() -> u64 {
    RequestLimits::DEFAULT.bytes
}

/// Returns `max_txn_ops` for a response of an older release.
pub fn default_txn_ops() -> u64 {
    RequestLimits::DEFAULT.operations
}

/// The keyspaces of a store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyspaceList {
    /// Ordered by name.
    pub keyspaces: Vec<Keyspace>,
    /// Partitions that did not respond. Their keyspaces are missing from the list.
    pub unavailable: Vec<u32>,
}

/// Settings of a keyspace. An omitted field keeps its current value, or gets its default in a new keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyspaceSettings {
    /// Limit on the size of the current keys and leases, from 1 MiB to 64 GiB. The default is 2 GiB.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// Age at which revisions are compacted, from ten seconds to ten years. The default is one hour.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub history_ms: Option<u64>,
    /// Limit on the size of a request of the KV service, from 1.5 MiB, the default, to 32 MiB. Only from format level 16.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub max_request_bytes: Option<u64>,
    /// Limit on the comparisons of a transaction, and on the operations in each branch, from 128, the default, to 10,000. Only from
    /// format level 16.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub max_txn_ops: Option<u64>,
}
