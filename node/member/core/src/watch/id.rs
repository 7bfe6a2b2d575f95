//! The id of an event: a position for each partition, as short text.
//!
//! ```text
//! id      := kind:6 store:32 body zeros checksum:24              numbers are widths in bits; see `bits`
//! body    := (kind 1, in a reset that must start again)
//!          | (kind 2) count (difference to the previous index)* partial
//!          | (kind 3) bookmark:64 count (skipped partitions, difference to the bookmark's index)* partial
//!          | (kind 4, in a reset; from format level 10) cursor kind:6 body selection:32     the second kind is 2 or 3
//! partial := count (partition, changes left in its entry)*
//! cursor  := recovery partition is_torn:1 has_name:1 [is_lock:1 length byte:8*]
//! ```
//!
//! `store` is the CRC-32 of the cluster id. `checksum` is the low part of the CRC-32 of the text before it. Clients keep ids, so
//! later releases must read these kinds. `selection` is the checksum of the watch's filter. Without it, the reset starts again.

use std::sync::Arc;

use annulus_types::id::{ClusterId, PartitionId};
use annulus_types::key::MAX_KEY_BYTES;
use annulus_types::ring::first_eight;
use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::changes::{Name, Position, Request, Space};
use crate::map::MAX_PARTITIONS;
use crate::watch::bits::{BitReader, BitWriter};
use crate::watch::reset::Cursor;

const IN_RESET: u64 = 1;
const ABSOLUTE: u64 = 2;
const RELATIVE: u64 = 3;
const AT_CURSOR: u64 = 4;
/// Longest id. By default, nginx accepts 8,192 bytes in the line of a request or of a header.
pub const MAX_ID_CHARACTERS: usize = 7900;
const CHECKSUM_CHARACTERS: usize = 4;
/// No log reaches this index.
const TOO_HIGH: u64 = 1 << 62;

/// A text that no store has issued as an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is not the id of an event or a listing, or a part of it is missing")]
pub struct InvalidId;

/// A parsed id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Id {
    store: u32,
    kind: u64,
    cursor: Option<Cursor>,
    bookmark: Option<u64>,
    /// Partitions, each with the difference of its index.
    differences: Vec<(usize, i64)>,
    /// Partitions, each with the changes that are left in its entry.
    partial: Vec<(usize, u32)>,
}

/// The log indexes of all partitions at one time, under a short name.
///
/// # Why ids refer to bookmarks
///
/// The indexes of 128 partitions take hundreds of characters, which is too much for every event. An id therefore names a
/// bookmark, and lists only the differences. A member uses a bookmark after other members have stored it, so that a watch can
/// continue when this member fails. If no member has the bookmark, the watch sends a reset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bookmark {
    /// A hash of the text.
    name: u64,
    /// An id that needs no bookmark.
    text: Bytes,
    indexes: Arc<[u64]>,
}

impl Bookmark {
    /// Creates a bookmark. `positions` has one entry for each partition.
    pub fn new(cluster: ClusterId, positions: &[Position]) -> Self {
        let text = id_at(cluster, positions);
        Self { name: name_of(&text), text, indexes: positions.iter().map(|position| position.index).collect() }
    }

    /// Decodes the text of the bookmark with this name.
    pub(super) fn read(name: u64, text: Bytes) -> Option<Self> {
        let positions = Id::parse(&text).ok().filter(|_| name_of(&text) == name)?.positions(None)?;
        Some(Self { name, text, indexes: positions.iter().map(|position| position.index).collect() })
    }

    pub(super) fn name(&self) -> u64 {
        self.name
    }

    /// Returns the request that stores the bookmark on a member.
    pub fn save(&self) -> Request {
        Request::SaveBookmark { name: self.name, text: self.text.clone() }
    }
}

fn name_of(text: &[u8]) -> u64 {
    first_eight(&Sha256::digest(text))
}

/// Returns an id that needs no bookmark. `positions` has one entry for each partition.
pub fn id_at(cluster: ClusterId, positions: &[Position]) -> Bytes {
    id_near(cluster, None, positions)
}

/// Returns an id that lists the differences to a bookmark, if there is one.
pub fn id_near(cluster: ClusterId, bookmark: Option<&Bookmark>, positions: &[Position]) -> Bytes {
    let mut writer = begin(kind_of(bookmark), cluster);
    write_positions(&mut writer, bookmark, positions);
    finish(writer)
}

