//! Bodies of the routes for locks.

use std::borrow::Cow;
use std::ops::Not;

use annulus_types::lock;
use annulus_types::not_null;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

use crate::names::names;
use crate::text;

names! {
    /// `exclusive`: no other client can hold the lock. `shared`: other clients can also hold the lock in shared mode.
    LockMode {
        Exclusive = "exclusive",
        Shared = "shared",
    }
}

impl From<lock::Mode> for LockMode {
    fn from(mode: lock::Mode) -> Self {
        match mode {
            lock::Mode::Exclusive => Self::Exclusive,
            lock::Mode::Shared => Self::Shared,
        }
    }
}

impl From<LockMode> for lock::Mode {
    fn from(mode: LockMode) -> Self {
        match mode {
            LockMode::Exclusive => Self::Exclusive,
            LockMode::Shared => Self::Shared,
        }
    }
}

/// A request for a lock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LockWish<'a> {
    /// The name of the client that requests the lock, up to 255 bytes.
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub owner: Cow<'a, str>,
    /// Duration of the lease. The client loses the lock unless it renews within this time.
    #[cfg_attr(test, schemars(with = "u64", range(min = lock::MIN_TTL_MS, max = lock::MAX_TTL_MS)))]
    pub ttl_ms: Number,
    /// Maximum time to wait for the lock. If omitted or 0, the request does not wait.
    #[cfg_attr(test, schemars(with = "u64", range(max = lock::MAX_WAIT_MS)))]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<Number>,
    #[cfg_attr(test, schemars(with = "LockMode"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<Cow<'a, str>>,
    /// A human-readable purpose, up to 255 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<Cow<'a, str>>,
    /// The renewal mode. Only sidecars accept it.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(skip))]
    pub renewal: Option<Cow<'a, str>>,
}

/// A lock that the client now holds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LockGranted<'a> {
    /// The fencing token, which is higher than that of every earlier holder. Use it to renew and release the lock, and in
    /// Annulus-Fence.
    #[cfg_attr(test, schemars(range(min = 1), extend("format" = "int64")))]
    pub token: u64,
    #[serde(default)]
    pub owner: Cow<'a, str>,
    #[cfg_attr(test, schemars(with = "LockMode"))]
    #[serde(default)]
    pub mode: Cow<'a, str>,
    #[serde(default)]
    pub ttl_ms: u64,
    /// Milliseconds until the lease expires. Count from when you sent the request, not from when the response arrived.
    pub valid_ms: u64,
}

/// Extends the lease of one lock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LockRenewal {
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub token: u64,
    #[cfg_attr(test, schemars(with = "u64", range(min = lock::MIN_TTL_MS, max = lock::MAX_TTL_MS)))]
    pub ttl_ms: Number,
}

/// A lease that was extended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LockRenewed {
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(default)]
    pub token: u64,
    #[serde(default)]
    pub ttl_ms: u64,
    /// Milliseconds until the lease expires. Count from when you sent the request, not from when the response arrived.
    pub valid_ms: u64,
}

/// Extends the leases of several locks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LockRenewals<List> {
    #[cfg_attr(test, schemars(length(min = 1, max = lock::MAX_RENEWALS)))]
    pub locks: List,
}

/// Either `name` or `name_base64`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(extend("minProperties" = 3, "maxProperties" = 3)))]
pub struct NamedRenewal<'a> {
    #[cfg_attr(test, schemars(length(min = 1)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_base64: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub token: u64,
    #[cfg_attr(test, schemars(with = "u64", range(min = lock::MIN_TTL_MS, max = lock::MAX_TTL_MS)))]
    pub ttl_ms: Number,
}

/// One result for each lock of the request, in their order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocksRenewed<'a, Problem = Value> {
    pub locks: Vec<RenewalResult<'a, Problem>>,
}

/// Contains `ttl_ms` and `valid_ms` if the lock was renewed, and `problem` otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct RenewalResult<'a, Problem = Value> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_base64: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub token: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Milliseconds until the lease expires. Count from when you sent the request, not from when the response arrived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
    /// The leader of the lock's partition, unless that is the responding member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
}

/// `name`, `owner` and `description` are used for valid UTF-8. Other bytes are returned in `name_base64`, `owner_base64` and
/// `description_base64`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Lock<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_base64: Option<String>,
    /// One exclusive holder, or all shared holders.
    pub holders: Vec<HeldPlace<'a>>,
    /// The first waiters, in queue order.
    #[cfg_attr(test, schemars(length(max = lock::MAX_WAITING_SHOWN)))]
    pub waiting: Vec<WaitingPlace<'a>>,
    /// Total number of waiters.
    pub waiting_count: u64,
}

/// A client that holds the lock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[cfg_attr(test, schemars(extend("extends" = "LockPlace")))]
pub struct HeldPlace<'a> {
    #[serde(flatten)]
    #[cfg_attr(test, schemars(skip))]
    pub place: LockPlace<'a>,
    /// Time since the client acquired the lock.
    #[serde(alias = "waited_ms")]
    pub held_ms: u64,
    /// Minimum remaining time of the lease.
    pub left_ms: u64,
}

/// A client that waits for the lock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[cfg_attr(test, schemars(extend("extends" = "LockPlace")))]
pub struct WaitingPlace<'a> {
    #[serde(flatten)]
    #[cfg_attr(test, schemars(skip))]
    pub place: LockPlace<'a>,
    /// Time that the client has waited so far.
    #[serde(alias = "held_ms")]
    pub waited_ms: u64,
    /// Time until the wait expires.
    pub left_ms: u64,
}

/// The fields that holders and waiters share.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LockPlace<'a> {
    #[serde(flatten)]
    pub client: LockClient<'a>,
    #[cfg_attr(test, schemars(with = "LockMode"))]
    pub mode: Cow<'a, str>,
    pub ttl_ms: u64,
    /// True if the client disconnected before it received a response, and omitted otherwise. The client loses its position
    /// after `left_ms` unless it retries.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub disconnected: bool,
}

/// The identity of a holder or waiter. It is also the field `holder` of a problem.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LockClient<'a> {
    /// The holder's token, or the token that the waiter will get.
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub token: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description_base64: Option<String>,
}

impl<'a> LockClient<'a> {
    /// Encodes the owner and the description as text or in base64.
    pub fn new(token: u64, owner: &'a [u8], description: &'a [u8]) -> Self {
        let (owner, owner_base64) = text::encode(owner);
        let (description, description_base64) = text::encode(description);
        Self { token, owner, owner_base64, description, description_base64 }
    }
}
