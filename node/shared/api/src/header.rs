//! Names of the headers that the API adds to HTTP.

use http::{HeaderMap, HeaderName};

/// Start of the names that belong to Annulus. A member rejects a request with an unknown one.
pub const PREFIX: &str = "annulus-";

/// Request: the id of the intended store. It protects against another store at the same address.
pub const CLUSTER: HeaderName = HeaderName::from_static("annulus-cluster");
/// Request: the lock and token that protect a write.
pub const FENCE: HeaderName = HeaderName::from_static("annulus-fence");
/// Request to a sidecar: the lock that protects a write. The sidecar adds the token.
pub const LOCK: HeaderName = HeaderName::from_static("annulus-lock");
/// Request: the lease generation of the operator. Changes from a replaced operator are rejected.
pub const OPERATOR_FENCE: HeaderName = HeaderName::from_static("annulus-operator-fence");
/// Request: the name of a write, which is then applied only once.
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// Request: the time since the first attempt of a retried write.
pub const IDEMPOTENCY_AGE: HeaderName = HeaderName::from_static("idempotency-age");
/// Request: the event after which a watch continues.
pub const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// Response: the epoch of the map, or 0 before bootstrap.
pub const EPOCH: HeaderName = HeaderName::from_static("annulus-epoch");
/// Response: the last known leader of the key's partition. Only set if that is not the responding member.
pub const LEADER: HeaderName = HeaderName::from_static("annulus-leader");
/// Response: the remaining time of a key that expires, in the format of the `ttl` parameter.
pub const TTL: HeaderName = HeaderName::from_static("annulus-ttl");
/// Response: the `from` parameter of the next page of records, or the `cursor` of a page of keys with status 304. The last page does not have it.
pub const NEXT: HeaderName = HeaderName::from_static("annulus-next");
/// Response: the number and the hash of all records of a partition in a moment. Only the last page has it.
pub const TALLY: HeaderName = HeaderName::from_static("annulus-tally");
/// Response to `/healthz`: `false` if the member has served, and now can't.
pub const READY: HeaderName = HeaderName::from_static("annulus-ready");
/// Response: a sidecar that uses TLS adds it to the ring. Its clients lack its credentials, so they send all requests through it.
pub const RELAY: HeaderName = HeaderName::from_static("annulus-relay");
/// Response: the role of the store, in a ring that was requested with [`WITH_ROLE`].
pub const ROLE: HeaderName = HeaderName::from_static("annulus-role");
/// Request of the etcd API: the name of the keyspace. The call fails unless a rule gives the caller this one.
pub const KEYSPACE: HeaderName = HeaderName::from_static("annulus-keyspace");
/// Preferences of a client (RFC 7240). Older members ignore it, while they reject unknown parameters.
pub const PREFER: HeaderName = HeaderName::from_static("prefer");
/// The preference with which an interrupted reset of a watch continues.
pub const CONTINUE_RESET: &str = "continue-reset";
/// The preference with which a sidecar leaves the renewal of a lock to its client. Unlike the field `renewal`, members accept it.
pub const RENEWAL_BY_CLIENT: &str = "renewal=client";
/// The preference with which a sidecar learns the last revision of each batch of an etcd watch, if the header of that batch has a later one.
/// An empty fragment precedes the batch, and has that revision in its header.
pub const BATCH_ENDS: &str = "batch-ends";

/// The preference with which all pages of a listing of keys are one snapshot.
pub const SNAPSHOT: &str = "snapshot";

/// The preference with which the ring has the header [`ROLE`]. The member then asks the leader of the first partition.
pub const WITH_ROLE: &str = "role";

/// The values of [`ROLE`].
pub mod role {
    /// A primary that has never been a standby.
    pub const PRIMARY: &str = "primary";
    /// A primary that was a standby. Its new versions and tokens are above those of the store that it has followed.
    pub const PROMOTED: &str = "promoted";
    /// A standby, or a store that is no longer the primary.
    pub const NOT_PRIMARY: &str = "not-primary";
    /// The leader did not respond in time.
    pub const UNKNOWN: &str = "unknown";
}

/// Whether a request has this preference.
pub fn prefers(headers: &HeaderMap, preference: &str) -> bool {
    let mut all = headers.get_all(PREFER).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    all.any(|one| one.trim_ascii().eq_ignore_ascii_case(preference.as_bytes()))
}
