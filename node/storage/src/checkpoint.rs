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

use annulus_core::state::TableId;
use redb::{Database, TableDefinition};

use super::checkpoint_stages::{Checkpointed, Frozen, Segment};
use super::disk::Disk;
use super::error::{Error, Result};
use super::overlay::{Overlay, OverlayTable};
use super::store::{self, Metadata, PacingBypass, StoreFile, Tables};
use super::volume::{LaneSpace, Volume};

/// Writes a lane's checkpoints.
#[derive(Debug)]
pub struct Checkpointer {
    pub(super) database: Arc<Database>,
    pub(super) store: Arc<StoreFile>,
    /// Path of the redb file, for error messages.
    pub(super) file: String,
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
        self.commit(&frozen.overlay, metadata).map_err(|source| Error::store("checkpoint", &self.file, source))?;
        self.metadata = metadata;
        if self.reusable > 0 || self.volume.is_short_of_space() {
            // The checkpoint is durable without this. The next one tries again.
            let _ = self.release_unused();
        }
        let tables = Tables::open(&self.database, &self.store, &self.file)?;
        Ok(Checkpointed { tables, segment, number: metadata.checkpoint })
    }

    /// Returns the space of deleted records to the file system. It is free two checkpoints after the deletion, because
    /// the lane still reads from the previous checkpoint.
    pub(super) fn release_unused(&mut self) -> Result<()> {
        let kept = self.store.release_unused();
        let kept = kept.map_err(|source| Error::io("release unused pages of", &self.file, source))?;
        self.volume.set_reusable(std::mem::replace(&mut self.reusable, kept), kept);
        Ok(())
    }

    fn commit(&self, overlay: &Overlay, metadata: Metadata) -> std::result::Result<(), redb::Error> {
        let mut transaction = self.database.begin_write()?;
        // Also makes the commit two-phase, without which a flipped bit could roll back to the commit before.
        transaction.set_quick_repair(true);
        for (table, changes) in &overlay.tables {
            write_table(&transaction, *table, changes)?;
        }
        metadata.write(&transaction)?;
        Ok(transaction.commit()?)
    }
}

fn write_table(
    transaction: &redb::WriteTransaction,
    table: TableId,
    changes: &OverlayTable,
) -> std::result::Result<(), redb::Error> {
    let name = store::table_name(table);
    let definition: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new(&name);
    if changes.cleared {
        transaction.delete_table(definition)?;
    }
    if changes.records.is_empty() {
        return Ok(());
    }
    let mut records = transaction.open_table(definition)?;
    for (key, value) in &changes.records {
        let key = key.bytes();
        match value {
            Some(value) => drop(records.insert(&key[..], store::seal(key, value).as_slice())?),
            None => drop(records.remove(&key[..])?),
        }
    }
    Ok(())
}
