//! Bodies that describe the recent requests of a store: the busiest names, the slow requests, and the audited changes.

use serde::{Deserialize, Serialize};

use crate::names::names;
use crate::text;

/// The members whose reports a response contains.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Coverage {
    /// Number of members of the store.
    pub members: usize,
    /// Names of the members that did not respond. Their records are missing.
    pub missing: Vec<String>,
}

/// The name of a key, a prefix, a lock, a keyspace or a client.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Named {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Replaces `name` if that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_base64: Option<String>,
}

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Client {
    /// Omitted for a request without credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The IP address from which the member has received the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The start of `User-Agent`. A client can send any text in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
}

/// The busiest names of a store. Each list starts with the most requests, unless `sort` selects another order. Under load, the rates are estimated from samples.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Top {
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The rates are the means of about this time.
    pub seconds: f64,
    /// The requests of all clients.
    pub requests_per_second: f64,
    pub keys: Vec<TopRow>,
    /// The first three levels of the keys, which end with `/`, and the prefixes of listings.
    pub prefixes: Vec<TopRow>,
    pub locks: Vec<TopRow>,
    pub keyspaces: Vec<TopRow>,
    /// A client without credentials is named by its address and its `User-Agent`.
    pub subjects: Vec<TopRow>,
    /// Keys whose conditions have failed, or whose transactions had to be repeated.
    pub conflicts: Vec<TopRow>,
    /// Names of the lists that have more rows than the response.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_lists: Vec<String>,
    #[serde(default)]
    pub caller: Identity,
}

names! {
    /// The rate that orders the lists of `top`.
    TopSort {
        Load = "load",
        Requests = "requests",
        Bytes = "bytes",
        Keys = "keys",
    }
}

/// The sender of this request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct Identity {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The keyspace that serves its calls of the etcd API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
}

/// The load on one name.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TopRow {
    #[serde(flatten)]
    pub name: Named,
    /// Whether the name has more than its first 256 bytes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// The keyspace of a key or a prefix of the etcd API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    pub requests_per_second: f64,
    pub writes_per_second: f64,
    /// Size of the written values, and of the keys and values that reads and watches return.
    pub bytes_per_second: f64,
    /// Number of keys that requests visit, also if they only count them, and of the events of watches.
    #[serde(default)]
    pub keys_per_second: f64,
    /// The client that causes most of the rate that `sort` selects. If no client causes more than half, it is one of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Client>,
    /// Lower bound of that rate for `client`. Without `sort`, these are its requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_min_per_second: Option<f64>,
}

/// The latest slow requests of all members.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SlowRequests {
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The time from which the responding member calls a request slow.
    pub threshold_ms: u64,
    /// The newest first.
    pub requests: Vec<SlowRequest>,
}

/// A slow request. Its four phases add up to `total_ms`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SlowRequest {
    /// Time of the response, in RFC 3339.
    pub time: String,
    /// The member that has received it.
    pub member: String,
    /// The method and the route, or the call of the etcd API.
    pub operation: String,
    /// The first 256 bytes of its first key or of its prefix.
    #[serde(flatten)]
    pub name: Named,
    /// Whether the name is that of a lock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lock: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Client>,
    /// The HTTP status. Omitted if the client has disconnected before the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    pub total_ms: f64,
    /// Time outside the other phases: the upload, the network, and the wait for a thread or for memory.
    pub queue_ms: f64,
    /// Wait for a majority of the replicas, or for a leader.
    pub consensus_ms: f64,
    /// Wait for the disk of the leader.
    pub disk_ms: f64,
    /// Wait for a key or a lock that a transaction holds.
    pub holds_ms: f64,
    /// The other member for which it has waited longest. Omitted if no such wait took a quarter of its time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waited_for: Option<String>,
    /// The header of W3C Trace Context.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
}

/// The audited changes that members still keep.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditLog {
    #[serde(flatten)]
    pub coverage: Coverage,
    /// Whether the policy now audits the key, or a part of the prefix.
    pub audited: bool,
    /// Events before this time may be missing, because members have dropped them or the result is too large. In RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_since: Option<String>,
    /// The newest first, by the clocks of the members.
    pub events: Vec<AuditEvent>,
}

names! {
    /// `update` is a put that keeps the expiry time. `delete_prefix` names one of the deleted keys. `revoke` names a key
    /// that was deleted with its lease.
    #[cfg_attr(test, schemars(inline))]
    AuditAction {
        Put = "put",
        Update = "update",
        Increment = "increment",
        Touch = "touch",
        Delete = "delete",
        DeletePrefix = "delete_prefix",
        DeleteRange = "delete_range",
        Revoke = "revoke",
    }
}

names! {
    /// `unknown`: the request has timed out or its client has disconnected, so the change may have happened.
    #[cfg_attr(test, schemars(inline))]
    AuditOutcome {
        Applied = "applied",
        Unknown = "unknown",
    }
}

/// A change of a key. It never contains a value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditEvent {
    /// Time of the response, in RFC 3339.
    pub time: String,
    /// The member that has received the request.
    pub member: String,
    #[cfg_attr(test, schemars(with = "AuditAction"))]
    pub action: String,
    /// The key, or the start of a deleted range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The first key after a deleted range. Omitted if the range has no end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    #[serde(default)]
    pub client: Client,
    #[cfg_attr(test, schemars(with = "AuditOutcome"))]
    pub outcome: String,
}

impl Named {
    /// Encodes a name.
    pub fn new(bytes: &[u8]) -> Self {
        let (name, name_base64) = text::encode_owned(bytes);
        Self { name, name_base64 }
    }

    /// Returns the name, if there is one.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        text::decode(self.name.as_deref(), self.name_base64.clone())
    }
}

impl Top {
    /// Returns the lists in the order of their fields.
    pub fn lists_mut(&mut self) -> [&mut Vec<TopRow>; 6] {
        let Self { keys, prefixes, locks, keyspaces, subjects, conflicts, .. } = self;
        [keys, prefixes, locks, keyspaces, subjects, conflicts]
    }
}

impl TopSort {
    /// Returns the rate or the count that it selects. In the load, 1 KiB and 10 visited keys each count as one request.
    pub fn select(self, requests: f64, bytes: f64, keys: f64) -> f64 {
        match self {
            Self::Load => requests + bytes / 1024.0 + keys / 10.0,
            Self::Requests => requests,
            Self::Bytes => bytes,
            Self::Keys => keys,
        }
    }
}

impl TopRow {
    /// Returns the requests, bytes and visited keys as one rate. See [`TopSort::select`].
    pub fn load(&self) -> f64 {
        TopSort::Load.select(self.requests_per_second, self.bytes_per_second, self.keys_per_second)
    }
}

impl AuditEvent {
    /// Returns the key.
    pub fn key_bytes(&self) -> Vec<u8> {
        text::decode(self.key.as_deref(), self.key_base64.clone()).unwrap_or_default()
    }

    /// Returns the end of a deleted range, if it has one.
    pub fn end_bytes(&self) -> Option<Vec<u8>> {
        text::decode(self.end.as_deref(), self.end_base64.clone())
    }
}
