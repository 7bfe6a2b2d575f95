//! Results of completed transactions.

use annulus_api::text;
use annulus_api::txn::{self as api, TxnDone, TxnResult};
use bytes::Bytes;

use crate::options::Item;
use crate::version::Version;

/// The result of a completed transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Done {
    pub id: String,
    /// True if all conditions held and the `then` branch ran. False if the `else` branch ran.
    pub committed: bool,
    /// The results of the branch's operations, in order. `None` if the transaction had already run with this id and its
    /// results were too large to keep (4 KiB).
    pub results: Option<Vec<Outcome>>,
}

/// The result of a completed transaction, with the conditions that have failed (see [`Request::report`](super::Request::report)).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    pub done: Done,
    /// In the order of the conditions. Empty if the transaction has committed. Also empty if the store does not know them: for
    /// some retries, and while members of an older release run.
    pub failed_conditions: Vec<FailedCondition>,
}

/// A condition that was false.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedCondition {
    /// Its position among the conditions, from 0.
    pub index: usize,
    /// Its key, or the name of its lock.
    pub name: Bytes,
    pub is_lock: bool,
}

/// The result of one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A put: the key's new version.
    Put(Version),
    /// A delete: whether the key existed.
    Deleted(bool),
    /// A get: the item, if the key exists.
    Got(Option<Item>),
}

impl Outcome {
    /// Returns the result of a get, or `None` for a put or a delete.
    pub fn into_item(self) -> Option<Option<Item>> {
        match self {
            Self::Got(item) => Some(item),
            Self::Put(_) | Self::Deleted(_) => None,
        }
    }
}

impl Report {
    pub(super) fn read(body: &[u8]) -> Result<Self, String> {
        let done: TxnDone<'_> =
            serde_json::from_slice(body).map_err(|error| format!("invalid transaction result: {error}"))?;
        let TxnDone { id, committed, results, failed_conditions } = done;
        let done = Done { id: id.into(), committed, results: results.map(read_all).transpose()? };
        Ok(Self {
            done,
            failed_conditions: failed_conditions.into_iter().filter_map(FailedCondition::from_body).collect(),
        })
    }
}

impl FailedCondition {
    fn from_body(body: api::FailedCondition<'_>) -> Option<Self> {
        let (key, lock) = (text::decode(body.key, body.key_base64), text::decode(body.lock, body.lock_base64));
        Some(Self { index: body.index, is_lock: lock.is_some(), name: key.or(lock)?.into() })
    }
}

pub(super) fn read_all(results: Vec<TxnResult<'_>>) -> Result<Vec<Outcome>, String> {
    results.into_iter().map(Outcome::from_body).collect()
}

impl Outcome {
    fn from_body(body: TxnResult<'_>) -> Result<Self, String> {
        let TxnResult { deleted, version, value, value_base64, .. } = body;
        let (version, value) = (version.flatten(), value.flatten());
        let has_value = value.is_some() || value_base64.is_some();
        match (deleted, version.map(Version)) {
            (Some(deleted), None) if !has_value => Ok(Self::Deleted(deleted)),
            (None, None) if !has_value => Ok(Self::Got(None)),
            (None, Some(version)) if !has_value => Ok(Self::Put(version)),
            (None, Some(version)) => {
                let value = text::decode(value, value_base64).ok_or("a value is invalid")?;
                Ok(Self::Got(Some(Item { value: value.into(), version, ttl: None })))
            }
            _ => Err("a result does not match a put, a delete or a get".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_parsed_with_and_without_keys() {
        let body = br#"{"id":"a","committed":true,"results":[{"version":9},{"deleted":false},
            {"key":"a","version":null,"value":null},{"key":"a","version":5,"value":""},{"version":6,"value_base64":"/w=="}]}"#;
        let done = Report::read(body).unwrap().done;
        let item = |value: &'static [u8], version| {
            Outcome::Got(Some(Item { value: value.into(), version: Version(version), ttl: None }))
        };
        let expected =
            [Outcome::Put(Version(9)), Outcome::Deleted(false), Outcome::Got(None), item(b"", 5), item(b"\xff", 6)];
        assert_eq!((done.committed, done.results.as_deref()), (true, Some(&expected[..])));
        let without_results = Report::read(br#"{"id":"a","committed":false,"results":null}"#).unwrap().done;
        assert_eq!((without_results.committed, without_results.results), (false, None));
        for wrong in ["", "{}", r#"{"id":"a","committed":true,"results":[{"deleted":true,"version":1}]}"#] {
            assert!(Report::read(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
