//! Bodies of `POST /v1/batch`.

use std::borrow::Cow;
use std::fmt;

use annulus_types::id::MemberId;
use annulus_types::not_null;
use serde::de::{self, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::id::Id;

/// Content type of the response, which has one [`BatchResult`] on each line.
pub const RESULTS_TYPE: &str = "application/x-ndjson";

/// Independent gets, puts and deletes. They run at the same time, in any order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Batch<List> {
    #[cfg_attr(test, schemars(length(min = 1, max = annulus_types::key::MAX_BATCH_ITEMS)))]
    pub items: List,
}

/// One request for one key.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum BatchItem {
    Get(BatchGet),
    Put(BatchWrite),
    Delete(BatchWrite),
}

/// Not derived, because serde_json would report an item without exactly one field as a syntax error.
impl<'de> Deserialize<'de> for BatchItem {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(ItemVisitor)
    }
}

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "lowercase")]
enum ItemField {
    Get,
    Put,
    Delete,
    #[serde(other)]
    Other,
}

struct ItemVisitor;

impl<'de> Visitor<'de> for ItemVisitor {
    type Value = BatchItem;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with `get`, `put` or `delete`")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<BatchItem, A::Error> {
        let wrong =
            || de::Error::custom("an item needs exactly one of `get`, `put` and `delete`, with its options inside");
        let item = match fields.next_key()? {
            Some(ItemField::Get) => BatchItem::Get(fields.next_value()?),
            Some(ItemField::Put) => BatchItem::Put(fields.next_value()?),
            Some(ItemField::Delete) => BatchItem::Delete(fields.next_value()?),
            Some(ItemField::Other) | None => return Err(wrong()),
        };
        fields.next_key::<IgnoredAny>()?.map_or(Ok(item), |_| Err(wrong()))
    }
}

/// Needs either `key` or `key_base64`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BatchGet {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[cfg_attr(test, schemars(extend("enum" = ["linearizable", "quorum", "stale"])))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// The result omits a larger value, so that it does not delay the other results.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub max_value_bytes: Option<usize>,
    /// Replaces the parameter `timeout` for this item.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// Needs either `key` or `key_base64`. A put also needs either `value` or `value_base64`. A delete has no value and no TTL.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BatchWrite {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// Time to live. The key never expires early.
    #[cfg_attr(test, schemars(range(min = 1, max = annulus_types::key::MAX_TTL_MS)))]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Preserves the current expiry time, if any. Cannot be combined with `ttl_ms`.
    #[cfg_attr(test, schemars(extend("enum" = [crate::txn::KEEP_TTL])))]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// The key must have this version. With 0, the key must not exist.
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// If true, the key must exist. If false, it must not exist. Cannot be combined with `if_version`.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub if_exists: Option<bool>,
    /// As the header `Annulus-Fence`: the name of a lock, percent-encoded, `=`, and its token.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
    /// As the header `Idempotency-Key`. The retry of an item can also be a single request.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
    /// Time since the first attempt with this `idempotency_key`.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub idempotency_age_ms: Option<u64>,
    /// Replaces the parameter `timeout` for this item.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// The response that an item would get as a single request. A get with the status 200 has `value`, `value_base64` or
/// `value_omitted`. Text with control characters is also returned as base64.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BatchResult<'a, Problem = Value> {
    /// Position of the item in the request, from 0.
    pub index: usize,
    /// HTTP status.
    pub status: u16,
    /// Version of the key after a successful get or put.
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Remaining time to live. Omitted if the key does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// True if the value exceeds `max_value_bytes` of the item.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub value_omitted: bool,
    /// Id of the partition's leader, if that is another member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<Id<MemberId>>,
    /// Time to wait after a temporary error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// Present if the status is 400 or higher.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

impl<Problem> BatchResult<'_, Problem> {
    /// Returns a result without optional fields.
    pub fn new(index: usize, status: u16) -> Self {
        Self {
            index,
            status,
            version: None,
            ttl_ms: None,
            value: None,
            value_base64: None,
            value_omitted: false,
            leader: None,
            retry_after_ms: None,
            problem: None,
        }
    }
}
