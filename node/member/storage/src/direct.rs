//! Reads from the device, without the cache of Linux.
//!
//! # Why direct I/O
//!
//! Linux caches a large write as one unit, and ignores the advice to drop only a part of it. The advice to drop more would remove
//! pages that clients need.

use std::fs::File;
use std::io;
use std::num::NonZero;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use rustix::fs::{Advice, Mode, OFlags, fadvise, open};

/// Alignment of the buffer. The offset and the length of a page are multiples of it, too.
const ALIGNMENT_BYTES: usize = 4096;
/// The largest unit of the cache, with memory pages of 4 KiB.
const CACHE_UNIT_BYTES: u64 = 2 << 20;

/// Fills `buffer`. If direct I/O is not possible, asks Linux to drop the surrounding pages, and reads through the cache.
pub(super) fn read_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
    // A duplicate of the descriptor would share its flags. Opening takes far less time than a read from the device.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    if let Ok(direct) = open(path, OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()) {
        match read_aligned(&direct.into(), offset, buffer) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            read => return read,
        }
    }
    let start = offset - offset % CACHE_UNIT_BYTES;
    let end = (offset + buffer.len() as u64).next_multiple_of(CACHE_UNIT_BYTES);
    // If this fails, the cache serves the read, as it would serve a client's.
    let _ = fadvise(file, start, NonZero::new(end - start), Advice::DontNeed);
    file.read_exact_at(buffer, offset)
}

fn read_aligned(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
    let mut memory = vec![0_u8; buffer.len() + ALIGNMENT_BYTES];
    let start = memory.as_ptr().align_offset(ALIGNMENT_BYTES);
    let aligned = &mut memory[start..start + buffer.len()];
    file.read_exact_at(aligned, offset)?;
    buffer.copy_from_slice(aligned);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_range_is_read_and_a_short_file_is_reported() {
        let (file, bytes) = (tempfile::tempfile().unwrap(), Vec::from_iter((0..251).cycle().take(10_000)));
        file.write_all_at(&bytes, 0).unwrap();
        for range in [4096..8192, 0..320, 7..9000] {
            let mut read = vec![0; range.len()];
            read_at(&file, range.start as u64, &mut read).unwrap();
            assert_eq!(read, bytes[range]);
        }
        assert_eq!(read_at(&file, 8192, &mut [0; 4096]).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
