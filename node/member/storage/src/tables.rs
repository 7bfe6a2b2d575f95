//! Reads the tables of a lane as of one checkpoint.
//!
//! # Invariants
//!
//! - No result is returned from a table that is marked as damaged. The mark is checked before and after each read.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_core::id::GroupId;
use annulus_core::state::{Error as StateError, TableId, Visit};
use bytes::Bytes;
use redb::{Database, ReadableDatabase, TableHandle};

use super::attempt::Attempt;
use super::cached_tree::{CachedTree, Committed, Stop};
use super::error::{Error, Result};
use super::pieces::{Head, NEXT_ID_KEY, is_reserved};
use super::seal::unseal;
use super::store_file::{Damage, StoreFile};
use super::tree::{Lookups, Trees};

type Read<T> = std::result::Result<T, StateError>;

/// The damage of each table that exists.
pub(super) type Damages = BTreeMap<TableId, Damage>;

/// The name of a table: the group and the generation in hexadecimal digits.
pub(super) fn table_name(table: TableId) -> String {
    format!("{:08x}.{:08x}", table.group.0, table.generation)
}

/// Returns the table with this name. The lane's metadata and the evidence have names of other forms.
pub(super) fn parse_table_name(name: &str) -> Option<TableId> {
    let (group, generation) = name.split_once('.')?;
    let number = |text: &str| u32::from_str_radix(text, 16).ok();
    let table = TableId { group: GroupId(number(group)?), generation: number(generation)? };
    (table_name(table) == name).then_some(table)
}

/// All tables as of one checkpoint, each opened once.
#[derive(Debug, Clone, Default)]
pub(super) struct Tables {
    tables: BTreeMap<TableId, Arc<StoredTable>>,
    /// Length of the file.
    pub(super) bytes: u64,
    /// Whether any value may have pieces.
    pub(super) has_pieces: bool,
}

impl Tables {
    /// Opens every table as of the last commit, and adds the new ones to `damages`.
    pub(super) fn open(
        database: &Arc<Database>,
        store: &Arc<StoreFile>,
        damages: &mut Damages,
        has_pieces: bool,
    ) -> Result<Self> {
        // The catalog belongs to all tables, so a bad page in it must not count as damage of one of them.
        let roots = store.trees().roots(store.header().tables).map_err(|bad| match store.diagnose(bad) {
            Ok(reason) => Error::Corrupt { file: store.path.clone(), offset: 0, reason },
            Err(source) => Error::io("read", &store.path, source),
        })?;
        let mut read = || -> std::result::Result<BTreeMap<TableId, Arc<StoredTable>>, redb::Error> {
            let committed =
                Arc::new(Committed { transaction: database.begin_read()?, _database: Arc::clone(database) });
            let mut tables = BTreeMap::new();
            for handle in committed.transaction.list_tables()? {
                let Some(table) = parse_table_name(handle.name()) else { continue };
                let damage = Arc::clone(damages.entry(table).or_default());
                let root = roots.get(handle.name().as_bytes()).copied();
                let tree =
                    Arc::new(CachedTree { root, store: Arc::clone(store), damage, _committed: Arc::clone(&committed) });
                tables.insert(table, Arc::new(StoredTable { table, tree }));
            }
            Ok(tables)
        };
        let tables = read().map_err(|source| Error::store("read", &store.path, source))?;
        let bytes = store.len().map_err(|source| Error::io("measure", &store.path, source))?;
        let tables = Self { tables, bytes, has_pieces };
        tables.verify_own().map(|()| tables)
    }

    pub(super) fn get(&self, table: TableId) -> Option<&Arc<StoredTable>> {
        self.tables.get(&table)
    }

    /// Reads the lane's own tables, which no check reads. No other member has a copy of them, so their damage is an error.
    fn verify_own(&self) -> Result<()> {
        for table in self.tables.values().filter(|stored| stored.table.is_of_lane()) {
            let Err(error) = table.range_on_disk(&[], &mut |_, _| ControlFlow::Continue(())) else { continue };
            let file = table.tree.store.path.clone();
            return Err(match table.damage() {
                Some(reason) => Error::Corrupt { file, offset: 0, reason: reason.to_owned() },
                None => Error::io("read", file, std::io::Error::other(error.reason)),
            });
        }
        Ok(())
    }
}

/// One table as of one checkpoint. It keeps its pages from being reused for as long as it lives.
pub(super) struct StoredTable {
    table: TableId,
    tree: Arc<CachedTree>,
}

impl fmt::Debug for StoredTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoredTable").field(&self.table).finish()
    }
}

impl StoredTable {
    /// Describes the first damage that was found.
    pub(super) fn damage(&self) -> Option<&str> {
        self.tree.damage.get().map(String::as_str)
    }

    /// The record under a key.
    pub(super) fn get(&self, attempt: &Attempt, key: &[u8]) -> Read<Option<Bytes>> {
        let read = |stored: &[u8]| {
            Ok(match self.cached_value(attempt, key, stored)? {
                Cow::Borrowed(value) => Bytes::copy_from_slice(value),
                Cow::Owned(value) => value.into(),
            })
        };
        self.checked(|| self.tree.get(attempt, key, read))?.transpose()
    }

