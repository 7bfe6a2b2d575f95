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

/// Visits the byte ranges of the unused pages in ascending order. Visits none if they can't be determined.
pub(super) fn visit_free(trees: Trees<'_>, header: Header, visit: &mut dyn FnMut(Range<u64>) -> ControlFlow<()>) {
    let Ok(table) = trees.root(header.system, ALLOCATOR_TABLE) else { return };
    let mut saved_by = None;
    let read = trees.range(table, &[TRANSACTION], &mut |key, value| {
        saved_by = u64_at(value, 0).filter(|_| key.first() == Some(&TRANSACTION));
        ControlFlow::Break(())
    });
    if read.is_err() || saved_by != Some(header.transaction) {
        return;
    }
    // The regions before a bad page were verified, so the error changes nothing.
    let _ = trees.range(table, &[], &mut |key, value| {
        let mut ranges = Vec::new();
        if key.first() != Some(&REGION) || u32_at(key, 1).and_then(|at| add_free(at, value, &mut ranges)).is_none() {
            return ControlFlow::Continue(());
        }
        ranges.sort_unstable_by_key(|range| range.start);
        joined(ranges).into_iter().try_for_each(&mut *visit)
    });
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
        for (byte, first) in words.get(..pages.div_ceil(8) as usize)?.iter().zip((0..).step_by(8)) {
            let is_free = |page: &u32| byte >> (page % 8) & 1 == 0;
            for page in (first..pages.min(first + 8)).take_while(|_| *byte != u8::MAX).filter(is_free) {
                let offset = offset_of(order, u64::from(region), u64::from(page));
                ranges.push(offset..offset + (PAGE_BYTES << order));
            }
        }
        start = end;
    }
    Some(())
}
