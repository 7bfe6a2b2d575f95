//! The write-ahead log of a lane. A round's writes must be durable here before its acknowledgements and votes are sent.
//!
//! ```text
//!  wal-…05 (spare)   wal-…06  [base][round][round]…            wal-…07  [base][round][round]▒▒▒▒0000
//!  its checkpoint    older than the running checkpoint:        the active segment; after the last record:
//!  is durable        replayed if that does not finish          stale bytes of a recycled file, or zeros
//! ```
//!
//! A segment starts with a base record, which has all earlier state that a replay from there needs. Records overwrite
//! existing bytes, either preallocated zeros or a recycled segment, because a sync that does not change the file's size
//! takes a third less time. Segment and sequence numbers distinguish new records from stale ones.
//!
//! The WAL never overwrites a record that is still needed, never retries a failed sync, and does not interpret its
//! payload.

mod record;
pub(super) mod recover;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use annulus_core::bugs::{Bug, planted};
use annulus_core::lane::GroupWrite;

use self::record::{BASE, Header, ROUND, encode};
use super::checkpoint_stages::{Checkpointed, Segment};
use super::disk::{Disk, DiskFile, write_zeros};
use super::error::{Error, Result};
use super::identity::{self, IdentityFile, Mark};
use super::options::Options;
use super::volume::STATE_FILE;

/// The WAL of a lane.
pub struct Wal {
    disk: Arc<dyn Disk>,
    /// The lane's directory.
    directory: String,
    /// Zeros are written ahead in steps of this size.
    step_bytes: u64,
    /// Maximum number of segments kept for reuse.
    spares: usize,
    file: Box<dyn DiskFile>,
    current: Segment,
    /// Segments before this one are spares.
    first: u64,
    /// Numbers of the spare segments' files.
    spare: Vec<u64>,
    /// File offset for the pending records.
    end: u64,
    /// End of the preallocated part of the file.
    allocated: u64,
    /// Records that were appended and not written yet.
    pending: Vec<u8>,
    /// Sequence of the last record appended.
    appended: u64,
    /// Sequence of the last record that is durable.
    synced: u64,
    poisoned: bool,
    dropped: Option<DroppedTail>,
}

/// Bytes after the last valid record that were removed when the WAL was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DroppedTail {
    pub file: String,
    pub offset: u64,
    /// Number of bytes, up to the last one that is not zero.
    pub bytes: u64,
    /// Whether they start like the next record. Otherwise they are probably from an earlier use of the file.
    pub is_record: bool,
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { current, end, appended, synced, poisoned, .. } = self;
        write!(f, "Wal({current:?}, end {end}, appended {appended}, synced {synced}, poisoned {poisoned})")
    }
}

impl Wal {
    /// Adds the writes of a round. They are durable after the next [`Wal::sync`].
    ///
    /// # Errors
    /// On [`Error::DiskFull`] nothing was added, and the call can be retried.
    pub fn append(&mut self, groups: &[GroupWrite]) -> Result<()> {
        self.check_poison()?;
        let sequence = self.appended + 1;
        let header = Header { kind: ROUND, segment: self.current.number, sequence, synced: self.synced };
        let before = self.pending.len();
        record::append(&mut self.pending, header, groups);
        if self.segment_bytes() > self.allocated {
            let allocated = allocate(&*self.file, self.allocated, self.segment_bytes(), self.step());
            self.allocated = allocated.map_err(|source| {
                self.pending.truncate(before);
                self.error("extend", source)
            })?;
        }
        self.appended = sequence;
        Ok(())
    }

    /// Makes everything appended so far durable: one write, one fdatasync.
    ///
    /// # Errors
    /// The call can be retried after [`Error::DiskFull`]. Any other error poisons the WAL. After a failed sync, the
    /// disk's content is unknown, and a second sync may succeed without writing anything.
    pub fn sync(&mut self) -> Result<()> {
        self.check_poison()?;
        if self.synced == self.appended {
            return Ok(());
        }
        if let Err(source) = self.file.write_at(self.end, &self.pending) {
            let error = self.error("write", source);
            self.poisoned = !error.is_disk_full();
            return Err(error);
        }
        self.sync_file()?;
        self.end += self.pending.len() as u64;
        self.pending.clear();
        if self.pending.capacity() > KEPT_BUFFER_BYTES {
            self.pending = Vec::new();
        }
        self.synced = self.appended;
        Ok(())
    }

