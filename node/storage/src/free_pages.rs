//! Unused pages of a redb file, read from the file itself: redb has no function for it, and its file hardly ever shrinks.
//!
//! ```text
//!  header ─▶ root of the system tables ─▶ table `allocator_state` ─▶ one bitmap for each region and size of pages
//! ```
//!
//! Each checkpoint writes this table with its commit (`set_quick_repair`). The format is in redb's design document. If
//! the file has another format, or the table is from an earlier commit, no pages are reported. A test compares the
//! result with redb's own count.

use std::io;
use std::ops::Range;

use super::disk::DiskFile;

const MAGIC: &[u8; 9] = b"redb\x1a\x0a\xa9\x0d\x0a";
const FORMAT_VERSION: u8 = 3;
const HEADER_BYTES: usize = 320;
const SLOT_BYTES: usize = 128;
const LEAF: u8 = 1;
const BRANCH: u8 = 2;
const ALLOCATOR_TABLE: &[u8] = b"allocator_state";
/// Kinds of keys in the allocator table.
const REGION: u8 = 3;
const TRANSACTION: u8 = 5;
/// A larger page of the system tables means that the file was misread.
const MAX_PAGE_BYTES: u64 = 64 << 20;

/// Returns the sorted byte ranges of the unused pages, or `None` if they can't be determined.
pub(super) fn free_ranges(file: &dyn DiskFile) -> io::Result<Option<Vec<Range<u64>>>> {
    let mut header = vec![0; HEADER_BYTES];
    file.read_at(0, &mut header)?;
    let Some((tree, transaction)) = Tree::open(file, &header) else { return Ok(None) };
    let (mut table, mut regions, mut saved_by) = (None, Vec::new(), None);
    tree.visit(tree.root, None, &mut |name, definition| {
        if name == ALLOCATOR_TABLE && definition.get(9) == Some(&1) {
            table = u64_at(definition, 10);
        }
    })?;
    let Some(table) = table else { return Ok(None) };
    let read = tree.visit(table, Some(5), &mut |key, value| match key[0] {
        REGION => regions.push((u32_at(key, 1), value.to_vec())),
        TRANSACTION => saved_by = u64_at(value, 0),
        _ => {}
    })?;
    if read.is_none() || saved_by != Some(transaction) {
        return Ok(None);
    }
    let mut ranges = Vec::new();
    for (region, bitmaps) in regions {
        if region.and_then(|region| tree.add_free(region, &bitmaps, &mut ranges)).is_none() {
            return Ok(None);
        }
    }
    ranges.sort_unstable_by_key(|range| range.start);
    Ok(Some(joined(ranges)))
}

fn joined(ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    let mut joined: Vec<Range<u64>> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => joined.push(range),
        }
    }
    joined
}

/// The system tables as of the last commit.
struct Tree<'a> {
    file: &'a dyn DiskFile,
    root: u64,
    page_bytes: u64,
    region_header_bytes: u64,
    region_bytes: u64,
}

impl<'a> Tree<'a> {
    /// The tree, and the number of the transaction that has written it.
    fn open(file: &'a dyn DiskFile, header: &[u8]) -> Option<(Self, u64)> {
        let slot = header.get(64 + SLOT_BYTES * usize::from(header[9] & 1)..)?;
        if !header.starts_with(MAGIC) || slot[0] != FORMAT_VERSION || slot[2] != 1 {
            return None;
        }
        let page_bytes = u64::from(u32_at(header, 12)?);
        let region_header_bytes = u64::from(u32_at(header, 16)?) * page_bytes;
        let region_bytes = region_header_bytes + u64::from(u32_at(header, 20)?) * page_bytes;
        Some((
            Self { file, root: u64_at(slot, 40)?, page_bytes, region_header_bytes, region_bytes },
            u64_at(slot, 104)?,
        ))
    }

    /// Returns the byte range of a page. A page number encodes its order (size as a power of two), region and index.
    fn range(&self, order: u32, region: u64, index: u64) -> Range<u64> {
        let bytes = self.page_bytes << order;
        let start = self.page_bytes + region * self.region_bytes + self.region_header_bytes + index * bytes;
        start..start + bytes
    }

    /// Visits the keys and values below a page; `None` if something is not as expected.
    fn visit(
        &self,
        page: u64,
        key_bytes: Option<usize>,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> io::Result<Option<()>> {
        let order = u32::try_from(page >> 59).expect("5 bits");
        let range = self.range(order, page >> 20 & 0xf_ffff, page & (0xf_ffff >> order));
        if range.end - range.start > MAX_PAGE_BYTES || range.end > self.file.len()? {
            return Ok(None);
        }
        let mut bytes = vec![0; usize::try_from(range.end - range.start).expect("checked above")];
        self.file.read_at(range.start, &mut bytes)?;
        let count = usize::from(u16::from_le_bytes([bytes[2], bytes[3]]));
        match bytes[0] {
            LEAF => Ok(visit_leaf(&bytes, count, key_bytes, visit)),
            BRANCH => {
                for child in 0..=count {
                    let Some(child) = u64_at(&bytes, 8 + 16 * (count + 1) + 8 * child) else { return Ok(None) };
                    if self.visit(child, key_bytes, visit)?.is_none() {
                        return Ok(None);
                    }
                }
                Ok(Some(()))
            }
            _ => Ok(None),
        }
    }

    /// Adds the unused pages of a region. A clear bit marks an unused page of the bitmap's size.
    fn add_free(&self, region: u32, bitmaps: &[u8], ranges: &mut Vec<Range<u64>>) -> Option<()> {
        let largest = u32::from(*bitmaps.first()?);
        let mut start = 8 + 4 * (largest as usize + 1);
        for order in 0..=largest {
            let end = u32_at(bitmaps, 8 + 4 * order as usize)? as usize;
            let bitmap = bitmaps.get(start..end)?;
            // A bitmap is a tree; its last level has the pages.
            let height = u32_at(bitmap, 0)? as usize;
            let level = if height < 2 { 4 + 4 * height } else { u32_at(bitmap, 4 * (height - 1))? as usize };
            let pages = u32_at(bitmap, level)?;
            let words = bitmap.get(level + 4..)?;
            for page in 0..pages {
                let byte = *words.get(page as usize / 8)?;
                if byte >> (page % 8) & 1 == 0 {
                    ranges.push(self.range(order, u64::from(region), u64::from(page)));
                }
            }
            start = end;
        }
        Some(())
    }
}

fn visit_leaf(bytes: &[u8], count: usize, key_bytes: Option<usize>, visit: &mut dyn FnMut(&[u8], &[u8])) -> Option<()> {
    let ends = if key_bytes.is_some() { 4 } else { 4 + 4 * count };
    let first_key = ends + 4 * count;
    let key_end = |entry: usize| match key_bytes {
        Some(length) => Some(first_key + length * (entry + 1)),
        None => u32_at(bytes, 4 + 4 * entry).map(|end| end as usize),
    };
    let mut key = first_key;
    let mut value = key_end(count.checked_sub(1)?)?;
    for entry in 0..count {
        let (key_end, value_end) = (key_end(entry)?, u32_at(bytes, ends + 4 * entry)? as usize);
        visit(bytes.get(key..key_end)?, bytes.get(value..value_end)?);
        (key, value) = (key_end, value_end);
    }
    Some(())
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes.get(offset..)?.first_chunk().map(|bytes| u32::from_le_bytes(*bytes))
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    bytes.get(offset..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}
