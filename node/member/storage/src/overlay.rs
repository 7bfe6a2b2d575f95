//! In-memory changes since the last checkpoint, and reads that merge them with redb.
//!
//! ```text
//! Layers:   newer  (active overlay)     a record or a tombstone found here hides what is below
//!           older  (frozen overlay)     a cleared table hides every layer below it
//!           stored (redb)
//! ```

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::collections::btree_map;
use std::iter::Peekable;
use std::ops::{Bound, ControlFlow};

use annulus_core::bugs::{Bug, planted};
use annulus_core::state::{Error, TableId, Visit};
use bytes::Bytes;

use super::attempt::Attempt;
use super::overlay_key::{BorrowedKey, Lookup, OverlayKey};
use super::stored_table::StoredTable;
use super::table_map::TableMap;
use super::tables::Tables;

/// Memory overhead of a record: two handles, their reference counts, the key's prefix and a share of the tree's nodes.
const RECORD_OVERHEAD_BYTES: usize = 176;
/// Memory overhead of a table.
const TABLE_OVERHEAD_BYTES: usize = 128;

/// Size of a page of redb. A page for one large record has the next power of two as its size.
const PAGE_BYTES: u64 = 4096;
/// Pages that redb replaces for a changed record: its leaf and the leaf's parent.
const REPLACED_PAGES: u64 = 2;
/// The same for its pieces: a leaf with two halves, that leaf's parent, and the parent of the other pieces.
const REPLACED_PAGES_OF_PIECES: u64 = 3;
/// Upper bound on the space that the removal of a key from one run takes.
pub(super) const REMOVAL_BYTES: u64 = REPLACED_PAGES * PAGE_BYTES;
/// Upper bound on the space that a change without a large value takes in a table.
pub(super) const CHANGE_BYTES: u64 = (1 + REPLACED_PAGES + REPLACED_PAGES_OF_PIECES) * PAGE_BYTES;
/// redb's overhead per record, plus our checksum.
const STORED_OVERHEAD_BYTES: u64 = 32;
/// redb's metadata per commit: a fixed part, and a part for each page of the file.
const COMMIT_BYTES: u64 = 64 << 10;
const COMMIT_BYTES_PER_PAGE: u64 = 8;

/// The changes to one table.
#[derive(Debug, Clone, Default)]
pub(super) struct OverlayTable {
    /// Whether everything in older layers is gone.
    pub(super) cleared: bool,
    /// Whether the stored table that was cleared must be kept as evidence.
    pub(super) is_set_aside: bool,
    /// Records put, and `None` for records deleted.
    pub(super) records: BTreeMap<OverlayKey, Option<Bytes>>,
}

/// The changes to all tables.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    pub(super) tables: TableMap<OverlayTable>,
    size: Size,
}

/// The size of records.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    /// In memory.
    bytes: usize,
    /// On the disk, if no two of them share a page.
    page_bytes: u64,
    records: u64,
    large_records: u64,
}

impl Overlay {
    /// Whether nothing has changed.
    pub(super) fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Returns the number of changes.
    pub(super) fn records(&self) -> u64 {
        self.size.records
    }

    /// Whether the stored records of a table are gone.
    pub(super) fn is_cleared(&self, table: TableId) -> bool {
        self.tables.get(table).is_some_and(|changes| changes.cleared)
    }

    /// Returns the overlay's size in memory.
    pub(super) fn bytes(&self) -> usize {
        self.size.bytes
    }

    /// Returns an upper bound on the bytes that the records add to the redb file, before any pages are freed.
    pub(super) fn page_bytes(&self, stored: &Tables) -> u64 {
        let of_pieces = if stored.used.pieces { self.size.records * REPLACED_PAGES_OF_PIECES * PAGE_BYTES } else { 0 };
        // The key of a large value must leave all runs. Each table can also get a new run.
        let new_runs = if stored.most_runs > 0 { self.tables.len() as u64 } else { 0 };
        let of_runs = (self.size.large_records * stored.most_runs + new_runs) * REMOVAL_BYTES;
        // However many records change, no page is replaced twice.
        (self.size.page_bytes + of_pieces + of_runs).min(stored.bytes + 2 * self.size.bytes as u64)
    }

    /// Returns an upper bound on the bytes that a checkpoint of the overlay adds to the file.
    pub(super) fn checkpoint_bytes(&self, stored: &Tables) -> u64 {
        self.page_bytes(stored) + COMMIT_BYTES + stored.bytes / PAGE_BYTES * COMMIT_BYTES_PER_PAGE
    }

    pub(super) fn put(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.set(table, OverlayKey::new(key), Some(value));
    }

    /// Puts a record whose key has none in any layer.
    pub(super) fn insert(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.set(table, OverlayKey::new(key).only_here(), Some(value));
    }

