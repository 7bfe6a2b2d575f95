//! The header and the pages of a redb file, as redb's design document describes them. No I/O.
//!
//! ```text
//!  header ─┬─▶ catalog of our tables ────▶ root of a table ─▶ branch ─▶ leaf
//!          └─▶ catalog of redb's tables ─▶ …                each arrow carries the checksum of its target
//! ```
//!
//! The bytes may be damaged, so no function here panics. `None` means that they are not a valid page.

use std::ops::Range;

use twox_hash::XxHash3_128;

/// Size of the smallest page. The others are larger by a power of two.
pub(super) const PAGE_BYTES: u64 = 4096;
const REGION_PAGES: u32 = 1 << 20;
/// The first bytes of the file.
pub(super) const MAGIC: &[u8; 9] = b"redb\x1a\x0a\xa9\x0d\x0a";
/// The version of redb's file format that this module reads.
pub(super) const FORMAT_VERSION: u8 = 3;
const SLOT_BYTES: usize = 128;
const LEAF: u8 = 1;
const BRANCH: u8 = 2;

/// The place of a page, and the checksum that its parent has for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) offset: u64,
    pub(super) bytes: u64,
    pub(super) checksum: u128,
    pub(super) layout: Layout,
}

/// The properties of a tree that are needed to read its pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Layout {
    /// The size of all keys, if it is fixed.
    key_bytes: Option<usize>,
    value_bytes: Option<usize>,
    /// Whether the values are definitions of tables.
    is_catalog: bool,
}

/// The last commit of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Header {
    /// The catalog of our tables.
    pub(super) tables: Option<Link>,
    /// The catalog of redb's own tables.
    pub(super) system: Option<Link>,
    pub(super) transaction: u64,
}

impl Header {
    /// Verifies and reads a header. No checksum covers the sizes of pages and regions, so they must have redb's defaults.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let sizes = (u64::from(u32_at(bytes, 12)?), u32_at(bytes, 16)?, u32_at(bytes, 20)?);
        let slot = verified_slot(bytes, usize::from(bytes[9] & 1))?;
        let is_valid = sizes == (PAGE_BYTES, 0, REGION_PAGES) && slot[0] == FORMAT_VERSION;
        let layout = Layout { is_catalog: true, ..Layout::default() };
        let root =
            |flag: usize, at: usize| Link::read(&slot[at..], &slot[at + 8..], layout).filter(|_| slot[flag] != 0);
        is_valid.then_some(Self { tables: root(1, 8), system: root(2, 40), transaction: u64_at(slot, 104)? })
    }
}

/// Returns the format version of a header that a newer redb has written. After an interrupted upgrade, only one slot has it.
pub(super) fn newer_format(header: &[u8]) -> Option<u8> {
    (0..2).filter_map(|number| Some(verified_slot(header, number)?[0])).find(|version| *version > FORMAT_VERSION)
}

/// Returns one of the two commit slots of a header, if it has its checksum.
fn verified_slot(header: &[u8], number: usize) -> Option<&[u8]> {
    let slot = header.get(64 + SLOT_BYTES * number..)?.get(..SLOT_BYTES)?;
    (header.starts_with(MAGIC) && u128_at(slot, 112)? == XxHash3_128::oneshot(&slot[..112])).then_some(slot)
}

/// Returns the offset of a page. Its size is [`PAGE_BYTES`] times 2 to the power of `order`.
pub(super) fn offset_of(order: u32, region: u64, index: u64) -> u64 {
    PAGE_BYTES + region * u64::from(REGION_PAGES) * PAGE_BYTES + index * (PAGE_BYTES << order)
}

impl Link {
    /// Returns the size of the page.
    pub(super) fn len(self) -> usize {
        usize::try_from(self.bytes).expect("a verified page fits into memory")
    }

