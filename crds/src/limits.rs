//! Request rates, quotas and audited prefixes, as resources have them.

use std::collections::BTreeMap;

use annulus_access::{AuditRules, LimitRule, Subject};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{quantity, schema};

/// A request rate, quotas, or both.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum requests per second. It applies only to clients with credentials. Range: 1 to 1000000000. Example: 500.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub requests_per_second: Option<i32>,
    /// Limits on all keys under a prefix, for every subject that writes them. Beyond a quota, reads and deletes continue.
    /// Example: [{"keys": "orders/", "maxBytes": "1Gi"}].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub quotas: Vec<Quota>,
}

/// Limits on the keys under a prefix. It needs maxBytes, maxKeys or both.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("minProperties" = 2))]
pub struct Quota {
    /// Key prefix. "" matches all keys outside of keyspaces. Example: orders/.
    #[schemars(length(max = 1024))]
    pub keys: String,
    /// Maximum size of the keys and their values, without replication. Example: 1Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub max_bytes: Option<String>,
    /// Maximum number of keys. Example: 100000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub max_keys: Option<i64>,
}

/// Prefixes whose writes and deletes are recorded.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuditedPrefixes {
    /// Prefixes of keys outside of keyspaces. "" matches all. Example: ["config/"].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024), inner(length(max = 1024)))]
    pub keys: Vec<String>,
    /// Prefixes in each keyspace. The keyspace of a StorageKeyspace has the name NAMESPACE.NAME. Example:
    /// {"shop.orders": ["/config/"]}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 1024))]
    pub keyspaces: BTreeMap<String, Vec<String>>,
}

impl Limits {
    /// Converts the numbers. [`LimitRule::validate`] checks the rest.
    ///
    /// # Errors
    ///
    /// Returns the first invalid number, with the path of its field.
    pub fn rule(&self, subjects: &[Subject]) -> Result<LimitRule, String> {
        let rate = self.requests_per_second.map(|rate| u32::try_from(rate).ok().filter(|rate| *rate > 0));
        let rate = rate.map(|rate| rate.ok_or("requestsPerSecond must be at least 1")).transpose()?;
        let quotas = self.quotas.iter().enumerate();
        let quotas =
            quotas.map(|(index, quota)| quota.convert().map_err(|reason| format!("quotas[{index}]: {reason}")));
        let subjects = if rate.is_some() { subjects.to_vec() } else { Vec::new() };
        Ok(LimitRule::new(subjects, rate, quotas.collect::<Result<_, _>>()?))
    }
}

impl Quota {
    fn convert(&self) -> Result<annulus_access::Quota, &'static str> {
        let bytes = |text: &str| quantity::size(text.strip_suffix('B').unwrap_or(text));
        let max_bytes = self.max_bytes.as_deref().map(|text| bytes(text).ok_or("maxBytes must be a size such as 1Gi"));
        let max_keys = self.max_keys.map(|keys| u64::try_from(keys).map_err(|_| "maxKeys must not be negative"));
        Ok(annulus_access::Quota::new(&self.keys, max_bytes.transpose()?, max_keys.transpose()?))
    }
}

impl From<&LimitRule> for Limits {
    fn from(rule: &LimitRule) -> Self {
        let quota = |quota: &annulus_access::Quota| Quota {
            keys: quota.keys.clone(),
            max_bytes: quota.max_bytes.map(quantity::text),
            max_keys: quota.max_keys.map(|keys| i64::try_from(keys).unwrap_or(i64::MAX)),
        };
        Self {
            requests_per_second: rule.requests_per_second.map(|rate| i32::try_from(rate).unwrap_or(i32::MAX)),
            quotas: rule.quotas.iter().map(quota).collect(),
        }
    }
}

impl From<&AuditedPrefixes> for AuditRules {
    fn from(prefixes: &AuditedPrefixes) -> Self {
        Self::new(prefixes.keys.clone(), prefixes.keyspaces.clone())
    }
}
