//! Checks encodings against the examples in `tests/fixtures/pinned`.
//!
//! An edit of a declaration changes both directions, so a round trip can't detect it. Each line of a fixture has a
//! format, bytes in hexadecimal, and the result of decoding them. Never change the bytes of a line: stores have them on
//! their disks. A `~` before the bytes marks a form that is only read.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::codec::buffer::{Reader, Result, Writer};

thread_local! {
    /// The ids that this thread has not read yet, for each enum that it has read.
    static UNREAD: RefCell<BTreeMap<&'static str, Vec<u8>>> = RefCell::default();
}

/// Records that a row of a declared enum was read.
pub(crate) fn note_row(name: &'static str, ids: &[u8], id: u8) {
    UNREAD.with_borrow_mut(|unread| unread.entry(name).or_insert_with(|| ids.to_vec()).retain(|other| *other != id));
}

/// The lines of a fixture that are not checked yet.
#[must_use = "`finish` checks that the examples are complete"]
pub(crate) struct Examples(Vec<&'static str>);

impl Examples {
    pub(crate) fn new(fixture: &'static str) -> Self {
        UNREAD.take();
        Self(fixture.lines().collect())
    }

    /// Checks that all lines were used, and that they have every row of each enum that they contain.
    pub(crate) fn finish(self) {
        assert!(self.0.is_empty(), "these examples have an unknown format: {:?}", self.0);
        let unread: Vec<_> = UNREAD.take().into_iter().filter(|(_, ids)| !ids.is_empty()).collect();
        assert!(unread.is_empty(), "add examples with these ids to the fixture: {unread:?}");
    }
}

pub(crate) fn written(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = Writer::default();
    write(&mut writer);
    writer.finish()
}

pub(crate) fn read_all<T>(bytes: Bytes, read: fn(&mut Reader) -> Result<T>) -> Result<T> {
    let mut reader = Reader::new(bytes, "example");
    let value = read(&mut reader)?;
    reader.end().map(|()| value)
}
