//! Bodies of the routes for transactions.
//!
//! The type parameters of a request have the defaults that a client writes. A member reads [`UncheckedTxn`].

use std::borrow::Cow;

use annulus_types::not_null;
use annulus_types::txn::MAX_OPERATIONS;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

use crate::bounded_list::BoundedList;
use crate::names::names;

/// A transaction with any numbers, so that the member can name the invalid one and its range.
pub type UncheckedTxn =
    Txn<BoundedList<TxnCondition<Number>, MAX_OPERATIONS>, BoundedList<UncheckedOperation, MAX_OPERATIONS>>;
/// An operation of an [`UncheckedTxn`].
pub type UncheckedOperation = TxnOperation<Number, Number, Value>;

/// The only value of [`TxnPut::ttl`].
pub const KEEP_TTL: &str = "keep";

/// Must contain at least one operation or condition. Give keys, values and lock names as text, or as base64 in the matching
/// `_base64` field.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Txn<Conditions: Default + PartialEq = Vec<TxnCondition>, Operations: Default + PartialEq = Vec<TxnOperation>>
{
    /// A unique id, chosen by the client, that makes the transaction safe to retry. A retry with the same body returns the
    /// original response and does not run again, even if a condition was false. A partition remembers the id for ten minutes,
    /// or until it has finished 131,072 newer transactions.
    ///
    /// A different transaction with the same id gets 409 `idempotency-conflict` and changes nothing. This check involves one
    /// additional partition. To avoid that cost, use `txn-` followed by 32 lower-case hexadecimal digits: 8 for the Unix time in
    /// seconds, and 24 random ones. Reuse of such an id is detected only if the two transactions share a partition.
    ///
    /// If you omit the id, the store generates one that starts with ~, and remembers the outcome for two minutes.
    #[cfg_attr(test, schemars(pattern("^[A-Za-z0-9._-][A-Za-z0-9._~-]{0,63}$")))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(default, rename = "if", skip_serializing_if = "is_empty")]
    pub conditions: Conditions,
    #[serde(default, skip_serializing_if = "is_empty")]
    pub then: Operations,
    #[serde(default, rename = "else", skip_serializing_if = "is_empty")]
    pub otherwise: Operations,
}

fn is_empty<List: Default + PartialEq>(list: &List) -> bool {
    *list == List::default()
}

/// Either a key with exactly one of `version`, `exists` and `value` (or `value_base64`), or a lock with the token that must
/// hold it.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, bound(deserialize = "Unsigned: Deserialize<'de>"))]
pub struct TxnCondition<Unsigned = u64> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The key must have this version. With 0, the key must not exist.
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub version: Option<Unsigned>,
    /// If true, the key must exist. If false, it must not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// The key must have this value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock_base64: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub token: Option<Unsigned>,
}

/// One step of a branch.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schemars(extend("minProperties" = 1, "maxProperties" = 1)))]
pub struct TxnOperation<Unsigned = u64, Signed = i64, Text = String> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub put: Option<TxnPut<Unsigned, Text>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub increment: Option<TxnIncrement<Signed>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete: Option<TxnKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get: Option<TxnKey>,
}

/// Writes a value.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields, bound(deserialize = "Unsigned: Deserialize<'de>, Text: Deserialize<'de>"))]
pub struct TxnPut<Unsigned = u64, Text = String> {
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
    pub ttl_ms: Option<Unsigned>,
    /// Preserves the current expiry time, if any. Cannot be combined with `ttl_ms`.
    #[cfg_attr(test, schemars(extend("enum" = [KEEP_TTL])))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Text>,
}

/// Adds to a value that is a 64-bit integer in decimal text. A missing key counts as 0. The expiry time is preserved. Rejected
/// with 409 `update-unfinished` while any member runs an older release.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields, bound(deserialize = "Signed: Deserialize<'de>"))]
pub struct TxnIncrement<Signed = i64> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The amount to add, 1 by default. It can be negative.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub by: Option<Signed>,
}

/// The key to delete or to read.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TxnKey {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
}

