//! The file under redb. It verifies every page that redb reads, and paces its writes.
//!
//! # Why redb gets a placeholder for a damaged page
//!
//! After one failed read, redb rejects all operations. One damaged page would then stop all replicas of a lane. So a page of
//! a known table is replaced with a placeholder, and the table is marked as damaged first. A checkpoint checks that
//! mark after redb has returned, and discards the result. Damage in any other page is an error.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use annulus_core::bugs::{Bug, planted};
use redb::{BackendError, StorageBackend};
use rustix::io::Errno;

use super::checkpoint_pauses::Pauses;
use super::checkpoint_progress::Progress;
use super::checkpoint_reads::{CheckpointReads, PageList, job_of, joined_reads};
use super::checksums::Checksums;
use super::disk::{Disk, DiskFile};
use super::error::{Error, is_full};
use super::free_pages::visit_free;
use super::holes::Holes;
use super::page::{FORMAT_VERSION, Header, Layout, Link, MAGIC, PAGE_BYTES, Page, newer_format, write_placeholder};
use super::page_cache::{CachedPage, PageCache};
use super::read_pool::{Batch, Job, ReadPool};
use super::tree::{BadPage, Trees};
use super::write_buffer::WriteBuffer;

/// Checkpoint writes are flushed in steps of this size, unless pacing is bypassed.
const STEP_BYTES: u64 = 1 << 20;
/// Small writes are sorted and joined into writes of this size. A page of at least half this size is written at once.
const JOINED_BYTES: usize = 64 << 10;
/// A temporary file that shows whether the disk still works.
const PROBE: &str = "probe";

/// The first damage that was found in a table. All versions of the table share it.
pub(super) type Damage = Arc<OnceLock<String>>;

/// The table whose pages redb reads on this thread.
pub(super) enum Reading {
    /// A checkpoint changes only this table.
    Table(Damage),
    /// redb deletes a table of the last commit. It also reads the catalog, which had these pages in that commit.
    Deleted { catalog: Arc<BTreeSet<u64>> },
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
    fn tolerates(&self, offset: u64, is_new: impl Fn() -> bool, reason: &str) -> bool {
        match self {
            Self::Table(damage) => {
                damage.get_or_init(|| reason.to_owned());
                true
            }
            Self::Deleted { catalog } => !is_new() && !catalog.contains(&offset),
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
    file: Arc<dyn DiskFile>,
    pub(super) cache: PageCache,
    pub(super) pool: Arc<ReadPool>,
    checkpoint_reads: Mutex<CheckpointReads>,
    pub(super) progress: Progress,
    pub(super) pauses: Pauses,
    /// Path of the file, for messages.
    pub(super) path: String,
    checksums: Checksums,
    disk: Arc<dyn Disk>,
    pacing_bypass: PacingBypass,
    /// Locked during each write to the file.
    changes: Mutex<Changes>,
    /// Changed only while `changes` is locked.
    buffer: Mutex<WriteBuffer>,
    max_buffer_bytes: usize,
}

/// Changes to the file.
#[derive(Debug, Default)]
struct Changes {
    /// The offset of each write since redb's last commit.
    written: Vec<u64>,
    /// The file has grown, which redb syncs in the middle of a transaction.
    has_grown: bool,
    /// Bytes written since the last step.
    step_bytes: u64,
    /// Bytes written since the file was opened.
    total_bytes: u64,
    /// The same, without the pages that are in the buffer or were replaced there.
    flushed_bytes: u64,
    holes: Holes,
    /// The error of the first failed sync.
    failed_sync: Option<String>,
}

impl Changes {
    /// Runs a sync, unless one has failed.
    ///
    /// The kernel reports lost writes only once, and redb ignores the error of a write that a read has caused. Without
    /// this, the next commit could succeed although some of its pages are not on the disk.
    fn sync(&mut self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if let Some(error) = &self.failed_sync {
            return Err(io::Error::other(format!("an earlier sync failed: {error}")));
        }
        self.step_bytes = 0;
        sync().inspect_err(|error| self.failed_sync = Some(error.to_string()))
    }
}

/// Limits of [`StoreFile::release_unused`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Release {
    /// Bytes that stay at the start of the file, which redb uses first.
    pub(super) kept_bytes: u64,
    /// Shorter ranges of unused pages stay, too.
    pub(super) min_range_bytes: u64,
    /// Maximum number of system calls.
    pub(super) max_ranges: usize,
}

impl Release {
    pub(super) const ALL: Self = Self { kept_bytes: 0, min_range_bytes: PAGE_BYTES, max_ranges: usize::MAX };
}

/// The result of [`StoreFile::release_unused`].
#[derive(Debug, Default)]
pub(super) struct Released {
    /// Bytes of unused pages that the file system can't take back.
    pub(super) unsupported_bytes: u64,
    /// Whether the limit on the ranges has ended the work.
    pub(super) is_partial: bool,
}

impl StoreFile {
    pub(super) fn new(
        file: Box<dyn DiskFile>,
        path: String,
        disk: &Arc<dyn Disk>,
        pacing_bypass: PacingBypass,
        cache_bytes: usize,
    ) -> Self {
        Self {
            file: file.into(),
            cache: PageCache::new(cache_bytes),
            pool: Arc::default(),
            checkpoint_reads: Mutex::default(),
            progress: Progress::default(),
            pauses: Pauses::default(),
            path,
            checksums: Checksums::default(),
            disk: Arc::clone(disk),
            pacing_bypass,
            changes: Mutex::default(),
            buffer: Mutex::default(),
            max_buffer_bytes: cache_bytes / 2,
        }
    }

