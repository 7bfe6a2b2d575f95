//! Collects the pages that the reads of one [attempt](annulus_core::fetch) have missed. No I/O.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use annulus_core::fetch::Fetch;

use super::checkpoint_reads::{PageList, joined_reads};
use super::page::Link;
use super::page_cache::CachedPage;
use super::read_pool::{Batch, Job, ReadPool};
use super::recent_records::RecentRecords;

/// An attempt collects no further pages from this size.
const MAX_MISSING_BYTES: u64 = 1 << 20;
/// One piece of work may hold this much, or the limit of the pool if that is more. For further pages, its round waits for the disk.
const MAX_HELD_BYTES: usize = 16 << 20;
/// Number of pages that a range of a checkpoint fetches after a missing one.
const CHECKPOINT_WINDOW: usize = 16;

/// The way in which one reader gets the pages that are not in the cache. Between attempts, it waits for them.
pub(super) struct Attempt {
    pool: Arc<ReadPool>,
    /// Minimum number of pages that a range fetches.
    min_window: usize,
    /// Whether a round waits while this reader does.
    blocks_lane: bool,
    waits: Cell<bool>,
    held: RefCell<Option<Arc<Batch>>>,
    /// By offset and size.
    missing: RefCell<BTreeMap<(u64, usize), Job>>,
    missing_bytes: Cell<u64>,
    /// A reader that switches to another checkpoint must clear it.
    pub(super) recent: RefCell<RecentRecords>,
}

impl Attempt {
    pub(super) fn new(pool: &Arc<ReadPool>, min_window: usize) -> Self {
        let (held, missing, missing_bytes, recent) = Default::default();
        Self {
            pool: Arc::clone(pool),
            min_window,
            blocks_lane: true,
            waits: Cell::new(true),
            held,
            missing,
            missing_bytes,
            recent,
        }
    }

    /// Returns a reader for the thread of checkpoints, whose ranges are long.
    pub(super) fn of_checkpoint(pool: &Arc<ReadPool>) -> Self {
        Self { blocks_lane: false, ..Self::new(pool, CHECKPOINT_WINDOW) }
    }

    pub(super) fn count_blocking_read(&self) {
        if self.blocks_lane {
            self.pool.count_blocking_read();
        }
    }

    pub(super) fn begin(&self, earlier: Option<Arc<dyn Fetch>>) {
        debug_assert!(self.waits() && !self.is_repeated(), "attempts are not nested");
        let batch = |fetch: Arc<dyn Fetch>| Arc::<dyn Any + Send + Sync>::downcast::<Batch>(fetch);
        let held = earlier.map(|fetch| batch(fetch).expect("an attempt has returned the fetch"));
        self.waits.set(held.as_ref().is_some_and(|held| !held.can_grow(MAX_HELD_BYTES.max(self.pool.max_bytes()))));
        self.held.replace(held);
    }

    pub(super) fn allow_waiting(&self) {
        self.waits.set(true);
    }

    /// Returns the batch for the missing pages, if there are any.
    pub(super) fn end(&self) -> Option<Arc<Batch>> {
        self.waits.set(true);
        let held = self.held.take();
        (self.missing_bytes.take() > 0).then(|| {
            let batch = held.unwrap_or_else(|| Batch::new(&self.pool));
            batch.add_jobs(self.missing.take().into_values());
            batch
        })
    }

    pub(super) fn waits(&self) -> bool {
        self.waits.get()
    }

    /// Whether an earlier attempt has missed pages.
    pub(super) fn is_repeated(&self) -> bool {
        self.held.borrow().is_some()
    }

    /// Whether another missing page would be fetched.
    pub(super) fn has_room(&self) -> bool {
        !self.waits() && self.missing_bytes.get() < MAX_MISSING_BYTES
    }

    pub(super) fn held(&self, offset: u64) -> Option<CachedPage> {
        self.held.borrow().as_ref()?.get(offset)
    }

    pub(super) fn add_missing(&self, link: Link, job: impl FnOnce(&Batch) + Send + 'static) {
        if self.has_room() && self.missing.borrow_mut().insert((link.offset, link.len()), Box::new(job)).is_none() {
            self.missing_bytes.update(|bytes| bytes + link.bytes);
        }
    }

    /// Replaces the jobs of missing pages that are near each other with one job.
    pub(super) fn join_missing(&self, job_of: impl Fn(PageList) -> Job) {
        let mut missing = self.missing.borrow_mut();
        for list in joined_reads(missing.keys().copied().collect()).into_iter().filter(|list| list.len() > 1) {
            list.iter().for_each(|page| drop(missing.remove(page)));
            missing.insert(list[0], job_of(list));
        }
    }

    /// Returns the number of pages or large values that a range fetches after a missing one. Only its visitor knows its end, so the
    /// number grows with those that it has `visited`.
    pub(super) fn window(&self, visited: usize) -> usize {
        let attempts = self.held.borrow().as_ref().map_or(0, |held| held.attempts());
        (3 * visited).max(attempts / 2).max(self.min_window)
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt").field("waits", &self.waits).finish_non_exhaustive()
    }
}