    pub(super) fn delete(&mut self, table: TableId, key: Bytes) {
        self.set(table, OverlayKey::new(key), None);
    }

    /// An existing entry keeps its key. So a key that replaces a tombstone still hides the older layers.
    fn set(&mut self, table: TableId, key: OverlayKey, value: Option<Bytes>) {
        let Self { tables, size } = self;
        let changes = table_mut(tables, size, table);
        // A tombstone is needed only if it can hide a record of an older layer.
        let is_needed = |key: &OverlayKey| value.is_some() || !(changes.cleared || key.is_only_here());
        match changes.records.entry(key) {
            btree_map::Entry::Vacant(place) if is_needed(place.key()) => {
                size.add(place.key().bytes(), value.as_ref());
                place.insert(value);
            }
            btree_map::Entry::Vacant(_) => {}
            btree_map::Entry::Occupied(mut place) => {
                size.remove(place.key().bytes(), place.get().as_ref());
                if is_needed(place.key()) {
                    size.add(place.key().bytes(), value.as_ref());
                    place.insert(value);
                } else {
                    place.remove();
                }
            }
        }
    }

    pub(super) fn clear(&mut self, table: TableId) {
        let changes = table_mut(&mut self.tables, &mut self.size, table);
        for (key, value) in &changes.records {
            self.size.remove(key.bytes(), value.as_ref());
        }
        (changes.cleared, changes.records) = (true, BTreeMap::new());
    }

    pub(super) fn set_aside(&mut self, table: TableId) {
        self.clear(table);
        table_mut(&mut self.tables, &mut self.size, table).is_set_aside = true;
    }
}

fn table_mut<'a>(tables: &'a mut TableMap<OverlayTable>, size: &mut Size, table: TableId) -> &'a mut OverlayTable {
    tables.get_or_insert_with(table, || {
        size.bytes += TABLE_OVERHEAD_BYTES;
        OverlayTable::default()
    })
}

impl Size {
    fn of(key: &Bytes, value: Option<&Bytes>) -> Self {
        let bytes = key.len() + value.map_or(0, Bytes::len);
        let entry = bytes as u64 + STORED_OVERHEAD_BYTES;
        let added = match value {
            None => 0,
            Some(_) if entry > PAGE_BYTES / 2 => entry.next_power_of_two().max(PAGE_BYTES),
            Some(_) => 2 * entry,
        };
        Self {
            bytes: RECORD_OVERHEAD_BYTES + bytes,
            page_bytes: REPLACED_PAGES * PAGE_BYTES + added,
            records: 1,
            large_records: u64::from(entry > PAGE_BYTES / 2),
        }
    }

    fn add(&mut self, key: &Bytes, value: Option<&Bytes>) {
        let record = Self::of(key, value);
        self.bytes += record.bytes;
        self.page_bytes += record.page_bytes;
        self.records += record.records;
        self.large_records += record.large_records;
    }

    fn remove(&mut self, key: &Bytes, value: Option<&Bytes>) {
        let record = Self::of(key, value);
        self.bytes -= record.bytes;
        self.page_bytes -= record.page_bytes;
        self.records -= record.records;
        self.large_records -= record.large_records;
    }
}

/// The merged view of one table.
#[derive(Debug)]
pub(super) struct Layers<'a> {
    newer: Option<&'a OverlayTable>,
    older: Option<&'a OverlayTable>,
    stored: Option<&'a StoredTable>,
    attempt: &'a Attempt,
    /// Whether [`Layers::range`] reads stored pages from the disk even if they are cached.
    pub(super) reads_disk: bool,
    /// Whether `stored` is the lane's current checkpoint. A filter of prefixes could hide keys of an older one.
    pub(super) is_current: bool,
}

impl<'a> Layers<'a> {
    /// Stacks `newer` on `older` on `stored`. Only this function defines the precedence of layers.
    pub(super) fn new(
        newer: Option<&'a OverlayTable>,
        older: Option<&'a OverlayTable>,
        stored: Option<&'a StoredTable>,
        attempt: &'a Attempt,
    ) -> Self {
        let newer = newer.filter(|_| !(planted(Bug::LateReadMissesWrites) && attempt.is_repeated()));
        let (newer, older) = if planted(Bug::OverlayMergedInWrongOrder) { (older, newer) } else { (newer, older) };
        let is_cleared = |changes: Option<&OverlayTable>| changes.is_some_and(|changes| changes.cleared);
        let older = older.filter(|_| !is_cleared(newer));
        let cleared = is_cleared(newer) || is_cleared(older);
        Self { newer, older, stored: stored.filter(|_| !cleared), attempt, reads_disk: false, is_current: false }
    }

    pub(super) fn without_newer(self) -> Self {
        Self { newer: None, ..self }
    }

