//! Chooses the merges of a checkpoint, and the number of records that they move. No I/O.
//!
//! ```text
//!  changes ─▶ new run ──merge: several of similar size──▶ larger run ──insertion: the table with the most──▶ table
//! ```
//!
//! The work is a multiple of the checkpoint's new records, and that multiple grows with the backlog. So all checkpoints take about the same
//! time. If they take too long, the lane [slows its writes](annulus_core::flow).
//!
//! # Invariants
//!
//! - A merge reads consecutive runs, and an insertion reads the oldest ones. So no record passes a newer one of its key.
//! - No run is part of two merges.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use annulus_core::state::TableId;

use crate::options::RunLimits;
use crate::runs::Span;

/// A table with this number of runs gets another one only if there is no space to remove keys from them.
pub(super) const MAX_RUNS: usize = 24;
/// From this number of runs of a table, merges accept inputs whose sizes differ more.
const MANY_RUNS: usize = 16;
/// Merges move half as many times the new records as their table has runs, but at most this multiple.
const MAX_MERGED_FACTOR: usize = 6;
/// An insertion can last for many checkpoints. It leaves the newest runs to merges if each has less than 1/N of the records of all runs.
const SMALL_RUN_DIVISOR: usize = 24;
/// Insertions start at this percentage of a limit. At the limit, they move as many records as the runs receive.
const START_PERCENT: usize = 75;
const MAX_INSERTED_PERCENT: usize = 300;
/// The runs of a single table may exceed the lane's percentage by this factor.
const TABLE_FACTOR: usize = 3;
/// The limit of the runs falls to zero with this percentage of free space. It ends above the level at which a disk is reported as low.
const FREE_PERCENT: Range<usize> = 12..32;

/// The numbers of records in a table and in its runs.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) table: TableId,
    pub(super) records: usize,
    /// The oldest is first. There is at least one.
    pub(super) runs: Vec<(Span, usize)>,
    pub(super) filter_bytes: usize,
}

/// Moves records from runs to another run or to their table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Merge {
    pub(super) table: TableId,
    /// The numbers of the runs.
    pub(super) inputs: Range<usize>,
    /// `None` for an insertion.
    pub(super) output: Option<Span>,
    /// It pauses after this number of records. A later checkpoint continues it.
    pub(super) records: usize,
}

/// The state of a lane at a checkpoint.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    /// Number of scattered changes that go to new runs. With none, the lane inserts its runs in order to free their space.
    pub(super) new_records: usize,
    /// The limit on the records in runs, as a percentage of those in their tables.
    pub(super) percent: usize,
    pub(super) max_filter_bytes: usize,
}

/// The unfinished insertions. A restart forgets them, which only costs some writes.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// The last checkpoint whose changes each one includes. Newer runs would make it rewrite the same pages again.
    inserting: BTreeMap<TableId, u64>,
}

/// Returns [`Load::percent`] for a disk with this much free space.
pub(super) fn allowed_percent(limits: &RunLimits, free_percent: usize) -> usize {
    limits.percent * free_percent.min(FREE_PERCENT.end).saturating_sub(FREE_PERCENT.start) / FREE_PERCENT.len()
}

impl Shape {
    fn records_in(&self, runs: Range<usize>) -> usize {
        self.runs[runs].iter().map(|(_, records)| records).sum()
    }

    fn run_records(&self) -> usize {
        self.records_in(0..self.runs.len())
    }

    fn per_mille(&self) -> usize {
        self.run_records() * 1000 / self.records.max(1)
    }

    /// Returns the merges among the runs from the number `first`.
    fn merges(&self, mut first: usize, limits: &RunLimits) -> Vec<Merge> {
        let (count, mut merges) = (self.runs.len(), Vec::new());
        let mut add = |inputs: Range<usize>, output| {
            let records = self.records_in(inputs.clone());
            merges.push(Merge { table: self.table, inputs, output: Some(output), records });
        };
        for (at, (span, _)) in self.runs.iter().enumerate().skip(first) {
            if let Some(start) = self.runs.iter().position(|(input, _)| span.is_output_of(*input)) {
                add(start..at, *span);
                first = at + 1;
            }
        }
        let growth = if count - first < MANY_RUNS { limits.merge_percent } else { limits.merge_percent / 2 };
        let is_due = |start: &usize| self.records_in(*start..count) * 100 >= self.runs[*start].1 * growth;
        while let Some(start) = (first..count - 1).find(is_due) {
            // Much smaller runs have their own merge, because a large one may have to wait.
            let is_similar = |at: &usize| self.runs[*at].1 >= self.runs[start].1 / 2;
            let last = (start + 1..count).rfind(is_similar).unwrap_or(count - 1);
            add(start..last + 1, Span { first: self.runs[start].0.first, last: self.runs[last].0.last });
            first = last + 1;
        }
        merges
    }
}