    fn read(number: &[u8], checksum: &[u8], layout: Layout) -> Option<Self> {
        let number = u64_at(number, 0)?;
        let order = u32::try_from(number >> 59).ok()?;
        let offset = offset_of(order, number >> 20 & 0xf_ffff, number & (0xf_ffff >> order));
        Some(Self { offset, bytes: PAGE_BYTES << order, checksum: u128_at(checksum, 0)?, layout })
    }

    /// Returns the root of a table from its definition in a catalog. An empty table has none.
    pub(super) fn root_of(definition: &[u8]) -> Option<Self> {
        let size = |at: usize| u32_at(definition, at + 1).filter(|_| definition[at] != 0).map(|size| size as usize);
        let layout = Layout { key_bytes: size(42), value_bytes: size(47), is_catalog: false };
        Self::read(definition.get(10..)?, definition.get(18..)?, layout).filter(|_| definition[9] != 0)
    }
}

/// Returns the number of records of a table from its definition in a catalog.
pub(super) fn records_of(definition: &[u8]) -> usize {
    u64_at(definition, 1).unwrap_or(0) as usize
}

/// A branch or a leaf.
#[derive(Debug, Clone, Copy)]
pub(super) struct Page<'a> {
    bytes: &'a [u8],
    layout: Layout,
    /// Number of keys, at least 1. A branch has one child more.
    pub(super) keys: usize,
    pub(super) is_leaf: bool,
}

impl<'a> Page<'a> {
    pub(super) fn parse(bytes: &'a [u8], layout: Layout) -> Option<Self> {
        let &[kind @ (LEAF | BRANCH), _, low, high] = bytes.first_chunk()? else { return None };
        let keys = usize::from(u16::from_le_bytes([low, high]));
        (keys > 0).then_some(Self { bytes, layout, keys, is_leaf: kind == LEAF })
    }

    /// Computes the checksum that the parent must have. It covers the used part of the page.
    pub(super) fn checksum(&self) -> Option<u128> {
        self.used().map(XxHash3_128::oneshot)
    }

