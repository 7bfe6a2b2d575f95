//! The disk of a real member: a directory of the operating system.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
#[cfg(target_os = "linux")]
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

#[cfg(target_os = "linux")]
use rustix::{fs::FallocateFlags, io::Errno};

#[cfg(target_os = "linux")]
use super::disk::write_zeros;
use super::disk::{Disk, DiskFile, Space};
use super::error::{Error, Result};
use super::kernel_cache::KernelCache;
use super::volume::Volume;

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
        Ok(Box::new(OpenFile { file, cache: KernelCache::new() }))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let path = self.root.join(name);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        Ok(Box::new(OpenFile { file, cache: KernelCache::new() }))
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
struct OpenFile {
    file: File,
    cache: KernelCache,
}

impl DiskFile for OpenFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.cache.read(&self.file, offset, buffer)
    }

    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.cache.try_read(&self.file, offset, buffer)
    }

    fn is_cold(&self) -> bool {
        self.cache.is_cold()
    }

    fn count_lookups(&self, count: u64) {
        self.cache.count_lookups(count);
    }

    #[cfg(target_os = "linux")]
    fn expect_random_reads(&self) {
        // After an error, the kernel only reads more than needed.
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::Random);
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Safe Rust has no call that only starts writeback, so this also waits for it.
    fn relieve(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, len) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => write_zeros(self, 0, len),
            allocated => Ok(allocated?),
        }
    }

    #[cfg(target_os = "linux")]
    fn release(&self, bytes: Range<u64>) -> io::Result<()> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match rustix::fs::fallocate(&self.file, flags, bytes.start, bytes.end - bytes.start) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::Unsupported.into()),
            released => Ok(released?),
        }
    }

    #[cfg(target_os = "linux")]
    fn read_device_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        super::direct::read_at(&self.file, offset, buffer)
    }

    fn stored_len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.blocks() * BLOCK_BYTES)
    }
}
