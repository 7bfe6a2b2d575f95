//! The values that pass between the state, the WAL and the checkpointer. Each one proves that a step of a checkpoint is
//! complete. [`super::checkpoint`] shows their order.

use std::sync::Arc;

use annulus_core::flow::FollowUp;

use super::overlay::Overlay;
use super::store::Formats;
use super::tables::Tables;

/// An immutable overlay that is waiting for its checkpoint.
#[derive(Debug)]
pub struct Frozen {
    pub(super) overlay: Arc<Overlay>,
    pub(super) allowed: Formats,
    /// Number of the lane's reads while this overlay was active.
    pub(super) reads: u64,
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
    /// The offsets of cached pages that only the earlier tables have.
    pub(super) replaced: Vec<u64>,
    pub(super) segment: Segment,
    pub(super) number: u64,
    pub(super) follow_up: FollowUp,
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
