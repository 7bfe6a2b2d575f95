//! A disk with reserved space, so that operations that free space still work when it is full.
//!
//! ```text
//!  free space ──▶ less than the limit: clients' writes are refused ──▶ 0: the reserve gets shorter ──▶ no reserve: writes fail
//!                                                                         log, checkpoints, identity, map
//! ```
//!
//! The reserve is a file with allocated blocks. When a write to any file finds the disk full, it shrinks the reserve
//! and retries. Lanes leave the last part for the small files that the member needs to start. [`Volume::tend`] refills
//! the reserve.
//!
//! `docs/storage.md#why-a-full-disk-stops-only-growth` explains the design.

use std::any::Any;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use annulus_core::flow::{CheckpointSpace, FollowUp};
use annulus_core::lane::DiskState;
use annulus_core::state::State;

use super::disk::{Disk, DiskFile, Space};
use super::error::is_full;
use super::state::LaneState;

/// A lane's directory name is this prefix and the lane's number.
pub(super) const LANE_PREFIX: &str = "lane-";
/// The redb file in a lane's directory.
pub(super) const STATE_FILE: &str = "state.redb";
/// The file that holds the reserve.
pub const RESERVE: &str = "reserve";
/// The reserve is the disk's size divided by this.
const RESERVE_DIVISOR: u64 = 32;
const MAX_RESERVE_BYTES: u64 = 32 << 20;
/// Lanes shrink the reserve in this many steps.
const LANE_STEPS: u64 = 16;
/// Small files shrink the reserve by only this much, so that no space is left over for lanes.
const SMALL_STEP_BYTES: u64 = 4096;
/// Lanes leave 1/N of the reserve for other files.
const SMALL_FILES_DIVISOR: u64 = 8;
/// The disk is nearly full when less than 1/N of it is free.
const LOW_SPACE_DIVISOR: u64 = 10;
/// Preallocation is reduced when less than N times the reserve is free.
const SHORT_SPACE_FACTOR: u64 = 8;
/// The next checkpoints of all lanes must fit into 1/N of the free space.
const CHECKPOINTS_DIVISOR: u64 = 8;
/// The removals from runs may take 1/N of the space that is not planned, and so may the merges.
const SPARE_DIVISOR: u64 = 6;

/// The space that a checkpoint may take beyond its plan.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spare {
    /// Includes a part of the reserve, because deletions need removals to return their space.
    pub(super) removal_bytes: u64,
    /// Leaves half of the reserve to deletions, because an insertion can also split pages.
    pub(super) merge_bytes: u64,
    pub(super) free_percent: usize,
    pub(super) is_short: bool,
}

/// A disk with a reserve. All lanes of a member share it.
#[derive(Clone)]
pub struct Volume(Arc<Shared>);

/// A reference that does not keep the volume open.
#[derive(Clone)]
pub struct WeakVolume(Weak<Shared>);

impl WeakVolume {
    /// The volume, if it is still open.
    pub fn upgrade(&self) -> Option<Volume> {
        self.0.upgrade().map(Volume)
    }
}

/// Runs a read of this number of bytes, and returns its result.
type ReadTimer = Box<dyn Fn(usize, &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> + Send + Sync>;

struct Shared {
    disk: Arc<dyn Disk>,
    reserve: Mutex<Option<Box<dyn DiskFile>>>,
    /// Length of the reserve.
    held: AtomicU64,
    /// Length that the reserve should have.
    wanted: AtomicU64,
    /// Free bytes at the last measurement.
    free: AtomicU64,
    /// 0 while it is not known.
    total: AtomicU64,
    /// Bytes written since the last measurement.
    unmeasured: AtomicU64,
    /// Bytes that the next checkpoints of all lanes may take.
    planned: AtomicU64,
    /// Bytes of unused pages that the file system did not take back.
    reusable: AtomicU64,
    lanes: AtomicU64,
    was_full: AtomicBool,
    read_timer: OnceLock<ReadTimer>,
}

impl fmt::Debug for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { free, total, held, wanted, planned, reusable, .. } = &*self.0;
        write!(
            f,
            "Volume({free:?} of {total:?} free, {held:?} of {wanted:?} reserved, {planned:?} planned, {reusable:?} reusable)"
        )
    }
}

