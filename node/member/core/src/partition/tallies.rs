//! The number and the hash of a partition's records, which every entry keeps up to date.
//!
//! The tallies are replicated state. So they describe what a copy must contain, whatever its sender has read from its disk.
//! The records of kind 0 hold the tallies, and are not part of them.

use std::cell::RefCell;

use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec::{Codec, Reader, Result, Writer};
use crate::fetch::Attempts;
use crate::state::{self, State, TableId, View, Visit};

/// Number of reads that [`Counting`] remembers. A write usually replaces a record that was just read.
const REMEMBERED_READS: usize = 2;
const SHORT_KEY_BYTES: usize = 64;

/// The tallies of a partition. A backup has only the values, so they have their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Tallies {
    pub(super) values: Tally,
    pub(super) others: Tally,
}

/// Returns the tallies of one record.
pub(super) type Measure = fn(&[u8], &[u8]) -> Tallies;

impl Tallies {
    pub(super) fn add(&mut self, other: Self) {
        self.values += other.values;
        self.others += other.others;
    }

    pub(super) fn remove(&mut self, other: Self) {
        self.values -= other.values;
        self.others -= other.others;
    }

    pub(super) fn write(self, writer: &mut Writer) {
        write_tally(writer, self.values);
        write_tally(writer, self.others);
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self> {
        Ok(Self { values: read_tally(reader)?, others: read_tally(reader)? })
    }
}

/// Writes a tally.
pub fn write_tally(writer: &mut Writer, tally: Tally) {
    Tally::write(writer, &tally);
}

/// Reads a tally.
pub fn read_tally(reader: &mut Reader) -> Result<Tally> {
    Tally::read(reader)
}

/// Whether the tallies include a record. `uncounted` is the first key that they do not include yet.
pub(super) fn is_counted(key: &[u8], uncounted: Option<&[u8]>) -> bool {
    key.first().is_some_and(|kind| *kind != 0) && uncounted.is_none_or(|uncounted| key < uncounted)
}

/// A state that sums up the changes to one table.
pub(super) struct Counting<'a> {
    state: &'a mut dyn State,
    uncounted: Option<Bytes>,
    measure: Measure,
    /// The first failed read of a replaced record, or else the sum of the changes.
    change: std::result::Result<Tallies, state::Error>,
    reads: RefCell<[Option<Read>; REMEMBERED_READS]>,
}

type Read = (ReadKey, Option<Bytes>);

/// The key of a read. Most keys are short, and need no allocation.
enum ReadKey {
    Short([u8; SHORT_KEY_BYTES], usize),
    Long(Vec<u8>),
}

impl ReadKey {
    fn new(key: &[u8]) -> Self {
        let mut short = [0; SHORT_KEY_BYTES];
        let Some(start) = short.get_mut(..key.len()) else { return Self::Long(key.to_vec()) };
        start.copy_from_slice(key);
        Self::Short(short, key.len())
    }

    fn is(&self, key: &[u8]) -> bool {
        match self {
            Self::Short(bytes, length) => &bytes[..*length] == key,
            Self::Long(bytes) => bytes == key,
        }
    }
}

impl<'a> Counting<'a> {
    pub(super) fn new(state: &'a mut dyn State, uncounted: Option<Bytes>, measure: Measure) -> Self {
        Self { state, uncounted, measure, change: Ok(Tallies::default()), reads: RefCell::default() }
    }

    /// Returns the amount to add to the tallies.
    pub(super) fn finish(self) -> std::result::Result<Tallies, state::Error> {
        self.change
    }

    /// Counts a change of a record. With `is_new`, the caller knows that the key has no record yet. Returns `true` if
    /// the key certainly had none.
    fn replace(&mut self, table: TableId, key: &[u8], value: Option<&[u8]>, is_new: bool) -> bool {
        let read = self.reads.get_mut().iter_mut().find_map(|read| read.take_if(|(read, _)| read.is(key)));
        let known = read.map(|(_, old)| old).or(is_new.then_some(None));
        if known.is_none() && self.change.is_err() {
            self.state.read_ahead(table, key);
        }
        let (true, Ok(change)) = (is_counted(key, self.uncounted.as_deref()), &mut self.change) else {
            return known == Some(None);
        };
        match known.map_or_else(|| self.state.get(table, key), Ok) {
            Ok(old) => {
                value.inspect(|value| change.add((self.measure)(key, value)));
                old.inspect(|old| change.remove((self.measure)(key, old))).is_none()
            }
            Err(error) => {
                self.change = Err(error);
                false
            }
        }
    }
}

impl Attempts for Counting<'_> {}

impl State for Counting<'_> {
    fn get(&self, table: TableId, key: &[u8]) -> std::result::Result<Option<Bytes>, state::Error> {
        let value = self.state.get(table, key)?;
        let mut reads = self.reads.borrow_mut();
        if !reads.iter().flatten().any(|(read, _)| read.is(key)) {
            reads.rotate_right(1);
            reads[0] = Some((ReadKey::new(key), value.clone()));
        }
        Ok(value)
    }

    fn read_ahead(&self, table: TableId, key: &[u8]) {
        self.state.read_ahead(table, key);
    }

    fn put(&mut self, table: TableId, key: Bytes, value: Bytes) {
        match self.replace(table, &key, Some(&value), false) {
            true => self.state.insert(table, key, value),
            false => self.state.put(table, key, value),
        }
    }

    fn insert(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.replace(table, &key, Some(&value), true);
        self.state.insert(table, key, value);
    }

    fn delete(&mut self, table: TableId, key: Bytes) {
        self.replace(table, &key, None, false);
        self.state.delete(table, key);
    }

    fn range(
        &self,
        table: TableId,
        from: &[u8],
        to: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> std::result::Result<(), state::Error> {
        self.state.range(table, from, to, visit)
    }

    fn clear(&mut self, _: TableId) {
        unreachable!("no entry clears a table");
    }

    fn view(&self, table: TableId) -> std::result::Result<Box<dyn View>, state::Error> {
        self.state.view(table)
    }
}
