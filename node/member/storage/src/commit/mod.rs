//! The redb transaction of a checkpoint.
//!
//! ```text
//!  remove cleared tables ─▶ place the changes ─▶ merge runs ─▶ write tables and new runs ─▶ metadata ─▶ commit
//! ```
//!
//! A damaged table is never changed: the transaction skips its changes, and lists it as damaged. If damage is found while
//! a table is written, the transaction starts again.
//!
//! A replica's table that was damaged or set aside is renamed instead of deleted. A lane keeps the last such table as evidence,
//! unless its disk is short of space.

mod change;
mod merger;
mod old_pages;
mod placement;
mod scatter;
mod schedule;
mod table_writer;
mod writer;

use std::collections::BTreeMap;

use annulus_core::state::TableId;
use redb::{Database, Error, TableHandle};

use self::change::Change;
use self::merger::Merger;
#[cfg(test)]
pub(crate) use self::old_pages::OldPages;
pub(crate) use self::old_pages::fetched;
use self::placement::{Placement, dead_keys};
pub(crate) use self::schedule::Schedule;
use self::schedule::{Load, MAX_RUNS, Merge, Shape, allowed_percent};
use self::writer::{Writer, unless_damaged};
use crate::options::RunLimits;
use crate::overlay::{CHANGE_BYTES, Overlay};
use crate::page::PAGE_BYTES;
use crate::runs::Run;
use crate::store::{Damaged, Formats, Metadata};
use crate::store_file::StoreFile;
use crate::stored_table::StoredTable;
use crate::table_names::{EVIDENCE_PREFIX, table_name};
use crate::tables::{Damages, Tables};
use crate::volume::Spare;

/// A checkpoint without new runs writes at most this much for insertions. The lane's changes and reads lower that limit, because they
/// need the same CPUs.
const IDLE_BYTES: u64 = 32 << 20;
const IDLE_CHANGES_FACTOR: u64 = 8;
/// With the default age of an overlay, the limit is lowest from about 3,000 reads per second.
const IDLE_BYTES_PER_READ: u64 = 2 << 10;
const MIN_IDLE_BYTES: u64 = 4 << 20;
/// A checkpoint reads no further dead range once it has keys that take this much memory.
const MAX_DEAD_BYTES: usize = 4 << 20;

type Placements<'a> = BTreeMap<TableId, Placement<'a>>;
type DeadKeys = BTreeMap<TableId, Vec<Vec<u8>>>;

/// Writes one overlay.
pub(super) struct Commit<'a> {
    pub(super) database: &'a Database,
    pub(super) store: &'a StoreFile,
    pub(super) tables: &'a Tables,
    pub(super) overlay: &'a Overlay,
    pub(super) damages: &'a mut Damages,
    pub(super) schedule: &'a mut Schedule,
    pub(super) limits: &'a RunLimits,
    pub(super) spare: Spare,
    pub(super) allowed: Formats,
    pub(super) reads: u64,
}

impl<'a> Commit<'a> {
    /// Writes the changes and the metadata durably. Returns the metadata as it was written.
    pub(super) fn run(mut self, mut metadata: Metadata) -> Result<Metadata, Error> {
        // Each repetition skips at least one more table.
        loop {
            let mut transaction = self.database.begin_write()?;
            // Also makes the commit two-phase, without which a flipped bit could roll back to the commit before.
            transaction.set_quick_repair(true);
            let damaged = self.damaged();
            self.write(&Writer::new(&transaction, self.store, self.limits, self.allowed.pieces), &mut metadata)?;
            if self.damaged() != damaged {
                transaction.abort()?;
                continue;
            }
            metadata.write(&transaction, &damaged)?;
            self.store.checkpoint_reads().begin_commit(&self.store.progress);
            transaction.commit()?;
            self.damages.retain(|table, _| !self.overlay.is_cleared(*table));
            return Ok(metadata);
        }
    }