    /// Returns the used part of the page.
    pub(super) fn used(&self) -> Option<&'a [u8]> {
        let end = if self.is_leaf { self.value_start(self.keys) } else { self.key_start(self.keys) };
        self.bytes.get(..end?)
    }

    /// Returns a key. In a branch, no key of the child with the same number is greater.
    pub(super) fn key(&self, number: usize) -> Option<&'a [u8]> {
        self.bytes.get(self.key_start(number)?..self.key_start(number + 1)?)
    }

    /// Returns the number of the first key that is not less than `key`, or the number of keys.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        self.position_from(0, key)
    }

    /// Returns the numbers of the records with `from <= key < to`, or of the children that may have such records.
    pub(super) fn entries_in(&self, from: &[u8], to: &[u8]) -> Range<usize> {
        let first = if from.is_empty() { 0 } else { self.position(from) };
        // Most ranges are short, and end at the same place.
        let is_longer = first < self.keys && self.key(first).is_some_and(|key| key < to);
        let end = if is_longer { self.position_from(first + 1, to) } else { first };
        first..end + usize::from(!self.is_leaf)
    }

    fn position_from(&self, mut low: usize, key: &[u8]) -> usize {
        let mut high = self.keys;
        while low < high {
            let middle = low.midpoint(high);
            if self.key(middle).is_some_and(|found| found < key) { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// Returns a value of a leaf.
    pub(super) fn value(&self, number: usize) -> Option<&'a [u8]> {
        self.bytes.get(self.value_start(number)?..self.value_start(number + 1)?)
    }

    /// Returns the places of a key and its value in a leaf.
    pub(super) fn bounds(&self, number: usize) -> Option<(Range<usize>, Range<usize>)> {
        let key = self.key_start(number)?..self.key_start(number + 1)?;
        let value = self.value_start(number)?..self.value_start(number + 1)?;
        self.bytes.get(key.clone()).and(self.bytes.get(value.clone())).map(|_| (key, value))
    }

    /// Returns keys and values of a leaf with the default layout. It is faster than a lookup of each one.
    pub(super) fn records(self, numbers: Range<usize>) -> Option<impl Iterator<Item = Option<(&'a [u8], &'a [u8])>>> {
        let (key_ends, value_ends) = self.bytes.get(4..4 + 8 * self.keys)?.as_chunks().0.split_at(self.keys);
        let (mut key_start, mut value_start) = (self.key_start(numbers.start)?, self.value_start(numbers.start)?);
        let next = move |start: &mut usize, end: &[u8; 4]| {
            let end = u32::from_le_bytes(*end) as usize;
            self.bytes.get(std::mem::replace(start, end)..end)
        };
        let ends = key_ends.get(numbers.clone())?.iter().zip(value_ends.get(numbers)?);
        Some(ends.map(move |(key_end, value_end)| next(&mut key_start, key_end).zip(next(&mut value_start, value_end))))
    }

    /// Returns a child of a branch.
    pub(super) fn child(&self, number: usize) -> Option<Link> {
        let numbers = 8 + 16 * (self.keys + 1);
        Link::read(self.bytes.get(numbers + 8 * number..)?, self.bytes.get(8 + 16 * number..)?, self.layout)
    }

    /// Returns all pages that this one refers to: the children of a branch, or the roots in a leaf of a catalog.
    pub(super) fn links(self) -> impl Iterator<Item = Link> {
        let count = match (self.is_leaf, self.layout.is_catalog) {
            (false, _) => self.keys + 1,
            (true, true) => self.keys,
            (true, false) => 0,
        };
        (0..count).filter_map(move |at| if self.is_leaf { Link::root_of(self.value(at)?) } else { self.child(at) })
    }

    /// Returns the size of a list with the end of each key or value. A fixed size needs no list.
    fn ends_bytes(&self, fixed: Option<usize>) -> usize {
        if fixed.is_some() { 0 } else { 4 * self.keys }
    }

    fn key_start(&self, number: usize) -> Option<usize> {
        let Layout { key_bytes, value_bytes, .. } = self.layout;
        let (ends, others) = if self.is_leaf { (4, self.ends_bytes(value_bytes)) } else { (32 + 24 * self.keys, 0) };
        self.start(number, ends + self.ends_bytes(key_bytes) + others, ends, key_bytes)
    }

    fn value_start(&self, number: usize) -> Option<usize> {
        let ends = 4 + self.ends_bytes(self.layout.key_bytes);
        self.start(number, self.key_start(self.keys)?, ends, self.layout.value_bytes)
    }

    fn start(&self, number: usize, first: usize, ends: usize, fixed: Option<usize>) -> Option<usize> {
        match (fixed, number) {
            (Some(bytes), _) => Some(first + bytes * number),
            (None, 0) => Some(first),
            (None, _) => u32_at(self.bytes, ends + 4 * (number - 1)).map(|end| end as usize),
        }
    }
}

/// Overwrites a damaged page with a leaf that has one meaningless record.
///
/// redb does not check the kind of a page that it merges with a branch. So the bytes are also a valid branch with one key.
pub(super) fn write_placeholder(page: &mut [u8]) {
    page.fill(0);
    page[..4].copy_from_slice(&[LEAF, 0, 1, 0]);
    // The end of the leaf's key, of its value, and of the branch's key.
    for (at, end) in [(4, 13), (8, 64), (56, 61)] {
        page[at] = end;
    }
}

/// Reads a little-endian number.
pub(super) fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes.get(offset..)?.first_chunk().map(|bytes| u32::from_le_bytes(*bytes))
}

/// Reads a little-endian number.
pub(super) fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    bytes.get(offset..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

fn u128_at(bytes: &[u8], offset: usize) -> Option<u128> {
    bytes.get(offset..)?.first_chunk().map(|bytes| u128::from_le_bytes(*bytes))
}
