//! Reads one table and its runs as of one checkpoint.
//!
//! # Invariants
//!
//! - No result is returned from a table that is marked as damaged. The mark is checked before and after each read.

use std::borrow::Cow;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use annulus_core::state::{Error as StateError, TableId, Visit};
use bytes::Bytes;

use super::attempt::Attempt;
use super::cached_tree::{CachedTree, Stop};
use super::pieces::{Head, NEXT_ID_KEY, is_reserved};
use super::prefix_filter::{MAX_RECORDS, PrefixFilter};
use super::runs::{Pages, Run, Runs, TOMBSTONE};
use super::seal::unseal;
use super::table_names::{run_name, table_name};
use super::tree::Lookups;

type Read<T> = Result<T, StateError>;

/// One table as of one checkpoint. It keeps its pages from being reused for as long as it lives.
pub(super) struct StoredTable {
    pub(super) table: TableId,
    pub(super) tree: Arc<CachedTree>,
    pub(super) runs: Runs,
    pub(super) prefixes: OnceLock<Arc<PrefixFilter>>,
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

    /// Returns the names of its trees.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.runs.list.iter().map(|run| run_name(self.table, run.span)).chain([table_name(self.table)])
    }

    /// Returns the number of records in all its trees.
    pub(super) fn records(&self) -> usize {
        self.tree.records + self.runs.list.iter().map(|run| run.tree.records).sum::<usize>()
    }

    /// The record under a key.
    pub(super) fn get(&self, attempt: &Attempt, key: &[u8]) -> Read<Option<Bytes>> {
        if let Some(value) = attempt.recent.borrow().get(self.table, key) {
            return self.checked(|| Ok(value));
        }
        let read = |stored: &[u8]| {
            Ok(match self.cached_value(attempt, key, stored)? {
                Cow::Borrowed(value) => Bytes::copy_from_slice(value),
                Cow::Owned(value) => value.into(),
            })
        };
        self.checked(|| self.find(attempt, key, read))?.transpose()
    }

    /// Adds the missing pages of a record to the attempt. The read that needs the record reports an error.
    pub(super) fn read_ahead(&self, attempt: &Attempt, key: &[u8]) {
        let keep = |value: Option<&[u8]>| attempt.recent.borrow_mut().insert(self.table, key, value);
        let read = |stored: &[u8]| match unseal(key, stored) {
            None => self.tree.read_pieces_ahead(attempt, key, stored),
            value => keep(value),
        };
        if attempt.has_room() && self.damage().is_none() && matches!(self.find(attempt, key, read), Ok(None)) {
            keep(None);
        }
    }

    /// Passes the stored form of the current record to `read`.
    fn find<T>(&self, attempt: &Attempt, key: &[u8], read: impl Fn(&[u8]) -> T) -> Result<Option<T>, Stop> {
        let in_runs = self.runs.get(attempt, key, |stored| (stored != TOMBSTONE).then(|| read(stored)))?;
        in_runs.map_or_else(|| self.tree.get(attempt, key, read), Ok)
    }

    /// Visits the records with `from <= key < to` in key order.
    pub(super) fn range(&self, attempt: &Attempt, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Read<()> {
        let (mut result, mut large_values, mut window) = (Ok(()), 0, 0);
        self.stored_range(attempt, from, to, &mut |key, stored| {
            if result.is_err() {
                self.tree.read_pieces_ahead(attempt, key, stored);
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

    /// Like [`Self::range`], with the table's filter of prefixes. Call it only for the lane's current checkpoint.
    pub(super) fn filtered_range(&self, attempt: &Attempt, from: &[u8], to: &[u8], visit: Visit<'_>) -> Read<()> {
        if self.prefixes.get().is_some_and(|filter| filter.rules_out(from..to)) {
            return self.checked(|| Ok(()));
        }
        let mut is_empty = true;
        self.range(attempt, from, Some(to), &mut |key, value| {
            is_empty = false;
            visit(key, value)
        })?;
        let store = &self.tree.store;
        if is_empty && PrefixFilter::is_useful_for(from..to) && self.records() <= MAX_RECORDS && !store.is_cold() {
            self.prefixes.get_or_init(Arc::default).step(&store.cache, |from, visit| {
                // This attempt is dropped, so its missing pages are not fetched.
                let attempt = Attempt::new(&store.pool, 0);
                attempt.begin(None);
                self.stored_range(&attempt, from, None, visit)
            });
        }
        self.checked(|| Ok(()))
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
        let to = to.unwrap_or(NEXT_ID_KEY).min(NEXT_ID_KEY);
        let table = |visit: Visit<'_>| self.tree.range(attempt, from, to, visit);
        self.checked(|| self.runs.range(Pages::Cached(attempt), from..to, table, visit))
    }

    /// Visits the records with `from <= key` in key order. Reads every page from the device, also if it is cached.
    /// After the last record, it also verifies the filters.
    pub(super) fn range_on_disk(&self, from: &[u8], visit: Visit<'_>) -> Read<()> {
        let trees = self.tree.store.device_trees();
        let table = |visit: Visit<'_>| {
            let visit: Visit<'_> =
                &mut |key, stored| if is_reserved(key) { ControlFlow::Break(()) } else { visit(key, stored) };
            trees.range(self.tree.root, from, visit).map_err(Stop::Bad)
        };
        let (mut pieces, mut flow) = (Lookups::new(trees, self.tree.root), Ok(ControlFlow::Continue(())));
        let read = self.runs.range(Pages::Device, from..NEXT_ID_KEY, table, &mut |key, stored| {
            let value =
                self.value(key, stored, |piece, value| self.checked(|| pieces.append(piece, value).map_err(Stop::Bad)));
            flow = value.map(|value| visit(key, &value));
            *flow.as_ref().unwrap_or(&ControlFlow::Break(()))
        });
        self.checked(|| read)?;
        if flow?.is_break() { Ok(()) } else { self.checked(|| self.runs.list.iter().try_for_each(Run::check_filter)) }
    }

    /// Returns the result of a read, unless the table is damaged. Marks it as damaged if the read finds a bad page.
    pub(super) fn checked<T>(&self, read: impl FnOnce() -> Result<T, Stop>) -> Read<T> {
        let error = |reason| StateError { group: self.table.group, reason };
        let undamaged = || self.damage().map_or(Ok(()), |reason| Err(error(reason.to_owned())));
        undamaged()?;
        match read() {
            Ok(result) => undamaged().map(|()| result),
            Err(Stop::Missing) => Err(error("a page is not in memory".to_owned())),
            Err(Stop::BadRecord) => Err(self.wrong_checksum()),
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
        self.value(key, stored, append).inspect_err(|_| self.tree.read_pieces_ahead(attempt, key, stored))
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
