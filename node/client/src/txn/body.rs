//! Builds and inspects the body of a transaction. The store validates the combinations of its fields.

use annulus_api::text;
use annulus_api::txn::{Txn, TxnKey, TxnOperation, TxnPut};
use bytes::Bytes;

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
    let (text, base64) = text::encode(bytes);
    (text.map(Into::into), base64)
}

fn bytes(text: &Option<String>, base64: &Option<String>) -> Option<Bytes> {
    text::decode(text.clone(), base64.clone()).map(Bytes::from)
}

/// Returns a put without an expiry time.
pub(super) fn put(key: &[u8], value: &[u8]) -> TxnPut {
    let ((key, key_base64), (value, value_base64)) = (pair(key), pair(value));
    TxnPut { key, key_base64, value, value_base64, ..TxnPut::default() }
}

pub(super) fn key(key: &[u8]) -> TxnKey {
    let (key, key_base64) = pair(key);
    TxnKey { key, key_base64 }
}

/// Returns the operation, or `None` if the step is invalid.
pub(super) fn operation(step: &TxnOperation) -> Option<Operation> {
    let (verb, key, key_base64) = match (&step.put, &step.increment, &step.delete, &step.get) {
        (Some(put), None, None, None) => (Verb::Put, &put.key, &put.key_base64),
        (None, Some(increment), None, None) => (Verb::Put, &increment.key, &increment.key_base64),
        (None, None, Some(named), None) => (Verb::Delete, &named.key, &named.key_base64),
        (None, None, None, Some(named)) => (Verb::Get, &named.key, &named.key_base64),
        _ => return None,
    };
    Some(Operation { verb, key: bytes(key, key_base64)? })
}

/// Returns the key or lock name that is used for routing.
pub(super) fn first_key(txn: &Txn) -> Option<Bytes> {
    let of_steps = |steps: &[TxnOperation]| steps.first().and_then(operation).map(|operation| operation.key);
    let of_condition = || {
        let condition = txn.conditions.first()?;
        bytes(&condition.key, &condition.key_base64).or_else(|| bytes(&condition.lock, &condition.lock_base64))
    };
    of_steps(&txn.then).or_else(of_condition).or_else(|| of_steps(&txn.otherwise))
}

/// Returns whether the transaction only reads and has no explicit id.
pub(super) fn is_snapshot(txn: &Txn) -> bool {
    let Txn { id, conditions, then, otherwise } = txn;
    id.is_none() && conditions.is_empty() && otherwise.is_empty() && then.iter().all(|step| step.get.is_some())
}