/// Returns an id from which a reset can continue.
pub(super) fn id_at_cursor(
    cluster: ClusterId,
    cursor: &Cursor,
    bookmark: Option<&Bookmark>,
    positions: &[Position],
) -> Bytes {
    let mut writer = begin(AT_CURSOR, cluster);
    write_cursor(&mut writer, cursor);
    writer.fixed(kind_of(bookmark), 6);
    write_positions(&mut writer, bookmark, positions);
    writer.fixed(u64::from(cursor.selection), 32);
    finish(writer)
}

/// Returns an id from which a reset starts again.
pub(super) fn id_in_reset(cluster: ClusterId) -> Bytes {
    finish(begin(IN_RESET, cluster))
}

fn kind_of(bookmark: Option<&Bookmark>) -> u64 {
    if bookmark.is_some() { RELATIVE } else { ABSOLUTE }
}

fn write_positions(writer: &mut BitWriter, bookmark: Option<&Bookmark>, positions: &[Position]) {
    if let Some(bookmark) = bookmark {
        writer.fixed(bookmark.name, 64);
        let pairs = bookmark.indexes.iter().zip(positions).enumerate();
        let moved = pairs.filter(|(_, (index, position))| **index != position.index);
        writer.small(moved.clone().count() as u64);
        let mut next = 0;
        for (partition, (index, position)) in moved {
            writer.small((partition - next) as u64);
            writer.difference(*index, position.index);
            next = partition + 1;
        }
    } else {
        writer.small(positions.len() as u64);
        let mut previous = 0;
        for position in positions {
            writer.difference(std::mem::replace(&mut previous, position.index), position.index);
        }
    }
    write_partial(writer, positions);
}

fn write_cursor(writer: &mut BitWriter, Cursor { recovery, partition, after, is_torn, .. }: &Cursor) {
    writer.small(u64::from(*recovery));
    writer.small(u64::from(partition.0));
    writer.fixed(u64::from(*is_torn), 1);
    writer.fixed(u64::from(after.is_some()), 1);
    if let Some(Name { space, bytes }) = after {
        writer.fixed(u64::from(*space == Space::Locks), 1);
        writer.small(bytes.len() as u64);
        bytes.iter().for_each(|byte| writer.fixed(u64::from(*byte), 8));
    }
}

/// Reads a cursor without its selection, which is at the end of the id.
fn read_cursor(reader: &mut BitReader<'_>) -> Option<Cursor> {
    let recovery = u32::try_from(reader.small()?).ok()?;
    let partition = PartitionId(u32::try_from(reader.small()?).ok()?);
    let mut cursor = Cursor { recovery, selection: 0, partition, after: None, is_torn: reader.fixed(1)? == 1 };
    if reader.fixed(1)? == 1 {
        let space = if reader.fixed(1)? == 1 { Space::Locks } else { Space::Keys };
        let length = reader.small().filter(|length| (1..=MAX_KEY_BYTES as u64).contains(length))?;
        let bytes = (0..length).map(|_| u8::try_from(reader.fixed(8)?).ok()).collect::<Option<_>>()?;
        cursor.after = Some(Name { space, bytes });
    }
    Some(cursor)
}

fn begin(kind: u64, cluster: ClusterId) -> BitWriter {
    let mut writer = BitWriter::new();
    writer.fixed(kind, 6);
    writer.fixed(u64::from(crc32fast::hash(&cluster.0)), 32);
    writer
}

fn write_partial(writer: &mut BitWriter, positions: &[Position]) {
    let partial = positions.iter().enumerate().filter(|(_, position)| position.left > 0);
    writer.small(partial.clone().count() as u64);
    for (partition, position) in partial {
        writer.small(partition as u64);
        writer.small(u64::from(position.left));
    }
}

fn finish(mut writer: BitWriter) -> Bytes {
    writer.align();
    writer.fixed(checksum(&writer.text), 24);
    writer.text.into()
}

fn checksum(text: &[u8]) -> u64 {
    u64::from(crc32fast::hash(text)) % (1 << 24)
}

