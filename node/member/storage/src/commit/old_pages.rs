//! Fetches the pages of a checkpoint's next changes, while redb writes the current ones.

use std::sync::Arc;

use crate::attempt::Attempt;
use crate::overlay::OverlayTable;
use crate::read_pool::Batch;
use crate::store_file::StoreFile;
use crate::tables::StoredTable;

/// Maximum number of changes whose pages are fetched together.
const STEP_CHANGES: usize = 128;
/// An attempt gets at least one level further in the tree. A step descends twice: to its keys, and to their pieces.
const MAX_ATTEMPTS: usize = 8;

/// Follows one pass over the changes of a table.
pub(super) struct OldPages<'a> {
    store: &'a StoreFile,
    /// `None` if the table is new.
    stored: Option<&'a StoredTable>,
    /// The keys for which no step has started.
    keys: Box<dyn Iterator<Item = &'a [u8]> + 'a>,
    /// The last key of the current step.
    fetched_until: Option<&'a [u8]>,
    next: Option<Step<'a>>,
}

struct Step<'a> {
    keys: Vec<&'a [u8]>,
    batch: Option<Arc<Batch>>,
}

impl<'a> OldPages<'a> {
    /// Prepares a pass over the changes that `selects`.
    pub(super) fn new(
        store: &'a StoreFile,
        stored: Option<&'a StoredTable>,
        changes: &'a OverlayTable,
        selects: fn(&[u8], &[u8]) -> bool,
    ) -> Self {
        let records =
            changes.records.iter().map(|(key, value)| (&key.bytes()[..], value.as_deref().unwrap_or_default()));
        let keys = Box::new(records.filter(move |(key, value)| selects(key, value)).map(|(key, _)| key));
        Self { store, stored: stored.filter(|_| !changes.cleared), keys, fetched_until: None, next: None }
    }

    /// Waits for the pages of this change, unless the kernel's cache serves the file.
    pub(super) fn before(&mut self, key: &[u8]) {
        while self.store.is_cold() && self.fetched_until.is_none_or(|last| last < key) {
            let Some(stored) = self.stored else { return };
            let Some(Step { keys, batch }) = self.next.take().or_else(|| self.start(stored, key)) else { return };
            self.next = self.start(stored, key);
            self.store.checkpoint_reads().old = batch.clone();
            self.fetched_until = keys.last().copied();
            let Some(batch) = batch else { continue };
            batch.finish();
            for _ in 1..MAX_ATTEMPTS {
                let attempt = Attempt::new(&self.store.pool, 0);
                attempt.begin(Some(batch.clone()));
                keys.iter().for_each(|key| stored.read_ahead(&attempt, key));
                attempt.join_missing(|run| self.store.job_of(run));
                let Some(batch) = attempt.end() else { break };
                batch.offer();
                batch.finish();
            }
        }
    }

    fn start(&mut self, stored: &StoredTable, from: &[u8]) -> Option<Step<'a>> {
        let (attempt, mut keys) = (Attempt::new(&self.store.pool, 0), Vec::new());
        attempt.begin(None);
        while keys.len() < STEP_CHANGES
            && attempt.has_room()
            && let Some(key) = self.keys.find(|key| *key >= from)
        {
            stored.read_ahead(&attempt, key);
            keys.push(key);
        }
        attempt.join_missing(|run| self.store.job_of(run));
        (!keys.is_empty()).then(|| Step { keys, batch: attempt.end().inspect(Batch::offer) })
    }
}
