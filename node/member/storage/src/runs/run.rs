//! One sorted run, and the loading of its filter.

use std::cmp::Reverse;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use super::filter::{FILTER_KEYS, Filter};
use crate::attempt::Attempt;
use crate::cached_tree::{CachedTree, Stop};
use crate::page_cache::Reserved;

/// The assumed size of a filter that was never read, for each record.
const FILTER_BYTES_PER_RECORD: usize = 2;

/// The numbers of the checkpoints whose changes a run has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Span {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (first, last) = text.split_once('-')?;
        Some(Self { first: u64::from_str_radix(first, 16).ok()?, last: u64::from_str_radix(last, 16).ok()? })
    }

    /// Sorts older runs first. The output of an unfinished merge follows its inputs, none of which has one of its keys.
    pub(crate) fn order(self) -> impl Ord {
        (self.last, Reverse(self.first))
    }

    /// Whether an unfinished merge moves the records of `input` to this run.
    pub(crate) fn is_output_of(self, input: Self) -> bool {
        self != input && self.first <= input.first && input.last <= self.last
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}", self.first, self.last)
    }
}

/// A run as of one checkpoint.
pub(crate) struct Run {
    pub(crate) span: Span,
    pub(crate) tree: Arc<CachedTree>,
    filter: Arc<LazyFilter>,
}

#[derive(Default)]
struct LazyFilter {
    loaded: OnceLock<(Filter, Reserved)>,
    /// Known from the first read, also if the filter did not fit into the cache.
    bytes: OnceLock<usize>,
}

impl Run {
    /// `earlier` has the table's runs as of the previous checkpoint. A run keeps its filter unless a merge has added keys.
    pub(crate) fn new(span: Span, tree: Arc<CachedTree>, earlier: &[Self]) -> Self {
        let was_output = earlier.iter().any(|run| span.is_output_of(run.span));
        let same = earlier.iter().find(|run| run.span == span && (!was_output || run.tree.root == tree.root));
        Self { span, tree, filter: same.map(|run| Arc::clone(&run.filter)).unwrap_or_default() }
    }

    /// Returns the memory that the filter takes, or an estimate.
    pub(crate) fn filter_bytes(&self) -> usize {
        self.filter.bytes.get().copied().unwrap_or(self.tree.records * FILTER_BYTES_PER_RECORD)
    }

    /// Returns `None` while other filters take too much of the cache. The caller must then search the run.
    pub(super) fn filter(&self, attempt: &Attempt) -> Result<Option<&Filter>, Stop> {
        let cache = &self.tree.store.cache;
        if self.filter.loaded.get().is_none() && cache.can_reserve(self.filter_bytes()) {
            let (mut filter, mut is_valid) = (Filter::default(), true);
            self.tree.range(attempt, FILTER_KEYS.start, FILTER_KEYS.end, &mut |key, stored| {
                is_valid &= filter.add_part(key, stored).is_some();
                ControlFlow::Continue(())
            })?;
            if !is_valid {
                return Err(Stop::BadRecord);
            }
            let bytes = *self.filter.bytes.get_or_init(|| filter.bytes());
            if cache.can_reserve(bytes) {
                self.filter.loaded.get_or_init(|| (filter, cache.reserve(bytes)));
            }
        }
        Ok(self.filter.loaded.get().map(|(filter, _)| filter))
    }

    /// Verifies the pages of the filter on the device.
    pub(crate) fn check_filter(&self) -> Result<(), Stop> {
        let visit = &mut |_: &[u8], _: &[u8]| ControlFlow::Continue(());
        self.tree.store.device_trees().range(self.tree.root, FILTER_KEYS.start, visit).map_err(Stop::Bad)
    }
}