impl Volume {
    /// Opens the volume's reserve, or creates it if there is space.
    pub fn open(disk: Arc<dyn Disk>) -> Self {
        let volume = Self(Arc::new(Shared {
            disk,
            reserve: Mutex::new(None),
            held: AtomicU64::new(0),
            wanted: AtomicU64::new(0),
            free: AtomicU64::new(0),
            total: AtomicU64::new(0),
            unmeasured: AtomicU64::new(0),
            planned: AtomicU64::new(0),
            reusable: AtomicU64::new(0),
            lanes: AtomicU64::new(0),
            was_full: AtomicBool::new(false),
            read_timer: OnceLock::new(),
        }));
        volume.0.find_reserve();
        volume.tend();
        volume
    }

    /// Returns `disk` itself if it is a volume, so that all its lanes share one reserve. Otherwise opens a volume on it.
    pub(super) fn of(disk: &Arc<dyn Disk>) -> Self {
        let any: &dyn Any = &**disk;
        any.downcast_ref::<Self>().cloned().unwrap_or_else(|| Self::open(Arc::clone(disk)))
    }

    /// Measures the free space, and fills the reserve up if there is enough. Call it several times a second.
    pub fn tend(&self) {
        self.0.measure();
        self.0.fill_reserve();
    }

    /// Runs all further reads through `timer`. Only the first call has an effect.
    pub fn measure_reads(&self, timer: ReadTimer) {
        self.0.read_timer.get_or_init(|| timer);
    }

    /// Reads one page from the device, to show its speed.
    pub fn probe(&self) -> io::Result<()> {
        self.0.disk.open(&format!("{LANE_PREFIX}0/{STATE_FILE}"))?.read_device_at(0, &mut [0; 4096])
    }

    /// The volume, without keeping it open.
    pub fn downgrade(&self) -> WeakVolume {
        WeakVolume(Arc::downgrade(&self.0))
    }

    /// Returns whether the free space is sufficient, low or exhausted.
    pub fn state(&self) -> DiskState {
        self.0.state()
    }

