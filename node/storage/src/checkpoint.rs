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

use std::sync::Arc;

use redb::Database;

use super::checkpoint_stages::{Checkpointed, Frozen, Segment};
use super::commit::Commit;
use super::disk::Disk;
use super::error::{Error, Result};
use super::store::Metadata;
use super::store_file::{PacingBypass, StoreFile};
use super::tables::{Damages, Tables};
use super::volume::{LaneSpace, Volume};

/// Writes a lane's checkpoints.
#[derive(Debug)]
pub struct Checkpointer {
    pub(super) database: Arc<Database>,
    pub(super) store: Arc<StoreFile>,
    pub(super) damages: Damages,
    pub(super) metadata: Metadata,
    pub(super) pacing_bypass: PacingBypass,
    pub(super) volume: Volume,
    /// Bytes of unused pages that the file system did not take back.
    pub(super) reusable: u64,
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

    /// Former name of [`Self::pacing_bypass`].
    #[doc(hidden)]
    pub fn haste(&self) -> PacingBypass {
        self.pacing_bypass()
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
        let is_short_of_space = self.volume.is_short_of_space();
        let commit =
            Commit { database: &self.database, store: &self.store, damages: &mut self.damages, is_short_of_space };
        commit.run(&frozen.overlay, metadata).map_err(|source| Error::store("checkpoint", &self.store.path, source))?;
        self.metadata = metadata;
        if self.reusable > 0 || self.volume.is_short_of_space() {
            // The checkpoint is durable without this. The next one tries again.
            let _ = self.release_unused();
        }
        let tables = Tables::open(&self.database, &self.store, &mut self.damages)?;
        Ok(Checkpointed { tables, segment, number: metadata.checkpoint })
    }

    /// Returns the space of deleted records to the file system. It is free two checkpoints after the deletion, because
    /// the lane still reads from the previous checkpoint.
    pub(super) fn release_unused(&mut self) -> Result<()> {
        let kept = self.store.release_unused();
        let kept = kept.map_err(|source| Error::io("release unused pages of", &self.store.path, source))?;
        self.volume.set_reusable(std::mem::replace(&mut self.reusable, kept), kept);
        Ok(())
    }
}
