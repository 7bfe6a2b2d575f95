//! The disk abstraction: named files, positioned reads and writes, and explicit syncs.
//!
//! All storage I/O uses these two traits, so that the simulator can run the same code on a simulated disk. Names are
//! relative to the volume, with `/` as the separator. Nothing is durable until it is synced: file contents by
//! [`DiskFile::sync_data`], new and renamed files by [`Disk::sync_directory`].

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::LazyLock;

/// The file operations of a volume.
pub trait Disk: Any + Debug + Send + Sync {
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Opens a file for reading and writing, and creates it if it does not exist.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Creates a directory if it does not exist.
    fn create_directory(&self, name: &str) -> io::Result<()>;
    /// Returns whether a file or directory has this name.
    fn exists(&self, name: &str) -> io::Result<bool>;
    /// Returns the names in a directory, without their path and in any order. The volume's root is `""`.
    fn list(&self, directory: &str) -> io::Result<Vec<String>>;
    /// Renames a file, replacing any file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the names in a directory durable.
    fn sync_directory(&self, name: &str) -> io::Result<()>;
    /// Returns the full path of a file, for messages.
    fn path(&self, name: &str) -> String;
    /// Returns the file system's free and used space, or `None` if it does not report them.
    fn space(&self) -> io::Result<Option<Space>> {
        Ok(None)
    }
    /// Returns whether space is too low for preallocation and spare files.
    fn is_short_of_space(&self) -> bool {
        false
    }
    /// Waits a moment for space on a full disk. Returns `false` if this disk never waits.
    fn wait_for_space(&self) -> bool {
        false
    }
}

/// Free and used space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Bytes that this process may still write.
    pub free_bytes: u64,
    pub used_bytes: u64,
}

/// An open file.
pub trait DiskFile: Debug + Send + Sync {
    /// Fills `buffer` from `offset`. Fails if the file is too short.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all bytes at `offset`, extending the file if needed. An error can leave a partial write.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Returns the file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes everything written to the file so far durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Flushes written data, so that the next sync has less to do. Does not guarantee durability.
    fn relieve(&self) -> io::Result<()> {
        Ok(())
    }
    /// Makes the file at least this long, with space on the disk for all of it.
    fn allocate(&self, len: u64) -> io::Result<()> {
        write_zeros(self, 0, len)
    }
    /// Gives the space of some bytes back to the file system. They read as zeros afterwards.
    fn release(&self, _bytes: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Like [`Self::read_at`], but avoids the cache of the operating system.
    fn read_device_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_at(offset, buffer)
    }
    /// Like [`Self::read_at`], but never waits for the device. Returns whether it has filled `buffer`.
    fn read_cached_at(&self, _offset: u64, _buffer: &mut [u8]) -> bool {
        false
    }
    /// Whether reads have recently reached the device.
    fn is_cold(&self) -> bool {
        true
    }
    /// Reports lookups of records, including those that needed no read. After many of them, an earlier read is no longer recent.
    fn count_lookups(&self, _count: u64) {}
    /// Stops the operating system from reading the neighbours of each page.
    fn expect_random_reads(&self) {}
    /// Returns the allocated size, which is less than the length for a sparse file.
    fn stored_len(&self) -> io::Result<u64> {
        self.len()
    }
}

/// Writes zeros over a part of a file.
pub(super) fn write_zeros<F: DiskFile + ?Sized>(file: &F, from: u64, to: u64) -> io::Result<()> {
    const CHUNK: u64 = 1 << 20;
    static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; CHUNK as usize]);
    let chunk = |from: u64| usize::try_from(to.saturating_sub(from).min(CHUNK)).expect("a chunk fits into memory");
    let mut place = from;
    while place < to {
        let length = chunk(place);
        file.write_at(place, &ZEROS[..length])?;
        place += length as u64;
    }
    Ok(())
}