    /// Returns the size of the volume's files plus the free space, or `None` if it is unknown.
    pub fn total_bytes(&self) -> Option<u64> {
        Some(self.0.total.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Registers a lane.
    pub(super) fn lane(&self) -> LaneSpace {
        self.0.lanes.fetch_add(1, Ordering::Relaxed);
        LaneSpace { volume: self.clone(), planned: 0 }
    }

    /// Returns the spare space of one lane.
    pub(super) fn spare(&self) -> Spare {
        let Shared { lanes, planned, total, wanted, .. } = &*self.0;
        let left = self.0.available().map(|bytes| bytes.saturating_sub(planned.load(Ordering::Relaxed)));
        let of_lane =
            |bytes: Option<u64>| bytes.unwrap_or(u64::MAX) / (SPARE_DIVISOR * lanes.load(Ordering::Relaxed).max(1));
        let percent = |bytes: u64| (bytes / (total.load(Ordering::Relaxed) / 100).max(1)) as usize;
        Spare {
            removal_bytes: of_lane(left),
            merge_bytes: of_lane(left.map(|bytes| bytes.saturating_sub(wanted.load(Ordering::Relaxed) / 2))),
            free_percent: self.0.unplanned().map_or(100, percent),
            is_short: self.is_short_of_space(),
        }
    }

    /// Replaces a lane's bytes of unused pages that the file system did not take back.
    pub(super) fn set_reusable(&self, before: u64, now: u64) {
        replace_share(&self.0.reusable, before, now);
    }
}

/// Accounts for the disk space that a lane's checkpoints need.
#[derive(Debug)]
pub struct LaneSpace {
    volume: Volume,
    planned: u64,
}

impl CheckpointSpace for LaneSpace {
    type State = LaneState;

    fn plan(&mut self, state: &LaneState) -> (DiskState, u64) {
        let planned = state.checkpoint_bytes();
        replace_share(&self.volume.0.planned, self.planned, planned);
        self.planned = planned;
        (self.volume.state(), self.volume.0.unplanned().unwrap_or(u64::MAX))
    }

    fn total_bytes(&self) -> Option<u64> {
        self.volume.total_bytes()
    }

    fn overlay_bytes(&self, state: &LaneState, limit: usize) -> usize {
        let (bytes, shared) = (state.overlay_bytes(), &*self.volume.0);
        let Some(available) = shared.available() else { return bytes };
        let part = available / (CHECKPOINTS_DIVISOR * shared.lanes.load(Ordering::Relaxed).max(1));
        let scaled = u128::from(state.overlay_page_bytes()) * limit as u128 / u128::from(part.max(1));
        bytes.max(usize::try_from(scaled).unwrap_or(usize::MAX))
    }

    fn progress(&self, state: &LaneState) -> u32 {
        state.checkpoint_progress()
    }

    fn first_follow_up(&self, state: &LaneState) -> FollowUp {
        if state.statistics().runs > 0 { FollowUp::Useful } else { FollowUp::NotNeeded }
    }

    fn has_space(&mut self, state: &LaneState, base_bytes: usize) -> bool {
        // The state may have changed since the last plan.
        self.plan(state);
        self.has_planned_space(base_bytes as u64)
    }
}

impl LaneSpace {
    /// Returns the volume that this lane shares with the other lanes.
    pub fn volume(&self) -> &Volume {
        &self.volume
    }

    fn has_planned_space(&self, extra_bytes: u64) -> bool {
        let shared = &*self.volume.0;
        shared.measure();
        shared.available().is_none_or(|available| shared.planned.load(Ordering::Relaxed) + extra_bytes <= available)
    }
}

impl Drop for LaneSpace {
    fn drop(&mut self) {
        replace_share(&self.volume.0.planned, self.planned, 0);
        self.volume.0.lanes.fetch_sub(1, Ordering::Relaxed);
    }
}

fn replace_share(sum: &AtomicU64, before: u64, now: u64) {
    // The difference may wrap around, but the sum does not.
    sum.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
}

impl Shared {
    fn find_reserve(&self) {
        let Ok(file) = self.disk.open(RESERVE) else { return };
        // A copied volume may have a reserve without blocks.
        let held = file.len().and_then(|len| file.allocate(len).map(|()| len)).unwrap_or_else(|_| {
            let _ = file.set_len(0);
            0
        });
        self.held.store(held, Ordering::Relaxed);
        *self.reserve.lock().unwrap_or_else(PoisonError::into_inner) = Some(file);
    }

    fn measure(&self) {
        self.unmeasured.store(0, Ordering::Relaxed);
        let Ok(Some(Space { free_bytes, used_bytes })) = self.disk.space() else {
            self.total.store(0, Ordering::Relaxed);
            return;
        };
        let total = free_bytes.saturating_add(used_bytes);
        self.free.store(free_bytes, Ordering::Relaxed);
        self.wanted.store((total / RESERVE_DIVISOR).min(MAX_RESERVE_BYTES), Ordering::Relaxed);
        self.total.store(total, Ordering::Relaxed);
    }

    /// Returns the free space including the reserve, or `None` if it is unknown.
    fn available(&self) -> Option<u64> {
        let sum = [&self.free, &self.held, &self.reusable].map(|bytes| bytes.load(Ordering::Relaxed)).iter().sum();
        (self.total.load(Ordering::Relaxed) > 0).then_some(sum)
    }

    /// Returns the space left after refilling the reserve and writing the next checkpoints, or `None` if it is unknown.
    fn unplanned(&self) -> Option<u64> {
        let used = self.wanted.load(Ordering::Relaxed) + self.planned.load(Ordering::Relaxed);
        self.available().map(|available| available.saturating_sub(used))
    }

    fn state(&self) -> DiskState {
        let (total, wanted) = (self.total.load(Ordering::Relaxed), self.wanted.load(Ordering::Relaxed));
        let Some(free) = self.unplanned() else { return DiskState::Enough };
        // Hysteresis: resuming writes needs more free space than stopping them, so that the state does not flap.
        let limit = if self.was_full.load(Ordering::Relaxed) { wanted * 3 / 2 } else { wanted };
        let is_full = free < limit;
        self.was_full.store(is_full, Ordering::Relaxed);
        match free {
            _ if is_full => DiskState::Full,
            free if free < total / LOW_SPACE_DIVISOR => DiskState::Low,
            _ => DiskState::Enough,
        }
    }

    fn fill_reserve(&self) {
        let (held, wanted) = (self.held.load(Ordering::Relaxed), self.wanted.load(Ordering::Relaxed));
        let missing = wanted.saturating_sub(held);
        // Never takes the last space: the next write would only shorten the reserve again.
        if missing == 0 || self.free.load(Ordering::Relaxed) < 2 * missing {
            return;
        }
        let mut reserve = self.reserve.lock().unwrap_or_else(PoisonError::into_inner);
        if reserve.is_none() {
            *reserve = self.disk.create(RESERVE).ok();
        }
        let Some(file) = &*reserve else { return };
        match file.allocate(wanted) {
            Ok(()) => self.held.store(wanted, Ordering::Relaxed),
            Err(_) => drop(file.set_len(self.held.load(Ordering::Relaxed))),
        }
        drop(reserve);
        self.measure();
    }

    /// Gives a part of the reserve back to the file system, down to what is kept for others.
    fn shorten_reserve(&self, is_lane: bool) -> bool {
        let reserve = self.reserve.lock().unwrap_or_else(PoisonError::into_inner);
        let (held, wanted) = (self.held.load(Ordering::Relaxed), self.wanted.load(Ordering::Relaxed));
        let (step, kept) = if is_lane { (wanted / LANE_STEPS, wanted / SMALL_FILES_DIVISOR) } else { (0, 0) };
        let left = held.saturating_sub(step.max(SMALL_STEP_BYTES)).max(kept);
        let is_shorter = left < held && reserve.as_ref().is_some_and(|file| file.set_len(left).is_ok());
        if is_shorter {
            self.held.store(left, Ordering::Relaxed);
        }
        is_shorter
    }

    /// Runs `operation`. While it fails on a full disk, shrinks the reserve and retries.
    fn with_reserve<T>(&self, is_lane: bool, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            match operation() {
                Err(error) if is_full(&error) && self.shorten_reserve(is_lane) => {}
                result => return result,
            }
        }
    }

    /// Measures the space again when enough was written to matter.
    fn count_written(&self, bytes: u64) {
        let unmeasured = self.unmeasured.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let wanted = self.wanted.load(Ordering::Relaxed);
        if wanted > 0 && unmeasured >= wanted / LANE_STEPS {
            self.measure();
        }
    }
}

impl Disk for Volume {
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.file(name, self.0.disk.open(name)?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.file(name, self.0.with_reserve(false, || self.0.disk.create(name))?))
    }

