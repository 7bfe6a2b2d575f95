//! The body of `GET /v1/caller`.

use serde::{Deserialize, Serialize};

/// The sender of the request, and its rights on this port. In each list of prefixes, the empty one means all names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Caller {
    /// Omitted without credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Whether it may end all watches and leases.
    pub admin: bool,
    /// Whether the port needs no rights. Then it may end the watches of `/v1`, and the watches and leases of `default`.
    pub open: bool,
    /// The namespaces in which each ServiceAccount has rights. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_namespaces: Vec<String>,
    /// Whether it sees all names in the reports about the store.
    pub sees_all_names: bool,
    pub metrics: bool,
    /// Its rights on the keys of `/v1`.
    pub keys: KeyRights,
    /// Prefixes of the locks that it may inspect.
    pub inspect: Vec<String>,
    /// The keyspace that serves its calls of the etcd API, unless they name another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// Its rights in that keyspace.
    pub keyspace_keys: KeyRights,
    /// Its rights in every keyspace that a call names.
    pub all_keyspaces: KeyRights,
}

/// Prefixes of keys.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyRights {
    pub read: Vec<String>,
    pub write: Vec<String>,
}
