//! The body of `GET /v1/usage`.

use serde::{Deserialize, Serialize};

use crate::activity::Named;
use crate::names::names;

names! {
    /// `estimate`: computed from a sample of the partitions. `at_least`: no partition could be read completely in time, so only
    /// the keys that were seen are included.
    #[cfg_attr(test, schemars(inline))]
    Accuracy {
        Exact = "exact",
        Estimate = "estimate",
        AtLeast = "at_least",
    }
}

/// A number of keys, and their size.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Amount {
    pub keys: u64,
    /// Size of the keys and their values, without replication. An expiry time counts as 8 bytes.
    pub bytes: u64,
    #[cfg_attr(test, schemars(with = "Accuracy"))]
    pub accuracy: String,
}

/// The keys under a prefix that the caller may read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Usage {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix_base64: Option<String>,
    pub total: Amount,
    /// The next level, the largest first.
    pub entries: Vec<UsageEntry>,
    /// The sum of all further entries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rest: Option<Amount>,
    /// The largest keyspaces that the caller may see. Only for the empty prefix. `total` does not include them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keyspaces: Vec<KeyspaceUsage>,
    /// The quotas that apply to the prefix or to a part of it.
    #[serde(default)]
    pub quotas: Vec<QuotaUsage>,
}

/// The keys under a longer prefix that ends with the delimiter. An entry whose name is the prefix itself has the keys without a
/// further delimiter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct UsageEntry {
    #[serde(flatten)]
    pub name: Named,
    #[serde(flatten)]
    pub amount: Amount,
}

/// The size of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct KeyspaceUsage {
    pub name: String,
    pub keys: u64,
    /// Size of the current keys and leases.
    pub bytes: u64,
    /// Size of the earlier revisions.
    pub history_bytes: u64,
    /// Limit on `bytes`.
    pub max_bytes: u64,
}

/// A quota, and its use about a second ago. The use is omitted until it is counted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct QuotaUsage {
    pub prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
}
