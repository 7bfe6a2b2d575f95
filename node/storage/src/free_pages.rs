//! Unused pages of a redb file, read from the file itself: redb has no function for it, and its file hardly ever shrinks.
//!
//! ```text
//!  header ─▶ root of the system tables ─▶ table `allocator_state` ─▶ one bitmap for each region and size of pages
//! ```
//!
//! Each checkpoint writes this table with its commit (`set_quick_repair`). The format is in redb's design document. If
//! the table is damaged or from an earlier commit, no pages are reported. A test compares the result with redb's own count.

use std::ops::{ControlFlow, Range};

use super::page::{Header, PAGE_BYTES, offset_of, u32_at, u64_at};
use super::tree::Trees;

const ALLOCATOR_TABLE: &str = "allocator_state";
/// Kinds of keys in the allocator table.
const REGION: u8 = 3;
const TRANSACTION: u8 = 5;

/// Returns the sorted byte ranges of the unused pages, or `None` if they can't be determined.
pub(super) fn free_ranges(trees: Trees<'_>, header: Header) -> Option<Vec<Range<u64>>> {
    let (mut ranges, mut saved_by, mut is_valid) = (Vec::new(), None, true);
    let table = trees.root(header.system, ALLOCATOR_TABLE).ok()?;
    let read = trees.range(table, &[], &mut |key, value| {
        match key.first() {
            Some(&REGION) => {
                is_valid &= u32_at(key, 1).and_then(|region| add_free(region, value, &mut ranges)).is_some()
            }
            Some(&TRANSACTION) => saved_by = u64_at(value, 0),
            _ => {}
        }
        ControlFlow::Continue(())
    });
    ranges.sort_unstable_by_key(|range| range.start);
    (read.is_ok() && is_valid && saved_by == Some(header.transaction)).then(|| joined(ranges))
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

/// Adds the unused pages of a region. A clear bit marks an unused page of the bitmap's size.
fn add_free(region: u32, bitmaps: &[u8], ranges: &mut Vec<Range<u64>>) -> Option<()> {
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
                let offset = offset_of(order, u64::from(region), u64::from(page));
                ranges.push(offset..offset + (PAGE_BYTES << order));
            }
        }
        start = end;
    }
    Some(())
}