    fn sync_file(&mut self) -> Result<()> {
        self.file.sync_data().map_err(|source| self.poison("sync", source))
    }

    /// Syncs all appended records, then durably starts a new segment with `base`. The base must include everything from
    /// earlier rounds that is still needed.
    ///
    /// # Errors
    /// After [`Error::DiskFull`], the old segment stays active and the call can be retried.
    pub fn rotate(&mut self, base: &[GroupWrite]) -> Result<Segment> {
        self.sync()?;
        let next = Segment { number: self.current.number + 1, sequence: self.appended + 1 };
        let name = segment_name(&self.directory, next.number);
        let io = |operation, source| Error::io(operation, self.disk.path(&name), source);
        // The file may remain from an earlier call that failed.
        if !self.disk.exists(&name).map_err(|source| io("look for", source))?
            && let Some(spare) = self.spare.pop()
        {
            let spare = segment_name(&self.directory, spare);
            self.disk.rename(&spare, &name).map_err(|source| io("rename a spare segment to", source))?;
        }
        let file = self.disk.create(&name).map_err(|source| io("create", source))?;
        let header = Header { kind: BASE, segment: next.number, sequence: next.sequence, synced: self.synced };
        let record = encode(header, base);
        let written = record.len() as u64;
        let length = file.len().map_err(|source| io("measure", source))?;
        let allocated = allocate(&*file, length, written, self.step()).map_err(|source| io("extend", source))?;
        file.write_at(0, &record).map_err(|source| io("write", source))?;
        file.sync_data().map_err(|source| self.poison("sync", source))?;
        self.disk.sync_directory(&self.directory).map_err(|source| self.poison("sync the directory of", source))?;
        self.file = file;
        self.current = next;
        self.end = written;
        self.allocated = allocated;
        self.appended = next.sequence;
        self.synced = next.sequence;
        if planted(Bug::WalDroppedBeforeCheckpoint) {
            self.drop_before(next)?;
        }
        Ok(next)
    }

    /// Recycles or deletes all segments before `segment`. Call it only after that segment's checkpoint and its mark
    /// ([`Wal::mark`]) are durable.
    pub fn drop_before(&mut self, segment: Segment) -> Result<()> {
        self.spare.extend(self.first..segment.number);
        self.first = self.first.max(segment.number);
        self.keep_spares(if self.disk.is_short_of_space() { 0 } else { self.spares })
    }

    /// Deletes the segments that are kept for reuse.
    pub fn drop_spares(&mut self) -> Result<()> {
        self.keep_spares(0)
    }

    fn keep_spares(&mut self, kept: usize) -> Result<()> {
        while self.spare.len() > kept {
            let name = segment_name(&self.directory, self.spare.remove(0));
            self.disk.remove(&name).map_err(|source| Error::io("remove", self.disk.path(&name), source))?;
        }
        Ok(())
    }

    fn step(&self) -> u64 {
        if self.disk.is_short_of_space() { self.step_bytes.min(SHORT_STEP_BYTES) } else { self.step_bytes }
    }

    /// Returns the mark to store in the identity file after a durable checkpoint.
    pub fn mark(&self, checkpointed: &Checkpointed) -> Mark {
        self.mark_at(checkpointed.number())
    }

    /// Stores a mark that covers all synced records. Damage to them then can't pass for a write that a crash interrupted.
    pub fn prove_durable(&self, identity: &IdentityFile, lane: u32) -> Result<()> {
        let checkpoint = identity.get().marks[lane as usize].map_or(0, |mark| mark.checkpoint);
        identity.set_mark(lane, self.mark_at(checkpoint))
    }

