//! The disk abstraction: named files, positioned reads and writes, and explicit syncs.
//!
//! All storage I/O uses these two traits, so that the simulator can run the same code on a simulated disk. Names are
//! relative to the volume, with `/` as the separator. Nothing is durable until it is synced: file contents by
//! [`DiskFile::sync_data`], new and renamed files by [`Disk::sync_directory`].

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

#[cfg(target_os = "linux")]
use rustix::{fs::FallocateFlags, io::Errno};

use super::error::{Error, Result};
use super::volume::Volume;

/// The file operations of a volume.
pub trait Disk: Debug + Send + Sync {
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
    /// The volume, if this disk has a reserve.
    fn volume(&self) -> Option<Volume> {
        None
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
    /// Returns the allocated size, which is less than the length for a sparse file.
    fn stored_len(&self) -> io::Result<u64> {
        self.len()
    }
}

/// Writes zeros over a part of a file.
pub(super) fn write_zeros<F: DiskFile + ?Sized>(file: &F, from: u64, to: u64) -> io::Result<()> {
    const CHUNK: u64 = 1 << 20;
    let chunk = |from: u64| usize::try_from(to.saturating_sub(from).min(CHUNK)).expect("a chunk fits into memory");
    let zeros = vec![0; chunk(from)];
    let mut place = from;
    while place < to {
        let length = chunk(place);
        file.write_at(place, &zeros[..length])?;
        place += length as u64;
    }
    Ok(())
}

/// Retry interval on a full disk.
const SPACE_PAUSE: Duration = Duration::from_millis(200);
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// A real directory, locked exclusively until this value is dropped.
#[derive(Debug)]
pub struct Directory {
    root: PathBuf,
    /// Holds the lock. The operating system releases it when the process exits, even after a crash.
    _lock: File,
}

/// The file whose lock keeps a second process out of the volume.
const LOCK: &str = "lock";

impl Directory {
    /// Opens a volume, and creates its directory if needed.
    ///
    /// # Errors
    /// [`Error::Locked`] when another process has it open.
    pub fn open(root: impl Into<PathBuf>) -> Result<Volume> {
        let root: PathBuf = root.into();
        let shown = root.display().to_string();
        let error = |operation, source| Error::io(operation, shown.clone(), source);
        if !root.exists() {
            fs::create_dir_all(&root).map_err(|source| error("create", source))?;
            if let Some(parent) = root.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                sync_names(parent).map_err(|source| error("sync the parent of", source))?;
            }
        }
        let lock = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(root.join(LOCK));
        let lock = lock.map_err(|source| error("open the lock file in", source))?;
        match lock.try_lock() {
            Ok(()) => Ok(Volume::open(Arc::new(Self { root, _lock: lock }))),
            Err(TryLockError::WouldBlock) => Err(Error::Locked { path: shown }),
            Err(TryLockError::Error(source)) => Err(error("lock", source)),
        }
    }

    /// Returns whether any process has the volume at `root` open.
    #[must_use]
    pub fn is_open(root: &Path) -> bool {
        let lock = OpenOptions::new().read(true).write(true).open(root.join(LOCK));
        lock.is_ok_and(|lock| matches!(lock.try_lock(), Err(TryLockError::WouldBlock)))
    }
}

fn sync_names(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

impl Disk for Directory {
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.root.join(name))?;
        Ok(Box::new(OpenFile(file)))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let path = self.root.join(name);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        Ok(Box::new(OpenFile(file)))
    }

    fn create_directory(&self, name: &str) -> io::Result<()> {
        fs::create_dir_all(self.root.join(name))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.root.join(name).try_exists()
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.root.join(directory))? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.root.join(from), self.root.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.root.join(name))
    }

    fn sync_directory(&self, name: &str) -> io::Result<()> {
        sync_names(&self.root.join(name))
    }

    fn path(&self, name: &str) -> String {
        self.root.join(name).display().to_string()
    }

    fn space(&self) -> io::Result<Option<Space>> {
        let found = rustix::fs::statvfs(&self.root)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        // Like `df`: what only the administrator may use is neither free nor used.
        let used = found.f_blocks.saturating_sub(found.f_bfree);
        let space = Space { free_bytes: bytes(found.f_bavail), used_bytes: bytes(used) };
        Ok((found.f_blocks > 0).then_some(space))
    }

    fn wait_for_space(&self) -> bool {
        thread::sleep(SPACE_PAUSE);
        true
    }
}

#[derive(Debug)]
struct OpenFile(File);

impl DiskFile for OpenFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    /// Safe Rust has no call that only starts writeback, so this also waits for it.
    fn relieve(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.0, FallocateFlags::empty(), 0, len) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => write_zeros(self, 0, len),
            allocated => Ok(allocated?),
        }
    }

    #[cfg(target_os = "linux")]
    fn release(&self, bytes: Range<u64>) -> io::Result<()> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match rustix::fs::fallocate(&self.0, flags, bytes.start, bytes.end - bytes.start) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::Unsupported.into()),
            released => Ok(released?),
        }
    }

    fn stored_len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.blocks() * BLOCK_BYTES)
    }
}
