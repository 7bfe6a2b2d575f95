//! Overlay keys store their first bytes inline, so that most comparisons follow no pointer. A tree with thousands of
//! keys does not fit in the CPU cache, and each dereference would be a cache miss.

use std::borrow::Borrow;
use std::cmp::Ordering;

use bytes::Bytes;

/// The first bytes of a key as big-endian numbers, padded with zeros. If two prefixes differ, they sort like their keys.
type Prefix = [u64; 3];

/// A key with its inline prefix.
#[derive(Debug, Clone)]
pub(super) struct OverlayKey {
    prefix: Prefix,
    bytes: Bytes,
    /// Whether the older layers have no record with this key. It does not affect the order.
    is_only_here: bool,
}

/// Lets owned and borrowed keys be compared.
pub(super) trait Lookup {
    fn prefix(&self) -> &Prefix;
    fn bytes(&self) -> &[u8];
}

/// A borrowed key for lookups.
pub(super) struct BorrowedKey<'a> {
    prefix: Prefix,
    bytes: &'a [u8],
}

fn prefix_of(bytes: &[u8]) -> Prefix {
    let mut prefix = [[0; 8]; 3];
    let length = bytes.len().min(size_of::<Prefix>());
    prefix.as_flattened_mut()[..length].copy_from_slice(&bytes[..length]);
    [u64::from_be_bytes(prefix[0]), u64::from_be_bytes(prefix[1]), u64::from_be_bytes(prefix[2])]
}

impl OverlayKey {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { prefix: prefix_of(&bytes), bytes, is_only_here: false }
    }

    /// Marks a key that has no record in the older layers.
    pub(super) fn only_here(self) -> Self {
        Self { is_only_here: true, ..self }
    }

    pub(super) fn is_only_here(&self) -> bool {
        self.is_only_here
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
    fn prefix(&self) -> &Prefix {
        &self.prefix
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Lookup for BorrowedKey<'_> {
    fn prefix(&self) -> &Prefix {
        &self.prefix
    }

    fn bytes(&self) -> &[u8] {
        self.bytes
    }
}

#[inline]
fn compare<A: Lookup + ?Sized, B: Lookup + ?Sized>(a: &A, b: &B) -> Ordering {
    match a.prefix().iter().zip(b.prefix()).find(|(a, b)| a != b) {
        Some((a, b)) => a.cmp(b),
        // A key that fits into the prefix is the start of the other one.
        None if a.bytes().len().min(b.bytes().len()) <= size_of::<Prefix>() => a.bytes().len().cmp(&b.bytes().len()),
        None => a.bytes().cmp(b.bytes()),
    }
}

impl Ord for OverlayKey {
    #[inline]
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
    #[inline]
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
        prop::collection::vec(prop::sample::select(vec![0_u8, 1, 255]), 0..28)
    }

    #[test]
    fn keys_with_the_same_prefix_sort_like_their_bytes() {
        let keys = Vec::from_iter((0..28).flat_map(|zeros| [0, 1].map(|last| [vec![0; zeros], vec![last]].concat())));
        for (a, b) in keys.iter().flat_map(|a| keys.iter().map(move |b| (a, b))) {
            assert_eq!(compare(&BorrowedKey::new(a), &BorrowedKey::new(b)), a.cmp(b), "{a:?}, {b:?}");
        }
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
