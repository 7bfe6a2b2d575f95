//! Bodies that list watches, and the leases, locks and elections of a keyspace, each with its client.
//!
//! Names and keys have at most their first 256 bytes.

use serde::{Deserialize, Serialize};

use crate::activity::{Client, Coverage, Named};

/// The open watches of all members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WatchList {
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The highest lag first.
    pub watches: Vec<OpenWatch>,
    /// Number of matching watches, including those beyond `limit`.
    pub total: u64,
}

/// A watch of `/v1`, or a stream of the etcd API with all its watches.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OpenWatch {
    /// Unique in the store. A client that reconnects gets a new one.
    pub id: String,
    /// The member that serves it.
    pub member: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    pub client: Client,
    /// The first of its keys, prefixes and locks. In a keyspace, those that lag come first.
    pub names: Vec<WatchedName>,
    /// Number of all of them.
    pub name_count: u64,
    pub age_ms: u64,
    /// Time for which it has had events that are not sent. It is 0 below 250 ms.
    pub lag_ms: u64,
    /// Number of revisions from its oldest unsent event to the newest revision, including both. Only for `Watch` in a keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_revisions: Option<u64>,
}

/// A key, a prefix, the start of a range, or a lock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct WatchedName {
    #[serde(flatten)]
    pub name: Named,
    /// `key`, `prefix`, `range`, `lock`, `lock_prefix` or `election`.
    pub kind: String,
}

/// The leases of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LeaseList {
    #[serde(flatten)]
    pub coverage: Coverage,
    pub leases: Vec<Lease>,
    /// Number of all leases of the keyspace.
    pub total: u64,
    /// Whether further leases may match.
    pub more: bool,
}

/// A lease of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Lease {
    /// In hexadecimal, without leading zeros.
    pub id: String,
    pub ttl_ms: u64,
    /// `ttl_ms` minus this is the time since its last renewal.
    pub left_ms: u64,
    /// The client that has renewed or granted it last. Omitted if no running member has received such a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Client>,
    /// Time since a running member has first seen it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Whether that was its grant. Otherwise it is older than `age_ms`.
    pub is_age_exact: bool,
    /// Its first keys. A key by which it was found comes first.
    pub keys: Vec<Named>,
    /// Whether it has more keys.
    pub more_keys: bool,
}

/// The locks and elections of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyspaceLockList {
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The longest queue first.
    pub locks: Vec<KeyspaceLock>,
    /// Whether further locks may match.
    pub more: bool,
}

/// A lock or an election: the keys that consist of its name, `/`, and the id of their lease.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct KeyspaceLock {
    #[serde(flatten)]
    pub name: Named,
    /// Whether its holder's key has a value.
    pub is_election: bool,
    /// The oldest key that starts with its name and `/`.
    pub holder: Candidate,
    /// Set if that key is not one of its candidates, so that all of them wait. Without a lease, the id in `holder` is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<Named>,
    /// The first ones, in their order.
    pub waiting: Vec<Candidate>,
    pub waiting_count: u64,
}

/// The holder of a lock or an election, or a client in its queue.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Candidate {
    /// The create revision of its key.
    pub revision: u64,
    pub lease: Lease,
}
