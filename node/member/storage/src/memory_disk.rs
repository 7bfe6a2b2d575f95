//! An in-memory disk for this crate's tests. It can be copied at any moment, lose unsynced data, fill up and fail.
//! After a failed sync, reads still return the written data, but the next sync does not write it. The simulator has a
//! more complete disk model.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::disk::{Disk, DiskFile, Space};

/// The unit of torn writes. Each unsynced sector survives a power loss independently.
const SECTOR_BYTES: usize = 512;
/// The unit of space allocation.
const BLOCK_BYTES: usize = 4096;

#[derive(Debug, Default, Clone)]
pub(super) struct Bytes {
    pub(super) current: Vec<u8>,
    pub(super) synced: Vec<u8>,
    /// Dirty ranges, which the next sync writes.
    written: Vec<Range<usize>>,
    /// Blocks that take space.
    blocks: BTreeSet<usize>,
    /// The length that was set last. A power loss does not tear that change.
    set_bytes: usize,
}

impl Bytes {
    fn new(bytes: Vec<u8>) -> Self {
        let blocks = (0..bytes.len().div_ceil(BLOCK_BYTES)).collect();
        Self { synced: bytes.clone(), current: bytes, written: Vec::new(), blocks, set_bytes: 0 }
    }

    fn sync(&mut self) {
        self.synced.resize(self.current.len(), 0);
        for range in self.written.drain(..) {
            let range = range.start..range.end.min(self.current.len());
            if !range.is_empty() {
                self.synced[range.clone()].copy_from_slice(&self.current[range]);
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Settings {
    /// Number of reads so far.
    pub(super) reads: usize,
    /// Number of lookups that lanes have reported.
    pub(super) lookups: u64,
    /// This many of the next reads fail like those of a bad sector.
    pub(super) failing_reads: usize,
    /// Maximum length of one file.
    pub(super) capacity: Option<usize>,
    /// Total size of the disk.
    pub(super) size: Option<u64>,
    pub(super) syncs_fail: bool,
    /// Whether files report that their reads have not reached the device.
    pub(super) is_warm: bool,
    /// After this number of writes and syncs, all further ones fail.
    pub(super) steps_left: Option<usize>,
}

type Files = BTreeMap<String, Arc<Mutex<Bytes>>>;

/// Names are durable at once; bytes only when synced.
#[derive(Debug, Default)]
pub(super) struct MemoryDisk {
    files: Arc<Mutex<Files>>,
    settings: Arc<Mutex<Settings>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MemoryDisk {
    pub(super) fn settings(&self) -> MutexGuard<'_, Settings> {
        lock(&self.settings)
    }

    /// Returns a copy of the disk after a power loss. `keep` decides whether each unsynced sector survives.
    pub(super) fn after_power_loss(&self, keep: &mut dyn FnMut() -> bool) -> Arc<Self> {
        self.copy(|bytes| {
            let mut found = bytes.synced.clone();
            for (number, sector) in bytes.current.chunks(SECTOR_BYTES).enumerate() {
                let start = number * SECTOR_BYTES;
                let unchanged = bytes.synced.get(start..start + sector.len()) == Some(sector);
                if !unchanged && keep() {
                    found.resize(found.len().max(start + sector.len()).max(bytes.set_bytes), 0);
                    found[start..start + sector.len()].copy_from_slice(sector);
                }
            }
            found
        })
    }

    /// Returns a copy of the disk after the process was killed. Unsynced writes survive.
    pub(super) fn after_kill(&self) -> Arc<Self> {
        self.copy(|bytes| bytes.current.clone())
    }

    fn copy(&self, mut found: impl FnMut(&Bytes) -> Vec<u8>) -> Arc<Self> {
        let files = lock(&self.files)
            .iter()
            .map(|(name, bytes)| {
                let bytes = found(&lock(bytes));
                (name.clone(), Arc::new(Mutex::new(Bytes::new(bytes))))
            })
            .collect();
        Arc::new(Self { files: Arc::new(Mutex::new(files)), settings: Arc::default() })
    }

    pub(super) fn read(&self, name: &str) -> Vec<u8> {
        lock(&lock(&self.files)[name]).current.clone()
    }

    pub(super) fn write(&self, name: &str, bytes: Vec<u8>) {
        *lock(lock(&self.files).entry(name.to_owned()).or_default()) = Bytes::new(bytes);
    }

    /// Bytes that all files take.
    pub(super) fn used(&self) -> u64 {
        used(&lock(&self.files))
    }

    /// Bytes that a file takes.
    pub(super) fn stored(&self, name: &str) -> u64 {
        (lock(&lock(&self.files)[name]).blocks.len() * BLOCK_BYTES) as u64
    }

    pub(super) fn names(&self) -> Vec<String> {
        lock(&self.files).keys().cloned().collect()
    }

    fn file(&self, name: &str, files: &Files) -> io::Result<Box<dyn DiskFile>> {
        let bytes = files.get(name).ok_or(io::ErrorKind::NotFound)?;
        let (bytes, files, settings) = (Arc::clone(bytes), Arc::clone(&self.files), Arc::clone(&self.settings));
        Ok(Box::new(MemoryFile { bytes, files, settings }))
    }
}

fn used(files: &Files) -> u64 {
    files.values().map(|bytes| (lock(bytes).blocks.len() * BLOCK_BYTES) as u64).sum()
}

impl Disk for MemoryDisk {
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.file(name, &lock(&self.files))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut files = lock(&self.files);
        files.entry(name.to_owned()).or_default();
        self.file(name, &files)
    }

    fn create_directory(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        Ok(lock(&self.files).contains_key(name))
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let files = lock(&self.files);
        let inside = files.keys().filter_map(|name| name.strip_prefix(&prefix)?.split('/').next());
        let mut names: Vec<String> = inside.map(str::to_owned).collect();
        names.dedup();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = lock(&self.files);
        let bytes = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), bytes);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        lock(&self.files).remove(name).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync_directory(&self, _name: &str) -> io::Result<()> {
        if self.settings().syncs_fail { Err(io::Error::other("planned")) } else { Ok(()) }
    }

    fn path(&self, name: &str) -> String {
        format!("/volume/{name}")
    }

    fn space(&self) -> io::Result<Option<Space>> {
        let used_bytes = self.used();
        Ok(self.settings().size.map(|size| Space { free_bytes: size.saturating_sub(used_bytes), used_bytes }))
    }
}

#[derive(Debug)]
struct MemoryFile {
    bytes: Arc<Mutex<Bytes>>,
    files: Arc<Mutex<Files>>,
    settings: Arc<Mutex<Settings>>,
}

impl MemoryFile {
    fn count_step(&self) -> io::Result<()> {
        if let Some(left) = &mut lock(&self.settings).steps_left {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("planned"))?;
        }
        Ok(())
    }
}

impl DiskFile for MemoryFile {
    fn is_cold(&self) -> bool {
        !lock(&self.settings).is_warm
    }