    fn create_directory(&self, name: &str) -> io::Result<()> {
        self.0.with_reserve(false, || self.0.disk.create_directory(name))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.0.disk.exists(name)
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.0.disk.list(directory)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.with_reserve(false, || self.0.disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.disk.remove(name)
    }

    fn sync_directory(&self, name: &str) -> io::Result<()> {
        self.0.disk.sync_directory(name)
    }

    fn path(&self, name: &str) -> String {
        self.0.disk.path(name)
    }

    fn space(&self) -> io::Result<Option<Space>> {
        self.0.disk.space()
    }

    fn is_short_of_space(&self) -> bool {
        self.0.unplanned().is_some_and(|free| free < SHORT_SPACE_FACTOR * self.0.wanted.load(Ordering::Relaxed))
    }

    fn wait_for_space(&self) -> bool {
        self.0.disk.wait_for_space()
    }
}

impl Volume {
    fn file(&self, name: &str, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(VolumeFile { file, volume: Arc::clone(&self.0), is_lane: name.starts_with(LANE_PREFIX) })
    }
}

struct VolumeFile {
    file: Box<dyn DiskFile>,
    volume: Arc<Shared>,
    is_lane: bool,
}

impl fmt::Debug for VolumeFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl DiskFile for VolumeFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        match self.volume.read_timer.get() {
            Some(timer) => timer(buffer.len(), &mut || self.file.read_at(offset, buffer)),
            None => self.file.read_at(offset, buffer),
        }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.volume.with_reserve(self.is_lane, || self.file.write_at(offset, bytes))?;
        self.volume.count_written(bytes.len() as u64);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.volume.with_reserve(self.is_lane, || self.file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn relieve(&self) -> io::Result<()> {
        self.file.relieve()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn read_device_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_device_at(offset, buffer)
    }

    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.file.read_cached_at(offset, buffer)
    }

