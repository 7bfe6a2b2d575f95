//! Collects small writes, and returns them in the order of their offsets, with neighbours joined. No I/O.
//!
//! redb flushes its pages in the order of a hash table. A checkpoint syncs after each step, so the operating system can't
//! sort them either. Without this buffer, even pages that are next to each other would each be a request to the disk.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Pages that redb has written, but the file does not have yet. No two of them overlap.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    pages: BTreeMap<u64, Arc<[u8]>>,
    bytes: usize,
    /// The end of the last write.
    position: u64,
}

impl WriteBuffer {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn insert(&mut self, offset: u64, page: Arc<[u8]>) {
        self.remove(offset..offset + page.len() as u64);
        self.bytes += page.len();
        self.pages.insert(offset, page);
    }

    /// Removes each page that overlaps these bytes. redb writes over a part of a page only after it has freed that page.
    pub(super) fn remove(&mut self, bytes: Range<u64>) {
        while let Some((&offset, page)) = self.pages.range(..bytes.end).next_back()
            && offset + page.len() as u64 > bytes.start
        {
            self.bytes -= page.len();
            self.pages.remove(&offset);
        }
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        self.pages.contains_key(&offset)
    }

    /// Whether the buffer has exactly this page.
    pub(super) fn has_same(&self, offset: u64, page: &[u8]) -> bool {
        self.pages.get(&offset).is_some_and(|buffered| **buffered == *page)
    }

    /// Fills `out` with the page at `offset`. Returns whether the buffer has it.
    pub(super) fn read(&self, offset: u64, out: &mut [u8]) -> bool {
        self.pages.get(&offset).filter(|page| page.len() == out.len()).map(|page| out.copy_from_slice(page)).is_some()
    }

    /// Copies adjacent pages to `joined`, until it has `max_bytes`, and returns their offset. The writes sweep over the file.
    pub(super) fn next_write(&mut self, max_bytes: usize, joined: &mut Vec<u8>) -> u64 {
        let first = self.pages.range(self.position..).next().or_else(|| self.pages.first_key_value());
        let start = first.map_or(0, |(offset, _)| *offset);
        joined.clear();
        for (offset, page) in self.pages.range(start..) {
            if *offset != start + joined.len() as u64 || joined.len() >= max_bytes {
                break;
            }
            joined.extend_from_slice(page);
        }
        self.position = start + joined.len() as u64;
        start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_joined_and_a_later_write_replaces_the_pages_that_it_overlaps() {
        let mut buffer = WriteBuffer::default();
        for (offset, page) in [(8, &[1, 1][..]), (2, &[2, 2]), (12, &[3, 3, 3, 3]), (0, &[4, 4]), (14, &[5, 5])] {
            buffer.insert(offset, page.into());
        }
        let mut page = [0; 2];
        assert!(!buffer.read(12, &mut page) && buffer.read(14, &mut page) && page == [5, 5]);
        let (mut writes, mut joined) = (Vec::new(), Vec::new());
        while buffer.bytes() > 0 {
            let offset = buffer.next_write(100, &mut joined);
            buffer.remove(offset..offset + joined.len() as u64);
            writes.push((offset, joined.clone()));
        }
        assert_eq!(writes, [(0, vec![4, 4, 2, 2]), (8, vec![1, 1]), (14, vec![5, 5])]);
    }
}
