//! The values that pass between the state, the WAL and the checkpointer. Each one proves that a step of a checkpoint is
//! complete. [`super::checkpoint`] shows their order.

use std::sync::Arc;
use std::time::Duration;

use annulus_core::lane::DiskState;

use super::overlay::Overlay;
use super::tables::Tables;

/// Maximum age of an overlay on a full disk, or while many pages are unused. A checkpoint frees the space of deleted keys.
const RELEASING_MAX_AGE: Duration = Duration::from_secs(1);

/// An immutable overlay that is waiting for its checkpoint.
#[derive(Debug)]
pub struct Frozen {
    pub(super) overlay: Arc<Overlay>,
    pub(super) allows_pieces: bool,
}

impl Frozen {
    /// Returns the overlay's size in memory.
    pub fn bytes(&self) -> usize {
        self.overlay.bytes()
    }
}

/// A segment whose base is durable: a replay can start there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// Counts the lane's segments from 1.
    pub(super) number: u64,
    /// The sequence of the base.
    pub(super) sequence: u64,
}

/// A checkpoint that is durable.
#[derive(Debug)]
pub struct Checkpointed {
    pub(super) tables: Tables,
    pub(super) segment: Segment,
    pub(super) number: u64,
    pub(super) follow_up: FollowUp,
}

/// Whether another checkpoint would return space to the file system, even without changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowUp {
    NotNeeded,
    /// It frees the pages that the last checkpoints have replaced.
    Useful,
    /// It continues to release pages that are already unused.
    Soon,
}

impl FollowUp {
    /// Returns the age of an overlay at which the next checkpoint is due.
    pub fn max_age(self, disk: DiskState, configured: Duration) -> Duration {
        let is_urgent = disk == DiskState::Full || self == Self::Soon;
        if is_urgent { RELEASING_MAX_AGE.min(configured) } else { configured }
    }
}

impl Checkpointed {
    /// Returns whether the lane should write another checkpoint, even without changes.
    pub fn follow_up(&self) -> FollowUp {
        self.follow_up
    }

    /// Returns the segment at which replay starts. Earlier segments can be dropped.
    pub fn segment(&self) -> Segment {
        self.segment
    }

    /// Returns the checkpoint's sequence number within its lane.
    pub fn number(&self) -> u64 {
        self.number
    }
}