    fn count_lookups(&self, count: u64) {
        lock(&self.settings).lookups += count;
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        lock(&self.settings).reads += 1;
        let failing_reads = lock(&self.settings).failing_reads;
        if failing_reads > 0 {
            lock(&self.settings).failing_reads -= 1;
            return Err(rustix::io::Errno::IO.into());
        }
        let start = usize::try_from(offset).expect("small");
        let bytes = lock(&self.bytes);
        let found = bytes.current.get(start..start + buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(found);
        Ok(())
    }

    fn write_at(&self, offset: u64, written: &[u8]) -> io::Result<()> {
        self.count_step()?;
        let start = usize::try_from(offset).expect("small");
        let blocks = start / BLOCK_BYTES..(start + written.len()).div_ceil(BLOCK_BYTES);
        let size = lock(&self.settings).size;
        if let Some(size) = size {
            let new = blocks.clone().filter(|block| !lock(&self.bytes).blocks.contains(block)).count();
            if new > 0 && used(&lock(&self.files)) + (new * BLOCK_BYTES) as u64 > size {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        let mut bytes = lock(&self.bytes);
        let end = (start + written.len()).max(bytes.current.len());
        if lock(&self.settings).capacity.is_some_and(|capacity| end > capacity.max(bytes.current.len())) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        bytes.current.resize(end, 0);
        bytes.current[start..start + written.len()].copy_from_slice(written);
        bytes.written.push(start..start + written.len());
        bytes.blocks.extend(blocks);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(lock(&self.bytes).current.len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).expect("small");
        let mut bytes = lock(&self.bytes);
        bytes.current.resize(len, 0);
        bytes.set_bytes = len;
        bytes.blocks.retain(|block| block * BLOCK_BYTES < len);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.count_step()?;
        let fails = lock(&self.settings).syncs_fail;
        let mut bytes = lock(&self.bytes);
        if fails {
            bytes.written.clear();
            return Err(io::Error::other("planned"));
        }
        bytes.sync();
        Ok(())
    }

    fn relieve(&self) -> io::Result<()> {
        let fails = lock(&self.settings).syncs_fail;
        if fails { self.sync_data() } else { Ok(()) }
    }

    fn release(&self, range: Range<u64>) -> io::Result<()> {
        let range = usize::try_from(range.start).expect("small")..usize::try_from(range.end).expect("small");
        let mut bytes = lock(&self.bytes);
        bytes.current[range.clone()].fill(0);
        let whole = range.start.div_ceil(BLOCK_BYTES)..range.end / BLOCK_BYTES;
        bytes.blocks.retain(|block| !whole.contains(block));
        bytes.written.push(range);
        Ok(())
    }
}
