//! The body of `GET /v1/usage`.

use serde::{Deserialize, Serialize};

use crate::activity::Named;
use crate::names::names;

names! {
    /// `estimate`: computed from a sample of the partitions. `at_least`: the time was too short for a sample or for a
    /// keyspace, so only the keys that were seen are included.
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
    /// Up to ten keys, the largest first.
    #[serde(default)]
    pub largest: Vec<LargeKey>,
    /// Whether all keys were compared. If not, a larger key can be missing.
    #[serde(default)]
    pub largest_is_complete: bool,
    /// The whole keyspace as its quota counts it. Only with the parameter `keyspace`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<KeyspaceUsage>,
    /// The largest keyspaces that the caller may see. Only for the empty prefix. `total` does not include them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keyspaces: Vec<KeyspaceUsage>,
    /// Number of further keyspaces that the caller may see. Omitted if it is 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub more_keyspaces: u64,
    /// Number of partitions that did not respond. Their keys and keyspaces are missing. Omitted if it is 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unavailable_partitions: u64,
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

/// One of the largest keys.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct LargeKey {
    #[serde(flatten)]
    pub name: Named,
    /// Size of the key and its value. An expiry time counts as 8 bytes.
    pub bytes: u64,
}

/// The size of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct KeyspaceUsage {
    pub name: String,
    pub keys: u64,
    /// Size of the current keys and leases.
    pub bytes: u64,
    /// The part of `bytes` that is not in keys and values: a fixed size for each key and each lease.
    #[serde(default)]
    pub overhead_bytes: u64,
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

fn is_zero(number: &u64) -> bool {
    *number == 0
}
