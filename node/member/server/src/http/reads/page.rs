//! Streams a page as JSON in parts. The memory for the text does not depend on the size of the values.

use std::borrow::Cow;
use std::io;

use annulus_api::key::Item;
use annulus_core::listing::Content;
use annulus_http::response::content;
use annulus_http::{Body, Kind, Problem, Reservation, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use crate::activity::sample::Work;
use crate::http::protocol::json::to_json;

/// Size of a part, in bytes.
const PART_BYTES: usize = 64 * 1024;
/// Maximum bytes of a value that are written at once. A multiple of 3, so that the pieces of a base64 text need no padding.
const PIECE_BYTES: usize = 24 * 1024;

/// A page of names with their content, and the memory that it uses.
pub(crate) struct Page<T> {
    pub(crate) items: Vec<(Bytes, T)>,
    pub(crate) cursor: Option<String>,
    /// The id from which a watch continues.
    pub(crate) id: String,
    pub(super) room: Reservation,
}

/// Writes one item without its closing brace, and returns a value that follows in pieces.
type Write<T> = fn(&mut Vec<u8>, &Bytes, &T) -> serde_json::Result<Option<LongValue>>;

impl<T: Content> Page<T> {
    /// Returns the number of names, and their size with their content.
    pub(crate) fn work(&self) -> Work {
        self.items.iter().map(|(name, content)| Work::of_key(name.len() + content.bytes())).sum()
    }
}

impl<T: Send + 'static> Page<T> {
    /// The response with the page as JSON.
    pub(crate) fn respond(self, write: Write<T>) -> Result<Response, Problem> {
        let mut parts = Parts::new(self.items, self.cursor, self.id, write);
        let failed = |_| Problem::new(Kind::Internal, "the page could not be written");
        let first = parts.next().transpose().map_err(failed)?.unwrap_or_default();
        if parts.is_done {
            return Ok(content("application/json", self.room.hold(first)));
        }
        let room = self.room;
        // Keeps the memory reserved until the last part is sent.
        let rest = stream::iter(parts).inspect(move |_| _ = &room);
        Ok(content("application/json", Body::stream(stream::iter([Ok(first)]).chain(rest))))
    }
}

/// The JSON of a page in parts of about [`PART_BYTES`].
struct Parts<T> {
    items: std::vec::IntoIter<(Bytes, T)>,
    /// The JSON of the page without items, and their place in it.
    frame: Bytes,
    items_at: usize,
    write: Write<T>,
    /// The rest of the value of the current item.
    value: Option<LongValue>,
    is_started: bool,
    is_done: bool,
}

impl<T> Parts<T> {
    fn new(items: Vec<(Bytes, T)>, cursor: Option<String>, id: String, write: Write<T>) -> Self {
        let frame = to_json(&annulus_api::Page::<()> { items: Vec::new(), cursor, id: Some(id) });
        let items_at = frame.iter().position(|byte| *byte == b']').expect("a page begins with its items");
        Self { items: items.into_iter(), frame, items_at, write, value: None, is_started: false, is_done: false }
    }

    /// Writes a piece of a value, an item, or the end.
    fn write_next(&mut self, part: &mut Vec<u8>) -> serde_json::Result<()> {
        if let Some(value) = &mut self.value {
            if value.write_piece(part)? {
                self.value = None;
                part.extend_from_slice(b"\"}");
            }
            return Ok(());
        }
        let next = self.items.next();
        let is_first = !std::mem::replace(&mut self.is_started, true);
        part.extend_from_slice(match (is_first, &next) {
            (true, _) => &self.frame[..self.items_at],
            (false, Some(_)) => b",",
            (false, None) => b"",
        });
        let Some((name, item)) = next else {
            self.is_done = true;
            part.extend_from_slice(&self.frame[self.items_at..]);
            return Ok(());
        };
        self.value = (self.write)(part, &name, &item)?;
        if self.value.is_none() {
            part.push(b'}');
        }
        Ok(())
    }
}

