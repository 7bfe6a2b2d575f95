//! Opens the tables of a lane as of one checkpoint.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use annulus_core::state::TableId;
use redb::{Database, ReadableDatabase};

use super::cached_tree::{CachedTree, Committed};
use super::error::{Error, Result};
use super::options::RunLimits;
use super::runs::{Runs, Span};
use super::store::Formats;
use super::store_file::{Damage, StoreFile};
use super::stored_table::StoredTable;
use super::table_map::TableMap;
use super::table_names::{parse_run_name, parse_table_name};
use super::tree::Definition;

/// The damage of each table that exists.
pub(super) type Damages = BTreeMap<TableId, Damage>;

/// All tables as of one checkpoint, each opened once.
#[derive(Debug, Clone, Default)]
pub(super) struct Tables {
    tables: TableMap<Arc<StoredTable>>,
    /// Length of the file.
    pub(super) bytes: u64,
    pub(super) used: Formats,
    /// The highest number of runs of one table.
    pub(super) most_runs: u64,
    pub(super) statistics: Statistics,
}

/// Figures of a lane's file as of its last checkpoint.
#[derive(Debug, Clone, Copy, Default)]
pub struct Statistics {
    pub runs: u64,
    pub run_records: u64,
    /// Since the file was opened.
    pub written_bytes: u64,
}

impl Tables {
    /// Opens every table as of the last commit, which follows that of `self`. Adds the new ones to `damages`.
    pub(super) fn open_next(
        &self,
        database: &Arc<Database>,
        store: &Arc<StoreFile>,
        damages: &mut Damages,
        used: Formats,
        limits: &RunLimits,
    ) -> Result<Self> {
        // The catalog belongs to all tables, so a bad page in it must not count as damage of one of them.
        let catalog = store.trees().definitions(store.header().tables).map_err(|bad| match store.diagnose(bad) {
            Ok(reason) => Error::Corrupt { file: store.path.clone(), offset: 0, reason },
            Err(source) => Error::io("read", &store.path, source),
        })?;
        let transaction = database.begin_read().map_err(|source| Error::store("read", &store.path, source))?;
        let committed = Arc::new(Committed { _transaction: transaction, _database: Arc::clone(database) });
        let bytes = store.len().map_err(|source| Error::io("measure", &store.path, source))?;
        let (mut next, mut runs) = (Self { bytes, used, ..Self::default() }, BTreeMap::<_, Vec<(Span, _)>>::new());
        next.statistics.written_bytes = store.flushed_bytes();
        for definition in &catalog {
            let Some((table, span)) = parse_run_name(&definition.name) else { continue };
            runs.entry(table).or_default().push((span, definition));
            next.statistics.runs += 1;
            next.statistics.run_records += definition.records as u64;
        }
        for definition in &catalog {
            let Some(table) = parse_table_name(&definition.name) else { continue };
            let damage = damages.entry(table).or_default();
            let tree = |definition: &Definition| {
                let (store, damage, _committed) = (Arc::clone(store), Arc::clone(damage), Arc::clone(&committed));
                Arc::new(CachedTree { root: definition.root, records: definition.records, store, damage, _committed })
            };
            let trees = runs.remove(&table).into_iter().flatten().map(|(span, definition)| (span, tree(definition)));
            let runs = Runs::new(trees, self.get(table).map(|earlier| &earlier.runs), limits.dead_keys);
            next.most_runs = next.most_runs.max(runs.list.len() as u64);
            next.tables.get_or_insert_with(table, || {
                Arc::new(StoredTable { table, tree: tree(definition), runs, prefixes: OnceLock::new() })
            });
        }
        next.verify_own().map(|()| next)
    }

    pub(super) fn get(&self, table: TableId) -> Option<&Arc<StoredTable>> {
        self.tables.get(table)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &StoredTable> {
        self.tables.sorted().map(|(_, stored)| &**stored)
    }

    /// Returns the tables that have runs and no damage.
    pub(super) fn with_runs(&self) -> impl Iterator<Item = &StoredTable> {
        self.all().filter(|stored| !stored.runs.list.is_empty() && stored.damage().is_none())
    }

    /// Reads the lane's own tables, which no check reads. No other member has a copy of them, so their damage is an error.
    fn verify_own(&self) -> Result<()> {
        for table in self.all().filter(|stored| stored.table.is_of_lane()) {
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
