//! The file under redb. It verifies every page that redb reads, and paces its writes.
//!
//! # Why redb gets a placeholder for a damaged page
//!
//! After one failed read, redb rejects all operations. One damaged page would then stop all replicas of a lane. So a page of
//! a known table is replaced with a placeholder, and the table is marked as damaged first. Every user of a table checks that
//! mark after redb has returned, and discards the result. Damage in any other page is an error.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use annulus_core::bugs::{Bug, planted};
use redb::StorageBackend;
use rustix::io::Errno;

use super::checksums::Checksums;
use super::disk::{Disk, DiskFile};
use super::error::is_full;
use super::free_pages::free_ranges;
use super::page::{Header, MAGIC, write_placeholder};
use super::tree::{BadPage, Trees};

/// Checkpoint writes are flushed in steps of this size, unless pacing is bypassed.
const STEP_BYTES: u64 = 1 << 20;
/// A temporary file that shows whether the disk still works.
const PROBE: &str = "probe";

/// The first damage that was found in a table. All versions of the table share it.
pub(super) type Damage = Arc<OnceLock<String>>;

/// The table whose pages redb reads on this thread.
pub(super) enum Reading {
    /// redb reads only pages of this table.
    Table(Damage),
    /// redb deletes a table of the last commit. It also reads the catalog, which had these pages in that commit.
    Deleted { catalog: BTreeSet<u64> },
}

thread_local! {
    static READING: RefCell<Option<Reading>> = const { RefCell::new(None) };
}

/// Restores the outer [`Reading`] when it is dropped.
struct Restore(Option<Reading>);

impl Drop for Restore {
    fn drop(&mut self) {
        READING.set(self.0.take());
    }
}

impl Reading {
    /// Runs `work`, which calls redb. Calls can be nested.
    pub(super) fn during<T>(self, work: impl FnOnce() -> T) -> T {
        let _outer = Restore(READING.replace(Some(self)));
        work()
    }

    /// Records damage, and returns whether redb may continue with a placeholder. `is_new`: the page was written after the last commit.
    fn tolerates(&self, offset: u64, is_new: bool, reason: &str) -> bool {
        match self {
            Self::Table(damage) => {
                damage.get_or_init(|| reason.to_owned());
                true
            }
            Self::Deleted { catalog } => !is_new && !catalog.contains(&offset),
        }
    }
}

/// A switch that lets a checkpoint flush all its writes in one sync. Set it while no request waits for WAL syncs.
#[derive(Debug, Clone, Default)]
pub struct PacingBypass(Arc<AtomicBool>);

