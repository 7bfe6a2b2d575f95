//! The storage interface of the state machines.
//!
//! Partitions and the map access their records through [`State`], which can be an overlay over redb, a simulated disk
//! or a [`MemoryState`]. Writes cannot fail, because they go to memory until the next checkpoint, and the WAL already
//! has their entries. Reads can fail if the disk is damaged, or in an [attempt](crate::fetch).

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use annulus_types::id::GroupId;
use bytes::Bytes;

use crate::fetch::Attempts;

/// Identifies the records of one group in one generation. A snapshot is received into the next generation, which then
/// replaces the current one atomically.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TableId {
    pub group: GroupId,
    /// Counts the snapshots that the group has been restored from.
    pub generation: u32,
}

/// Sorts by group and generation. Each read and write searches for its table, so both are compared at once.
impl Ord for TableId {
    #[inline]
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let number = |table: &Self| u64::from(table.group.0) << 32 | u64::from(table.generation);
        number(self).cmp(&number(other))
    }
}

impl PartialOrd for TableId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl TableId {
    /// The lane's metadata table, with one [`GroupRecord`](crate::replica::GroupRecord) per group.
    pub const GROUPS: Self = Self { group: GroupId(u32::MAX), generation: 0 };
    /// The lane's table with the latest [`Damage`](crate::replica::Damage) of each group.
    pub const DAMAGE: Self = Self { group: GroupId(u32::MAX), generation: 1 };
    /// The lane's table with the latest terms of each group's log.
    pub const LINEAGES: Self = Self { group: GroupId(u32::MAX), generation: 2 };

    /// Returns the table in which a leader keeps entries for lagging followers.
    pub fn log_of(group: GroupId) -> Self {
        Self { group, generation: u32::MAX }
    }

    /// Whether this is the result of [`Self::log_of`].
    pub fn is_log(self) -> bool {
        self == Self::log_of(self.group)
    }

    /// Whether the table belongs to the lane, and not to a group.
    pub fn is_of_lane(self) -> bool {
        self.group == Self::GROUPS.group
    }
}

/// A failed read. If [`State::damage`] explains it, only the replica stops. Otherwise the lane does.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("state of {group} cannot be read: {reason}")]
pub struct Error {
    pub group: GroupId,
    pub reason: String,
}

/// Callback of `range`. Returning `Break` ends the iteration.
pub type Visit<'a, T = [u8]> = &'a mut dyn FnMut(&[u8], &T) -> ControlFlow<()>;

/// The records of a lane's groups. Synchronous; the caller is the only writer. No key may start with the byte 0xff.
pub trait State: Attempts {
    /// Returns the current record under `key`.
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, Error>;
    /// Adds the missing pages of a record to the current attempt. It does nothing outside one.
    fn read_ahead(&self, _table: TableId, _key: &[u8]) {}
    /// Does the reads that a get could need after a deletion of this key.
    fn read_as_deleted(&self, _table: TableId, _key: &[u8]) -> Result<(), Error> {
        Ok(())
    }
    /// Lets the remaining reads of an attempt wait. They still find its fetched pages.
    fn allow_waiting(&self) {}
    /// Whether reads have recently waited for the disk.
    fn is_cold(&self) -> bool {
        false
    }
    /// Whether there is memory for pages that no work needs yet.
    fn may_read_ahead(&self) -> bool {
        true
    }
    /// Inserts or replaces a record.
    fn put(&mut self, table: TableId, key: Bytes, value: Bytes);
    /// Like [`State::put`], for a key that has no record. It saves the search for one.
    fn insert(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.put(table, key, value);
    }