    fn write(&mut self, writer: &Writer, metadata: &mut Metadata) -> Result<(), Error> {
        self.remove_cleared(writer)?;
        let mut spare_bytes = self.spare.removal_bytes;
        let dead = self.dead_keys(&mut spare_bytes)?;
        let (placements, new_records) = self.place(&dead, spare_bytes)?;
        let merges = self.plan_merges(new_records);
        let changes: usize = placements.values().map(|placed| placed.for_table.len() + placed.for_run.len()).sum();
        // An insertion counts each record again when it writes the table.
        let moved: usize = merges.iter().map(|merge| merge.records * if merge.output.is_some() { 1 } else { 2 }).sum();
        self.store.progress.begin(changes + moved + self.overlay.bytes() / PAGE_BYTES as usize);
        let mut merger = Merger::new(writer, self.max_merge_bytes(new_records));
        for merge in &merges {
            let stored = self.stored(merge.table).expect("only stored tables have runs");
            if merger.run(merge, stored, placements.get(&merge.table).unwrap_or(&Placement::default()))? == 0 {
                self.schedule.cancel(merge);
            }
        }
        for (table, placement) in &placements {
            writer.write_table(*table, self.stored(*table), &placement.for_table)?;
            self.stored(*table).map_or(Ok(()), |stored| writer.write_runs(stored, placement, metadata.checkpoint))?;
        }
        metadata.used.pieces |= writer.has_written_pieces.get();
        metadata.used.runs |= new_records > 0;
        Ok(())
    }

