//! A simulated disk. Synced data survives a power loss, and the seed decides the fate of unsynced data.
//!
//! ```text
//!  write_at, set_len ─▶ unsynced changes ──sync_data──▶ durable bytes
//!                             │ power loss: each change on its own is kept, lost, or torn by sectors
//!                             └───────────────────────▶ durable bytes
//!  create, rename, remove ─▶ unsynced names ──sync_directory──▶ durable names
//!                             │ power loss: the first few of each directory are kept (file systems journal them in order)
//!                             └───────────────────────▶ durable names
//! ```
//!
//! Like a real file system, a disk of limited size counts only written blocks, so files can be sparse.
//!
//! After a failed sync, the process can still read its writes, and the next sync succeeds without persisting them.
//!
//! A process accesses the disk through a `Session`, which rejects all operations after the process has died. A power
//! loss can be scheduled after any number of operations, so a crash can interrupt any sequence of writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use annulus_storage::{self as storage, Disk, DiskFile, Space};

use crate::bad_blocks::{self, BadBlocks, Harm};
use crate::rng::Rng;

/// The unit of atomic writes.
const SECTOR_BYTES: u64 = 512;

/// The unit of space allocation.
const BLOCK_BYTES: u64 = 4096;
/// Disk size in runs with faults. A member needs a known size to keep a reserve.
pub const SIZE_BYTES: u64 = 16 << 20;

/// A member's in-memory disk, with fault injection.
#[derive(Debug, Clone, Default)]
pub struct SimulatedDisk(Arc<Mutex<Volume>>);

/// The effects of a power loss on unsynced changes.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Losses {
    pub kept: u64,
    pub lost: u64,
    /// Writes of which only some sectors survived.
    pub torn: u64,
    /// Creations, renames and removals that were rolled back.
    pub names: u64,
}

/// Determines which unsynced changes survive a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashMode {
    /// Only the process died, so the page cache survives.
    KeepsAll,
    LosesAll,
    /// Each change is independently kept, lost or torn.
    Mixed,
}