    /// See [`DiskFile::is_cold`].
    pub(super) fn is_cold(&self) -> bool {
        self.file.is_cold()
    }

    /// See [`DiskFile::count_lookups`].
    pub(super) fn count_lookups(&self, count: u64) {
        self.file.count_lookups(count);
    }

    /// Returns the unverified bytes of a committed page.
    pub(super) fn read_page(&self, offset: u64, bytes: usize) -> Result<Arc<[u8]>, BadPage> {
        let mut page: Arc<[u8]> = std::iter::repeat_n(0, bytes).collect();
        let read = self.file.read_at(offset, Arc::get_mut(&mut page).expect("the page is not shared yet"));
        read.map(|()| page).map_err(|source| BadPage { offset, bytes, source: Some(source) })
    }

    /// Like [`Self::read_page`], if the kernel's cache has the page.
    pub(super) fn read_cached_page(&self, link: Link) -> Option<Arc<[u8]>> {
        // Many of these reads fail, so they need no new memory first.
        let (mut small, mut large) = ([0; PAGE_BYTES as usize], Vec::new());
        let page = small.get_mut(..link.len()).unwrap_or_else(|| {
            large.resize(link.len(), 0);
            &mut large
        });
        self.file.read_cached_at(link.offset, page).then(|| Arc::from(&*page))
    }

    /// Only the thread that runs redb takes this lock.
    pub(super) fn checkpoint_reads(&self) -> MutexGuard<'_, CheckpointReads> {
        self.checkpoint_reads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the roots of the last commit.
    pub(super) fn header(&self) -> Header {
        self.checksums.header()
    }

    /// Returns a reader that does not use the cache.
    pub(super) fn trees(&self) -> Trees<'_> {
        Trees { file: &*self.file, reads_device: false }
    }