    /// Returns a table of the last commit, unless the overlay has cleared it.
    fn stored(&self, table: TableId) -> Option<&'a StoredTable> {
        self.tables.get(table).map(AsRef::as_ref).filter(|_| !self.overlay.is_cleared(table))
    }

    fn tables_with_runs(&self) -> impl Iterator<Item = &'a StoredTable> {
        self.tables.with_runs().filter(|stored| !self.overlay.is_cleared(stored.table))
    }

    /// Returns the damaged tables that remain after this overlay.
    fn damaged(&self) -> Damaged {
        let remaining = self.damages.iter().filter(|(table, _)| !self.overlay.is_cleared(**table));
        remaining.filter_map(|(table, damage)| Some((table_name(*table), damage.get()?.clone()))).collect()
    }

    fn remove_cleared(&self, writer: &Writer) -> Result<(), Error> {
        let mut evidence = Vec::new();
        for (table, changes) in self.overlay.tables.sorted().filter(|(_, changes)| changes.cleared) {
            let Some(stored) = self.tables.get(table) else { continue };
            let is_evidence = !table.is_log() && (changes.is_set_aside || stored.damage().is_some());
            if is_evidence && evidence.is_empty() && !self.spare.is_short {
                evidence.extend(stored.names());
            } else {
                stored.names().try_for_each(|name| writer.delete(&name))?;
            }
        }
        if !evidence.is_empty() || self.spare.is_short {
            let names: Vec<String> = writer.transaction.list_tables()?.map(|table| table.name().to_owned()).collect();
            names.iter().filter(|name| name.starts_with(EVIDENCE_PREFIX)).try_for_each(|name| writer.delete(name))?;
        }
        evidence.iter().try_for_each(|name| writer.rename(name, &format!("{EVIDENCE_PREFIX}{name}")))
    }

    /// Returns the keys whose tombstones have slowed a scan.
    /// Their deletions may take half of `spare_bytes`. The rest is for their removal from the runs.
    fn dead_keys(&self, spare_bytes: &mut u64) -> Result<DeadKeys, Error> {
        let (mut dead, mut memory, kept_bytes) = (DeadKeys::new(), 0, *spare_bytes / 2);
        for stored in self.tables_with_runs() {
            let max_keys = usize::try_from((*spare_bytes - kept_bytes) / CHANGE_BYTES).unwrap_or(usize::MAX);
            if memory >= MAX_DEAD_BYTES || max_keys == 0 {
                break;
            }
            let keys = unless_damaged(stored, dead_keys(stored, max_keys))?.unwrap_or_default();
            memory += keys.iter().map(|key| size_of_val(key) + size_of::<Change>() + key.len()).sum::<usize>();
            *spare_bytes -= keys.len() as u64 * CHANGE_BYTES;
            dead.extend((!keys.is_empty()).then_some((stored.table, keys)));
        }
        Ok(dead)
    }

    /// Divides all changes between tables and new runs. Also returns the number of scattered ones.
    fn place<'c>(&self, dead: &'c DeadKeys, mut spare_bytes: u64) -> Result<(Placements<'c>, usize), Error>
    where
        'a: 'c,
    {
        let mut all =
            BTreeMap::from_iter(self.overlay.tables.sorted().map(|(table, changes)| (table, Change::all_of(changes))));
        for (table, keys) in dead {
            let changes = all.entry(*table).or_default();
            changes.extend(keys.iter().map(|key| Change { key, value: None }));
            // A change of the overlay is newer, and the stable sort keeps it first.
            changes.sort_by_key(|change| change.key);
            changes.dedup_by_key(|change| change.key);
        }
        let (mut placements, mut new_records) = (Placements::new(), 0);
        let adds_runs = self.run_percent() > 0 && self.overlay.records() >= self.limits.min_changes;
        for (table, changes) in all {
            let Some(stored) = self.stored(table).filter(|_| !table.is_of_lane() && !table.is_log()) else {
                placements.insert(table, Placement::direct(changes));
                continue;
            };
            let found = if adds_runs { scatter::find(stored, &changes, self.limits) } else { Ok(Vec::new()) };
            let placed = found.and_then(|mut is_scattered| {
                for key in dead.get(&table).into_iter().flatten() {
                    let at = changes.partition_point(|change| change.key < &key[..]);
                    is_scattered.get_mut(at).into_iter().for_each(|is_scattered| *is_scattered = false);
                }
                // They count also if they go to the table, so that the merges catch up.
                new_records += is_scattered.iter().filter(|is_scattered| **is_scattered).count();
                if stored.runs.list.len() >= MAX_RUNS {
                    is_scattered.clear();
                }
                Placement::new(stored, changes, &is_scattered, &mut spare_bytes)
            });
            placements.extend(unless_damaged(stored, placed)?.map(|placement| (table, placement)));
        }
        Ok((placements, new_records))
    }

    fn run_percent(&self) -> usize {
        if self.allowed.runs && !self.spare.is_short {
            allowed_percent(self.limits, self.spare.free_percent)
        } else {
            0
        }
    }

    fn plan_merges(&mut self, new_records: usize) -> Vec<Merge> {
        let shapes = Vec::from_iter(self.tables_with_runs().map(|stored| Shape {
            table: stored.table,
            records: stored.tree.records,
            runs: stored.runs.list.iter().map(|run| (run.span, run.tree.records)).collect(),
            filter_bytes: stored.runs.list.iter().map(Run::filter_bytes).sum(),
        }));
        // The other half is for the backlog, and for the filters that snapshots and unfinished merges keep.
        let max_filter_bytes = self.store.cache.max_reserved_bytes() / 2;
        let load = Load { new_records, percent: self.run_percent(), max_filter_bytes };
        self.schedule.plan(&shapes, load, self.limits)
    }

    fn max_merge_bytes(&self, new_records: usize) -> u64 {
        let load_bytes = IDLE_CHANGES_FACTOR * self.overlay.bytes() as u64 + IDLE_BYTES_PER_READ * self.reads;
        // A disk that is short of space needs the insertions more.
        let ceded_bytes = if self.run_percent() == 0 { 0 } else { load_bytes };
        let idle_bytes = IDLE_BYTES.saturating_sub(ceded_bytes).max(MIN_IDLE_BYTES);
        self.spare.merge_bytes.min(if new_records > 0 { u64::MAX } else { idle_bytes })
    }
}
