//! Reads from the kernel's cache without waiting, and notices when a file's reads reach the device.
//!
//! # Why ordinary reads must confirm the cache
//!
//! A read without waiting is tried only shortly after an ordinary read was quick. That saves a system call for each page while the kernel has
//! none of them. It also leaves some ordinary reads, whose times show a slow member.
//!
//! # Why lookups end the cold time
//!
//! A cold lane rehearses each entry. A kernel can drop idle pages even if all data fits into memory, and a busy lane would then pay for a
//! single miss with millions of rehearsals.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Instant;

/// A quick read takes less than this, plus the time for its bytes.
const QUICK_US: u64 = 50;
const BYTES_PER_US: u64 = 1000;
const CONFIRMED_FOR_US: u64 = 100_000;
/// Number of slow reads in a row that make a file cold. A single one may have waited for a CPU.
const SLOW_READS: u32 = 4;
const COLD_FOR_US: u64 = 600_000_000;
/// Number of lookups without a read from the device after which a file is no longer cold. Their rehearsals take about as long as
/// one read of a slow disk.
const COLD_FOR_LOOKUPS: u64 = 20_000;

/// The recent reads of one file. The times are microseconds since it was opened.
#[derive(Debug)]
pub(super) struct KernelCache {
    opened: Instant,
    confirmed_until: AtomicU64,
    /// It is 0 while the file is not cold.
    cold_until: AtomicU64,
    /// Since the last read from the device.
    lookups: AtomicU64,
    slow_reads: AtomicU32,
}

impl KernelCache {
    pub(super) fn new() -> Self {
        let (confirmed_until, cold_until, lookups, slow_reads) = Default::default();
        Self { opened: Instant::now(), confirmed_until, cold_until, lookups, slow_reads }
    }

    /// Runs and measures an ordinary read.
    pub(super) fn read(&self, file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let began = self.now();
        file.read_exact_at(buffer, offset)?;
        let now = self.now();
        if now - began < QUICK_US + buffer.len() as u64 / BYTES_PER_US {
            self.slow_reads.store(0, Ordering::Relaxed);
            self.confirmed_until.store(now + CONFIRMED_FOR_US, Ordering::Relaxed);
        } else if self.slow_reads.fetch_add(1, Ordering::Relaxed) >= SLOW_READS - 1 {
            self.become_cold(now);
        }
        Ok(())
    }

    /// Returns whether the kernel has filled `buffer` without waiting.
    pub(super) fn try_read(&self, file: &File, offset: u64, buffer: &mut [u8]) -> bool {
        let now = self.now();
        if now >= self.confirmed_until.load(Ordering::Relaxed) {
            return false;
        }
        let result = read_without_waiting(file, offset, buffer);
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.become_cold(now);
        }
        result.is_ok_and(|bytes| bytes == buffer.len())
    }

    fn become_cold(&self, now: u64) {
        self.lookups.store(0, Ordering::Relaxed);
        self.cold_until.store(now + COLD_FOR_US, Ordering::Relaxed);
    }

    pub(super) fn count_lookups(&self, count: u64) {
        let until = self.cold_until.load(Ordering::Relaxed);
        if self.lookups.fetch_add(count, Ordering::Relaxed) + count >= COLD_FOR_LOOKUPS {
            // The exchange fails if a slow read has just extended the time.
            let _ = self.cold_until.compare_exchange(until, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// The cold time also ends without a read, because a lane whose own cache has all pages reads none.
    pub(super) fn is_cold(&self) -> bool {
        match self.cold_until.load(Ordering::Relaxed) {
            0 => false,
            until if self.now() < until => true,
            // Further calls need no clock. The exchange fails if a slow read has just extended the time.
            until => self
                .cold_until
                .compare_exchange(until, 0, Ordering::Relaxed, Ordering::Relaxed)
                .is_err_and(|new| new > 0),
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_micros()).expect("a process ends before that")
    }
}

#[cfg(target_os = "linux")]
fn read_without_waiting(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    Ok(rustix::io::preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, rustix::io::ReadWriteFlags::NOWAIT)?)
}

#[cfg(not(target_os = "linux"))]
fn read_without_waiting(_: &File, _: u64, _: &mut [u8]) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_not_read_stops_being_cold() {
        let cache = KernelCache::new();
        assert!(!cache.is_cold());
        cache.cold_until.store(COLD_FOR_US, Ordering::Relaxed);
        assert!(cache.is_cold());
        cache.cold_until.store(1, Ordering::Relaxed);
        while cache.now() == 0 {}
        assert!(!cache.is_cold());
    }

    #[test]
    fn only_many_lookups_since_the_last_miss_end_the_cold_time() {
        let cache = KernelCache::new();
        for _ in 0..3 {
            cache.become_cold(cache.now());
            cache.count_lookups(COLD_FOR_LOOKUPS - 1);
            assert!(cache.is_cold());
        }
        cache.count_lookups(1);
        assert!(!cache.is_cold());
    }
}
