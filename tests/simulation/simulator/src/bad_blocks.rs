//! The blocks of a simulated disk that return other bytes than were written.
//!
//! The correct bytes stay in the file. So all damage can end with the other faults, and the run can check that the store
//! recovers.

use std::collections::BTreeMap;

/// Size of a block.
pub(super) const BLOCK_BYTES: usize = 4096;

/// A way in which a disk damages data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    FlippedBit,
    ZeroedBlock,
    /// The disk reports a write as done, and keeps the old bytes.
    LostWrite,
    /// A write is lost, and overwrites another place in the file.
    MisdirectedWrite,
}

/// The wrong content of blocks, by file and block.
#[derive(Debug, Clone, Default)]
pub(super) struct BadBlocks(BTreeMap<(u64, usize), Vec<u8>>);

impl BadBlocks {
    /// Returns the content of a block for the caller to damage. `bytes` is the correct content of the file.
    pub(super) fn block(&mut self, file: u64, block: usize, bytes: &[u8]) -> &mut Vec<u8> {
        self.0.entry((file, block)).or_insert_with(|| {
            let mut content = bytes.chunks(BLOCK_BYTES).nth(block).unwrap_or_default().to_vec();
            content.resize(BLOCK_BYTES, 0);
            content
        })
    }

    /// Replaces the bytes of a read that bad blocks cover.
    pub(super) fn read(&mut self, file: u64, offset: usize, buffer: &mut [u8]) {
        self.overlaps(file, offset, buffer.len(), |content, at| buffer[at..][..content.len()].copy_from_slice(content));
    }

    /// Applies a write to the bad blocks that it covers.
    pub(super) fn write(&mut self, file: u64, offset: usize, bytes: &[u8]) {
        self.overlaps(file, offset, bytes.len(), |content, at| content.copy_from_slice(&bytes[at..][..content.len()]));
    }

    /// Sets a range to zeros, as a truncation or a release does.
    pub(super) fn discard(&mut self, file: u64, bytes: std::ops::Range<usize>) {
        self.overlaps(file, bytes.start, bytes.len(), |content, _| content.fill(0));
    }

    /// Visits each part of a bad block that lies in a range, with its offset in that range.
    fn overlaps(&mut self, file: u64, offset: usize, length: usize, mut visit: impl FnMut(&mut [u8], usize)) {
        let end = offset + length;
        for ((_, block), content) in self.0.range_mut((file, offset / BLOCK_BYTES)..(file, end.div_ceil(BLOCK_BYTES))) {
            let start = block * BLOCK_BYTES;
            let (from, to) = (offset.max(start), end.min(start + BLOCK_BYTES));
            visit(&mut content[from - start..to - start], from - offset);
        }
    }
}
