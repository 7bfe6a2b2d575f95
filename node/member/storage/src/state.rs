//! The records of a lane, in three layers: the active overlay, the frozen overlay and redb.
//!
//! ```text
//!  put, delete, clear ─▶ active ──freeze──▶ frozen ──Checkpointer::write──▶ redb
//!  get, range, view   ◀─ active, then frozen, then redb
//! ```
//!
//! At most one overlay is frozen. Reads use it until [`LaneState::checkpointed`] replaces it with redb's newer state in
//! one step.

use std::cell::Cell;
use std::sync::Arc;

use annulus_core::fetch::{Attempts, Fetch};
use annulus_core::map::level::{LARGE_STORE_LEVEL, RUNS_LEVEL};
use annulus_core::state::{Error, State, TableId, View, Visit};
use bytes::Bytes;

use super::attempt::Attempt;
use super::checkpoint_stages::{Checkpointed, Frozen};
use super::overlay::{Layers, Overlay, OverlayTable};
use super::pieces::is_reserved;
use super::read_pool::ReadPool;
use super::store::Formats;
use super::store_file::StoreFile;
use super::stored_table::StoredTable;
use super::tables::{Statistics, Tables};

/// Number of pages that a snapshot fetches after a missing one. They fill about one chunk.
const VIEW_WINDOW: usize = 32;
/// Number of reads that are reported to the file together.
const REPORTED_READS: u64 = 1024;

/// The records of a lane.
#[derive(Debug)]
pub struct LaneState {
    active: Overlay,
    frozen: Option<Arc<Overlay>>,
    stored: Tables,
    store: Arc<StoreFile>,
    attempt: Attempt,
    /// Each is set from the format level at which a member can no longer be rolled back to a release without it.
    allowed: Formats,
    /// Number of gets and ranges since the last freeze.
    reads: Cell<u64>,
}

impl LaneState {
    pub(super) fn new(stored: Tables, store: &Arc<StoreFile>) -> Self {
        let (store, attempt) = (Arc::clone(store), Attempt::new(&store.pool, 0));
        let (active, reads) = Default::default();
        Self { active, frozen: None, allowed: stored.used, stored, store, attempt, reads }
    }

    /// Returns the queue of the reads that the runtime must run.
    pub fn read_pool(&self) -> &Arc<ReadPool> {
        &self.store.pool
    }

    /// Returns the figures of the last checkpoint.
    pub fn statistics(&self) -> Statistics {
        self.stored.statistics
    }

    /// Returns an upper bound on the disk space that the active overlay's records need, before redb frees any pages.
    pub(super) fn overlay_page_bytes(&self) -> u64 {
        self.active.page_bytes(&self.stored)
    }

    /// Returns an upper bound on the disk space that checkpoints of both overlays need.
    pub(super) fn checkpoint_bytes(&self) -> u64 {
        let of = |overlay: &Overlay| overlay.checkpoint_bytes(&self.stored);
        // An empty active overlay triggers no checkpoint. A frozen overlay always costs a commit.
        let active = if self.active.is_empty() { 0 } else { of(&self.active) };
        active + self.frozen.as_deref().map_or(0, of)
    }

    pub(super) fn checkpoint_progress(&self) -> u32 {
        self.store.progress.get()
    }

    /// Sets whether the running checkpoint pauses between its steps.
    pub fn allow_checkpoint_pauses(&self, is_allowed: bool) {
        self.store.pauses.allow(is_allowed);
    }

    /// Whether an overlay is frozen and not yet checkpointed.
    pub fn is_frozen(&self) -> bool {
        self.frozen.is_some()
    }

    /// Freezes the active overlay for a checkpoint. `None` while another one is still frozen.
    ///
    /// The base passed to [`super::Wal::rotate`] must describe the lane's groups at this exact moment. Everything
    /// applied later must be appended after that base. An empty overlay can be frozen too. Its checkpoint only advances
    /// the start of the replay.
    pub fn freeze(&mut self) -> Option<Frozen> {
        if self.frozen.is_some() {
            return None;
        }
        let overlay = Arc::new(std::mem::take(&mut self.active));
        self.frozen = Some(Arc::clone(&overlay));
        self.store.progress.reset();
        self.store.pauses.allow(false);
        Some(Frozen { overlay, allowed: self.allowed, reads: self.reads.take() })
    }

    /// Switches reads from the frozen overlay to the new checkpoint. Returns the overlay, because dropping a large one
    /// is slow.
    ///
    /// # Panics
    /// If no overlay is frozen, which means that the checkpoint belongs to another lane.
    pub fn checkpointed(&mut self, checkpointed: Checkpointed) -> Frozen {
        let overlay = self.frozen.take().expect("a checkpoint has a frozen overlay");
        self.stored = checkpointed.tables;
        self.attempt.recent.take();
        checkpointed.replaced.into_iter().for_each(|offset| self.store.cache.remove(offset));
        Frozen { overlay, allowed: self.allowed, reads: 0 }
    }