    /// Deletes a record, if there is one.
    fn delete(&mut self, table: TableId, key: Bytes);
    /// Visits the records with `from <= key < to` in key order (to the table's end when `to` is `None`).
    fn range(&self, table: TableId, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Result<(), Error>;
    /// Like [`State::range`], but visits only the size of each record. It need not read large values.
    fn sizes(&self, table: TableId, from: &[u8], to: &[u8], visit: Visit<'_, usize>) -> Result<(), Error> {
        self.range(table, from, Some(to), &mut |key, value| visit(key, &value.len()))
    }
    /// Deletes every record of a table.
    fn clear(&mut self, table: TableId);
    /// Returns a point-in-time view of the table.
    fn view(&self, table: TableId) -> Result<Box<dyn View>, Error>;
    /// Like [`State::view`], but reads from the disk instead of caches.
    fn disk_view(&self, table: TableId) -> Result<Box<dyn View>, Error> {
        self.view(table)
    }
    /// Describes the damage that was found in a table. Such a table is useless until it is cleared.
    fn damage(&self, _table: TableId) -> Option<&str> {
        None
    }
    /// Like [`State::clear`], but may keep the records on the disk as evidence.
    fn set_aside(&mut self, table: TableId) {
        self.clear(table);
    }
    /// Returns the memory of the changes since the last checkpoint began, which is 0 if there are none.
    fn overlay_bytes(&self) -> usize {
        0
    }
    /// Allows the stored formats of this [level](crate::map::level).
    fn set_format_level(&mut self, _level: u16) {}
}

/// An immutable view of a table, from which a snapshot is streamed.
pub trait View: Attempts + Send {
    /// Visits the records with `from <= key` in key order.
    fn range(&self, from: &[u8], visit: Visit<'_>) -> Result<(), Error>;
}

/// An in-memory [`State`] for scripts and unit tests.
#[derive(Debug, Default, Clone)]
pub struct MemoryState {
    tables: BTreeMap<TableId, BTreeMap<Bytes, Bytes>>,
    damaged: Vec<TableId>,
    /// Size of the records that were written since the last [`Self::freeze`].
    overlay_bytes: usize,
}

impl MemoryState {
    /// Returns a copy for a checkpoint, and starts an empty overlay.
    pub fn freeze(&mut self) -> Self {
        self.overlay_bytes = 0;
        self.clone()
    }

    /// Makes all reads of a table fail until it is cleared.
    pub fn damage_table(&mut self, table: TableId) {
        self.damaged.push(table);
    }

    fn records(&self, table: TableId) -> Result<Option<&BTreeMap<Bytes, Bytes>>, Error> {
        let error = |reason: &str| Err(Error { group: table.group, reason: reason.to_owned() });
        self.damage(table).map_or_else(|| Ok(self.tables.get(&table)), error)
    }
}

impl Attempts for MemoryState {}

impl State for MemoryState {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.records(table)?.and_then(|records| records.get(key)).cloned())
    }

    fn put(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.overlay_bytes += key.len() + value.len();
        self.tables.entry(table).or_default().insert(key, value);
    }

    fn insert(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.overlay_bytes += key.len() + value.len();
        let old = self.tables.entry(table).or_default().insert(key, value);
        assert!(old.is_none(), "an inserted key has no record");
    }

    fn delete(&mut self, table: TableId, key: Bytes) {
        if let Some(records) = self.tables.get_mut(&table) {
            records.remove(&key);
        }
    }

    fn range(&self, table: TableId, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Result<(), Error> {
        if let Some(records) = self.records(table)? {
            visit_all(records, from, to, visit);
        }
        Ok(())
    }

    fn clear(&mut self, table: TableId) {
        self.tables.remove(&table);
        self.damaged.retain(|damaged| *damaged != table);
    }

    fn damage(&self, table: TableId) -> Option<&str> {
        self.damaged.contains(&table).then_some("a test has damaged it")
    }

    fn overlay_bytes(&self) -> usize {
        self.overlay_bytes
    }

    fn view(&self, table: TableId) -> Result<Box<dyn View>, Error> {
        Ok(Box::new(MemoryView(self.tables.get(&table).cloned().unwrap_or_default())))
    }
}

struct MemoryView(BTreeMap<Bytes, Bytes>);

impl Attempts for MemoryView {}

impl View for MemoryView {
    fn range(&self, from: &[u8], visit: Visit<'_>) -> Result<(), Error> {
        visit_all(&self.0, from, None, visit);
        Ok(())
    }
}

fn visit_all(records: &BTreeMap<Bytes, Bytes>, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) {
    if to.is_some_and(|to| to <= from) {
        return;
    }
    let to = to.map_or(Bound::Unbounded, Bound::Excluded);
    for (key, value) in records.range::<[u8], _>((Bound::Included(from), to)) {
        if visit(key, value).is_break() {
            return;
        }
    }
}