impl Schedule {
    /// Returns the merges in the order in which they should run.
    pub(super) fn plan(&mut self, shapes: &[Shape], load: Load, limits: &RunLimits) -> Vec<Merge> {
        let unfinished = shapes.iter().filter(|shape| self.inserted_runs(shape) > 0);
        self.inserting = unfinished.map(|shape| (shape.table, self.inserting[&shape.table])).collect();
        let mut planned = self.insertions(shapes, load, limits);
        let (mut due, mut moved) = (Vec::new(), 0);
        for shape in shapes {
            let allowed = match load.new_records {
                // On a full disk, each checkpoint can add a small run.
                0 if shape.runs.len() >= MAX_RUNS => limits.idle_records,
                new => new * shape.runs.len().min(2 * MAX_MERGED_FACTOR) / 2,
            };
            due.extend(shape.merges(self.inserted_runs(shape), limits).into_iter().map(|merge| (merge, allowed)));
        }
        // This order removes the most runs.
        due.sort_by_key(|(merge, _)| merge.records / merge.inputs.len());
        for (merge, allowed) in due {
            let records = merge.records.min(allowed.saturating_sub(moved));
            moved += records;
            planned.extend((records > 0).then_some(Merge { records, ..merge }));
        }
        if load.new_records == 0 {
            // The insertions would take all of the space.
            planned.sort_by_key(|merge| merge.output.is_none());
        }
        planned
    }

    /// Records that a planned merge has moved nothing.
    pub(super) fn cancel(&mut self, merge: &Merge) {
        if merge.output.is_none() {
            self.inserting.remove(&merge.table);
        }
    }

    /// An insertion rewrites most pages of its table. So it is cheapest where the runs have the most records for each page.
    fn insertions(&mut self, shapes: &[Shape], load: Load, limits: &RunLimits) -> Vec<Merge> {
        let mut left = match load.new_records {
            0 => limits.idle_records,
            new => new * inserted_percent(shapes, load) / 100,
        };
        let (mut shapes, mut planned) = (Vec::from_iter(shapes), Vec::new());
        shapes.sort_by_cached_key(|shape| Reverse((self.inserted_runs(shape) > 0, shape.per_mille())));
        // The runs of an unfinished insertion are not merged, so the first one continues also without a backlog.
        let mut least = if self.inserting.is_empty() { 0 } else { load.new_records };
        for shape in shapes {
            let allowed = left.max(std::mem::take(&mut least));
            if allowed == 0 {
                break;
            }
            let min_records = if load.new_records == 0 { 0 } else { shape.run_records() / SMALL_RUN_DIVISOR };
            let newest = shape.runs.iter().rfind(|(_, records)| *records >= min_records).unwrap_or(&shape.runs[0]).0;
            // It includes all of an unfinished merge.
            let last =
                shape.runs.iter().find(|(span, _)| span.is_output_of(newest)).map_or(newest, |(span, _)| *span).last;
            self.inserting.entry(shape.table).or_insert(last);
            let inputs = 0..self.inserted_runs(shape);
            let records = shape.records_in(inputs.clone()).min(allowed);
            left = left.saturating_sub(records);
            planned.push(Merge { table: shape.table, inputs, output: None, records });
        }
        planned
    }

    fn inserted_runs(&self, shape: &Shape) -> usize {
        self.inserting.get(&shape.table).map_or(0, |last| shape.runs.partition_point(|(span, _)| span.last <= *last))
    }
}

