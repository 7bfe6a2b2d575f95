//! Reads the tables of a lane as of one checkpoint.
//!
//! # Invariants
//!
//! - No result is returned from a table that is marked as damaged. The mark is checked after each call to redb.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_core::id::GroupId;
use annulus_core::state::{Error as StateError, TableId, Visit};
use bytes::Bytes;
use redb::{Database, ReadOnlyTable, ReadableDatabase, TableDefinition, TableHandle};

use super::error::{Error, Result};
use super::page::Link;
use super::pieces::{Head, is_reserved};
use super::seal::unseal;
use super::store_file::{Damage, Reading, StoreFile};
use super::tree::{BadPage, Lookups, Trees};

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
#[derive(Debug, Default)]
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
            let transaction = database.begin_read()?;
            let mut tables = BTreeMap::new();
            for handle in transaction.list_tables()? {
                let Some(table) = parse_table_name(handle.name()) else { continue };
                let damage = Arc::clone(damages.entry(table).or_default());
                // This reads the table's root. With a placeholder in the catalog, it would not find the table, and fail.
                let open = || transaction.open_table(TableDefinition::new(handle.name()));
                let records = Reading::Stored(Arc::clone(&damage)).during(open)?;
                let (store, _database) = (Arc::clone(store), Arc::clone(database));
                let root = roots.get(handle.name().as_bytes()).copied();
                tables.insert(table, Arc::new(StoredTable { table, records, damage, root, store, _database }));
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
            let file = table.store.path.clone();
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
    records: ReadOnlyTable<&'static [u8], &'static [u8]>,
    damage: Damage,
    /// `None` if the table is empty.
    root: Option<Link>,
    store: Arc<StoreFile>,
    /// Reads fail once the database is closed, so it stays open while a table does.
    _database: Arc<Database>,
}

impl fmt::Debug for StoredTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoredTable").field(&self.table).finish()
    }
}

impl StoredTable {
    /// Describes the first damage that was found.
    pub(super) fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// The record under a key.
    pub(super) fn get(&self, key: &[u8]) -> std::result::Result<Option<Bytes>, StateError> {
        Reading::Stored(Arc::clone(&self.damage)).during(|| {
            let Some(stored) = self.checked(self.records.get_owned(key))? else { return Ok(None) };
            Ok(Some(match self.value(key, stored.value(), |piece, value| self.append_piece(piece, value))? {
                Cow::Borrowed(value) => Bytes::copy_from_slice(value),
                Cow::Owned(value) => value.into(),
            }))
        })
    }

    /// Visits the records with `from <= key < to` in key order.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> std::result::Result<(), StateError> {
        Reading::Stored(Arc::clone(&self.damage)).during(|| {
            let mut records = self.checked(match to {
                Some(to) => self.records.range_owned::<&[u8]>(from..to),
                None => self.records.range_owned::<&[u8]>(from..),
            })?;
            while let Some((key, stored)) = self.checked(records.next().transpose())? {
                let (key, append) = (key.value(), |piece: &[u8], value: &mut Vec<u8>| self.append_piece(piece, value));
                if is_reserved(key) || visit(key, &self.value(key, stored.value(), append)?).is_break() {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Visits the sizes of the records with `from <= key < to`. It reads no piece.
    pub(super) fn sizes(&self, from: &[u8], to: &[u8], visit: Visit<'_, usize>) -> std::result::Result<(), StateError> {
        Reading::Stored(Arc::clone(&self.damage)).during(|| {
            let mut records = self.checked(self.records.range_owned::<&[u8]>(from..to))?;
            while let Some((key, stored)) = self.checked(records.next().transpose())? {
                let (key, stored) = (key.value(), stored.value());
                if is_reserved(key) {
                    break;
                }
                let bytes = unseal(key, stored).map(<[u8]>::len).or_else(|| Head::decode(key, stored).map(Head::bytes));
                if visit(key, &bytes.ok_or_else(|| self.wrong_checksum())?).is_break() {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Visits the records with `from <= key` in key order. Reads every page from the device, also if it is cached.
    pub(super) fn range_on_disk(&self, from: &[u8], visit: Visit<'_>) -> std::result::Result<(), StateError> {
        let trees = Trees { reads_device: true, ..self.store.trees() };
        let (mut pieces, mut failed) = (Lookups::new(trees, self.root), Ok(()));
        let read = trees.range(self.root, from, &mut |key, stored| {
            if is_reserved(key) {
                return ControlFlow::Break(());
            }
            let value = self.value(key, stored, |piece, value| self.diagnosed(pieces.append(piece, value)));
            value.map(|value| visit(key, &value)).unwrap_or_else(|error| {
                failed = Err(error);
                ControlFlow::Break(())
            })
        });
        self.diagnosed(read).and(failed)
    }

    /// Marks the table as damaged if a read without redb has found a bad page.
    fn diagnosed(&self, read: std::result::Result<(), BadPage>) -> std::result::Result<(), StateError> {
        self.checked(read.or_else(|bad| self.store.diagnose(bad).map(|reason| drop(self.damage.set(reason)))))
    }

    /// Returns the result of a read, unless the table is damaged.
    fn checked<T>(&self, result: std::result::Result<T, impl fmt::Display>) -> std::result::Result<T, StateError> {
        let error = |reason| StateError { group: self.table.group, reason };
        match self.damage() {
            Some(reason) => Err(error(reason.to_owned())),
            None => result.map_err(|source| error(format!("table {}: {source}", table_name(self.table)))),
        }
    }

    fn append_piece(&self, piece: &[u8], value: &mut Vec<u8>) -> std::result::Result<(), StateError> {
        let content = self.checked(self.records.get_owned(piece))?;
        value.extend_from_slice(content.as_ref().map_or(&[], |content| content.value()));
        Ok(())
    }

    /// Verifies a stored record, and returns its value. `append` reads one piece of a large value.
    fn value<'a>(
        &self,
        key: &[u8],
        stored: &'a [u8],
        append: impl FnMut(&[u8], &mut Vec<u8>) -> std::result::Result<(), StateError>,
    ) -> std::result::Result<Cow<'a, [u8]>, StateError> {
        if let Some(value) = unseal(key, stored) {
            return Ok(Cow::Borrowed(value));
        }
        let joined = Head::decode(key, stored).map(|head| head.join(key, append)).transpose()?;
        joined.flatten().map(Cow::Owned).ok_or_else(|| self.wrong_checksum())
    }

    /// Marks the table as damaged.
    fn wrong_checksum(&self) -> StateError {
        // The text has no key, because the status shows it to subjects that may not read keys.
        let reason = || format!("a record in `{}` does not have its checksum", self.store.path);
        StateError { group: self.table.group, reason: self.damage.get_or_init(reason).clone() }
    }
}
