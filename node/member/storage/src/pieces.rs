//! The stored form of large values. No I/O.
//!
//! ```text
//!  key ─▶ head: the end of the value, and an id ─┬─▶ ff 01 id number    pieces that each fill a page
//!                                                └─▶ ff 00 id           a piece that fills half of one
//! ```
//!
//! The pieces are in the table of their head, so they share its commits, its verification and its deletion.
//!
//! # Why values are cut into pieces
//!
//! redb gives a large record a page of its own, whose size is a power of two. A value of 4 KiB would take 8 KiB. The search
//! for a new key would also read the whole value of its neighbour.

use bytes::BufMut;

use super::page::{PAGE_BYTES, u32_at, u64_at};
use super::seal::{CHECKSUM_BYTES, checksum};

/// The key of the next unused id. The keys of all pieces follow it, and those of all records precede it.
pub(super) const NEXT_ID_KEY: &[u8] = &[0xff];

const PAGE: usize = PAGE_BYTES as usize;
/// Larger pieces would need long ranges of unused pages.
const MAX_PAGE: usize = 64 << 10;
/// Bytes of a leaf without records, and for the offsets of one record.
const LEAF_BYTES: usize = 4;
const RECORD_BYTES: usize = 8;
const KEY_BYTES: usize = 12;
/// Size of the content of a record that fills half a page.
const HALF_BYTES: usize = (PAGE - LEAF_BYTES) / 2 - RECORD_BYTES;
/// A head keeps at most this much of its value.
const MAX_REST_BYTES: usize = PAGE / 3;
/// Size of the fields after the rest: id, pages, half, length, checksum of the value.
const HEAD_BYTES: usize = 8 + 2 + 1 + 4 + 4;

/// Whether a record is too large to share a page with another one of its size.
pub(super) fn is_large(key: &[u8], value: &[u8]) -> bool {
    key.len() + value.len() + CHECKSUM_BYTES > HALF_BYTES && value.len() > MAX_REST_BYTES
}

/// Whether a stored key belongs to the pieces, and not to a record.
pub(super) fn is_reserved(key: &[u8]) -> bool {
    key >= NEXT_ID_KEY
}

pub(super) type PieceKey = [u8; KEY_BYTES];

/// Whether a piece fills half a page.
pub(super) fn is_half(key: &PieceKey) -> bool {
    key[1] == 0
}

/// The pieces of one value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pieces {
    pub(super) id: u64,
    pages: u16,
    has_half: bool,
}

impl Pieces {
    /// Returns their keys, in the order of the value.
    pub(super) fn keys(self) -> impl Iterator<Item = PieceKey> {
        let places = (0..self.pages).map(|number| (1, number)).chain(self.has_half.then_some((0, 0)));
        places.map(move |(kind, number): (u8, u16)| {
            let mut key = [0xff; KEY_BYTES];
            key[1] = kind;
            key[2..10].copy_from_slice(&self.id.to_be_bytes());
            key[10..].copy_from_slice(&number.to_be_bytes());
            key
        })
    }
}

/// Cuts a value. Returns its pieces, their content, and the rest for the head.
pub(super) fn cut(id: u64, mut rest: &[u8]) -> (Pieces, Vec<&[u8]>, &[u8]) {
    let capacity = |page: usize| page - LEAF_BYTES - RECORD_BYTES - KEY_BYTES;
    let (mut pieces, mut contents) = (Pieces { id, pages: 0, has_half: false }, Vec::new());
    while rest.len() > MAX_REST_BYTES && !pieces.has_half {
        // A page is used if the piece fills four fifths of it.
        let page = (1_usize << (rest.len() + rest.len() / 4).ilog2()).min(MAX_PAGE);
        let bytes = if page >= PAGE { capacity(page) } else { HALF_BYTES - KEY_BYTES };
        (pieces.pages, pieces.has_half) = (pieces.pages + u16::from(page >= PAGE), page < PAGE);
        let (content, after) = rest.split_at(bytes.min(rest.len()));
        contents.push(content);
        rest = after;
    }
    (pieces, contents, rest)
}

/// The record of a value that has pieces.
#[derive(Debug)]
pub(super) struct Head<'a> {
    pub(super) pieces: Pieces,
    rest: &'a [u8],
    /// Size and checksum of the whole value.
    bytes: u32,
    checksum: u32,
}

