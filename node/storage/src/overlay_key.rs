//! Overlay keys store their first bytes inline, so that most comparisons follow no pointer. A tree with thousands of
//! keys does not fit in the CPU cache, and each dereference would be a cache miss.

use std::borrow::Borrow;
use std::cmp::Ordering;

use bytes::Bytes;

/// A key with its inline prefix.
#[derive(Debug, Clone)]
pub(super) struct OverlayKey {
    prefix: u128,
    bytes: Bytes,
}

/// Lets owned and borrowed keys be compared.
pub(super) trait Lookup {
    /// Returns the first 16 bytes, padded with zeros. If two prefixes differ, they sort like their keys.
    fn prefix(&self) -> u128;
    fn bytes(&self) -> &[u8];
}

/// A borrowed key for lookups.
pub(super) struct BorrowedKey<'a> {
    prefix: u128,
    bytes: &'a [u8],
}

fn prefix_of(bytes: &[u8]) -> u128 {
    let mut prefix = [0; 16];
    let length = bytes.len().min(16);
    prefix[..length].copy_from_slice(&bytes[..length]);
    u128::from_be_bytes(prefix)
}

impl OverlayKey {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { prefix: prefix_of(&bytes), bytes }
    }

    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl<'a> BorrowedKey<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { prefix: prefix_of(bytes), bytes }
    }
}

impl Lookup for OverlayKey {
    fn prefix(&self) -> u128 {
        self.prefix
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Lookup for BorrowedKey<'_> {
    fn prefix(&self) -> u128 {
        self.prefix
    }

    fn bytes(&self) -> &[u8] {
        self.bytes
    }
}

fn compare<A: Lookup + ?Sized, B: Lookup + ?Sized>(a: &A, b: &B) -> Ordering {
    a.prefix().cmp(&b.prefix()).then_with(|| a.bytes().cmp(b.bytes()))
}

impl Ord for OverlayKey {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(self, other)
    }
}

impl PartialOrd for OverlayKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for OverlayKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for OverlayKey {}

impl<'a> Borrow<dyn Lookup + 'a> for OverlayKey {
    fn borrow(&self) -> &(dyn Lookup + 'a) {
        self
    }
}

impl Ord for dyn Lookup + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(self, other)
    }
}

impl PartialOrd for dyn Lookup + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn Lookup + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for dyn Lookup + '_ {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keys() -> impl Strategy<Value = Vec<u8>> {
        // A few distinct bytes including zero, and lengths below and above the prefix length.
        prop::collection::vec(prop::sample::select(vec![0_u8, 1, 255]), 0..20)
    }

    proptest! {
        #[test]
        fn keys_sort_like_their_bytes(a in keys(), b in keys()) {
            let (key, other) = (OverlayKey::new(a.clone().into()), OverlayKey::new(b.clone().into()));
            prop_assert_eq!(key.cmp(&other), a.cmp(&b));
            let (key, wanted): (&dyn Lookup, &dyn Lookup) = (&key, &BorrowedKey::new(&b));
            prop_assert_eq!(key.cmp(wanted), a.cmp(&b));
        }
    }
}
