//! The body of `GET /v1/keyspaces/{name}/keys`.

use serde::{Deserialize, Serialize};

use crate::activity::Named;

/// Consecutive keys of a keyspace with their sizes, and without their values.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyspaceKeys {
    /// The revision that was read.
    pub revision: u64,
    pub keys: Vec<KeyspaceKey>,
    /// The `start` of the next page. Omitted on the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Named>,
}

/// A key of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct KeyspaceKey {
    #[serde(flatten)]
    pub name: Named,
    pub value_bytes: u64,
    pub mod_revision: u64,
    /// In hexadecimal, without leading zeros. Omitted if the key has no lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}
