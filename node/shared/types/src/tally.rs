//! The number and the hash of a set of records.
//!
//! The hash of a set is the sum of the hashes of its records. So it does not depend on their order, and a write updates it
//! without reading other records. It finds accidents, not attacks. `docs/storage.md` defines it for other programs.

use std::fmt;
use std::ops::{AddAssign, SubAssign};
use std::str::FromStr;

use twox_hash::XxHash3_64;

use crate::record::Record;

/// The number and the hash of a set of records. Both wrap around.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[non_exhaustive]
pub struct Tally {
    pub count: u64,
    pub hash: u64,
}

/// The text is not a tally.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a count and a hexadecimal hash, separated by a colon")]
#[non_exhaustive]
pub struct ParseTallyError;

/// A copy does not have the records of its original.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the copy has {} keys with the hash {:016x}, but must have {} with the hash {:016x}; run `annulus check`, and then \
     repeat the backup",
    .found.count, .found.hash, .expected.count, .expected.hash
)]
pub struct Mismatch {
    found: Tally,
    expected: Tally,
}

impl Tally {
    /// Compares the tally of a copy with that of its original.
    pub fn verify(self, expected: Self) -> Result<(), Mismatch> {
        if self == expected { Ok(()) } else { Err(Mismatch { found: self, expected }) }
    }

    /// Creates a tally from its stored parts.
    pub fn new(count: u64, hash: u64) -> Self {
        Self { count, hash }
    }

    /// Returns the tally of one record that consists of these parts.
    pub fn of_parts(parts: &[&[u8]]) -> Self {
        let hash = parts.iter().fold(0, |seed, part| XxHash3_64::oneshot_with_seed(seed, part));
        Self { count: 1, hash }
    }

    /// Returns the tally of one key with its value.
    pub fn of_value(key: &[u8], version: u64, deadline_ms: Option<u64>, value: &[u8]) -> Self {
        let head = [version, deadline_ms.unwrap_or(u64::MAX)].map(u64::to_le_bytes);
        Self::of_parts(&[key, head.as_flattened(), value])
    }

    /// Returns the tally of the keys that exist.
    pub fn of_records(records: &[Record]) -> Self {
        let mut tally = Self::default();
        for Record { key, content } in records {
            if let Some(content) = content {
                tally += Self::of_value(key.bytes(), content.version, content.deadline_ms, &content.value);
            }
        }
        tally
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        *self = Self { count: self.count.wrapping_add(other.count), hash: self.hash.wrapping_add(other.hash) };
    }
}

impl SubAssign for Tally {
    fn sub_assign(&mut self, other: Self) {
        *self = Self { count: self.count.wrapping_sub(other.count), hash: self.hash.wrapping_sub(other.hash) };
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:016x}", self.count, self.hash)
    }
}

impl FromStr for Tally {
    type Err = ParseTallyError;

    fn from_str(text: &str) -> Result<Self, ParseTallyError> {
        let (count, hash) = text.split_once(':').ok_or(ParseTallyError)?;
        let hash = u64::from_str_radix(hash, 16).map_err(|_| ParseTallyError)?;
        Ok(Self { count: count.parse().map_err(|_| ParseTallyError)?, hash })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_of_a_value_changes_the_hash() {
        let tallies = [
            Tally::of_value(b"ab", 1, None, b"c"),
            Tally::of_value(b"a", 1, None, b"bc"),
            Tally::of_value(b"ab", 2, None, b"c"),
            Tally::of_value(b"ab", 1, Some(0), b"c"),
            Tally::of_value(b"ab", 1, None, b""),
        ];
        assert_eq!(std::collections::BTreeSet::from(tallies).len(), tallies.len());
    }

    #[test]
    fn a_removed_record_leaves_no_trace() {
        let (first, second) = (Tally::of_parts(&[b"first"]), Tally::of_parts(&[b"second"]));
        let mut tally = second;
        tally += first;
        tally -= second;
        assert_eq!(tally, first);
    }

    /// Tallies are stored, so the hash function must never change. The number is from the reference implementation.
    #[test]
    fn the_hash_is_stable() {
        let tally = Tally::of_value(b"key", 7, Some(9), b"value");
        assert_eq!(tally.to_string(), "1:1e7ebd7bc24e4e78");
        assert_eq!(tally.to_string().parse(), Ok(tally));
        assert_eq!("1".parse::<Tally>(), Err(ParseTallyError));
    }
}