impl Id {
    /// Parses the text of an id.
    pub fn parse(text: &[u8]) -> Result<Self, InvalidId> {
        let (text, sum) = text.split_last_chunk::<CHECKSUM_CHARACTERS>().ok_or(InvalidId)?;
        let is_intact = BitReader::new(sum).fixed(24) == Some(checksum(text));
        is_intact.then(|| Self::read(&mut BitReader::new(text))).flatten().ok_or(InvalidId)
    }

    fn read(reader: &mut BitReader<'_>) -> Option<Self> {
        let (kind, store) = (reader.fixed(6)?, u32::try_from(reader.fixed(32)?).ok()?);
        let mut id = Self { store, kind, cursor: None, bookmark: None, differences: Vec::new(), partial: Vec::new() };
        if kind == AT_CURSOR {
            id.cursor = Some(read_cursor(reader)?);
        }
        let kind = if kind == AT_CURSOR { reader.fixed(6)? } else { kind };
        match kind {
            IN_RESET if id.cursor.is_none() => return Some(id),
            ABSOLUTE => {}
            RELATIVE => id.bookmark = Some(reader.fixed(64)?),
            _ => return None,
        }
        let few = |reader: &mut BitReader<'_>| {
            usize::try_from(reader.small().filter(|number| *number <= u64::from(MAX_PARTITIONS))?).ok()
        };
        let mut next = 0;
        for _ in 0..few(reader)? {
            let partition = if kind == RELATIVE { next + few(reader)? } else { next };
            id.differences.push((partition, reader.difference()?));
            next = partition + 1;
        }
        for _ in 0..few(reader)? {
            id.partial.push((few(reader)?, u32::try_from(reader.small()?).ok()?));
        }
        if let Some(cursor) = &mut id.cursor {
            let Some(selection) = reader.fixed(32) else { return Some(id.without_cursor()) };
            cursor.selection = u32::try_from(selection).ok()?;
        }
        Some(id)
    }

    pub(super) fn is_of(&self, cluster: ClusterId) -> bool {
        self.store == crc32fast::hash(&cluster.0)
    }

    /// Whether the id is from the middle of a reset.
    pub fn is_in_reset(&self) -> bool {
        matches!(self.kind, IN_RESET | AT_CURSOR)
    }

    /// Returns the point at which an interrupted reset can continue.
    pub(super) fn cursor(&self) -> Option<&Cursor> {
        self.cursor.as_ref()
    }

    /// Makes an interrupted reset start again, for a client that does not have its first part.
    pub fn without_cursor(self) -> Self {
        match self.cursor {
            Some(_) => Self { kind: IN_RESET, cursor: None, bookmark: None, ..self },
            None => self,
        }
    }

    /// Returns the name of the bookmark that [`Self::positions`] needs.
    pub(super) fn bookmark(&self) -> Option<u64> {
        self.bookmark
    }

    /// Returns the position of each partition, or `None` if the id does not fit the bookmark.
    pub(super) fn positions(&self, bookmark: Option<&Bookmark>) -> Option<Vec<Position>> {
        let add = |index: u64, difference| index.checked_add_signed(difference).filter(|index| *index < TOO_HIGH);
        let mut positions = Vec::new();
        if let Some(name) = self.bookmark {
            positions.extend(bookmark.filter(|known| known.name == name)?.indexes.iter().copied().map(Position::after));
            for (partition, difference) in &self.differences {
                let position = positions.get_mut(*partition)?;
                position.index = add(position.index, *difference)?;
            }
        } else {
            for (_, difference) in &self.differences {
                positions.push(Position::after(add(positions.last().map_or(0, |last| last.index), *difference)?));
            }
        }
        for (partition, left) in &self.partial {
            positions.get_mut(*partition)?.left = *left;
        }
        Some(positions)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn positions() -> impl Strategy<Value = Vec<Position>> {
        let index = prop_oneof![0..4u64, 0..TOO_HIGH];
        vec((index, prop_oneof![Just(0), any::<u32>()]).prop_map(|(index, left)| Position { index, left }), 8)
    }

    #[test]
    fn ids_of_this_release_keep_their_meaning() {
        let bookmark = Bookmark::new(CLUSTER, &[10, 12, 9, 10].map(Position::after));
        let positions = [Position::after(10), Position { index: 15, left: 2 }, Position::after(8), Position::after(10)];
        let texts = [id_at(CLUSTER, &positions), id_near(CLUSTER, Some(&bookmark), &positions), id_in_reset(CLUSTER)];
        assert_eq!(texts, ["CYBlseShQUPIkwn8PE", "DYBlseX_-kA5Lyg8AaNaTS8y-", "BYBlseQ64kK"]);
        for text in &texts[..2] {
            assert_eq!(Id::parse(text).unwrap().positions(Some(&bookmark)).unwrap(), positions);
        }
        assert!(Id::parse(&texts[2]).unwrap().is_in_reset());
    }

    fn cursor(name: Vec<u8>) -> Cursor {
        let after = Some(Name { space: Space::Keys, bytes: name.into() });
        Cursor { recovery: 1, selection: 7, partition: PartitionId(2), after, is_torn: false }
    }

    #[test]
    fn the_id_of_a_cursor_keeps_its_meaning() {
        let (cursor, positions) = (cursor(b"a/1".to_vec()), [10, 15, 8, 10].map(Position::after));
        let text = id_at_cursor(CLUSTER, &cursor, None, &positions);
        assert_eq!(text, "EYBlseU0RhLzEIoUFDyQAAAAczWHx");
        let id = Id::parse(&text).unwrap();
        assert_eq!((id.cursor(), id.positions(None).unwrap()), (Some(&cursor), positions.to_vec()));
        let id = id.without_cursor();
        assert!(id.is_in_reset() && id.cursor().is_none());
    }

    #[test]
    fn an_id_without_a_selection_starts_its_reset_again() {
        let id = Id::parse(b"EYBlseU0RhLzEIoUFDyQUqwn").unwrap();
        assert!(id.is_in_reset() && id.cursor().is_none());
    }

    #[test]
    fn the_longest_key_leaves_room_for_positions() {
        let text = id_at_cursor(CLUSTER, &cursor(vec![0xff; MAX_KEY_BYTES]), None, &[]);
        assert!(text.len() + crate::watch::LONG_ID_CHARACTERS < MAX_ID_CHARACTERS, "{} characters", text.len());
    }

    #[test]
    fn an_id_stays_short_while_all_128_partitions_change() {
        let before: Vec<_> = (0..128).map(|partition| Position::after(5_000_000 + 977 * partition)).collect();
        let after: Vec<_> = before.iter().zip(0..).map(|(at, number)| Position::after(at.index + number % 8)).collect();
        let id = id_near(CLUSTER, Some(&Bookmark::new(CLUSTER, &before)), &after);
        assert!(id.len() <= 200, "{} characters", id.len());
    }

    proptest! {
        #[test]
        fn ids_round_trip(base in positions(), positions in positions()) {
            let Bookmark { name, text, .. } = Bookmark::new(CLUSTER, &base);
            let bookmark = Bookmark::read(name, text);
            for text in [id_at(CLUSTER, &positions), id_near(CLUSTER, bookmark.as_ref(), &positions)] {
                let id = Id::parse(&text).unwrap();
                prop_assert!(id.is_of(CLUSTER) && !id.is_of(ClusterId([8; 16])));
                prop_assert_eq!(id.positions(bookmark.as_ref()), Some(positions.clone()));
            }
        }

        #[test]
        fn a_changed_character_is_detected(at in 0..20usize) {
            let mut text = id_at(CLUSTER, &[1000, 2000, 5].map(Position::after)).to_vec();
            text[at] = if text[at] == b'x' { b'y' } else { b'x' };
            prop_assert_eq!(Id::parse(&text), Err(InvalidId));
        }

        #[test]
        fn any_bits_with_a_valid_checksum_are_handled(kind in 0..6u64, bits in vec(any::<u8>(), 0..40), base in positions()) {
            let (mut writer, bookmark) = (begin(kind, CLUSTER), Bookmark::new(CLUSTER, &base));
            if kind == RELATIVE {
                writer.fixed(bookmark.name, 64);
            }
            bits.into_iter().for_each(|byte| writer.fixed(u64::from(byte), 8));
            let positions = Id::parse(&finish(writer)).ok().and_then(|id| id.positions(Some(&bookmark)));
            prop_assert!(positions.into_iter().flatten().all(|position| position.index < TOO_HIGH));
        }
    }
}