#[derive(Debug, Clone, Default)]
struct Volume {
    session: u64,
    off: bool,
    /// Whether the kernel's cache has no page.
    is_cold: bool,
    operations_left: Option<u64>,
    /// Capacity in bytes.
    size: Option<u64>,
    refused_for_space: u64,
    /// Whether a write of a checkpoint may wait until the other program has freed the disk.
    may_wait: bool,
    /// Syncs that still succeed before one fails.
    syncs_left: Option<u64>,
    failed_syncs: u64,
    files: BTreeMap<u64, FileBytes>,
    names: BTreeMap<String, Node>,
    durable_names: BTreeMap<String, Node>,
    /// By directory, in order.
    name_changes: BTreeMap<String, Vec<NameChange>>,
    operations: u64,
    fingerprint: u64,
    written: u64,
    bad_blocks: BadBlocks,
    /// The file whose next write is lost, and the block that the write hits instead.
    lost_write: Option<(u64, Option<usize>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Node {
    File(u64),
    Directory,
}

#[derive(Debug, Clone)]
enum NameChange {
    Set(String, Node),
    Rename(String, String),
    Remove(String),
}

#[derive(Debug, Clone, Default)]
struct FileBytes {
    current: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
    /// Allocated blocks.
    blocks: BTreeSet<u64>,
}

#[derive(Debug, Clone)]
enum Change {
    Write(u64, Vec<u8>),
    Length(u64),
    Release(Range<u64>),
}

impl SimulatedDisk {
    /// Opens the disk for a new process, and invalidates all earlier sessions.
    pub fn begin_session(&self) -> Arc<dyn Disk> {
        let mut volume = self.volume();
        volume.session += 1;
        volume.off = false;
        let session = Session { volume: Arc::clone(&self.0), session: volume.session };
        drop(volume);
        Arc::new(storage::Volume::open(Arc::new(session)))
    }

    /// Sets whether each read reaches the device.
    pub fn set_cold(&self, is_cold: bool) {
        self.volume().is_cold = is_cold;
    }

    /// Returns an independent disk with the same content, like a snapshot of a volume.
    pub(super) fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().expect("no thread has panicked").clone())))
    }

    /// Schedules a power loss after this number of successful operations.
    pub fn lose_power_after(&self, operations: u64) {
        self.volume().operations_left = Some(operations);
    }

    /// Whether the power is off.
    pub fn is_off(&self) -> bool {
        self.volume().off
    }

    /// Sets or removes the capacity. Existing files keep their space.
    pub fn set_size(&self, bytes: Option<u64>) {
        self.volume().size = bytes;
    }

    /// Shrinks the capacity to the used space, as if another program had filled the disk, or restores [`SIZE_BYTES`].
    pub fn set_full(&self, full: bool) {
        let mut volume = self.volume();
        volume.size = Some(if full { volume.used() } else { SIZE_BYTES });
        volume.may_wait &= full;
    }

    /// Lets a checkpoint wait for space, as on a real disk. Call it only if the disk became full after the checkpoint had started.
    pub fn allow_waiting(&self) {
        self.volume().may_wait = true;
    }

    /// Returns and resets the number of writes that failed because the disk was full.
    pub fn take_refused(&self) -> u64 {
        std::mem::take(&mut self.volume().refused_for_space)
    }

    /// Schedules a sync failure after this number of successful syncs.
    pub fn fail_sync_after(&self, syncs: u64) {
        self.volume().syncs_left = Some(syncs);
    }

    /// Returns and resets the number of failed syncs, and cancels further failures.
    pub fn take_failed_syncs(&self) -> u64 {
        let mut volume = self.volume();
        volume.syncs_left = None;
        std::mem::take(&mut volume.failed_syncs)
    }

    /// Damages a random block of a file that is not empty, or the file's next write.
    pub fn damage(&self, name: &str, harm: Harm, rng: &mut Rng) {
        let volume = &mut *self.volume();
        let Some(&Node::File(number)) = volume.names.get(name) else { return };
        let bytes = &volume.files[&number].current;
        let used = bytes.chunks(bad_blocks::BLOCK_BYTES).map(|block| block.iter().rposition(|byte| *byte != 0));
        let used: Vec<(usize, usize)> = used.enumerate().filter_map(|(block, last)| Some((block, last?))).collect();
        // Most blocks of a small file are unused pages.
        let pages = storage::pages_in_use(bytes).into_iter().map(|page| page.end - 1);
        let pages: Vec<_> =
            pages.map(|last| (last / bad_blocks::BLOCK_BYTES, last % bad_blocks::BLOCK_BYTES)).collect();
        let is_in_use = !pages.is_empty() && rng.chance(500);
        let &(block, last) = rng.pick(if is_in_use { &pages } else { &used });
        match harm {
            Harm::FlippedBit => volume.bad_blocks.block(number, block, bytes)[rng.index(last + 1)] ^= 1 << rng.below(8),
            Harm::ZeroedBlock => volume.bad_blocks.block(number, block, bytes).fill(0),
            Harm::LostWrite => volume.lost_write = Some((number, None)),
            Harm::MisdirectedWrite => volume.lost_write = Some((number, Some(block))),
        }
    }

    /// Damages the bytes before `end` in the last segment of a lane's WAL.
    pub fn damage_wal(&self, lane: u32, end: u64, harm: Harm, rng: &mut Rng) {
        let volume = &mut *self.volume();
        let prefix = format!("lane-{lane}/wal-");
        let last = volume.names.iter().rfind(|(name, _)| name.starts_with(&prefix));
        let Some((_, &Node::File(number))) = last else { return };
        let at = to_usize(end - 1 - rng.below(end.min(64)));
        let (block, at) = (at / bad_blocks::BLOCK_BYTES, at % bad_blocks::BLOCK_BYTES);
        let content = volume.bad_blocks.block(number, block, &volume.files[&number].current);
        match harm {
            Harm::FlippedBit => content[at] ^= 1 << rng.below(8),
            Harm::ZeroedBlock => content.fill(0),
            Harm::LostWrite => content[at..].fill(0),
            Harm::MisdirectedWrite => content.rotate_left(to_usize(SECTOR_BYTES)),
        }
    }

    /// Ends all damage that was not overwritten yet.
    pub fn end_damage(&self) {
        let mut volume = self.volume();
        (volume.bad_blocks, volume.lost_write) = (BadBlocks::default(), None);
    }

    /// Cancels a scheduled power loss.
    pub fn forget_power_loss(&self) {
        self.volume().operations_left = None;
    }

    /// Returns the number of changes so far, and their hash.
    pub fn fingerprint(&self) -> (u64, u64) {
        let volume = self.volume();
        (volume.operations, volume.fingerprint)
    }

    /// Returns the total number of bytes written.
    pub fn written(&self) -> u64 {
        self.volume().written
    }

    /// Cuts the power. The caller must also stop the process that uses the disk.
    pub fn cut_power(&self) {
        let mut volume = self.volume();
        volume.off = true;
        volume.operations_left = None;
    }

    /// Decides which unsynced changes survive the crash.
    pub fn settle(&self, mode: CrashMode, rng: &mut Rng) -> Losses {
        self.volume().settle(mode, rng)
    }

    fn volume(&self) -> MutexGuard<'_, Volume> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Volume {
    fn settle(&mut self, mode: CrashMode, rng: &mut Rng) -> Losses {
        let mut losses = Losses::default();
        for (directory, changes) in std::mem::take(&mut self.name_changes) {
            let kept = match mode {
                CrashMode::KeepsAll => changes.len(),
                CrashMode::LosesAll => 0,
                CrashMode::Mixed => rng.index(changes.len() + 1),
            };
            losses.names += (changes.len() - kept) as u64;
            let exists = directory.is_empty() || self.durable_names.contains_key(&directory);
            for change in changes.into_iter().take(if exists { kept } else { 0 }) {
                change.apply(&mut self.durable_names);
            }
        }
        self.names = self.durable_names.clone();
        let names = &self.names;
        self.files.retain(|number, _| names.values().any(|node| *node == Node::File(*number)));
        for file in self.files.values_mut() {
            file.settle(mode, rng, &mut losses);
        }
        losses
    }

    /// Records a mutating operation, or fails it if the power is off.
    fn operate(&mut self, session: u64, kind: u64, about: &[u64]) -> io::Result<()> {
        self.live(session)?;
        if let Some(left) = &mut self.operations_left {
            if *left == 0 {
                self.off = true;
                self.operations_left = None;
                return Err(no_power());
            }
            *left -= 1;
        }
        self.operations += 1;
        for number in [kind].iter().chain(about) {
            self.fingerprint = (self.fingerprint ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(5);
        }
        Ok(())
    }

    fn live(&self, session: u64) -> io::Result<()> {
        if self.off || self.session != session { Err(no_power()) } else { Ok(()) }
    }

    fn change_name(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        let directory = directory_of(change.name()).to_owned();
        self.name_changes.entry(directory).or_default().push(change);
    }

    fn file(&mut self, number: u64) -> io::Result<&mut FileBytes> {
        self.files.get_mut(&number).ok_or_else(not_found)
    }

    /// Returns the allocated bytes, excluding unlinked files.
    fn used(&self) -> u64 {
        let named = self.names.values().filter_map(|node| match node {
            Node::File(number) => self.files.get(number),
            Node::Directory => None,
        });
        named.map(|file| file.blocks.len() as u64 * BLOCK_BYTES).sum()
    }

    /// Applies a write to the bad blocks, or loses it. Call this before the file changes.
    fn write_bad_blocks(&mut self, number: u64, offset: usize, written: &[u8]) {
        let Some((_, other)) = self.lost_write.take_if(|(file, _)| *file == number) else {
            return self.bad_blocks.write(number, offset, written);
        };
        let (size, bytes) = (bad_blocks::BLOCK_BYTES, &self.files[&number].current);
        for block in offset / size..(offset + written.len()).div_ceil(size) {
            self.bad_blocks.block(number, block, bytes);
        }
        if let Some(block) = other {
            self.bad_blocks.block(number, block, bytes);
            self.bad_blocks.write(number, block * size, written);
        }
    }

    /// Allocates blocks for a range of a file, or fails if the disk is full.
    fn take_space(&mut self, number: u64, bytes: Range<u64>) -> io::Result<()> {
        let blocks = bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES);
        let file = self.file(number)?;
        let new = blocks.clone().filter(|block| !file.blocks.contains(block)).count() as u64;
        if new > 0 && self.size.is_some_and(|size| self.used() + new * BLOCK_BYTES > size) {
            self.refused_for_space += 1;
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file(number)?.blocks.extend(blocks);
        Ok(())
    }
}