    pub(super) fn damage(&self) -> Option<&'a str> {
        self.stored?.damage()
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.change(key) {
            Some(value) => Ok(value.clone()),
            None => self.stored.map_or(Ok(None), |stored| stored.get(self.attempt, key)),
        }
    }

    pub(super) fn read_ahead(&self, key: &[u8]) {
        if let Some(stored) = self.stored.filter(|_| self.attempt.has_room() && self.change(key).is_none()) {
            stored.read_ahead(self.attempt, key);
        }
    }

    fn change(&self, key: &[u8]) -> Option<&'a Option<Bytes>> {
        let wanted = BorrowedKey::new(key);
        let find = |changes: Option<&'a OverlayTable>| changes?.records.get::<dyn Lookup>(&wanted);
        find(self.newer).or_else(|| find(self.older))
    }

    pub(super) fn range(&self, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Result<(), Error> {
        let read = |stored: &StoredTable, merge: Visit<'_>| match to {
            None if self.reads_disk => stored.range_on_disk(from, merge),
            Some(to) if self.is_current => stored.filtered_range(self.attempt, from, to, merge),
            _ => stored.range(self.attempt, from, to, merge),
        };
        self.merge(from, to, |value| &value[..], read, visit)
    }

    pub(super) fn sizes(&self, from: &[u8], to: &[u8], visit: Visit<'_, usize>) -> Result<(), Error> {
        self.merge(from, Some(to), Bytes::len, |stored, merge| stored.sizes(self.attempt, from, to, merge), visit)
    }

    /// Visits the records that `read` finds, and the changes. `convert` gives a changed value the form of a stored one.
    fn merge<T: ?Sized, V: Borrow<T>>(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        convert: impl Fn(&'a Bytes) -> V,
        read: impl FnOnce(&StoredTable, Visit<'_, T>) -> Result<(), Error>,
        visit: Visit<'_, T>,
    ) -> Result<(), Error> {
        if to.is_some_and(|to| to <= from) {
            return Ok(());
        }
        let mut changes = Changes::new(self.newer, self.older, from, to).peekable();
        if let Some(stored) = self.stored {
            let mut stopped = false;
            let merge = &mut |key: &[u8], stored_value: &T| {
                while let Some((changed, value)) = changes.next_if(|(changed, _)| changed[..] <= *key) {
                    let stop = value.as_ref().is_some_and(|value| visit(changed, convert(value).borrow()).is_break());
                    if stop || changed[..] == *key {
                        stopped = stop;
                        return if stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
                    }
                }
                let next = visit(key, stored_value);
                stopped = next.is_break();
                next
            };
            read(stored, merge)?;
            if stopped {
                return Ok(());
            }
        }
        for (key, value) in changes {
            if value.as_ref().is_some_and(|value| visit(key, convert(value).borrow()).is_break()) {
                break;
            }
        }
        Ok(())
    }
}

type Records<'a> = Peekable<btree_map::Range<'a, OverlayKey, Option<Bytes>>>;

/// The changes of both overlays in key order; where both changed a key, only the newer change.
struct Changes<'a> {
    newer: Option<Records<'a>>,
    older: Option<Records<'a>>,
}

impl<'a> Changes<'a> {
    fn new(newer: Option<&'a OverlayTable>, older: Option<&'a OverlayTable>, from: &[u8], to: Option<&[u8]>) -> Self {
        let (from, to) = (BorrowedKey::new(from), to.map(BorrowedKey::new));
        let from: Bound<&dyn Lookup> = Bound::Included(&from);
        let to: Bound<&dyn Lookup> = to.as_ref().map_or(Bound::Unbounded, |to| Bound::Excluded(to));
        let records = |changes: &'a OverlayTable| changes.records.range::<dyn Lookup, _>((from, to)).peekable();
        Self { newer: newer.map(records), older: older.map(records) }
    }
}

impl<'a> Iterator for Changes<'a> {
    type Item = (&'a Bytes, &'a Option<Bytes>);

    fn next(&mut self) -> Option<Self::Item> {
        self.next_record().map(|(key, value)| (key.bytes(), value))
    }
}

impl<'a> Changes<'a> {
    fn next_record(&mut self) -> Option<(&'a OverlayKey, &'a Option<Bytes>)> {
        let newer = self.newer.as_mut().and_then(|records| records.peek().map(|(key, _)| *key));
        let older = self.older.as_mut().and_then(|records| records.peek().map(|(key, _)| *key));
        if older == newer || newer.is_none_or(|newer| older.is_some_and(|older| older < newer)) {
            let hidden = self.older.as_mut().and_then(Iterator::next);
            if newer.is_none() || older != newer {
                return hidden;
            }
        }
        self.newer.as_mut().and_then(Iterator::next)
    }
}