impl PacingBypass {
    /// Bypasses or restores pacing for all later writes.
    pub fn set(&self, bypass: bool) {
        self.0.store(bypass, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The file of a redb database, on a [`Disk`]. It takes no lock: the whole volume is locked already.
///
/// Writes are flushed in small steps, unless pacing is bypassed. A checkpoint has tens of megabytes, and WAL syncs
/// would otherwise queue behind all of them at the commit.
///
/// A write to a full disk waits for space. redb must never see that error, because after one failed write it rejects
/// all operations, including reads.
#[derive(Debug)]
pub(super) struct StoreFile {
    file: Box<dyn DiskFile>,
    /// Path of the file, for messages.
    pub(super) path: String,
    checksums: Checksums,
    disk: Arc<dyn Disk>,
    /// Bytes written since the last step.
    unwritten: AtomicU64,
    pacing_bypass: PacingBypass,
    changes: Mutex<Changes>,
}

/// Changes to the file since redb's last commit.
#[derive(Debug, Default)]
struct Changes {
    /// The offset of each write.
    written: Vec<u64>,
    /// The file has grown, which redb syncs in the middle of a transaction.
    has_grown: bool,
}

impl StoreFile {
    pub(super) fn new(
        file: Box<dyn DiskFile>,
        path: String,
        disk: &Arc<dyn Disk>,
        pacing_bypass: PacingBypass,
    ) -> Self {
        let (checksums, unwritten, changes) = (Checksums::default(), AtomicU64::new(0), Mutex::default());
        Self { file, path, checksums, disk: Arc::clone(disk), unwritten, pacing_bypass, changes }
    }

    /// Returns the roots of the last commit.
    pub(super) fn header(&self) -> Header {
        self.checksums.header()
    }

    /// Returns a reader that does not use redb's cache.
    pub(super) fn trees(&self) -> Trees<'_> {
        Trees { file: &*self.file, reads_device: false }
    }

    /// Describes the damage of a page. Returns an error that says nothing about the page, such as that of a detached disk.
    pub(super) fn diagnose(&self, BadPage { offset, bytes, source }: BadPage) -> io::Result<String> {
        let page = format!("the page at byte {offset} of `{}`", self.path);
        match source {
            None => Ok(format!("{page} does not have its checksum")),
            Some(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(format!("{page} is beyond its end")),
            // The second read comes after the probe, so that an outage which has just ended does not count as damage.
            Some(error) if is_unreadable(&error) && self.probe().is_ok() && self.is_still_unreadable(offset, bytes) => {
                Ok(format!("{page} can't be read: {error}"))
            }
            Some(error) => Err(error),
        }
    }

    fn is_still_unreadable(&self, offset: u64, bytes: usize) -> bool {
        self.file.read_at(offset, &mut vec![0; bytes]).is_err_and(|error| is_unreadable(&error))
    }

    /// Writes and syncs another file. A sync of this one could hide a failure from redb.
    fn probe(&self) -> io::Result<()> {
        let file = self.disk.create(PROBE)?;
        file.write_at(0, &[0])?;
        file.sync_data()?;
        self.disk.remove(PROBE)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let source = match self.file.read_at(offset, out) {
            // redb compares the magic number first, and then reads the whole header.
            Ok(()) if offset == 0 && out == MAGIC => return Ok(()),
            Ok(()) if offset == 0 && self.checksums.verify_header(out) => return Ok(()),
            Ok(()) if offset > 0 && self.checksums.verify(offset, out) => return Ok(()),
            Ok(()) if offset > 0 && planted(Bug::PagesNotVerified) => return Ok(()),
            read => read.err(),
        };
        let reason = self.diagnose(BadPage { offset, bytes: out.len(), source })?;
        let is_new = self.changes().written.contains(&offset);
        if READING
            .with_borrow(|reading| reading.as_ref().is_some_and(|reading| reading.tolerates(offset, is_new, &reason)))
        {
            write_placeholder(out);
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }

    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut changes = self.changes();
        changes.written.push(offset);
        self.checksums.written(offset, data);
        // The lock is held during the write.
        self.file.write_at(offset, data)
    }

    /// Returns the file's length. Pages that were never written take no space.
    pub(super) fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    /// Returns the space of unused pages to the file system. The result is the number of bytes that could not be
    /// released.
    ///
    /// Call it only between transactions. Even then, redb may write pages that the last commit lists as unused. This
    /// function does nothing after such a write, and holds the lock to prevent concurrent ones.
    pub(super) fn release_unused(&self) -> io::Result<u64> {
        let changes = self.changes();
        if !changes.written.is_empty() {
            return Ok(0);
        }
        let length = self.file.len()?;
        let ranges = free_ranges(self.trees(), self.header()).unwrap_or_default().into_iter();
        // A commit may truncate the file after it has recorded the unused pages.
        let ranges: Vec<_> =
            ranges.map(|range| range.start..range.end.min(length)).filter(|it| !it.is_empty()).collect();
        let unused: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        for range in ranges {
            match self.file.release(range) {
                // Pages that were never written are unused, too, but take no space.
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    return Ok(self.file.stored_len()?.saturating_sub(length - unused));
                }
                released => released?,
            }
        }
        Ok(0)
    }
}

/// Whether the device or the file system could not read a sector.
fn is_unreadable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG))
}

/// Runs redb on a [`StoreFile`].
#[derive(Debug)]
pub(super) struct Backend(pub(super) Arc<StoreFile>);

impl StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        self.0.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.changes().has_grown |= len > self.0.file.len()?;
        self.0.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.unwritten.store(0, Ordering::Relaxed);
        let mut changes = self.0.changes();
        self.0.file.sync_data()?;
        if !std::mem::take(&mut changes.has_grown) {
            changes.written = Vec::new();
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let StoreFile { file, disk, unwritten, pacing_bypass, .. } = &*self.0;
        loop {
            match self.0.write(offset, data) {
                Err(error) if is_full(&error) && disk.wait_for_space() => {}
                written => break written?,
            }
        }
        let bytes = data.len() as u64;
        if unwritten.fetch_add(bytes, Ordering::Relaxed) + bytes >= STEP_BYTES && !pacing_bypass.is_set() {
            unwritten.store(0, Ordering::Relaxed);
            file.relieve()?;
        }
        Ok(())
    }
}
