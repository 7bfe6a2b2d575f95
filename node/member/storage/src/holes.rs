//! Remembers which pages of a redb file were returned to the file system, so that none is released twice. No I/O.

use std::ops::Range;

use super::page::PAGE_BYTES;

/// One bit for each page. After a restart, no page is known to be a hole.
#[derive(Debug, Default)]
pub(super) struct Holes(Vec<u64>);

impl Holes {
    /// Records that these bytes were released, or written.
    pub(super) fn set(&mut self, bytes: Range<u64>, is_hole: bool) {
        for page in pages(bytes) {
            let (word, bit) = (page / 64, 1 << (page % 64));
            if is_hole {
                self.0.resize(self.0.len().max(word + 1), 0);
                self.0[word] |= bit;
            } else if let Some(word) = self.0.get_mut(word) {
                *word &= !bit;
            }
        }
    }

    /// Returns how many of these bytes may take space.
    pub(super) fn stored_bytes(&self, bytes: Range<u64>) -> u64 {
        let is_stored = |page: &usize| self.0.get(page / 64).is_none_or(|word| word >> (page % 64) & 1 == 0);
        pages(bytes).filter(is_stored).count() as u64 * PAGE_BYTES
    }
}

fn pages(bytes: Range<u64>) -> Range<usize> {
    let number = |page| usize::try_from(page).expect("the number of a page fits");
    number(bytes.start / PAGE_BYTES)..number(bytes.end.div_ceil(PAGE_BYTES))
}
