//! The data of the events of a watch. A `put` has an [`Item`](crate::key::Item), and an `error` has a
//! [`Problem`](crate::problem::Problem).

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::lock::LockClient;
use crate::names::names;

names! {
    /// The values of the line `event`.
    EventName {
        Put = "put",
        Delete = "delete",
        Lock = "lock",
        Progress = "progress",
        Reset = "reset",
        Error = "error",
    }
}

/// A key was deleted, or has expired.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct DeleteEvent<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub version: u64,
    #[serde(default)]
    pub expired: bool,
}

/// The holders of a lock have changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct LockEvent<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_base64: Option<String>,
    #[serde(default)]
    pub holders: Vec<Holder<'a>>,
}

/// A client that holds the lock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct Holder<'a> {
    #[serde(flatten)]
    pub client: LockClient<'a>,
    #[cfg_attr(test, schemars(with = "crate::lock::LockMode"))]
    pub mode: Cow<'a, str>,
}

/// All events up to this id have been sent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[cfg_attr(test, schemars(extend("maxProperties" = 0)))]
pub struct ProgressEvent {}

names! {
    /// The causes of a reset. Later releases can add values.
    ResetReason {
        Requested = "requested",
        ChangesUnavailable = "changes-unavailable",
        Interrupted = "interrupted",
        OtherStore = "other-store",
        AccessChanged = "access-changed",
    }
}

/// The current state follows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct ResetEvent<'a> {
    #[cfg_attr(test, schemars(extend("examples" = ResetReason::ALL)))]
    #[serde(default)]
    pub reason: Cow<'a, str>,
}
