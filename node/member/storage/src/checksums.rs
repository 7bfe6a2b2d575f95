//! The expected checksum of each page of a redb file.
//!
//! redb reads a page only after its parent, which has the page's checksum. This module remembers the checksums in every
//! verified parent, and those of all written pages. `docs/storage.md#why-pages-are-verified-with-their-parents` has the
//! reasons.
//!
//! # Invariants
//!
//! - A page is accepted only if this process wrote the same bytes there, or a chain of checksums leads to it from the header.
//! - A write replaces an entry, and a parent never does. The parents of an open transaction have outdated checksums.
//!
//! # Why some writes are skipped
//!
//! At a commit, redb reads each changed page again to compute its checksum, and then writes it again. All pages of a checkpoint
//! that is larger than redb's cache would reach the disk twice.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use twox_hash::XxHash3_64;

use super::page::{Header, Layout, Link, PAGE_BYTES, Page};

/// Number of entries that are allocated together.
const BLOCK_ENTRIES: usize = 1024;
/// An entry has 31 bits of a checksum and this flag. With it, the checksum is our own, of the whole page.
const WRITTEN: u32 = 1;
const UNKNOWN: u32 = 0;

/// The expected checksums. They take up to 4 bytes for each 4 KiB of the file.
#[derive(Debug, Default)]
pub(super) struct Checksums(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    header: Header,
    blocks: Vec<Option<Box<[u32; BLOCK_ENTRIES]>>>,
    /// By offset, for the few pages that do not have the default layout.
    layouts: BTreeMap<u64, Layout>,
    /// The end and the whole hash of each written page that the open transaction has read again, by offset.
    reread: BTreeMap<u64, (u64, u64)>,
}

impl Checksums {
    /// Returns the header that was read or written last.
    pub(super) fn header(&self) -> Header {
        self.known().header
    }

    /// Records bytes that redb writes. Returns `false` if the file already has them.
    pub(super) fn written(&self, offset: u64, bytes: &[u8]) -> bool {
        if offset == 0 {
            self.known().header = Header::parse(bytes).unwrap_or_default();
            return true;
        }
        let (hash, mut known) = (XxHash3_64::oneshot(bytes), self.known());
        let end = offset + bytes.len() as u64;
        let is_same = known.reread.get(&offset) == Some(&(end, hash));
        while let Some((&start, _)) = known.reread.range(..end).next_back().filter(|(_, (end, _))| *end > offset) {
            known.reread.remove(&start);
        }
        *known.entry(offset) = written_entry(hash);
        known.layouts.remove(&offset);
        !is_same
    }

    /// Call this when the file may change without a write.
    pub(super) fn forget_reread(&self) {
        self.known().reread.clear();
    }

    /// Returns whether the header is valid, and records its roots.
    pub(super) fn verify_header(&self, bytes: &[u8]) -> bool {
        let Some(header) = Header::parse(bytes) else { return false };
        let mut known = self.known();
        known.header = header;
        header.tables.into_iter().chain(header.system).for_each(|root| known.learn(root));
        true
    }

    /// Returns whether a page has its expected content, and records the checksums of its children.
    /// Set `may_be_rewritten` if a commit reads the page. An identical write of it is then skipped.
    pub(super) fn verify(&self, offset: u64, bytes: &[u8], may_be_rewritten: bool) -> bool {
        let mut known = self.known();
        let (expected, layout) = (*known.entry(offset), known.layouts.get(&offset).copied().unwrap_or_default());
        drop(known);
        if expected & WRITTEN != 0 {
            let hash = XxHash3_64::oneshot(bytes);
            if may_be_rewritten && written_entry(hash) == expected {
                self.known().reread.insert(offset, (offset + bytes.len() as u64, hash));
            }
            return written_entry(hash) == expected;
        }
        let is_expected = |page: &Page| page.checksum().map(linked_entry) == Some(expected);
        let Some(page) = Page::parse(bytes, layout).filter(is_expected) else { return false };
        let mut links = page.links().peekable();
        if links.peek().is_some() {
            let mut known = self.known();
            links.for_each(|link| known.learn(link));
        }
        true
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
    fn entry(&mut self, offset: u64) -> &mut u32 {
        let page = usize::try_from(offset / PAGE_BYTES).expect("the number of a page fits");
        let block = page / BLOCK_ENTRIES;
        if self.blocks.len() <= block {
            self.blocks.resize(block + 1, None);
        }
        &mut self.blocks[block].get_or_insert_with(|| Box::new([UNKNOWN; BLOCK_ENTRIES]))[page % BLOCK_ENTRIES]
    }

    fn learn(&mut self, link: Link) {
        let entry = self.entry(link.offset);
        if *entry == UNKNOWN {
            *entry = linked_entry(link.checksum);
            if link.layout != Layout::default() {
                self.layouts.insert(link.offset, link.layout);
            }
        }
    }
}

fn written_entry(hash: u64) -> u32 {
    lowest_bits(hash.into()) | WRITTEN
}

fn linked_entry(checksum: u128) -> u32 {
    (lowest_bits(checksum) & !WRITTEN).max(2)
}

fn lowest_bits(checksum: u128) -> u32 {
    u32::try_from(checksum & u128::from(u32::MAX)).expect("the other bits are cleared")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_skipped_only_if_the_file_still_has_the_same_page() {
        let (checksums, page) = (Checksums::default(), [7; 8192]);
        let rewrites_after = |between: &dyn Fn()| {
            assert!(checksums.written(16384, &page) && checksums.verify(16384, &page, true));
            between();
            checksums.written(16384, &page)
        };
        assert!(!rewrites_after(&|| ()));
        assert!(!rewrites_after(&|| _ = checksums.written(24576, &[1; 4096])));
        for (offset, bytes) in [(16384, 8192), (20480, 4096), (8192, 16384)] {
            assert!(rewrites_after(&|| _ = checksums.written(offset, &vec![1; bytes])), "{bytes} bytes at {offset}");
        }
        assert!(rewrites_after(&|| checksums.forget_reread()));
    }
}