impl<'a> Head<'a> {
    /// Returns the head of a value whose pieces have this id.
    pub(super) fn of(key: &[u8], value: &'a [u8], id: u64) -> Self {
        let (pieces, _, rest) = cut(id, value);
        let bytes = u32::try_from(value.len()).expect("a value fits into a record of the WAL");
        Self { pieces, rest, bytes, checksum: checksum(key, value) }
    }

    /// The last field is the complement of a sealed value's checksum, so neither form can pass for the other.
    pub(super) fn encode(&self, key: &[u8]) -> Vec<u8> {
        let mut head = Vec::with_capacity(self.rest.len() + HEAD_BYTES + CHECKSUM_BYTES);
        head.put_slice(self.rest);
        head.put_u64_le(self.pieces.id);
        head.put_u16_le(self.pieces.pages);
        head.put_u8(u8::from(self.pieces.has_half));
        head.put_u32_le(self.bytes);
        head.put_u32_le(self.checksum);
        head.put_u32_le(!checksum(key, &head));
        head
    }

    /// Returns `None` unless `stored` is a valid head.
    pub(super) fn decode(key: &[u8], stored: &'a [u8]) -> Option<Self> {
        let (head, mark) = stored.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (rest, fields) = head.split_last_chunk::<HEAD_BYTES>()?;
        let (pages, has_half) = (u16::from_le_bytes([fields[8], fields[9]]), fields[10] != 0);
        let pieces = Pieces { id: u64_at(fields, 0)?, pages, has_half };
        let decoded = Self { pieces, rest, bytes: u32_at(fields, 11)?, checksum: u32_at(fields, 15)? };
        ((!checksum(key, head)).to_le_bytes() == *mark).then_some(decoded)
    }

    /// Returns the size of the whole value.
    pub(super) fn bytes(self) -> usize {
        self.bytes as usize
    }

    /// Returns the value, or `None` if a piece is missing or wrong. `append` adds the content of one piece.
    pub(super) fn join<E>(
        &self,
        key: &[u8],
        mut append: impl FnMut(&[u8], &mut Vec<u8>) -> Result<(), E>,
    ) -> Result<Option<Vec<u8>>, E> {
        let mut value = Vec::with_capacity(self.bytes as usize);
        for piece in self.pieces.keys() {
            append(&piece, &mut value)?;
        }
        value.extend_from_slice(self.rest);
        Ok((value.len() == self.bytes as usize && checksum(key, &value) == self.checksum).then_some(value))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::seal::{seal, unseal};

    #[test]
    fn pieces_fill_their_pages_and_join_to_the_value() {
        let all: Vec<u8> = (0..300_000_u32).map(|at| (at % 251) as u8).collect();
        for bytes in (HALF_BYTES..20_000).step_by(13).chain((20_000..all.len()).step_by(997)) {
            let value = &all[..bytes];
            let (pieces, contents, rest) = cut(7, value);
            let stored: BTreeMap<_, _> = pieces.keys().zip(contents).collect();
            let size = |(key, content): (&[u8; KEY_BYTES], &&[u8])| match key[1] {
                0 => PAGE / 2,
                _ => (LEAF_BYTES + RECORD_BYTES + KEY_BYTES + content.len()).next_power_of_two(),
            };
            let taken = stored.iter().map(size).sum::<usize>() + rest.len();
            assert!(taken <= bytes + bytes / 4 && rest.len() <= MAX_REST_BYTES, "{bytes} bytes take {taken}");
            let head = Head::of(b"key", value, 7).encode(b"key");
            let append = |piece: &[u8], value: &mut Vec<u8>| stored.get(piece).map(|it| value.put_slice(it)).ok_or(());
            assert_eq!(Head::decode(b"key", &head).unwrap().join(b"key", append), Ok(Some(value.to_vec())));
        }
    }

    #[test]
    fn a_head_and_a_sealed_value_are_never_confused() {
        let head = Head::of(b"key", &[1; 5000], 7).encode(b"key");
        assert!(unseal(b"key", &head).is_none() && Head::decode(b"other", &head).is_none());
        assert!(Head::decode(b"key", &seal(b"key", &head[..head.len() - CHECKSUM_BYTES])).is_none());
        let without_pieces = Head::decode(b"key", &head).unwrap().join(b"key", |_, _| Ok::<(), ()>(()));
        assert_eq!(without_pieces, Ok(None));
    }
}
