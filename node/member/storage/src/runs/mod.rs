//! Reads the sorted runs above a table. Each has the scattered changes of some checkpoints, in a tree of its own.
//!
//! ```text
//!  get ─▶ filter ─no─▶ filter ─no─▶ … ─▶ table          range ─▶ one cursor for each run, merged with the table
//!           └─▶ newest run   └─▶ older run
//! ```
//!
//! [`crate::commit`] writes and merges them. `docs/storage.md#why-scattered-changes-go-to-runs` has the reasons.
//!
//! # Invariants
//!
//! - The newest run that has a key decides its value. The table decides only if no run has the key.
//! - A run has no large values.
//! - A filter matches each key of its run. It may also match keys that have left the run.

mod cursor;
mod filter;
mod merged;
mod run;

use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use annulus_core::bugs::{Bug, planted};
use annulus_core::state::Visit;

pub(crate) use self::cursor::{Pages, Record};
use self::filter::Probe;
pub(crate) use self::filter::{common_prefix, encode_parts, prefixes};
pub(crate) use self::merged::Merged;
pub(crate) use self::run::{Run, Span};
use crate::attempt::Attempt;
use crate::cached_tree::{CachedTree, Stop};

/// The stored form of a deletion in a run. A sealed value is never empty.
pub(crate) const TOMBSTONE: &[u8] = &[];

/// The runs of one table as of one checkpoint.
pub(crate) struct Runs {
    /// The oldest is first.
    pub(crate) list: Vec<Run>,
    /// The last keys in which a scan has found only tombstones. All versions of the table use the same place.
    dead_range: Arc<Mutex<Option<Range<Vec<u8>>>>>,
    /// Minimum number of tombstones in such a range.
    dead_keys: usize,
}

impl Runs {
    /// `earlier` has the table's runs as of the previous checkpoint.
    pub(crate) fn new(
        trees: impl Iterator<Item = (Span, Arc<CachedTree>)>,
        earlier: Option<&Self>,
        dead_keys: usize,
    ) -> Self {
        let mut list =
            Vec::from_iter(trees.map(|(span, tree)| Run::new(span, tree, earlier.map_or(&[], |runs| &runs.list))));
        list.sort_by_key(|run| run.span.order());
        Self { list, dead_range: earlier.map(|runs| Arc::clone(&runs.dead_range)).unwrap_or_default(), dead_keys }
    }

    /// Passes the newest stored form of a key to `read`, if a run has one.
    pub(crate) fn get<T>(&self, attempt: &Attempt, key: &[u8], read: impl Fn(&[u8]) -> T) -> Result<Option<T>, Stop> {
        if self.list.is_empty() {
            return Ok(None);
        }
        let skipped = usize::from(planted(Bug::RunSkipped) && self.list.len() > 1);
        for number in self.matching(attempt, Probe::of_key(key)) {
            let number = number?;
            if number >= skipped
                && let Some(found) = self.list[number].tree.get(attempt, key, &read)?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the numbers of the runs that may have a key.
    pub(crate) fn with_key(&self, attempt: &Attempt, key: &[u8]) -> Result<Vec<usize>, Stop> {
        self.matching(attempt, Probe::of_key(key)).collect()
    }

    /// Reads the filters that are not in memory, or adds their pages to the attempt. Later reads report errors.
    pub(crate) fn load_filters(&self, attempt: &Attempt) {
        self.list.iter().for_each(|run| drop(run.filter(attempt)));
    }

    pub(crate) fn dead_range(&self) -> MutexGuard<'_, Option<Range<Vec<u8>>>> {
        self.dead_range.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Visits the stored forms of the current records in `keys`. `table` visits those of the table.
    pub(crate) fn range(
        &self,
        pages: Pages,
        keys: Range<&[u8]>,
        table: impl FnOnce(Visit<'_>) -> Result<(), Stop>,
        visit: Visit<'_>,
    ) -> Result<(), Stop> {
        if self.list.is_empty() {
            return table(visit);
        }
        let numbers: Result<Vec<usize>, Stop> = match pages {
            Pages::Cached(attempt) => self.matching(attempt, Probe::of_range(keys.clone())).collect(),
            Pages::Device => Ok((0..self.list.len()).rev().collect()),
        };
        let merged =
            match numbers.and_then(|numbers| Merged::new(numbers.iter().map(|at| &self.list[*at]), pages, keys)) {
                Ok(merged) => merged,
                // One fetch gets the first pages of the runs and of the table.
                Err(stop) => return table(&mut |_, _| ControlFlow::Break(())).and(Err(stop)),
            };
        let (mut first_dead, mut dead) = (Vec::new(), 0);
        merged.above(table, &mut |key, stored| {
            if stored != TOMBSTONE {
                dead = 0;
                return visit(key, stored);
            }
            dead += 1;
            if dead == 1 {
                key.clone_into(&mut first_dead);
            } else if dead % self.dead_keys == 0 {
                *self.dead_range() = Some(first_dead.clone()..[key, &[0]].concat());
            }
            ControlFlow::Continue(())
        })
    }

    /// Returns the numbers of the runs whose filters match, from the newest one.
    fn matching(&self, attempt: &Attempt, probe: Probe) -> impl Iterator<Item = Result<usize, Stop>> {
        self.list.iter().enumerate().rev().filter_map(move |(number, run)| match run.filter(attempt) {
            Ok(filter) => filter.is_none_or(|filter| filter.matches(&probe)).then_some(Ok(number)),
            Err(stop) => {
                self.load_filters(attempt);
                Some(Err(stop))
            }
        })
    }
}