    /// Returns a reader that also avoids the kernel's cache.
    pub(super) fn device_trees(&self) -> Trees<'_> {
        Trees { reads_device: true, ..self.trees() }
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
        self.file.read_device_at(offset, &mut vec![0; bytes]).is_err_and(|error| is_unreadable(&error))
    }

    /// Writes and syncs another file. A sync of this one could hide a failure from redb.
    fn probe(&self) -> io::Result<()> {
        // All threads and lanes use the same file.
        static RUNNING: Mutex<()> = Mutex::new(());
        let _running = RUNNING.lock();
        let file = self.disk.create(PROBE)?;
        file.write_at(0, &[0])?;
        file.sync_data()?;
        self.disk.remove(PROBE)
    }

    /// Fills `out` from a cache or from the pool, if one of them has the expected page.
    fn read_from_memory(&self, offset: u64, out: &mut [u8]) -> bool {
        let (mut reads, is_commit) = (self.checkpoint_reads(), READING.with_borrow(Option::is_none));
        let cached = self.cache.peek(offset);
        if cached.is_some() && !is_commit && !reads.is_new(offset) {
            reads.replaced.push(offset);
        }
        let is_copied = |page: Option<CachedPage>, out: &mut [u8]| {
            page.filter(|page| page.bytes.len() == out.len()).map(|page| out.copy_from_slice(&page.bytes)).is_some()
        };
        let is_filled = is_copied(reads.take_old(offset).or(cached), out)
            || self.file.read_cached_at(offset, out)
            || self.is_cold() && is_copied(reads.take_new(offset, |pages| self.start_reads(pages)), out);
        is_filled && self.checksums.verify(offset, out, is_commit)
    }

    /// redb reads all pages of a table to delete it.
    fn read_children_ahead(&self, bytes: &[u8]) {
        let is_deleted = READING.with_borrow(|reading| matches!(reading, Some(Reading::Deleted { .. })));
        if let Some(branch) =
            Page::parse(bytes, Layout::default()).filter(|page| is_deleted && !page.is_leaf && self.is_cold())
        {
            // A merge has just read the runs that it deletes.
            let is_held =
                |link: &Link| self.checkpoint_reads().old.as_ref().is_some_and(|old| old.get(link.offset).is_some());
            let small = branch.links().filter(|link| link.len() <= JOINED_BYTES);
            let missing = small.filter(|link| self.cache.peek(link.offset).is_none() && !is_held(link));
            let children = self.start_reads(missing.map(|link| (link.offset, link.len())).collect());
            self.checkpoint_reads().add_children(children);
        }
    }

    /// Returns the job that does one of the [`joined_reads`].
    pub(super) fn job_of(&self, pages: PageList) -> Job {
        job_of(Arc::clone(&self.file), pages)
    }

    fn start_reads(&self, mut pages: PageList) -> Arc<Batch> {
        pages.retain(|(offset, _)| !self.buffer().contains(*offset));
        let batch = Batch::new(&self.pool);
        batch.add_jobs(joined_reads(pages).into_iter().map(|part| self.job_of(part)));
        batch.offer();
        batch
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        // A page in the buffer has never left this process.
        if self.buffer().read(offset, out) || offset > 0 && self.read_from_memory(offset, out) {
            return Ok(());
        }
        let source = match self.file.read_at(offset, out) {
            // redb compares the magic number first, and then reads the whole header.
            Ok(()) if offset == 0 && out == MAGIC => return Ok(()),
            Ok(())
                if offset == 0
                    && let Some(found) = newer_format(out) =>
            {
                let (file, found, known) = (self.path.clone(), found.into(), FORMAT_VERSION.into());
                return Err(io::Error::other(Error::NewerFormat { file, found, known }));
            }
            Ok(()) if offset == 0 && self.checksums.verify_header(out) => return Ok(()),
            Ok(()) if offset > 0 && self.checksums.verify(offset, out, READING.with_borrow(Option::is_none)) => {
                return Ok(());
            }
            Ok(()) if offset > 0 && planted(Bug::PagesNotVerified) => return Ok(()),
            read => read.err(),
        };
        let reason = self.diagnose(BadPage { offset, bytes: out.len(), source })?;
        let is_new = || self.changes().written.contains(&offset);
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

    fn buffer(&self) -> MutexGuard<'_, WriteBuffer> {
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.pause_if_due();
        let (mut changes, bytes) = (self.changes(), offset..offset + data.len() as u64);
        changes.written.push(offset);
        self.checkpoint_reads().written(offset, data.len(), &self.progress);
        if self.buffer().has_same(offset, data) || !self.checksums.written(offset, data) {
            return Ok(());
        }
        let shared: Arc<[u8]> = data.into();
        // The overlay has served these records, so the busiest keys are among them.
        match CachedPage::new(Arc::clone(&shared)) {
            Some(page) => self.cache.insert(offset, page),
            None => self.cache.remove(offset),
        }
        changes.total_bytes += data.len() as u64;
        changes.holes.set(bytes.clone(), false);
        if offset == 0 || data.len() >= JOINED_BYTES / 2 {
            self.buffer().remove(bytes);
            return self.write_to_file(&mut changes, offset, data);
        }
        self.buffer().insert(offset, shared);
        self.shrink_buffer(&mut changes, self.max_buffer_bytes)
    }

    fn pause_if_due(&self) {
        self.pauses.take(Instant::now).inspect(|pause| self.pool.pause(*pause));
    }

    /// Each page stays in the buffer until the file has it.
    fn shrink_buffer(&self, changes: &mut Changes, max_bytes: usize) -> io::Result<()> {
        let mut pages = Vec::new();
        while self.buffer().bytes() > max_bytes {
            self.pause_if_due();
            let offset = self.buffer().next_write(JOINED_BYTES, &mut pages);
            self.write_to_file(changes, offset, &pages)?;
            self.buffer().remove(offset..offset + pages.len() as u64);
        }
        Ok(())
    }

    fn write_to_file(&self, changes: &mut Changes, offset: u64, data: &[u8]) -> io::Result<()> {
        loop {
            match self.file.write_at(offset, data) {
                Err(error) if is_full(&error) && self.disk.wait_for_space() => {}
                written => break written?,
            }
        }
        changes.step_bytes += data.len() as u64;
        changes.flushed_bytes += data.len() as u64;
        if changes.step_bytes >= STEP_BYTES && !self.pacing_bypass.is_set() {
            changes.sync(|| self.file.relieve())?;
        }
        Ok(())
    }

    /// Returns the number of bytes that redb has written since the file was opened.
    pub(super) fn written_bytes(&self) -> u64 {
        self.changes().total_bytes
    }

    /// Returns the part of them that has reached the file.
    pub(super) fn flushed_bytes(&self) -> u64 {
        self.changes().flushed_bytes
    }

    /// Returns the file's length. Pages that were never written take no space.
    pub(super) fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    /// Returns the size of the pages that are in use, and of the unused ones that still take space.
    pub(super) fn usage(&self) -> io::Result<(u64, u64)> {
        let mut used = self.file.len()?;
        self.visit_unused(&mut |range| {
            used -= range.end - range.start;
            ControlFlow::Continue(())
        })?;
        Ok((used, self.file.stored_len()?.saturating_sub(used)))
    }

    fn visit_unused(&self, visit: &mut dyn FnMut(Range<u64>) -> ControlFlow<()>) -> io::Result<()> {
        let length = self.file.len()?;
        // A commit may truncate the file after it has recorded the unused pages.
        visit_free(self.trees(), self.header(), &mut |range| match range.start..range.end.min(length) {
            range if range.is_empty() => ControlFlow::Continue(()),
            range => visit(range),
        });
        Ok(())
    }

    /// Returns the space of unused pages to the file system.
    ///
    /// Call it only between transactions. Even then, redb may write pages that the last commit lists as unused. This
    /// function does nothing after such a write, and holds the lock to prevent concurrent ones.
    pub(super) fn release_unused(&self, limits: Release) -> io::Result<Released> {
        let Release { mut kept_bytes, min_range_bytes, mut max_ranges } = limits;
        let (mut changes, mut result) = (self.changes(), Ok(Released::default()));
        if !changes.written.is_empty() {
            return result;
        }
        self.checksums.forget_reread();
        self.visit_unused(&mut |range| {
            let kept = kept_bytes.min(changes.holes.stored_bytes(range.clone()));
            let range = range.start + kept.next_multiple_of(PAGE_BYTES)..range.end;
            kept_bytes -= kept;
            if changes.holes.stored_bytes(range.clone()) < min_range_bytes {
                return ControlFlow::Continue(());
            }
            result = self.file.release(range.clone()).map(|()| Released::default());
            let Ok(released) = &mut result else { return ControlFlow::Break(()) };
            changes.holes.set(range, true);
            max_ranges -= 1;
            released.is_partial = max_ranges == 0;
            if released.is_partial { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        match result {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                Ok(Released { unsupported_bytes: self.usage()?.1, is_partial: false })
            }
            result => result,
        }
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
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)?;
        self.0.read_children_ahead(out);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let (mut changes, old) = (self.0.changes(), self.0.file.len()?);
        changes.has_grown |= len > old;
        changes.holes.set(old..len, true);
        self.0.buffer().remove(len..u64::MAX);
        self.0.checksums.forget_reread();
        Ok(self.0.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut changes = self.0.changes();
        self.0.shrink_buffer(&mut changes, 0)?;
        self.0.checksums.forget_reread();
        changes.sync(|| self.0.file.sync_data())?;
        if !std::mem::take(&mut changes.has_grown) {
            changes.written = Vec::new();
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }
}
