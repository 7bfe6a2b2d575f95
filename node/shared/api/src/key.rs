//! Bodies of the routes for several keys: listings, deletion by prefix, and `POST /v1/touch`.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Number, Value};

/// Keys and values that are valid UTF-8 are returned in `key` and `value`, others in `key_base64` and `value_base64`. Values
/// are included only with `values=true`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Item<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[cfg_attr(test, schemars(range(min = 1), extend("format" = "int64")))]
    pub version: u64,
    /// Remaining time to live. Omitted if the key does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Size of the value. Only in a listing with `sizes=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_bytes: Option<u64>,
    // The value must be the last field, because a member streams it in pieces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
}

/// The result of a deletion by prefix.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeysDeleted {
    /// Number of keys that this request has deleted.
    pub deleted: u64,
    /// Whether more keys have the prefix.
    pub more: bool,
}

/// Sets the time to live of several keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Touch<List> {
    #[cfg_attr(test, schemars(length(min = 1, max = annulus_types::key::MAX_TOUCHED)))]
    pub keys: List,
}

/// Either `key` or `key_base64`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(extend("minProperties" = 2, "maxProperties" = 2)))]
pub struct KeyTtl<'a> {
    #[cfg_attr(test, schemars(length(min = 1)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The new time to live. With null, the key does not expire.
    // A missing field is `None`, which the member rejects.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "Option<u64>", range(min = 1, max = annulus_types::key::MAX_TTL_MS)))]
    pub ttl_ms: Option<Option<Number>>,
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<Number>>, D::Error> {
    Option::deserialize(from).map(Some)
}

/// One result for each key of the request, in their order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Touched<'a, Problem = Value> {
    pub keys: Vec<TouchedKey<'a, Problem>>,
}

/// Contains `version` and `ttl_ms` if the time was set, and `problem` otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct TouchedKey<'a, Problem = Value> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    #[cfg_attr(test, schemars(extend("nullable" = true)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<Option<u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}