    /// Fails if the current segment or the lane's state file was deleted. Writes to an open file still succeed then, and are lost.
    pub fn verify_files(&self, lane: u32) -> Result<()> {
        let exists =
            |name: &str| self.disk.exists(name).map_err(|source| Error::io("look for", self.disk.path(name), source));
        for name in [segment_name(&self.directory, self.current.number), format!("{}/{STATE_FILE}", self.directory)] {
            if exists(&name)? {
                continue;
            }
            let file = self.disk.path(&name);
            // Without the identity, the disk may only be unmounted.
            return Err(if exists(identity::FILE)? {
                Error::LostState { lane, reason: format!("`{file}` was deleted") }
            } else {
                Error::io("find", file, std::io::ErrorKind::NotFound.into())
            });
        }
        Ok(())
    }

    /// Returns the bytes that were removed when the WAL was opened, unless all were zeros.
    pub fn dropped_tail(&self) -> Option<&DroppedTail> {
        self.dropped.as_ref()
    }

    pub(super) fn mark_at(&self, checkpoint: u64) -> Mark {
        Mark { checkpoint, segment: self.current.number, sequence: self.synced }
    }

    /// Returns the size of the current segment's records. A restart replays at least that much.
    pub fn segment_bytes(&self) -> u64 {
        self.end + self.pending.len() as u64
    }

    fn check_poison(&self) -> Result<()> {
        let file = || self.disk.path(&segment_name(&self.directory, self.current.number));
        if self.poisoned { Err(Error::Poisoned { file: file() }) } else { Ok(()) }
    }

    fn error(&self, operation: &'static str, source: std::io::Error) -> Error {
        Error::io(operation, self.disk.path(&segment_name(&self.directory, self.current.number)), source)
    }

    fn poison(&mut self, operation: &'static str, source: std::io::Error) -> Error {
        self.poisoned = true;
        let file = self.disk.path(&segment_name(&self.directory, self.current.number));
        // Never `DiskFull`, because a failed sync can't be retried, whatever its cause.
        Error::Io { operation, file, source }
    }
}

/// Extends the file with zeros to `needed`, rounded up to a multiple of `step` if there is space.
fn allocate(file: &dyn DiskFile, allocated: u64, needed: u64, step: u64) -> std::io::Result<u64> {
    if needed <= allocated {
        return Ok(allocated);
    }
    let ahead = needed.div_ceil(step) * step;
    match write_zeros(file, allocated, ahead) {
        Ok(()) => Ok(ahead),
        Err(_) => write_zeros(file, allocated, needed).map(|()| needed),
    }
}

/// A larger buffer for pending records is freed after its sync.
const KEPT_BUFFER_BYTES: usize = 512 << 10;
const PREFIX: &str = "wal-";
/// The step on a disk that is nearly full.
const SHORT_STEP_BYTES: u64 = 64 << 10;

/// The file of a segment: its number in 16 hexadecimal digits.
fn segment_name(directory: &str, number: u64) -> String {
    format!("{directory}/{PREFIX}{number:016x}")
}

fn parse_segment_name(name: &str) -> Option<u64> {
    let number = u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()?;
    (format!("{PREFIX}{number:016x}") == name).then_some(number)
}

/// A WAL's parts, put together by recovery.
struct Opened {
    file: Box<dyn DiskFile>,
    current: Segment,
    first: u64,
    spare: Vec<u64>,
    end: u64,
    allocated: u64,
    appended: u64,
}

impl Wal {
    fn new(disk: Arc<dyn Disk>, directory: String, options: &Options, opened: Opened) -> Self {
        let Opened { file, current, first, spare, end, allocated, appended } = opened;
        Self {
            disk,
            directory,
            step_bytes: options.wal_step_bytes,
            spares: options.wal_spares,
            file,
            current,
            first,
            spare,
            end,
            allocated,
            pending: Vec::new(),
            appended,
            synced: appended,
            poisoned: false,
            dropped: None,
        }
    }
}