impl<T> Iterator for Parts<T> {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }
        let mut part = Vec::with_capacity(1024);
        while part.len() < PART_BYTES && !self.is_done {
            if let Err(error) = self.write_next(&mut part) {
                self.is_done = true;
                return Some(Err(error.into()));
            }
        }
        Some(Ok(Bytes::from(part)))
    }
}

/// Writes the fields of an item without its closing brace.
pub(crate) fn write_fields(part: &mut Vec<u8>, item: &impl Serialize) -> serde_json::Result<()> {
    serde_json::to_writer(&mut *part, item)?;
    assert_eq!(part.pop(), Some(b'}'), "an item is an object");
    Ok(())
}

/// A value at the end of an item: as text if it is UTF-8, otherwise in base64 under another name.
pub(crate) struct LongValue {
    rest: Bytes,
    is_text: bool,
}

impl LongValue {
    /// Writes an item up to the opening quote of its value.
    pub(crate) fn begin(part: &mut Vec<u8>, item: Item<'_>, value: Bytes) -> serde_json::Result<Self> {
        let is_text = std::str::from_utf8(&value).is_ok();
        write_fields(
            part,
            &Item { value: is_text.then(Cow::default), value_base64: (!is_text).then(String::new), ..item },
        )?;
        assert_eq!(part.pop(), Some(b'"'), "the value is the last field of an item");
        Ok(Self { rest: value, is_text })
    }

    /// Writes the next piece. Returns whether it was the last.
    fn write_piece(&mut self, part: &mut Vec<u8>) -> serde_json::Result<bool> {
        let mut end = self.rest.len().min(PIECE_BYTES);
        if self.is_text {
            // A piece ends between two characters.
            while self.rest.get(end).is_some_and(|byte| byte & 0b1100_0000 == 0b1000_0000) {
                end -= 1;
            }
            let text = std::str::from_utf8(&self.rest[..end]).expect("the whole value is UTF-8");
            text.serialize(&mut Serializer::with_formatter(part, WithoutQuotes))?;
        } else {
            part.extend_from_slice(STANDARD.encode(&self.rest[..end]).as_bytes());
        }
        self.rest.advance(end);
        Ok(self.rest.is_empty())
    }
}

/// Escapes a string as JSON does, and leaves out the quotes around it.
struct WithoutQuotes;

impl Formatter for WithoutQuotes {
    fn begin_string<W: io::Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        Ok(())
    }

    fn end_string<W: io::Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(value: &[u8]) -> (serde_json::Value, usize) {
        let write: Write<Bytes> =
            |part, _, value| LongValue::begin(part, Item { version: 3, ..Item::default() }, value.clone()).map(Some);
        let items = vec![(Bytes::new(), Bytes::copy_from_slice(value)); 2];
        let parts: Vec<_> = Parts::new(items, None, String::new(), write).map(Result::unwrap).collect();
        let longest = parts.iter().map(Bytes::len).max().unwrap();
        let json: serde_json::Value = serde_json::from_slice(&parts.concat()).unwrap();
        assert_eq!(json["items"][0], json["items"][1]);
        (json["items"][0].clone(), longest)
    }

    #[test]
    fn a_value_written_in_pieces_round_trips() {
        // Characters of 1 to 4 bytes at several offsets, so that a piece would end inside a character.
        let text = "я€𝄞\"\\\n\u{1}a".repeat(20_000);
        for skipped in 0..4 {
            let text = format!("{}{text}", "x".repeat(skipped));
            assert_eq!(written(text.as_bytes()).0, serde_json::json!({"version": 3, "value": text}));
        }
        for length in [1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES + 2] {
            let bytes = vec![0xff; length];
            assert_eq!(written(&bytes).0, serde_json::json!({"version": 3, "value_base64": STANDARD.encode(&bytes)}));
        }
        assert_eq!(written(b"").0, serde_json::json!({"version": 3, "value": ""}));
    }

    #[test]
    fn no_part_grows_with_the_value() {
        let (_, longest) = written(&vec![1; 4 << 20]);
        assert!(longest <= PART_BYTES + 6 * PIECE_BYTES + 1024, "{longest}");
    }
}
