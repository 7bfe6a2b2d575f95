//! Writes a frozen overlay to redb, in key order and in one durable commit. Runs on a helper thread.
//!
//! The types enforce the order of the steps:
//!
//! ```text
//! LaneState::freeze ─▶ Frozen ──────────┐
//! Wal::rotate(base) ─▶ Segment ─────────┴─▶ Checkpointer::write ─▶ Checkpointed
//!   base is durable                           redb is durable          │
//!                 LaneState::checkpointed ◀── Identity mark is durable ◀┘
//!                                             Wal::drop_before
//! ```
//!
//! This module writes only complete checkpoints, and never touches the WAL.
//!
//! # Why a checkpoint starts without waiting for the disk
//!
//! The lane freezes its overlay immediately. It sends the frozen overlay and the base of the next WAL segment through
//! the same channel as its rounds. The WAL thread makes the base durable, and passes the overlay and the new segment to
//! the checkpoint thread.
//!
//! Waiting for the new segment would block the lane for up to 300 ms while a redb commit keeps the disk busy. The lane
//! would send no heartbeats in that time, and followers would start elections under load.
//!
//! This relies on the order of the channel: the base follows every round that it includes, and precedes all others. A
//! WAL with several writer threads would need another way to guarantee that order.

use std::io;
use std::sync::Arc;

use annulus_core::flow::FollowUp;
use redb::Database;

use super::checkpoint_stages::{Checkpointed, Frozen, Segment};
use super::commit::{Commit, Schedule, fetched};
use super::disk::Disk;
use super::error::{Error, Result};
use super::options::RunLimits;
use super::overlay::Overlay;
use super::store::Metadata;
use super::store_file::{PacingBypass, Release, Released, StoreFile};
use super::tables::{Damages, Tables};
use super::volume::{LaneSpace, Volume};

/// A file keeps unused pages up to this size, and up to 1/N of its used pages, in addition to those that checkpoints reuse.
const KEPT_BYTES: u64 = 1 << 20;
const KEPT_DIVISOR: u64 = 32;
/// Maximum number of ranges that one checkpoint releases, unless space is short. Each takes a system call, which delays the next
/// checkpoint.
const MAX_RELEASED_RANGES: usize = 4096;
/// A lane is busy if a checkpoint writes this much. It then releases only ranges of at least `BUSY_RANGE_BYTES`, and starts no early
/// checkpoints for that. Its writes would soon reuse single pages, and each release delays the syncs of the WAL.
const BUSY_BYTES: u64 = 1 << 20;
const BUSY_RANGE_BYTES: u64 = 32 << 10;
/// The lane still reads from the previous checkpoint, so replaced pages are unused only after this many more.
const CHECKPOINTS_TO_FREE: u8 = 2;

/// Writes a lane's checkpoints.
#[derive(Debug)]
pub struct Checkpointer {
    pub(super) database: Arc<Database>,
    pub(super) store: Arc<StoreFile>,
    /// As of the last checkpoint.
    pub(super) tables: Tables,
    pub(super) damages: Damages,
    pub(super) metadata: Metadata,
    pub(super) pacing_bypass: PacingBypass,
    pub(super) volume: Volume,
    /// Bytes of unused pages that the file system did not take back.
    pub(super) reusable: u64,
    pub(super) recent: Recent,
    pub(super) schedule: Schedule,
    pub(super) limits: RunLimits,
}

/// The last checkpoints, which decide how many unused pages the file keeps.
#[derive(Debug, Default)]
pub(super) struct Recent {
    /// Bytes that the last one has written.
    written_bytes: u64,
    /// Number of checkpoints until all replaced pages are unused.
    until_free: u8,
    /// Whether the last one has left unused pages for the next one to release.
    is_releasing: bool,
}

impl Checkpointer {
    /// Registers the lane for disk space accounting. Call it once.
    pub fn space(&self) -> LaneSpace {
        self.volume.lane()
    }

    /// Returns the switch that turns off the pacing of checkpoint writes.
    pub fn pacing_bypass(&self) -> PacingBypass {
        self.pacing_bypass.clone()
    }

