//! A member's storage: a WAL, an in-memory overlay and a redb file for each lane, and the volume's identity.
//!
//! The API is synchronous. A member's threads and the simulator use the same code, the simulator with its own [`Disk`].
//! This crate has no threads, network or Raft logic. The caller decides when to sync, freeze and checkpoint, and runs the [`ReadPool`].
//!
//! ```text
//!            Writes ─▶ Wal ───────────── wal-… ──┐ replay
//!  lane ─▶                                       ▼
//!            State  ─▶ LaneState: active overlay, frozen overlay ──Checkpointer──▶ state.redb
//!                                                                                     │
//!  volume ─▶ IdentityFile ◀── mark: what this lane must never fall behind ────────────┘
//! ```
//!
//! `docs/storage.md` specifies the formats.
//!
//! # Invariants
//!
//! - Only checkpoints write to a redb file after it was created.
//! - No WAL segment is deleted before its checkpoint is durable.
//! - No byte from the disk is used before it was verified.

mod attempt;
mod cached_tree;
mod checkpoint;
mod checkpoint_pauses;
mod checkpoint_progress;
mod checkpoint_reads;
mod checkpoint_stages;
mod checksums;
mod commit;
#[cfg(test)]
mod damage_tests;
#[cfg(target_os = "linux")]
mod direct;
mod directory;
mod disk;
mod error;
#[cfg(test)]
mod fetch_tests;
mod free_pages;
mod holes;
mod identity;
mod kernel_cache;
#[cfg(test)]
mod memory_disk;
#[cfg(test)]
mod model_tests;
mod options;
mod overlay;
mod overlay_key;
mod page;
mod page_cache;
mod pieces;
mod prefix_filter;
#[cfg(test)]
mod prefix_filter_tests;
mod read_pool;
mod recent_records;
#[cfg(test)]
mod run_tests;
mod runs;
mod seal;
#[cfg(test)]
mod space_tests;
mod state;
mod store;
mod store_file;
mod stored_table;
mod table_map;
mod table_names;
mod tables;
#[cfg(test)]
mod tests;
mod tree;
mod volume;
mod wal;
mod write_buffer;

use std::sync::Arc;

use annulus_core::lane::GroupWrite;

pub use self::checkpoint::Checkpointer;
pub use self::checkpoint_stages::{Checkpointed, Frozen, Segment};
pub use self::directory::Directory;
pub use self::disk::{Disk, DiskFile, Space};
pub use self::error::{Error, Result};
pub use self::identity::{Identity, IdentityFile, Mark};
pub use self::options::{Options, RunLimits};
pub use self::read_pool::ReadPool;
pub use self::state::LaneState;
pub use self::store_file::PacingBypass;
pub use self::tables::Statistics;
pub use self::tree::pages_in_use;
pub use self::volume::{LaneSpace, RESERVE, Volume, WeakVolume};
pub use self::wal::{DroppedTail, Wal};

use self::checkpoint::Recent;
use self::commit::Schedule;
use self::store::{Formats, Metadata};
use self::table_names::parse_table_name;
use self::tables::{Damages, Tables};
use self::volume::LANE_PREFIX;
use self::wal::recover::{Recovered, Start, has_segments, recover};

/// A lane's storage after recovery.
#[derive(Debug)]
pub struct OpenedLane {
    /// Its records as of the last checkpoint.
    pub state: LaneState,
    pub wal: Wal,
    pub checkpointer: Checkpointer,
    /// The WAL records since the last checkpoint, both bases and rounds, oldest first.
    pub replay: Vec<Vec<GroupWrite>>,
    /// The lane's current position. Pass it to [`IdentityFile::set_mark`] before the lane votes for the first time.
    pub mark: Mark,
}

/// Opens a lane. Creates it if it has neither a `mark` nor files.
///
/// # Errors
/// [`Error::LostState`] when the lane is behind its mark, [`Error::Corrupt`] when its files are damaged: its member must
/// not vote.
pub fn open_lane(disk: &Arc<dyn Disk>, lane: u32, mark: Option<Mark>, options: &Options) -> Result<OpenedLane> {
    let directory = format!("{LANE_PREFIX}{lane}");
    let name = format!("{directory}/{}", volume::STATE_FILE);
    let file = disk.path(&name);
    if !disk.exists(&name).map_err(|source| Error::io("look for", &file, source))? {
        create_lane(disk, lane, mark, &directory, &name)?;
    }
    let pacing_bypass = PacingBypass::default();
    let (database, store) = store::open(disk, &name, options.cache_bytes, pacing_bypass.clone())?;
    let (metadata, damaged) = store::read_metadata(&database, &file)?;
    if metadata.lane != lane {
        let reason = format!("it belongs to lane {}, not to lane {lane}", metadata.lane);
        return Err(Error::Corrupt { file, offset: 0, reason });
    }
    let segment = Segment { number: metadata.segment, sequence: metadata.sequence };
    let start = Start { lane, segment, fresh: mark.is_none() && metadata.checkpoint == 0, mark };
    check_checkpoint(lane, mark, metadata.checkpoint)?;
    let Recovered { wal, rounds } = recover(disk, &directory, start, options)?;
    let found = wal.mark_at(metadata.checkpoint);
    let damaged = damaged.into_iter().filter_map(|(name, reason)| Some((parse_table_name(&name)?, reason)));
    let mut damages: Damages = damaged.map(|(table, reason)| (table, Arc::new(reason.into()))).collect();
    let tables = Tables::default().open_next(&database, &store, &mut damages, metadata.used, &options.runs)?;
    let state = LaneState::new(tables.clone(), &store);
    let volume = Volume::of(disk);
    let (reusable, recent, schedule, limits) = (0, Recent::default(), Schedule::default(), options.runs);
    let checkpointer = Checkpointer {
        database,
        store,
        tables,
        damages,
        metadata,
        pacing_bypass,
        volume,
        reusable,
        recent,
        schedule,
        limits,
    };
    Ok(OpenedLane { state, wal, checkpointer, replay: rounds, mark: found })
}

fn create_lane(disk: &Arc<dyn Disk>, lane: u32, mark: Option<Mark>, directory: &str, name: &str) -> Result<()> {
    let shown = disk.path(directory);
    disk.create_directory(directory).map_err(|source| Error::io("create", &shown, source))?;
    disk.sync_directory("").map_err(|source| Error::io("sync the directory of", &shown, source))?;
    // The redb file is durable before the first segment is created, so a crash during creation can't cause this.
    if mark.is_some() || has_segments(&**disk, directory)? {
        return Err(Error::LostState { lane, reason: format!("`{}` is missing", disk.path(name)) });
    }
    store::create(
        disk,
        directory,
        name,
        Metadata { lane, checkpoint: 0, segment: 1, sequence: 1, used: Formats::default() },
    )
}

/// A lane may be ahead of its mark, never behind it.
fn check_checkpoint(lane: u32, mark: Option<Mark>, found: u64) -> Result<()> {
    let Some(Mark { checkpoint, .. }) = mark.filter(|mark| found < mark.checkpoint) else { return Ok(()) };
    let reason = format!("it had reached checkpoint {checkpoint}, but only checkpoint {found} is on the volume");
    Err(Error::LostState { lane, reason })
}
