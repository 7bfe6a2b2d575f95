//! Extracts the id, the first key and the read-only flag from the body of `POST /v1/txn`. The store parses the rest.
//!
//! It does not read the complete body of `annulus-api`. That would copy all values, and reject the fields of a newer store.

use annulus_api::BoundedList;
use annulus_api::text;
use annulus_types::txn::MAX_OPERATIONS;
use bytes::{BufMut, Bytes, BytesMut};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use crate::text::without_bom;

#[derive(Deserialize)]
struct Wire {
    id: Option<String>,
    #[serde(default, rename = "if")]
    conditions: BoundedList<KeyField, ITEMS>,
    #[serde(default)]
    then: BoundedList<Step, ITEMS>,
    #[serde(default, rename = "else")]
    otherwise: BoundedList<Step, ITEMS>,
}

#[derive(Deserialize)]
struct KeyField {
    key: Option<String>,
    key_base64: Option<String>,
}

#[derive(Deserialize)]
struct Step {
    put: Option<KeyField>,
    increment: Option<KeyField>,
    delete: Option<KeyField>,
    get: Option<KeyField>,
}

/// One item more than a transaction may have, so that the store rejects a longer list.
const ITEMS: usize = MAX_OPERATIONS + 1;

/// The parts of a transaction that are needed to forward it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Txn {
    pub(super) body: Bytes,
    /// `None` for a read-only transaction, which the store does not record.
    pub(super) id: Option<String>,
    /// The key that is used for routing.
    pub(super) key: Option<Bytes>,
}

impl Txn {
    /// Parses a transaction. Adds an id from `new_id` if it has none and is not read-only. Returns `None` for an
    /// invalid body, which the store will reject with the reason.
    pub(super) fn read(body: Bytes, new_id: impl FnOnce() -> String) -> Option<Self> {
        let body = body.slice_ref(without_bom(&body));
        let wire: Wire = serde_json::from_slice(&body).ok()?;
        // The store validates fields that have no value.
        let steps = || wire.then.items.iter().chain(&wire.otherwise.items);
        let named = |step: &Step| {
            [&step.put, &step.increment, &step.delete, &step.get].into_iter().flatten().find_map(KeyField::bytes)
        };
        let key = wire.conditions.items.iter().find_map(KeyField::bytes).or_else(|| steps().find_map(named));
        let only_reads = wire.conditions.items.is_empty()
            && wire.otherwise.items.is_empty()
            && wire.then.items.iter().all(|step| {
                step.get.is_some() && step.put.is_none() && step.increment.is_none() && step.delete.is_none()
            });
        let is_empty = steps().next().is_none() && wire.conditions.items.is_empty();
        match wire.id {
            Some(id) => Some(Self { body, id: Some(id), key }),
            None if only_reads && !is_empty => Some(Self { body, id: None, key }),
            None if is_empty || has_null_id(&body) => None,
            None => {
                let id = new_id();
                Some(Self { body: with_id(&body, &id)?, id: Some(id), key })
            }
        }
    }
}

/// Whether it has an `id` that is `null`.
fn has_null_id(body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Id {
        #[serde(default, deserialize_with = "is_present")]
        id: bool,
    }
    fn is_present<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
        IgnoredAny::deserialize(from).map(|_| true)
    }
    serde_json::from_slice::<Id>(body).is_ok_and(|id| id.id)
}

/// Inserts `id` as the first field of a non-empty JSON object.
fn with_id(body: &[u8], id: &str) -> Option<Bytes> {
    let brace = body.iter().position(|byte| *byte == b'{')?;
    let (before, after) = body.split_at(brace + 1);
    let mut written = BytesMut::with_capacity(body.len() + id.len() + 10);
    written.put_slice(before);
    written.put_slice(format!(r#""id":"{id}","#).as_bytes());
    written.put_slice(after);
    Some(written.freeze())
}

impl KeyField {
    fn bytes(&self) -> Option<Bytes> {
        text::decode(self.key.clone(), self.key_base64.clone()).map(Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(body: &str) -> Option<Txn> {
        Txn::read(Bytes::copy_from_slice(body.as_bytes()), || "txn-1".to_owned())
    }

    #[test]
    fn missing_id_is_added() {
        let body =
            r#" { "if": [{"lock": "l", "token": 1}], "then": [{"put": {"key_base64": "/w==", "value": "}{"}}]} "#;
        let txn = read(body).unwrap();
        let mut expected: Value = serde_json::from_str(body).unwrap();
        expected["id"] = json!("txn-1");
        assert_eq!(serde_json::from_slice::<Value>(&txn.body).unwrap(), expected);
        assert_eq!((txn.id.as_deref(), txn.key.as_deref()), (Some("txn-1"), Some(&b"\xff"[..])));
    }

    #[test]
    fn a_byte_order_mark_is_left_out() {
        let body = r#"{"then": [{"put": {"key": "k", "value": ""}}]}"#;
        assert_eq!(read(&format!("\u{FEFF}{body}")), read(body));
    }

    #[test]
    fn transaction_with_an_id_or_only_reads_is_unchanged() {
        for (body, id, key) in [
            (r#"{"id":"a","then":[{"get":{"key":"k"}}]}"#, Some("a"), "k"),
            (r#"{"then":[{"get":{"key":"k"}},{"get":{"key":"l"}}]}"#, None, "k"),
            (r#"{"id":"a","if":[{"key":"c","exists":true}],"then":[{"delete":{"key":"k"}}]}"#, Some("a"), "c"),
        ] {
            let txn = read(body).unwrap();
            assert_eq!((&txn.body[..], txn.id.as_deref()), (body.as_bytes(), id));
            assert_eq!(txn.key.as_deref(), Some(key.as_bytes()));
        }
        for body in
            [r#"{"then":[{"get":{"key":"k"}}],"else":[{"get":{"key":"k"}}]}"#, r#"{"else":[{"delete":{"key":"k"}}]}"#]
        {
            assert_eq!(read(body).unwrap().id.as_deref(), Some("txn-1"), "{body}");
        }
    }

    #[test]
    fn invalid_body_is_left_to_the_store() {
        for body in [
            "",
            "[]",
            "{",
            "{}",
            r#"{"then":[]}"#,
            r#"{"then":7}"#,
            r#"{"id":7,"then":[]}"#,
            r#"{"id":null,"then":[{"put":{"key":"a","value":""}}]}"#,
        ] {
            assert_eq!(read(body), None, "{body}");
        }
    }
}