    /// Writes an overlay to redb durably. Replay then starts at `segment`, whose base describes the lane's groups at
    /// the time of the freeze.
    ///
    /// # Errors
    /// After any error, redb rejects all further operations, including reads, and the lane must be reopened. No data is
    /// lost, because the WAL is still complete.
    pub fn write(&mut self, frozen: Frozen, segment: Segment) -> Result<Checkpointed> {
        let metadata = Metadata {
            checkpoint: self.metadata.checkpoint + 1,
            segment: segment.number,
            sequence: segment.sequence,
            ..self.metadata
        };
        let Frozen { overlay, allowed, reads } = frozen;
        let (database, store, before) = (&self.database, &self.store, self.store.written_bytes());
        let (spare, had_runs) = (self.volume.spare(), self.has_runs());
        let commit = Commit {
            database,
            store,
            tables: &self.tables,
            overlay: &overlay,
            damages: &mut self.damages,
            schedule: &mut self.schedule,
            limits: &self.limits,
            spare,
            allowed,
            reads,
        };
        self.metadata = commit.run(metadata).map_err(|source| Error::store("checkpoint", &store.path, source))?;
        let written_bytes = self.store.written_bytes() - before;
        let kept_bytes = written_bytes + std::mem::replace(&mut self.recent.written_bytes, written_bytes);
        let is_busy = written_bytes >= BUSY_BYTES && !overlay.is_empty();
        // The checkpoint is durable without this. After an error, the next one tries again. On a file system without holes,
        // `reusable` is above 0, and the call only measures it again.
        self.recent.is_releasing = if self.reusable > 0 || self.volume.is_short_of_space() {
            self.release(Release::ALL).unwrap_or_default()
        } else {
            let min_range_bytes = if is_busy { BUSY_RANGE_BYTES } else { Release::ALL.min_range_bytes };
            self.release_surplus(Release { kept_bytes, min_range_bytes, max_ranges: MAX_RELEASED_RANGES })
                .unwrap_or_default()
        };
        self.recent.until_free = if overlay.is_empty() && !had_runs {
            self.recent.until_free.saturating_sub(1)
        } else {
            CHECKPOINTS_TO_FREE
        };
        let run_records = self.tables.statistics.run_records;
        let next =
            self.tables.open_next(&self.database, &self.store, &mut self.damages, self.metadata.used, &self.limits)?;
        self.pass_prefix_filters(&next, &overlay);
        self.tables = next;
        // Otherwise the next requests would have to read the new filters.
        fetched(&self.store, |attempt| self.tables.with_runs().for_each(|stored| stored.runs.load_filters(attempt)));
        let follow_up = match self.recent {
            Recent { is_releasing: true, .. } if !is_busy => FollowUp::Soon,
            Recent { .. } if spare.is_short && self.tables.statistics.run_records < run_records => FollowUp::Soon,
            Recent { until_free: 0, .. } => FollowUp::NotNeeded,
            Recent { .. } => FollowUp::Useful,
        };
        let (tables, replaced) = (self.tables.clone(), std::mem::take(&mut *self.store.checkpoint_reads()).replaced);
        Ok(Checkpointed { tables, replaced, segment, number: metadata.checkpoint, follow_up })
    }

    /// Adds the overlay's keys to the filters of the last checkpoint, and passes these to the next one.
    fn pass_prefix_filters(&self, next: &Tables, overlay: &Overlay) {
        for stored in next.all().filter(|stored| !overlay.is_cleared(stored.table)) {
            let Some(filter) = self.tables.get(stored.table).and_then(|earlier| earlier.prefixes.get()) else {
                continue;
            };
            let changes = overlay.tables.get(stored.table).into_iter().flat_map(|changes| &changes.records);
            let keys = changes.filter(|(_, value)| value.is_some()).map(|(key, _)| &key.bytes()[..]);
            if filter.add_puts(&self.store.cache, keys, stored.records()) {
                stored.prefixes.get_or_init(|| Arc::clone(filter));
            }
        }
    }

    fn has_runs(&self) -> bool {
        self.tables.with_runs().next().is_some()
    }

    /// Releases unused pages if there are many more than the next checkpoints need.
    fn release_surplus(&mut self, limits: Release) -> io::Result<bool> {
        let (used_bytes, unused_bytes) = self.store.usage()?;
        let has_surplus = unused_bytes > limits.kept_bytes + KEPT_BYTES + used_bytes / KEPT_DIVISOR;
        if has_surplus || self.recent.is_releasing { self.release(limits) } else { Ok(false) }
    }

    /// Returns the space of unused pages to the file system. Returns whether `max_ranges` were too few.
    pub(super) fn release(&mut self, limits: Release) -> io::Result<bool> {
        let Released { unsupported_bytes, is_partial } = self.store.release_unused(limits)?;
        self.volume.set_reusable(std::mem::replace(&mut self.reusable, unsupported_bytes), unsupported_bytes);
        Ok(is_partial)
    }
}