impl NameChange {
    fn name(&self) -> &str {
        match self {
            Self::Set(name, _) | Self::Rename(_, name) | Self::Remove(name) => name,
        }
    }

    fn apply(&self, names: &mut BTreeMap<String, Node>) {
        match self {
            Self::Set(name, node) => {
                names.insert(name.clone(), *node);
            }
            Self::Rename(from, to) => {
                if let Some(node) = names.remove(from) {
                    names.insert(to.clone(), node);
                }
            }
            Self::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

impl FileBytes {
    fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    fn settle(&mut self, mode: CrashMode, rng: &mut Rng, losses: &mut Losses) {
        for change in self.unsynced.drain(..) {
            let fate = match mode {
                CrashMode::KeepsAll => 0,
                CrashMode::LosesAll => 1,
                CrashMode::Mixed => rng.below(3),
            };
            match (fate, change) {
                (0, change) => {
                    losses.kept += 1;
                    change.apply(&mut self.durable);
                }
                (1, _) | (_, Change::Length(_) | Change::Release(_)) => losses.lost += 1,
                (_, Change::Write(offset, bytes)) => {
                    losses.torn += 1;
                    for sector in sectors(offset, &bytes).filter(|_| rng.chance(500)) {
                        sector.apply(&mut self.durable);
                    }
                }
            }
        }
        if mode != CrashMode::KeepsAll {
            self.current.clone_from(&self.durable);
        }
        let length = self.current.len() as u64;
        self.blocks.retain(|block| block * BLOCK_BYTES < length);
        // Blocks whose release was lost are allocated again.
        let has_bytes = |(_, block): &(usize, &[u8])| block.iter().any(|byte| *byte != 0);
        let blocks = self.current.chunks(to_usize(BLOCK_BYTES)).enumerate().filter(has_bytes);
        self.blocks.extend(blocks.map(|(number, _)| number as u64));
    }
}

impl Change {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Write(offset, written) => write(bytes, *offset, written),
            Self::Length(length) => bytes.resize(to_usize(*length), 0),
            Self::Release(range) => bytes[to_usize(range.start)..to_usize(range.end)].fill(0),
        }
    }
}

fn write(bytes: &mut Vec<u8>, offset: u64, written: &[u8]) {
    let from = to_usize(offset);
    let to = from + written.len();
    if bytes.len() < to {
        bytes.resize(to, 0);
    }
    bytes[from..to].copy_from_slice(written);
}

/// Splits a write at sector boundaries.
fn sectors(offset: u64, bytes: &[u8]) -> impl Iterator<Item = Change> + '_ {
    let mut done = 0;
    std::iter::from_fn(move || {
        let place = offset + done as u64;
        let length = to_usize(SECTOR_BYTES - place % SECTOR_BYTES).min(bytes.len() - done);
        let sector = &bytes[done..done + length];
        done += length;
        (length > 0).then(|| Change::Write(place, sector.to_vec()))
    })
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).expect("a simulated file fits into memory")
}

