//! Does the merges of a checkpoint, in batches of records.
//!
//! Each batch moves the smallest keys of the inputs to the output. So a merge can pause after any batch, and has no state besides its runs.
//! It reads the runs of the last commit, whose pages stay valid during the transaction.

use annulus_core::bugs::{Bug, planted};
use redb::Error;

use super::change::Change;
use super::old_pages::fetched;
use super::placement::Placement;
use super::schedule::Merge;
use super::writer::{Writer, unless_damaged};
use crate::attempt::Attempt;
use crate::cached_tree::Stop;
use crate::overlay::CHANGE_BYTES;
use crate::page::PAGE_BYTES;
use crate::pieces::NEXT_ID_KEY;
use crate::runs::{Merged, Pages, Record, Run, TOMBSTONE};
use crate::seal::unseal;
use crate::store::REDB_CACHE_BYTES;
use crate::stored_table::StoredTable;

const MAX_BATCH_BYTES: usize = 1 << 20;
/// Upper bound on the space that a batch takes in each of its trees, besides that of its records.
const TREE_BYTES: u64 = 8 * PAGE_BYTES;

/// Keeps the merges of one transaction within their disk space.
pub(super) struct Merger<'a> {
    writer: &'a Writer<'a>,
    max_bytes: u64,
    written_before: u64,
    /// The total of the upper bounds of all batches.
    bounds_bytes: u64,
}

struct Batch {
    records: Vec<Record>,
    /// Includes the records that newer ones have replaced.
    read_records: usize,
    /// `None` if the inputs have no further key.
    next_key: Option<Vec<u8>>,
}

impl<'a> Merger<'a> {
    pub(super) fn new(writer: &'a Writer<'a>, max_bytes: u64) -> Self {
        Self { writer, max_bytes, written_before: writer.store.written_bytes(), bounds_bytes: 0 }
    }

    /// Returns the number of records that it has moved. It stops early at damage, or at the end of the space.
    /// Call it before the changes of the table are written.
    pub(super) fn run(&mut self, merge: &Merge, stored: &StoredTable, placement: &Placement) -> Result<usize, Error> {
        let (inputs, writer) = (&stored.runs.list[merge.inputs.clone()], self.writer);
        let trees_bytes = (inputs.len() as u64 + 1) * TREE_BYTES;
        let (mut from, mut moved) = (Vec::new(), 0);
        while moved < merge.records {
            let fitting = self.free_bytes().saturating_sub(trees_bytes) / CHANGE_BYTES;
            let max_records = fitting.min(writer.limits.batch_records as u64) as usize;
            if max_records == 0 {
                break;
            }
            let read = || fetched(writer.store, |attempt| read_batch(inputs, attempt, &from, max_records));
            let Some(batch) = unless_damaged(stored, stored.checked(read))? else { break };
            // This comes first, while the pages of the inputs are in memory.
            for run in inputs {
                match &batch.next_key {
                    Some(next_key) => writer.remove_before(stored, run, next_key)?,
                    None => writer.delete_run(stored, run)?,
                }
            }
            self.write(merge, stored, batch.records.iter().filter(|record| !placement.removes(record.key())))?;
            self.bounds_bytes += trees_bytes + batch.records.len() as u64 * CHANGE_BYTES;
            writer.store.progress.changed(batch.read_records);
            moved += batch.read_records;
            let Some(next_key) = batch.next_key else { break };
            from = next_key;
        }
        Ok(moved)
    }

    fn write<'r>(
        &self,
        merge: &Merge,
        stored: &StoredTable,
        records: impl Iterator<Item = &'r Record>,
    ) -> Result<(), Error> {
        let records = records.map(|record| (record.key(), record.stored()));
        if let Some(output) = merge.output {
            let records = records.filter(|(_, form)| !(planted(Bug::MergeLosesDelete) && *form == TOMBSTONE));
            return self.writer.append(stored, output, &Vec::from_iter(records));
        }
        let changes = records.map(|(key, form)| match form {
            TOMBSTONE => Ok(Change { key, value: None }),
            sealed => Ok(Change { key, value: Some(unseal(key, sealed).ok_or(Stop::BadRecord)?) }),
        });
        let changes: Option<Vec<Change>> = unless_damaged(stored, stored.checked(|| changes.collect()))?;
        self.writer.write_table(stored.table, Some(stored), &changes.unwrap_or_default())
    }

    /// The bounds are far too high for most batches, but the file does not see the pages that are still in redb's cache.
    fn free_bytes(&self) -> u64 {
        let written = self.writer.store.written_bytes() - self.written_before;
        self.max_bytes.saturating_sub(self.bounds_bytes.min(written + REDB_CACHE_BYTES as u64))
    }
}

fn read_batch(inputs: &[Run], attempt: &Attempt, from: &[u8], max_records: usize) -> Result<Batch, Stop> {
    let (mut merged, mut records) =
        (Merged::new(inputs.iter().rev(), Pages::Cached(attempt), from..NEXT_ID_KEY)?, Vec::new());
    while merged.passed_records < max_records
        && merged.passed_bytes < MAX_BATCH_BYTES
        && let Some(record) = merged.current()
    {
        records.push(record.clone());
        merged.advance()?;
    }
    let next_key = merged.current().map(|record| record.key().to_vec());
    Ok(Batch { records, read_records: merged.passed_records, next_key })
}