/// A transaction that has completed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TxnDone<'a> {
    pub id: Cow<'a, str>,
    /// True if all conditions were true and `then` was applied. False if `else` was applied.
    pub committed: bool,
    /// One result for each operation of the applied branch, in order. Null if this is a retry and the results were too large
    /// to keep (over 4 KiB), or if another member finished the transaction after a failure.
    pub results: Option<Vec<TxnResult<'a>>>,
    /// The conditions that were false, in their order. Absent if `committed` is true, and if they are not known: for a retry,
    /// or while members of an older release run. Without an `id` and an `else`, it can have only the first that were found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_conditions: Vec<FailedCondition<'a>>,
}

/// A condition that was false, with its key or its lock.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct FailedCondition<'a> {
    /// Its position in `if`, from 0.
    pub index: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock_base64: Option<String>,
}

/// A put returns `version`. An increment returns `version` and the new `value`. A delete returns `deleted`. A get returns the
/// key, `version` and `value` (or `value_base64`), and the last two are null if the key does not exist. Stored results of an
/// earlier request omit the keys.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TxnResult<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "int64", "nullable" = true)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<Option<u64>>,
    // Also text for an increment, because many programs read JSON numbers with 53 bits only.
    #[cfg_attr(test, schemars(extend("nullable" = true)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Option<Cow<'a, str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// Whether the key existed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
}

names! {
    /// `committed`: all conditions were true, and `then` was applied. `condition-failed`: a condition was false, and `else`,
    /// if any, was applied. `aborted`: nothing was changed. `pending`: the outcome is not decided yet, so retry later.
    #[cfg_attr(test, schemars(inline))]
    TxnOutcome {
        Committed = "committed",
        ConditionFailed = "condition-failed",
        Aborted = "aborted",
        Pending = "pending",
    }
}

names! {
    /// Use `outcome` instead. This field reports `condition-failed` as `committed`.
    #[cfg_attr(test, schemars(inline, extend("deprecated" = true)))]
    TxnState {
        Committed = "committed",
        Aborted = "aborted",
        Pending = "pending",
    }
}

/// The recorded outcome of a transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TxnFate<'a> {
    #[serde(default)]
    pub id: Cow<'a, str>,
    #[cfg_attr(test, schemars(with = "TxnOutcome"))]
    #[serde(default)]
    pub outcome: Cow<'a, str>,
    // Released clients read this field.
    #[cfg_attr(test, schemars(with = "TxnState"))]
    pub state: Cow<'a, str>,
    /// For a committed transaction: true if `then` was applied, false if `else` was applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub committed: Option<bool>,
    /// For a committed transaction: the results, without keys. They are kept only if the request had an `id` and they do not
    /// exceed 4 KiB.
    #[cfg_attr(test, schemars(extend("nullable" = true)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub results: Option<Option<Vec<TxnResult<'a>>>>,
}

/// The open transactions, oldest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TxnList<'a> {
    pub items: Vec<OpenTxn<'a>>,
    /// Whether there are more than `limit` items.
    #[serde(default)]
    pub more: bool,
}

names! {
    /// `prepared`: the transaction holds its keys until the anchor decides. `committed`: the anchor has committed, but not all
    /// partitions have received the decision.
    #[cfg_attr(test, schemars(inline))]
    OpenState {
        Prepared = "prepared",
        Committed = "committed",
        Aborted = "aborted",
    }
}

/// An attempt of a transaction that is open in one partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct OpenTxn<'a> {
    pub id: Cow<'a, str>,
    /// The number of the coordinator's attempt.
    pub attempt: u32,
    /// The partition in which the attempt is open.
    pub partition: u32,
    /// The partition that records the decision to commit or abort.
    pub anchor: u32,
    #[cfg_attr(test, schemars(with = "OpenState"))]
    pub state: Cow<'a, str>,
    /// Time since the transaction was prepared or decided.
    pub age_ms: u64,
    /// Number of keys and locks that the transaction holds in this partition.
    pub keys: u64,
    /// All partitions of the transaction. Empty except in the anchor's item.
    pub participants: Vec<u32>,
    /// Up to 16 of the keys and locks that it holds in this partition, if the caller may see them. Only the oldest items have
    /// this field and the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holds: Option<Vec<Held>>,
    /// Number of requests that wait for its holds in this partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<u32>,
}

/// A key or a lock that a transaction holds. Exactly one field is set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct Held {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock_base64: Option<String>,
}