    fn frozen_view(&self, table: TableId, reads_disk: bool) -> Box<dyn View> {
        let (active, stored) = (self.active.tables.get(table).cloned(), self.stored.get(table).cloned());
        let frozen = self.frozen.as_ref().and_then(|frozen| frozen.tables.get(table)).cloned();
        Box::new(FrozenView {
            active,
            frozen,
            stored,
            attempt: Attempt::new(&self.store.pool, VIEW_WINDOW),
            reads_disk,
        })
    }

    /// Counts a read, and returns the layers for it.
    fn read(&self, table: TableId) -> Layers<'_> {
        self.reads.update(|reads| reads + 1);
        if self.reads.get().is_multiple_of(REPORTED_READS) {
            self.store.count_lookups(REPORTED_READS);
        }
        self.layers(table)
    }

    fn layers(&self, table: TableId) -> Layers<'_> {
        let mut layers = Layers::new(
            self.active.tables.get(table),
            self.frozen.as_ref().and_then(|frozen| frozen.tables.get(table)),
            self.stored.get(table).map(AsRef::as_ref),
            &self.attempt,
        );
        layers.is_current = true;
        layers
    }
}

impl Drop for LaneState {
    fn drop(&mut self) {
        self.store.pool.close();
    }
}

impl Attempts for LaneState {
    fn begin_attempt(&self, earlier: Option<Arc<dyn Fetch>>) {
        self.attempt.begin(earlier);
    }

    fn end_attempt(&self) -> Option<Arc<dyn Fetch>> {
        Some(self.attempt.end()?)
    }
}

impl State for LaneState {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.read(table).get(key)
    }

    fn read_ahead(&self, table: TableId, key: &[u8]) {
        self.layers(table).read_ahead(key);
    }

    fn read_as_deleted(&self, table: TableId, key: &[u8]) -> Result<(), Error> {
        // The deletion of a new record leaves no tombstone.
        self.layers(table).without_newer().get(key).map(drop)
    }

    fn allow_waiting(&self) {
        self.attempt.allow_waiting();
    }

    fn is_cold(&self) -> bool {
        self.store.is_cold()
    }

    fn may_read_ahead(&self) -> bool {
        self.store.pool.may_read_ahead()
    }

    fn put(&mut self, table: TableId, key: Bytes, value: Bytes) {
        debug_assert!(!is_reserved(&key), "no record has the key of a piece");
        self.active.put(table, key, value);
    }

    fn insert(&mut self, table: TableId, key: Bytes, value: Bytes) {
        debug_assert!(!is_reserved(&key), "no record has the key of a piece");
        self.active.insert(table, key, value);
    }

    fn delete(&mut self, table: TableId, key: Bytes) {
        self.active.delete(table, key);
    }

    fn range(&self, table: TableId, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Result<(), Error> {
        self.read(table).range(from, to, visit)
    }

    fn sizes(&self, table: TableId, from: &[u8], to: &[u8], visit: Visit<'_, usize>) -> Result<(), Error> {
        self.read(table).sizes(from, to, visit)
    }

    fn clear(&mut self, table: TableId) {
        self.active.clear(table);
    }

    fn view(&self, table: TableId) -> Result<Box<dyn View>, Error> {
        Ok(self.frozen_view(table, false))
    }

    fn disk_view(&self, table: TableId) -> Result<Box<dyn View>, Error> {
        Ok(self.frozen_view(table, true))
    }

    fn damage(&self, table: TableId) -> Option<&str> {
        self.layers(table).damage()
    }

    fn set_aside(&mut self, table: TableId) {
        self.active.set_aside(table);
    }

    fn overlay_bytes(&self) -> usize {
        self.active.bytes()
    }

    fn set_format_level(&mut self, level: u16) {
        self.allowed.pieces |= level >= LARGE_STORE_LEVEL;
        self.allowed.runs |= level >= RUNS_LEVEL;
    }
}

/// A snapshot of a table: copies of its changes, and a reference to its stored records. A reference to the frozen overlay would keep the
/// changes of all tables in memory.
struct FrozenView {
    active: Option<OverlayTable>,
    frozen: Option<OverlayTable>,
    stored: Option<Arc<StoredTable>>,
    attempt: Attempt,
    reads_disk: bool,
}

impl Attempts for FrozenView {
    fn begin_attempt(&self, earlier: Option<Arc<dyn Fetch>>) {
        self.attempt.begin(earlier);
    }

    fn end_attempt(&self) -> Option<Arc<dyn Fetch>> {
        Some(self.attempt.end()?)
    }
}

impl View for FrozenView {
    fn range(&self, from: &[u8], visit: Visit<'_>) -> Result<(), Error> {
        let mut layers = Layers::new(self.active.as_ref(), self.frozen.as_ref(), self.stored.as_deref(), &self.attempt);
        layers.reads_disk = self.reads_disk;
        layers.range(from, None, visit)
    }
}