    /// Adds the missing pages of a record to the attempt.
    pub(super) fn read_ahead(&self, attempt: &Attempt, key: &[u8]) {
        if attempt.has_room() && self.damage().is_none() {
            // The read that needs the record reports an error.
            let _ = self.tree.get(attempt, key, |stored| self.read_pieces_ahead(attempt, key, stored));
        }
    }

    fn read_pieces_ahead(&self, attempt: &Attempt, key: &[u8], stored: &[u8]) {
        let pieces = Head::decode(key, stored).into_iter().flat_map(|head| head.pieces.keys());
        pieces.take_while(|_| attempt.has_room()).for_each(|piece| drop(self.tree.get(attempt, &piece, |_| ())));
    }

    /// Visits the records with `from <= key < to` in key order.
    pub(super) fn range(&self, attempt: &Attempt, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Read<()> {
        let (mut result, mut large_values, mut window) = (Ok(()), 0, 0);
        self.stored_range(attempt, from, to, &mut |key, stored| {
            if result.is_err() {
                self.read_pieces_ahead(attempt, key, stored);
                window -= 1;
            } else if let Some(value) = unseal(key, stored) {
                return visit(key, value);
            } else {
                match self.cached_value(attempt, key, stored) {
                    Ok(value) => {
                        large_values += 1;
                        return visit(key, &value);
                    }
                    Err(error) => (result, window) = (Err(error), attempt.window(large_values)),
                }
            }
            if window > 0 && attempt.has_room() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        result
    }

    /// Visits the sizes of the records with `from <= key < to`. It reads no piece.
    pub(super) fn sizes(&self, attempt: &Attempt, from: &[u8], to: &[u8], visit: Visit<'_, usize>) -> Read<()> {
        let mut result = Ok(());
        self.stored_range(attempt, from, Some(to), &mut |key, stored| {
            let bytes = unseal(key, stored).map(<[u8]>::len).or_else(|| Head::decode(key, stored).map(Head::bytes));
            bytes.map(|bytes| visit(key, &bytes)).unwrap_or_else(|| {
                result = Err(self.wrong_checksum());
                ControlFlow::Break(())
            })
        })?;
        result
    }

    fn stored_range(&self, attempt: &Attempt, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Read<()> {
        self.checked(|| self.tree.range(attempt, from, to.unwrap_or(NEXT_ID_KEY).min(NEXT_ID_KEY), visit))
    }

    /// Visits the records with `from <= key` in key order. Reads every page from the device, also if it is cached.
    pub(super) fn range_on_disk(&self, from: &[u8], visit: Visit<'_>) -> Read<()> {
        let trees = Trees { reads_device: true, ..self.tree.store.trees() };
        let (mut pieces, mut failed) = (Lookups::new(trees, self.tree.root), Ok(()));
        let read = trees.range(self.tree.root, from, &mut |key, stored| {
            if is_reserved(key) {
                return ControlFlow::Break(());
            }
            let value =
                self.value(key, stored, |piece, value| self.checked(|| pieces.append(piece, value).map_err(Stop::Bad)));
            value.map(|value| visit(key, &value)).unwrap_or_else(|error| {
                failed = Err(error);
                ControlFlow::Break(())
            })
        });
        self.checked(|| read.map_err(Stop::Bad)).and(failed)
    }

    /// Returns the result of a read, unless the table is damaged. Marks it as damaged if the read finds a bad page.
    fn checked<T>(&self, read: impl FnOnce() -> std::result::Result<T, Stop>) -> Read<T> {
        let error = |reason| StateError { group: self.table.group, reason };
        let undamaged = || self.damage().map_or(Ok(()), |reason| Err(error(reason.to_owned())));
        undamaged()?;
        match read() {
            Ok(result) => undamaged().map(|()| result),
            Err(Stop::Missing) => Err(error("a page is not in memory".to_owned())),
            Err(Stop::Bad(bad)) => Err(error(match self.tree.store.diagnose(bad) {
                Ok(reason) => self.tree.damage.get_or_init(|| reason).clone(),
                Err(source) => format!("table {}: {source}", table_name(self.table)),
            })),
        }
    }

    fn cached_value<'a>(&self, attempt: &Attempt, key: &[u8], stored: &'a [u8]) -> Read<Cow<'a, [u8]>> {
        let append = |piece: &[u8], value: &mut Vec<u8>| {
            self.checked(|| self.tree.get(attempt, piece, |content| value.extend_from_slice(content))).map(drop)
        };
        self.value(key, stored, append).inspect_err(|_| self.read_pieces_ahead(attempt, key, stored))
    }

    /// Verifies a stored record, and returns its value. `append` reads one piece of a large value.
    fn value<'a>(
        &self,
        key: &[u8],
        stored: &'a [u8],
        append: impl FnMut(&[u8], &mut Vec<u8>) -> Read<()>,
    ) -> Read<Cow<'a, [u8]>> {
        if let Some(value) = unseal(key, stored) {
            return Ok(Cow::Borrowed(value));
        }
        let joined = Head::decode(key, stored).map(|head| head.join(key, append)).transpose()?;
        joined.flatten().map(Cow::Owned).ok_or_else(|| self.wrong_checksum())
    }

    /// Marks the table as damaged.
    fn wrong_checksum(&self) -> StateError {
        // The text has no key, because the status shows it to subjects that may not read keys.
        let reason = || format!("a record in `{}` does not have its checksum", self.tree.store.path);
        StateError { group: self.table.group, reason: self.tree.damage.get_or_init(reason).clone() }
    }
}
