//! Divides the changes of a table between the table itself and a new run.
//!
//! # Invariants
//!
//! - A key that is written to the table leaves all runs in the same commit. Otherwise they would hide the change.
//! - Only the removals for large values are part of a checkpoint's planned space. Without spare space, other changes go to the new run.

use std::collections::BTreeMap;

use annulus_core::state::Error;

use super::change::Change;
use super::old_pages::fetched;
use crate::attempt::Attempt;
use crate::overlay::REMOVAL_BYTES;
use crate::runs::{Merged, Pages, TOMBSTONE};
use crate::stored_table::StoredTable;

/// Limits on the records of a dead range that one checkpoint reads.
const MAX_DEAD_RECORDS: usize = 32 << 10;
const MAX_DEAD_BYTES: usize = 4 << 20;

/// The changes of one table. Each list is in the order of the keys.
#[derive(Default)]
pub(super) struct Placement<'a> {
    pub(super) for_table: Vec<Change<'a>>,
    pub(super) for_run: Vec<Change<'a>>,
    /// The keys that must leave each run, by its number.
    pub(super) removals: BTreeMap<usize, Vec<&'a [u8]>>,
}

impl<'a> Placement<'a> {
    /// Returns the placement for a table that has no runs and gets none.
    pub(super) fn direct(changes: Vec<Change<'a>>) -> Self {
        Self { for_table: changes, ..Self::default() }
    }

    /// `is_scattered` is empty, or has an entry for each change. Removals reduce `spare_bytes`.
    pub(super) fn new(
        stored: &StoredTable,
        changes: Vec<Change<'a>>,
        is_scattered: &[bool],
        spare_bytes: &mut u64,
    ) -> Result<Self, Error> {
        if stored.runs.list.is_empty() && is_scattered.is_empty() {
            return Ok(Self::direct(changes));
        }
        let (mut placement, attempt) = (Self::default(), Attempt::of_checkpoint(&stored.tree.store.pool));
        for (at, change) in changes.into_iter().enumerate() {
            if is_scattered.get(at) == Some(&true) {
                placement.for_run.push(change);
                continue;
            }
            let runs = stored.checked(|| stored.runs.with_key(&attempt, change.key))?;
            let bytes = if change.is_large() { 0 } else { runs.len() as u64 * REMOVAL_BYTES };
            let Some(left) = spare_bytes.checked_sub(bytes) else {
                placement.for_run.push(change);
                continue;
            };
            *spare_bytes = left;
            placement.for_table.push(change);
            runs.into_iter().for_each(|run| placement.removals.entry(run).or_default().push(change.key));
        }
        Ok(placement)
    }

    /// Whether the key must leave the runs.
    pub(super) fn removes(&self, key: &[u8]) -> bool {
        self.removals.values().any(|keys| keys.binary_search(&key).is_ok())
    }
}

/// Returns up to `max_keys` deleted keys that a scan had to skip. Deleting them from the table also removes their tombstones.
pub(super) fn dead_keys(stored: &StoredTable, max_keys: usize) -> Result<Vec<Vec<u8>>, Error> {
    let Some(range) = stored.runs.dead_range().take() else { return Ok(Vec::new()) };
    let read = |attempt: &Attempt| {
        let (runs, mut keys) = (stored.runs.list.iter().rev(), Vec::new());
        let mut merged = Merged::new(runs, Pages::Cached(attempt), &range.start[..]..&range.end[..])?;
        while merged.passed_records < MAX_DEAD_RECORDS.min(max_keys)
            && merged.passed_bytes < MAX_DEAD_BYTES
            && let Some(record) = merged.current()
        {
            keys.extend((record.stored() == TOMBSTONE).then(|| record.key().to_vec()));
            merged.advance()?;
        }
        Ok(keys)
    };
    stored.checked(|| fetched(&stored.tree.store, read))
}
