//! The keys and leases of a load, with hashes in place of the values. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use annulus_types::keyspace_record::Row;
use annulus_types::tally::Tally;
use bytes::Bytes;

/// Size that the quota counts for each key and lease, in addition to its content.
pub(crate) const OVERHEAD_BYTES: u64 = 128;

#[derive(Default)]
pub(crate) struct Ledger {
    keys: BTreeMap<Box<[u8]>, Summary>,
    leases: BTreeMap<i64, Summary>,
    tally: Tally,
    bytes: u64,
}

#[derive(Clone, Copy, PartialEq)]
struct Summary {
    hash: u64,
    bytes: u64,
    lease: i64,
}

impl Ledger {
    /// Records a row or a deletion. Returns whether it changes the load.
    pub(crate) fn apply(&mut self, row: &Row) -> bool {
        let (tally, bytes) = (row.tally(), OVERHEAD_BYTES + row.bytes() as u64);
        let lease = if let Row::Key { state: Some(state), .. } = row { state.lease } else { 0 };
        let new = (tally.count > 0).then_some(Summary { hash: tally.hash, bytes, lease });
        let old = match (row, new) {
            (Row::Key { key, .. }, Some(new)) => self.keys.insert(key[..].into(), new),
            (Row::Key { key, .. }, None) => self.keys.remove(&key[..]),
            (Row::Lease { lease, .. }, Some(new)) => self.leases.insert(*lease, new),
            (Row::Lease { lease, .. }, None) => self.leases.remove(lease),
        };
        if let Some(old) = old {
            self.tally -= Tally::new(1, old.hash);
        }
        self.tally += tally;
        self.bytes = self.bytes + new.map_or(0, |it| it.bytes) - old.map_or(0, |it| it.bytes);
        old != new
    }

    /// Returns the keys from `from` to before `end` that are not in `present`, which is sorted.
    pub(crate) fn surplus(&self, from: &[u8], end: Option<&[u8]>, present: &[&[u8]]) -> Vec<Bytes> {
        let known = self.keys.range::<[u8], _>((Bound::Included(from), end.map_or(Bound::Unbounded, Bound::Excluded)));
        known.filter(|(key, _)| present.binary_search(&&key[..]).is_err()).map(|(key, _)| key.to_vec().into()).collect()
    }

    /// Returns the keys from `from` on, each with the size that the quota counts.
    pub(crate) fn sizes_from<'a>(&'a self, from: &[u8]) -> impl Iterator<Item = (&'a [u8], u64)> + use<'a> {
        let known = self.keys.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        known.map(|(key, summary)| (&key[..], summary.bytes))
    }

    /// Returns the leases that have keys.
    pub(crate) fn attached_leases(&self) -> BTreeSet<i64> {
        self.keys.values().map(|summary| summary.lease).filter(|lease| *lease != 0).collect()
    }

    pub(crate) fn leases(&self) -> impl ExactSizeIterator<Item = i64> {
        self.leases.keys().copied()
    }

    pub(crate) fn keys(&self) -> u64 {
        self.keys.len() as u64
    }

    pub(crate) fn tally(&self) -> Tally {
        self.tally
    }

    /// Returns the size that the quota limits.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use annulus_types::keyspace_record::KeyState;

    use super::*;

    fn put(key: &'static str, version: u64, lease: i64) -> Row {
        let state = KeyState { create_revision: 2, mod_revision: 3, version, lease, value: "value".into() };
        Row::Key { key: key.into(), state: Some(state) }
    }

    #[test]
    fn only_a_difference_changes_the_load() {
        let (mut ledger, deleted) = (Ledger::default(), Row::Key { key: "a".into(), state: None });
        let rows = [deleted.clone(), put("a", 1, 5), put("a", 1, 5), put("b", 1, 0), put("b", 2, 6), deleted];
        assert_eq!(rows.map(|row| ledger.apply(&row)), [false, true, false, true, true, true]);
        assert_eq!(
            (ledger.tally(), ledger.bytes(), ledger.attached_leases()),
            (put("b", 2, 6).tally(), 134, [6].into())
        );
    }

    #[test]
    fn keys_that_a_page_lacks_are_surplus() {
        let mut ledger = Ledger::default();
        for key in ["a", "b", "c", "d", "e"] {
            ledger.apply(&put(key, 1, 0));
        }
        assert_eq!(ledger.surplus(b"b", Some(b"e"), &[b"c", b"d"]), ["b"]);
        assert_eq!(ledger.surplus(b"d\0", None, &[]), ["e"]);
    }
}