/// Returns the records to insert, as a percentage of the new ones.
fn inserted_percent(shapes: &[Shape], load: Load) -> usize {
    let total = |count: fn(&Shape) -> usize| shapes.iter().map(count).sum::<usize>();
    let of_lane = total(Shape::run_records) * 1000 / total(|shape| shape.records).max(1);
    let of_table = shapes.iter().map(Shape::per_mille).max().unwrap_or(0) / TABLE_FACTOR;
    let of_records = of_lane.max(of_table) * 10 / load.percent.max(1);
    let backlog = of_records.max(total(|shape| shape.filter_bytes) * 100 / load.max_filter_bytes);
    (backlog.saturating_sub(START_PERCENT) * 100 / (100 - START_PERCENT)).min(MAX_INSERTED_PERCENT)
}

#[cfg(test)]
mod tests {
    use annulus_core::id::GroupId;

    use super::*;

    const NEW_RECORDS: usize = 32_000;

    /// The highest values in a series of checkpoints.
    #[derive(Debug, Default)]
    struct Peaks {
        runs: usize,
        run_records: usize,
        moved_records: usize,
    }

    /// Models a merge of runs that have no key in common.
    fn apply(shape: &mut Shape, merge: &Merge) {
        let mut left = merge.records;
        let is_finished = left == shape.records_in(merge.inputs.clone());
        for (_, records) in &mut shape.runs[merge.inputs.clone()] {
            let moved = left.min(*records - usize::from(!is_finished));
            (*records, left) = (*records - moved, left - moved);
        }
        match shape.runs.iter_mut().find(|(span, _)| Some(*span) == merge.output) {
            Some((_, records)) => *records += merge.records - left,
            None => shape.runs.extend(merge.output.map(|span| (span, merge.records - left))),
        }
    }

    fn write_evenly(tables: usize, records: usize, max_filter_bytes: usize) -> Peaks {
        let (mut schedule, mut peaks, limits) = (Schedule::default(), Peaks::default(), RunLimits::DEFAULT);
        let ids = (0..tables as u32).map(|group| TableId { group: GroupId(group), generation: 0 });
        let mut shapes = Vec::from_iter(ids.map(|table| Shape {
            table,
            records: records / tables,
            runs: Vec::new(),
            filter_bytes: 0,
        }));
        for checkpoint in 1..1000 {
            for shape in &mut shapes {
                shape.runs.retain(|(_, records)| *records > 0);
                shape.runs.push((Span { first: checkpoint, last: checkpoint }, NEW_RECORDS / tables));
                shape.runs.sort_by_key(|(span, _)| span.order());
                shape.filter_bytes = 2 * shape.run_records();
                peaks.runs = peaks.runs.max(shape.runs.len());
            }
            peaks.run_records = peaks.run_records.max(shapes.iter().map(Shape::run_records).sum());
            let load = Load { new_records: NEW_RECORDS, percent: limits.percent, max_filter_bytes };
            let merges = schedule.plan(&shapes, load, &limits);
            peaks.moved_records = peaks.moved_records.max(merges.iter().map(|merge| merge.records).sum());
            merges.iter().for_each(|merge| apply(&mut shapes[merge.table.group.0 as usize], merge));
        }
        peaks
    }

    #[test]
    fn the_runs_and_the_work_of_a_checkpoint_are_bounded_at_each_size() {
        for (tables, records) in [(128, 1_000_000), (128, 10_000_000), (1, 10_000_000), (8, 50_000_000)] {
            let peaks = write_evenly(tables, records, usize::MAX);
            let is_bounded =
                peaks.runs < MAX_RUNS && peaks.run_records < records / 3 && peaks.moved_records <= 9 * NEW_RECORDS;
            assert!(is_bounded, "{records} records in {tables} tables: {peaks:?}");
        }
    }

    #[test]
    fn a_small_cache_limits_the_runs() {
        let peaks = write_evenly(128, 100_000_000, 2_000_000);
        assert!((750_000..1_100_000).contains(&peaks.run_records), "{peaks:?}");
    }

    #[test]
    fn a_disk_has_no_runs_when_it_gets_low() {
        assert_eq!([90, 22, 12, 0].map(|free| allowed_percent(&RunLimits::DEFAULT, free)), [30, 15, 0, 0]);
    }
}