fn directory_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(directory, _)| directory)
}

fn no_power() -> io::Error {
    io::Error::other("the power is off")
}

fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

fn hash_of(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

/// The disk as one process sees it.
#[derive(Debug)]
struct Session {
    volume: Arc<Mutex<Volume>>,
    session: u64,
}

impl Session {
    fn volume(&self) -> MutexGuard<'_, Volume> {
        self.volume.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn handle(&self, number: u64) -> Box<dyn DiskFile> {
        Box::new(OpenFile { volume: Arc::clone(&self.volume), session: self.session, number })
    }
}

impl Disk for Session {
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let volume = self.volume();
        volume.live(self.session)?;
        match volume.names.get(name) {
            Some(Node::File(number)) => Ok(self.handle(*number)),
            _ => Err(not_found()),
        }
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut volume = self.volume();
        volume.operate(self.session, 1, &[hash_of(name.as_bytes())])?;
        if let Some(Node::File(number)) = volume.names.get(name) {
            return Ok(self.handle(*number));
        }
        let directory = directory_of(name);
        if !directory.is_empty() && volume.names.get(directory) != Some(&Node::Directory) {
            return Err(not_found());
        }
        let number = volume.files.last_key_value().map_or(1, |(last, _)| last + 1);
        volume.files.insert(number, FileBytes::default());
        volume.change_name(NameChange::Set(name.to_owned(), Node::File(number)));
        Ok(self.handle(number))
    }

    fn create_directory(&self, name: &str) -> io::Result<()> {
        let mut volume = self.volume();
        volume.operate(self.session, 2, &[hash_of(name.as_bytes())])?;
        if !volume.names.contains_key(name) {
            volume.change_name(NameChange::Set(name.to_owned(), Node::Directory));
        }
        Ok(())
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        let volume = self.volume();
        volume.live(self.session)?;
        Ok(volume.names.contains_key(name))
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let volume = self.volume();
        volume.live(self.session)?;
        let names = volume.names.keys().filter(|name| directory_of(name) == directory);
        Ok(names.map(|name| name.rsplit('/').next().unwrap_or(name).to_owned()).collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut volume = self.volume();
        volume.operate(self.session, 3, &[hash_of(from.as_bytes()), hash_of(to.as_bytes())])?;
        assert_eq!(directory_of(from), directory_of(to), "nothing is renamed into another directory");
        if !volume.names.contains_key(from) {
            return Err(not_found());
        }
        volume.change_name(NameChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut volume = self.volume();
        volume.operate(self.session, 4, &[hash_of(name.as_bytes())])?;
        if !volume.names.contains_key(name) {
            return Err(not_found());
        }
        volume.change_name(NameChange::Remove(name.to_owned()));
        Ok(())
    }

    fn sync_directory(&self, name: &str) -> io::Result<()> {
        let mut volume = self.volume();
        volume.operate(self.session, 5, &[hash_of(name.as_bytes())])?;
        for change in volume.name_changes.remove(name).unwrap_or_default() {
            change.apply(&mut volume.durable_names);
        }
        Ok(())
    }

    fn path(&self, name: &str) -> String {
        name.to_owned()
    }

    fn space(&self) -> io::Result<Option<Space>> {
        let volume = self.volume();
        volume.live(self.session)?;
        let used_bytes = volume.used();
        Ok(volume.size.map(|size| Space { free_bytes: size.saturating_sub(used_bytes), used_bytes }))
    }

    /// No simulated time can pass inside a write, so the other program frees the disk at once.
    fn wait_for_space(&self) -> bool {
        let mut volume = self.volume();
        let may_wait = std::mem::take(&mut volume.may_wait);
        if may_wait {
            volume.size = Some(SIZE_BYTES);
        }
        may_wait
    }
}

/// A file handle that belongs to one session.
#[derive(Debug)]
struct OpenFile {
    volume: Arc<Mutex<Volume>>,
    session: u64,
    number: u64,
}

impl OpenFile {
    fn volume(&self) -> MutexGuard<'_, Volume> {
        self.volume.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskFile for OpenFile {
    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> bool {
        !self.is_cold() && self.read_at(offset, buffer).is_ok()
    }

    fn is_cold(&self) -> bool {
        self.volume().is_cold
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut volume = self.volume();
        volume.live(self.session)?;
        let from = to_usize(offset);
        let bytes = volume.file(self.number)?.current.get(from..from + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        volume.bad_blocks.read(self.number, from, buffer);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut volume = self.volume();
        volume.operate(self.session, 6, &[self.number, offset, hash_of(bytes)])?;
        volume.take_space(self.number, offset..offset + bytes.len() as u64)?;
        volume.write_bad_blocks(self.number, to_usize(offset), bytes);
        let file = volume.file(self.number)?;
        write(&mut file.current, offset, bytes);
        file.unsynced.push(Change::Write(offset, bytes.to_vec()));
        volume.written += bytes.len() as u64;
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let mut volume = self.volume();
        volume.live(self.session)?;
        Ok(volume.file(self.number)?.current.len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut volume = self.volume();
        volume.operate(self.session, 7, &[self.number, len])?;
        volume.bad_blocks.discard(self.number, to_usize(len)..usize::MAX / 2);
        let file = volume.file(self.number)?;
        file.current.resize(to_usize(len), 0);
        file.blocks.retain(|block| block * BLOCK_BYTES < len);
        file.unsynced.push(Change::Length(len));
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut volume = self.volume();
        volume.operate(self.session, 8, &[self.number])?;
        if let Some(left) = &mut volume.syncs_left {
            if *left == 0 {
                volume.failed_syncs += 1;
                // Names and lengths are in the file system's journal.
                volume.file(self.number)?.unsynced.retain(|change| !matches!(change, Change::Write(..)));
                return Err(io::Error::other("the disk has failed to write"));
            }
            *left -= 1;
        }
        volume.file(self.number)?.sync();
        Ok(())
    }

    fn release(&self, bytes: Range<u64>) -> io::Result<()> {
        let mut volume = self.volume();
        volume.operate(self.session, 9, &[self.number, bytes.start, bytes.end])?;
        volume.bad_blocks.discard(self.number, to_usize(bytes.start)..to_usize(bytes.end));
        let file = volume.file(self.number)?;
        file.current[to_usize(bytes.start)..to_usize(bytes.end)].fill(0);
        let whole = bytes.start.div_ceil(BLOCK_BYTES)..bytes.end / BLOCK_BYTES;
        file.blocks.retain(|block| !whole.contains(block));
        file.unsynced.push(Change::Release(bytes));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_synced_data_is_sure_to_survive() {
        let disk = SimulatedDisk::default();
        let session = disk.begin_session();
        let file = session.create("a").unwrap();
        file.write_at(0, b"synced").unwrap();
        file.sync_data().unwrap();
        session.sync_directory("").unwrap();
        file.write_at(0, b"fresh!").unwrap();
        session.create("b").unwrap();
        disk.cut_power();
        assert!(file.write_at(0, b"late").is_err());
        let losses = disk.settle(CrashMode::LosesAll, &mut Rng::new(1));
        assert_eq!(losses, Losses { kept: 0, lost: 1, torn: 0, names: 1 });
        let session = disk.begin_session();
        let mut bytes = [0; 6];
        session.open("a").unwrap().read_at(0, &mut bytes).unwrap();
        assert_eq!(&bytes, b"synced");
        assert!(!session.exists("b").unwrap());
    }

    #[test]
    fn power_fails_at_the_scheduled_operation() {
        let disk = SimulatedDisk::default();
        let session = disk.begin_session();
        disk.lose_power_after(2);
        let file = session.create("a").unwrap();
        file.write_at(0, b"x").unwrap();
        assert!(file.sync_data().is_err());
        assert!(disk.is_off());
    }
}
