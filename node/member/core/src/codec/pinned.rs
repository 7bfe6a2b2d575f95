//! Checks encodings against the examples in `tests/fixtures/pinned`.
//!
//! An edit of a declaration changes both directions, so a round trip can't detect it. Each line of a fixture has a
//! format, bytes in hexadecimal, and the result of decoding them. Never change the bytes of a line: stores have them on
//! their disks. A `~` before the bytes marks a form that is only read.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;

use crate::codec::buffer::{Reader, Result, Writer};

thread_local! {
    /// The rows of each enum that this thread has read, and whether they occurred.
    static ROWS: RefCell<BTreeMap<(&'static str, u8), bool>> = RefCell::default();
}

/// Records that a row of a declared enum was read.
pub(crate) fn note_row(name: &'static str, ids: &[u8], id: u8) {
    ROWS.with_borrow_mut(|rows| {
        for id in ids {
            rows.entry((name, *id)).or_default();
        }
        rows.insert((name, id), true);
    });
}

/// The lines of a fixture that are not checked yet.
#[must_use = "`finish` checks that the examples are complete"]
pub(crate) struct Examples(Vec<&'static str>);

impl Examples {
    pub(crate) fn new(fixture: &'static str) -> Self {
        ROWS.take();
        Self(fixture.lines().collect())
    }

    /// Checks both directions for the examples of one format.
    pub(crate) fn record<T: Debug>(
        mut self,
        format: &str,
        encode: impl Fn(&T) -> Bytes,
        decode: impl Fn(Bytes) -> Result<T>,
    ) -> Self {
        let lines: Vec<_> = self.0.extract_if(.., |line| line.split(' ').next() == Some(format)).collect();
        assert!(!lines.is_empty(), "{format} has no example");
        for line in lines {
            let (hex, expected) = line[format.len() + 1..].split_once(' ').expect("three columns");
            let digits = hex.trim_start_matches('~');
            let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal digits");
            let bytes: Bytes = (0..digits.len()).step_by(2).map(byte).collect();
            let value = decode(bytes).expect(line);
            assert_eq!(format!("{value:?}"), expected, "{format} {hex}");
            if !hex.starts_with('~') {
                assert_eq!(format!("{:x}", encode(&value)), hex, "{expected}");
            }
        }
        self
    }

    /// Like [`Self::record`], for a value that is a part of a buffer.
    pub(crate) fn value<T: Debug>(
        self,
        format: &str,
        write: fn(&mut Writer, &T),
        read: fn(&mut Reader) -> Result<T>,
    ) -> Self {
        self.record(format, |value| written(|writer| write(writer, value)), |bytes| read_all(bytes, read))
    }

    /// Checks that all lines were used, and that they have every row of each enum that they contain.
    pub(crate) fn finish(self) {
        assert!(self.0.is_empty(), "these examples have an unknown format: {:?}", self.0);
        let unread: Vec<_> = ROWS.take().into_iter().filter(|(_, is_read)| !is_read).map(|(row, _)| row).collect();
        assert!(unread.is_empty(), "add examples with these ids to the fixture: {unread:?}");
    }
}

pub(crate) fn written(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = Writer::default();
    write(&mut writer);
    writer.finish()
}

fn read_all<T>(bytes: Bytes, read: fn(&mut Reader) -> Result<T>) -> Result<T> {
    let mut reader = Reader::new(bytes, "example");
    let value = read(&mut reader)?;
    reader.end().map(|()| value)
}
