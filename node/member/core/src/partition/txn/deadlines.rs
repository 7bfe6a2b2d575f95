//! Expiry times of finished transactions.

use std::collections::BTreeMap;

use annulus_types::tally::Tally;
use annulus_types::txn::Name;

use crate::partition::txn::command::{KEPT_MS, MADE_UP_KEPT_MS};

/// A digest that matches every transaction. In a stored record, it marks an attempt that was aborted before its prepare
/// arrived. Outcomes from a batch have it too, because batches store no digest.
pub(super) const UNKNOWN_DIGEST: [u8; 32] = [0; 32];

/// Returns the retention of an attempt's outcome. An attempt that was never prepared matters only while its prepare may
/// be in flight.
pub(super) fn kept_ms(name: &Name, digest: &[u8; 32]) -> u64 {
    if name.is_made_up() || *digest == UNKNOWN_DIGEST { MADE_UP_KEPT_MS } else { KEPT_MS }
}

/// Index of finished transactions with generated names: the number of records per name hash and deadline. A hash
/// collision only costs an extra lookup.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Deadlines(BTreeMap<(u32, u64), u32>);

impl Deadlines {
    pub(super) fn add(&mut self, name: &Name, deadline_ms: u64) {
        *self.0.entry((hash(name), deadline_ms)).or_default() += 1;
    }

    pub(super) fn remove(&mut self, name: &Name, deadline_ms: u64) {
        let place = (hash(name), deadline_ms);
        match self.0.get_mut(&place) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.0.remove(&place)),
        }
    }

    pub(super) fn of(&self, name: &Name) -> impl Iterator<Item = u64> + '_ {
        let hash = hash(name);
        self.0.range((hash, 0)..=(hash, u64::MAX)).map(|((_, deadline_ms), _)| *deadline_ms)
    }
}

/// Returns the hash by which the indexes in memory find a name.
pub(super) fn hash(name: &Name) -> u32 {
    Tally::of_parts(&[name.bytes()]).hash as u32
}
