//! Reads several runs as one. Where they have the same key, it returns the newest record.

use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

use annulus_core::state::Visit;

use super::cursor::{Cursor, Pages, Record};
use super::run::Run;
use crate::cached_tree::Stop;

/// A position in several runs. It is useless after an error.
pub(crate) struct Merged<'a> {
    /// The newest run is first.
    cursors: Vec<Cursor<'a>>,
    /// The numbers of the cursors that are at the smallest key.
    smallest: Vec<usize>,
    /// The number and the size of the records before this position, including hidden ones.
    pub(crate) passed_records: usize,
    pub(crate) passed_bytes: usize,
}

impl<'a> Merged<'a> {
    /// Starts at the first record in `keys`. `runs` begins with the newest one.
    pub(crate) fn new(
        runs: impl Iterator<Item = &'a Run>,
        pages: Pages<'a>,
        keys: Range<&'a [u8]>,
    ) -> Result<Self, Stop> {
        let (mut cursors, mut result) = (Vec::new(), Ok(()));
        for run in runs {
            match Cursor::new(&run.tree, pages, keys.clone()) {
                Ok(cursor) => cursors.extend(cursor.current.is_some().then_some(cursor)),
                // The missing pages of all runs are fetched together.
                Err(stop) => result = result.and(Err(stop)),
            }
        }
        let mut merged = Self { cursors, smallest: Vec::new(), passed_records: 0, passed_bytes: 0 };
        merged.find_smallest();
        result.map(|()| merged)
    }

    /// Returns `None` at the end.
    pub(crate) fn current(&self) -> Option<&Record> {
        self.cursors[*self.smallest.first()?].current.as_ref()
    }

    /// Moves to the next key.
    pub(crate) fn advance(&mut self) -> Result<(), Stop> {
        for at in &self.smallest {
            let cursor = &mut self.cursors[*at];
            self.passed_records += 1;
            self.passed_bytes += cursor.current.as_ref().map_or(0, |record| record.key().len() + record.stored().len());
            cursor.advance().inspect_err(|_| self.cursors.iter().for_each(Cursor::read_ahead))?;
        }
        self.find_smallest();
        Ok(())
    }

    /// Visits the records of the runs, including tombstones, and those of `table` that they don't hide.
    pub(super) fn above(
        mut self,
        table: impl FnOnce(Visit<'_>) -> Result<(), Stop>,
        visit: Visit<'_>,
    ) -> Result<(), Stop> {
        let mut flow = Ok(ControlFlow::Continue(()));
        table(&mut |key, stored| {
            flow = self.visit_through(Some((key, stored)), visit);
            *flow.as_ref().unwrap_or(&ControlFlow::Break(()))
        })?;
        if flow?.is_break() { Ok(()) } else { self.visit_through(None, visit).map(drop) }
    }

    /// Visits all records up to the key of a record of the table, or up to the end.
    fn visit_through(&mut self, of_table: Option<(&[u8], &[u8])>, visit: Visit<'_>) -> Result<ControlFlow<()>, Stop> {
        while let Some(record) = self.current() {
            let order = of_table.map_or(Ordering::Less, |(key, _)| record.key().cmp(key));
            if order.is_gt() {
                break;
            }
            if visit(record.key(), record.stored()).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            self.advance()?;
            if order.is_eq() {
                return Ok(ControlFlow::Continue(()));
            }
        }
        Ok(of_table.map_or(ControlFlow::Continue(()), |(key, stored)| visit(key, stored)))
    }

    fn find_smallest(&mut self) {
        self.smallest.clear();
        let mut smallest = None;
        for (at, cursor) in self.cursors.iter().enumerate() {
            let Some(key) = cursor.current.as_ref().map(Record::key) else { continue };
            match smallest.map_or(Ordering::Less, |smallest| key.cmp(smallest)) {
                Ordering::Less => self.smallest.clear(),
                Ordering::Equal => {}
                Ordering::Greater => continue,
            }
            smallest = Some(key);
            self.smallest.push(at);
        }
    }
}
