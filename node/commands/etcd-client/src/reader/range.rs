//! A range of keys, and its form in requests.

use annulus_types::key::after_prefix;
use bytes::Bytes;

/// The lowest key. As the end of a range, it means that the range has no end.
const ZERO: Bytes = Bytes::from_static(&[0]);

/// Consecutive keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    pub start: Vec<u8>,
    /// The first key after the range, if there is one.
    pub end: Option<Vec<u8>>,
}

impl Range {
    /// Returns the range with only this key.
    pub fn key(key: &[u8]) -> Self {
        Self { start: key.to_vec(), end: Some([key, &[0]].concat()) }
    }

    /// Returns the range of the keys with this prefix.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self { start: prefix.to_vec(), end: after_prefix(prefix).map(|end| end.to_vec()) }
    }

    /// Returns the smallest range that includes both.
    pub fn joined(self, other: Self) -> Self {
        Self { start: self.start.min(other.start), end: self.end.zip(other.end).map(|(own, other)| own.max(other)) }
    }

    /// Whether the key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Returns the fields `key` and `range_end` of a request.
    pub(super) fn fields(&self) -> (Bytes, Bytes) {
        // No key is empty.
        let key = if self.start.is_empty() { ZERO } else { self.start.clone().into() };
        (key, self.end.clone().map_or(ZERO, Bytes::from))
    }
}
