//! The redb transaction of a checkpoint.
//!
//! A damaged table is never changed: the transaction skips its changes, and lists it as damaged. If damage is found while
//! a table is written, the transaction starts again.
//!
//! A replica's table that was damaged or set aside is renamed instead of deleted. A lane keeps the last such table as evidence,
//! unless its disk is short of space.

mod old_pages;
mod table_writer;

use std::sync::Arc;

use annulus_core::state::TableId;
use redb::{Database, Error, TableDefinition, TableHandle, WriteTransaction};

use self::old_pages::OldPages;
use self::table_writer::{TableWriter, is_damaged};
use crate::overlay::{Overlay, OverlayTable};
use crate::page::PAGE_BYTES;
use crate::pieces::is_large;
use crate::store::{Damaged, Metadata};
use crate::store_file::{Reading, StoreFile};
use crate::tables::{Damages, Tables, table_name};

/// Prefix of the name of the table that is kept as evidence.
const EVIDENCE_PREFIX: &str = "evidence.";

/// Writes one overlay.
pub(super) struct Commit<'a> {
    pub(super) database: &'a Database,
    pub(super) store: &'a StoreFile,
    pub(super) tables: &'a Tables,
    pub(super) damages: &'a mut Damages,
    pub(super) is_short_of_space: bool,
    pub(super) allows_pieces: bool,
}

impl Commit<'_> {
    /// Writes the changes and the metadata durably. Returns the metadata as it was written.
    pub(super) fn run(self, overlay: &Overlay, mut metadata: Metadata) -> Result<Metadata, Error> {
        // Each repetition skips at least one more table.
        loop {
            let mut transaction = self.database.begin_write()?;
            // Also makes the commit two-phase, without which a flipped bit could roll back to the commit before.
            transaction.set_quick_repair(true);
            let damaged = self.damaged(overlay);
            self.remove_cleared(&transaction, overlay)?;
            let changes: usize = overlay.tables.values().map(|table| table.records.len()).sum();
            self.store.progress.begin(changes + overlay.bytes() / PAGE_BYTES as usize);
            for (table, changes) in &overlay.tables {
                metadata.has_pieces |= self.write_table(&transaction, *table, changes)?;
            }
            if self.damaged(overlay) != damaged {
                transaction.abort()?;
                continue;
            }
            metadata.write(&transaction, &damaged)?;
            self.store.checkpoint_reads().begin_commit(&self.store.progress);
            transaction.commit()?;
            self.damages.retain(|table, _| !is_cleared(overlay, *table));
            return Ok(metadata);
        }
    }

    /// Returns the damaged tables that remain after this overlay.
    fn damaged(&self, overlay: &Overlay) -> Damaged {
        let remaining = self.damages.iter().filter(|(table, _)| !is_cleared(overlay, **table));
        remaining.filter_map(|(table, damage)| Some((table_name(*table), damage.get()?.clone()))).collect()
    }

    fn remove_cleared(&self, transaction: &WriteTransaction, overlay: &Overlay) -> Result<(), Error> {
        let mut evidence = None;
        for (table, changes) in overlay.tables.iter().filter(|(_, changes)| changes.cleared) {
            let Some(damage) = self.damages.get(table) else { continue };
            let is_evidence = !table.is_log() && (changes.is_set_aside || damage.get().is_some());
            if is_evidence && evidence.is_none() && !self.is_short_of_space {
                evidence = Some(table_name(*table));
            } else {
                self.delete(transaction, &table_name(*table))?;
            }
        }
        if evidence.is_some() || self.is_short_of_space {
            let names: Vec<String> = transaction.list_tables()?.map(|table| table.name().to_owned()).collect();
            for name in names.iter().filter(|name| name.starts_with(EVIDENCE_PREFIX)) {
                self.delete(transaction, name)?;
            }
        }
        if let Some(name) = evidence {
            transaction.rename_table(definition(&name), definition(&format!("{EVIDENCE_PREFIX}{name}")))?;
        }
        Ok(())
    }

    /// Deletes a table of the last commit. redb reads all its pages for that, and any of them may be bad.
    fn delete(&self, transaction: &WriteTransaction, name: &str) -> Result<(), Error> {
        let delete = || transaction.delete_table(definition(name));
        match self.store.trees().catalog_pages(self.store.header().tables) {
            Ok(catalog) => Reading::Deleted { catalog }.during(delete)?,
            // The table's pages can't be distinguished from those of the catalog, so each bad page is an error.
            Err(_) => delete()?,
        };
        Ok(())
    }

    /// Returns whether it has written pieces.
    fn write_table(
        &self,
        transaction: &WriteTransaction,
        table: TableId,
        changes: &OverlayTable,
    ) -> Result<bool, Error> {
        // No replica could repair the lane's own tables, or a table that this transaction creates.
        let damage = self.damages.get(&table).filter(|_| !changes.cleared && !table.is_of_lane());
        if changes.records.is_empty() || is_damaged(damage) {
            return Ok(false);
        }
        let name = table_name(table);
        let writer = TableWriter::new(transaction.open_table(definition(&name))?, damage, &self.store.progress);
        let stored = self.tables.get(table).map(AsRef::as_ref);
        let old_pages = |selects: fn(&[u8], &[u8]) -> bool| OldPages::new(self.store, stored, changes, selects);
        let write = || writer.write(changes, self.allows_pieces.then(|| old_pages(is_large)), old_pages(|_, _| true));
        match damage {
            Some(damage) => Reading::Table(Arc::clone(damage)).during(write),
            None => write(),
        }
    }
}

fn is_cleared(overlay: &Overlay, table: TableId) -> bool {
    overlay.tables.get(&table).is_some_and(|changes| changes.cleared)
}

fn definition(name: &str) -> TableDefinition<'_, &'static [u8], &'static [u8]> {
    TableDefinition::new(name)
}
