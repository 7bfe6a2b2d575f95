//! The JSON format of a transaction. Parsing rejects unknown and duplicate fields. The store validates their
//! combinations.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::text::{self, BytesAsText};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Body {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<String>,
    #[serde(default, rename = "if", skip_serializing_if = "Vec::is_empty")]
    pub(super) conditions: Vec<WireCondition>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) then: Vec<Step>,
    #[serde(default, rename = "else", skip_serializing_if = "Vec::is_empty")]
    pub(super) otherwise: Vec<Step>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WireCondition {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) exists: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lock: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lock_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) put: Option<Put>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) increment: Option<Increment>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) delete: Option<WireKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) get: Option<WireKey>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Put {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    /// `keep`: the expiry time of the key stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Increment {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<i64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WireKey {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
}

/// An operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    pub verb: Verb,
    pub key: Bytes,
}

/// The kind of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// A put or an increment.
    Put,
    Delete,
    Get,
}

/// Encodes bytes as a `(text, base64)` pair, of which exactly one is set.
pub(super) fn pair(bytes: &[u8]) -> (Option<String>, Option<String>) {
    let BytesAsText { base64, text } = BytesAsText::new(bytes);
    if base64 { (None, Some(text)) } else { (Some(text), None) }
}

fn bytes(text: Option<&String>, base64: Option<&String>) -> Option<Bytes> {
    text::read(text.cloned(), base64.cloned()).map(Bytes::from)
}

impl Put {
    pub(super) fn new(key: &[u8], value: &[u8], ttl_ms: Option<u64>) -> Self {
        let ((key, key_base64), (value, value_base64)) = (pair(key), pair(value));
        Self { key, key_base64, value, value_base64, ttl_ms, ttl: None }
    }

    /// A put that keeps the expiry time of its key.
    pub(super) fn keeping_ttl(key: &[u8], value: &[u8]) -> Self {
        Self { ttl: Some("keep".to_owned()), ..Self::new(key, value, None) }
    }
}

impl Increment {
    pub(super) fn new(key: &[u8], by: i64) -> Self {
        let (key, key_base64) = pair(key);
        Self { key, key_base64, by: Some(by) }
    }
}

impl WireKey {
    pub(super) fn new(key: &[u8]) -> Self {
        let (key, key_base64) = pair(key);
        Self { key, key_base64 }
    }
}

impl Step {
    /// Returns the operation, or `None` if the step is invalid.
    pub(super) fn operation(&self) -> Option<Operation> {
        let (verb, key, key_base64) = match (&self.put, &self.increment, &self.delete, &self.get) {
            (Some(put), None, None, None) => (Verb::Put, &put.key, &put.key_base64),
            (None, Some(increment), None, None) => (Verb::Put, &increment.key, &increment.key_base64),
            (None, None, Some(named), None) => (Verb::Delete, &named.key, &named.key_base64),
            (None, None, None, Some(named)) => (Verb::Get, &named.key, &named.key_base64),
            _ => return None,
        };
        Some(Operation { verb, key: bytes(key.as_ref(), key_base64.as_ref())? })
    }
}

impl WireCondition {
    /// Returns the key or lock name, for routing.
    fn key(&self) -> Option<Bytes> {
        let key = bytes(self.key.as_ref(), self.key_base64.as_ref());
        key.or_else(|| bytes(self.lock.as_ref(), self.lock_base64.as_ref()))
    }
}

impl Body {
    /// Returns the key or lock name that is used for routing.
    pub(super) fn first_key(&self) -> Option<Bytes> {
        let of = |steps: &[Step]| steps.first().and_then(Step::operation).map(|operation| operation.key);
        of(&self.then).or_else(|| self.conditions.first()?.key()).or_else(|| of(&self.otherwise))
    }

    /// Returns whether the transaction only reads and has no explicit id.
    pub(super) fn is_snapshot(&self) -> bool {
        let Self { id, conditions, then, otherwise } = self;
        id.is_none() && conditions.is_empty() && otherwise.is_empty() && then.iter().all(|step| step.get.is_some())
    }

    /// Returns the total number of conditions and operations.
    pub(super) fn count(&self) -> usize {
        self.conditions.len() + self.then.len() + self.otherwise.len()
    }
}