    fn is_cold(&self) -> bool {
        self.file.is_cold()
    }

    fn count_lookups(&self, count: u64) {
        self.file.count_lookups(count);
    }

    fn expect_random_reads(&self) {
        self.file.expect_random_reads();
    }

    fn release(&self, bytes: Range<u64>) -> io::Result<()> {
        // Some file systems need space to split a range.
        self.volume.with_reserve(self.is_lane, || self.file.release(bytes.clone()))
    }

    fn stored_len(&self) -> io::Result<u64> {
        self.file.stored_len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_disk::MemoryDisk;

    const SIZE: u64 = 8 << 20;
    const RESERVED: u64 = SIZE / 32;

    fn volume(disk: &Arc<MemoryDisk>) -> Volume {
        disk.settings().size = Some(SIZE);
        Volume::open(Arc::clone(disk) as Arc<dyn Disk>)
    }

    /// Another process leaves this much of the disk free.
    fn leave(disk: &Arc<MemoryDisk>, free: u64) {
        disk.write("ballast", Vec::new());
        disk.write("ballast", vec![1; usize::try_from(SIZE - disk.used() - free).unwrap()]);
    }

    #[test]
    fn writes_on_a_full_disk_use_the_reserve_and_lanes_leave_some_to_others() {
        let disk = Arc::new(MemoryDisk::default());
        let volume = volume(&disk);
        assert_eq!(disk.stored(RESERVE), RESERVED);
        leave(&disk, 0);
        let lane = volume.create("lane-0/wal").unwrap();
        let mut written = 0;
        while lane.write_at(written, &[1; 4096]).is_ok() {
            written += 4096;
        }
        assert_eq!(written, RESERVED - RESERVED / SMALL_FILES_DIVISOR);
        volume.create("identity").unwrap().write_at(0, &[1; 4096]).unwrap();
        assert!(is_full(&lane.write_at(written, &[1; 4096]).unwrap_err()));

        // A restart on the full disk finds what is left.
        let volume = Volume::open(Arc::clone(&disk) as Arc<dyn Disk>);
        assert_eq!(volume.state(), DiskState::Full);
        volume.create("map").unwrap().write_at(0, &[1; 4096]).unwrap();
        leave(&disk, SIZE / 2);
        volume.tend();
        assert_eq!((volume.state(), disk.stored(RESERVE)), (DiskState::Enough, RESERVED));
    }

    #[test]
    fn the_full_state_starts_before_the_reserve_is_used_and_has_hysteresis() {
        let disk = Arc::new(MemoryDisk::default());
        let volume = volume(&disk);
        let state_with = |free| {
            leave(&disk, free);
            volume.tend();
            volume.state()
        };
        assert_eq!(state_with(SIZE / 2), DiskState::Enough);
        assert_eq!(state_with(SIZE / 11), DiskState::Low);
        assert_eq!(state_with(RESERVED + 4096), DiskState::Low);
        assert_eq!(state_with(RESERVED - 4096), DiskState::Full);
        assert_eq!(state_with(RESERVED + 4096), DiskState::Full);
        assert_eq!(state_with(RESERVED * 2), DiskState::Low);
        assert_eq!(disk.stored(RESERVE), RESERVED);
    }

    #[test]
    fn a_disk_of_unknown_size_is_never_full() {
        let disk = Arc::new(MemoryDisk::default());
        let volume = Volume::open(Arc::clone(&disk) as Arc<dyn Disk>);
        assert_eq!(volume.state(), DiskState::Enough);
        assert!(!disk.exists(RESERVE).unwrap());
        assert!(volume.lane().has_planned_space(u64::MAX));
    }
}
