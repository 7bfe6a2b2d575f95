//! Bodies that only sidecars read or write. The API description of members does not have them.

use std::borrow::Cow;

use annulus_types::id::ClusterId;
use annulus_types::not_null;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::id::Id;
use crate::names::names;

names! {
    /// The renewal mode of a lock. `pod`: the sidecar renews it until the pod ends. `connection`: the sidecar renews it until the
    /// client closes the connection. `client`: the client renews it itself.
    Renewal {
        Pod = "pod",
        Connection = "connection",
        Client = "client",
    }
}

/// A [`LockWish`](crate::lock::LockWish) as a sidecar accepts it: without an owner, the lock belongs to the pod.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PodLockWish {
    pub owner: Option<String>,
    pub ttl_ms: u64,
    #[serde(default, deserialize_with = "not_null")]
    pub wait_ms: Option<u64>,
    pub mode: Option<String>,
    pub description: Option<String>,
    /// Whether the request gets the token with which its owner already holds the lock.
    #[serde(default)]
    pub reentrant: bool,
    /// The sidecar reads the [`Renewal`] separately, because it also needs that of a request that is otherwise invalid.
    pub renewal: Option<IgnoredAny>,
}

/// The last line of the response for a lock with [`Renewal::Connection`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LockLost {
    /// The reason.
    pub lost: String,
}

/// The locks that a sidecar renews, sorted by name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Kept<'a> {
    /// The sidecar's release.
    pub version: Cow<'a, str>,
    /// The owner of the pod's locks.
    pub owner: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Id<ClusterId>>,
    pub locks: Vec<KeptLock<'a>>,
}

names! {
    /// `unsure`: the sidecar has restored the lock from its state file, and the store has not confirmed it yet.
    KeptState {
        Held = "held",
        Unsure = "unsure",
    }
}

/// A lock that a sidecar renews.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeptLock<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_base64: Option<String>,
    pub token: u64,
    pub mode: Cow<'a, str>,
    pub owner: Cow<'a, str>,
    pub ttl_ms: u64,
    pub left_ms: u64,
    /// A [`KeptState`].
    pub state: Cow<'a, str>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock::LockWish;

    #[test]
    fn a_sidecar_accepts_every_field_of_a_lock_request() {
        let wish = LockWish {
            owner: "me".into(),
            ttl_ms: 1000_u64.into(),
            wait_ms: Some(1_u64.into()),
            mode: Some("shared".into()),
            description: Some("nightly report".into()),
            renewal: Some("pod".into()),
        };
        serde_json::from_value::<PodLockWish>(serde_json::to_value(wish).unwrap()).unwrap();
    }

    #[test]
    fn a_sidecar_does_not_take_null_for_no_wait() {
        let error = crate::json::parse::<PodLockWish>(br#"{"ttl_ms": 1000, "wait_ms": null}"#).unwrap_err();
        assert_eq!(error.field(), Some("wait_ms"));
    }
}
