//! The operations of a checkpoint on the trees of tables and runs. None of them changes a table after damage was found in it.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use annulus_core::state::{Error as StateError, TableId};
use redb::{Error, TableDefinition, WriteTransaction};

use super::change::Change;
use super::old_pages::OldPages;
use super::placement::Placement;
use super::table_writer::{TableWriter, Tree, insert_adjacent};
use crate::options::RunLimits;
use crate::runs::{Run, Span, encode_parts};
use crate::seal::seal;
use crate::store_file::{Reading, StoreFile};
use crate::stored_table::StoredTable;
use crate::table_names::{run_name, table_name};

/// Writes to one transaction.
pub(super) struct Writer<'a> {
    pub(super) transaction: &'a WriteTransaction,
    pub(super) store: &'a StoreFile,
    pub(super) limits: &'a RunLimits,
    allows_pieces: bool,
    pub(super) has_written_pieces: Cell<bool>,
    /// The pages of the last commit's catalog. `None` if one of them is bad.
    catalog: OnceCell<Option<Arc<BTreeSet<u64>>>>,
    /// redb would create these again if they were opened.
    deleted_runs: RefCell<BTreeSet<String>>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        transaction: &'a WriteTransaction,
        store: &'a StoreFile,
        limits: &'a RunLimits,
        allows_pieces: bool,
    ) -> Self {
        let (has_written_pieces, catalog, deleted_runs) = Default::default();
        Self { transaction, store, limits, allows_pieces, has_written_pieces, catalog, deleted_runs }
    }

    /// Writes changes to a table itself. `stored` is `None` if the transaction creates the table.
    pub(super) fn write_table(
        &self,
        table: TableId,
        stored: Option<&StoredTable>,
        changes: &[Change],
    ) -> Result<(), Error> {
        if changes.is_empty() {
            return Ok(());
        }
        let old_pages = |selects: fn(&&Change) -> bool| {
            OldPages::new(stored.map(|stored| &stored.tree), changes.iter().filter(selects).map(|change| change.key))
        };
        // No replica could repair the lane's own tables.
        let repairable = stored.filter(|_| !table.is_of_lane());
        self.change(&table_name(table), repairable, |tree| {
            let writer = TableWriter::new(tree, repairable.map(|stored| &stored.tree.damage), &self.store.progress);
            let of_pieces = self.allows_pieces.then(|| old_pages(|change| change.is_large()));
            let has_pieces = writer.write(changes, of_pieces, old_pages(|_| true))?;
            self.has_written_pieces.update(|earlier| earlier || has_pieces);
            Ok(())
        })
    }

    /// Writes the new run of this checkpoint, and the removals from older ones.
    pub(super) fn write_runs(&self, stored: &StoredTable, placement: &Placement, checkpoint: u64) -> Result<(), Error> {
        for changes in placement.for_run.chunks(self.limits.batch_records) {
            let form = |change: &Change| change.value.map(|value| seal(change.key, value)).unwrap_or_default();
            let records = Vec::from_iter(changes.iter().map(|change| (change.key, form(change))));
            self.append(stored, Span { first: checkpoint, last: checkpoint }, &records)?;
            self.store.progress.changed(changes.len());
        }
        for (number, keys) in &placement.removals {
            let run = &stored.runs.list[*number];
            let mut old_pages = OldPages::new(Some(&run.tree), keys.iter().copied());
            self.change(&run_name(stored.table, run.span), Some(stored), |mut tree| {
                for key in keys.iter().take_while(|_| stored.damage().is_none()) {
                    old_pages.before(key);
                    tree.remove(key)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Adds stored forms to a run and to its filter. Their keys must follow all that the run has ever had.
    pub(super) fn append(
        &self,
        stored: &StoredTable,
        run: Span,
        records: &[(&[u8], impl AsRef<[u8]>)],
    ) -> Result<(), Error> {
        if records.is_empty() {
            return Ok(());
        }
        let parts = encode_parts(&Vec::from_iter(records.iter().map(|(key, _)| *key)));
        self.change(&run_name(stored.table, run), Some(stored), |mut tree| {
            insert_adjacent(&mut tree, Some(&stored.tree.damage), records)?;
            insert_adjacent(&mut tree, Some(&stored.tree.damage), &parts)
        })
    }

    /// Removes the records of a run that precede a key.
    pub(super) fn remove_before(&self, stored: &StoredTable, run: &Run, key: &[u8]) -> Result<(), Error> {
        let keeps = |_: &[u8], _: &[u8]| stored.damage().is_some();
        self.change(&run_name(stored.table, run.span), Some(stored), |mut tree| Ok(tree.retain_in(..key, keeps)?))
    }

    pub(super) fn delete_run(&self, stored: &StoredTable, run: &Run) -> Result<(), Error> {
        let name = run_name(stored.table, run.span);
        self.delete(&name)?;
        self.deleted_runs.borrow_mut().insert(name);
        Ok(())
    }

    /// Deletes a tree of the last commit. redb reads all its pages for that, and any of them may be bad.
    pub(super) fn delete(&self, name: &str) -> Result<(), Error> {
        let delete = || self.transaction.delete_table(definition(name));
        let read_catalog = || self.store.trees().own_pages(self.store.header().tables).ok().map(Arc::new);
        match self.catalog.get_or_init(read_catalog).clone() {
            Some(catalog) => Reading::Deleted { catalog }.during(delete)?,
            // The tree's pages can't be distinguished from those of the catalog, so each bad page is an error.
            None => delete()?,
        };
        Ok(())
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        Ok(self.transaction.rename_table(definition(from), definition(to))?)
    }

    /// A bad page marks `owner` as damaged. Without an owner, it is an error.
    fn change(
        &self,
        name: &str,
        owner: Option<&StoredTable>,
        change: impl FnOnce(Tree) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if owner.is_some_and(|owner| owner.damage().is_some()) || self.deleted_runs.borrow().contains(name) {
            return Ok(());
        }
        let tree = self.transaction.open_table(definition(name))?;
        match owner {
            Some(owner) => Reading::Table(Arc::clone(&owner.tree.damage)).during(|| change(tree)),
            None => change(tree),
        }
    }
}

/// Returns `None` if a read has failed because of damage. The transaction then starts again without that table.
pub(super) fn unless_damaged<T>(stored: &StoredTable, read: Result<T, StateError>) -> Result<Option<T>, Error> {
    match read {
        Ok(result) => Ok(Some(result)),
        Err(_) if stored.damage().is_some() => Ok(None),
        Err(error) => Err(Error::Io(io::Error::other(error))),
    }
}

fn definition(name: &str) -> TableDefinition<'_, &'static [u8], &'static [u8]> {
    TableDefinition::new(name)
}
