//! Decides when a checkpoint begins, and applies backpressure while the next overlay fills.
//!
//! ```text
//!  Idle ── due: the overlay is large or old ──┬────────────────────────────────▶ Running ── end ──▶ Idle
//!                                             └─▶ WaitsForSpace ── due again ──────┘
//! ```
//!
//! # Invariants
//!
//! - At most one checkpoint runs.
//! - A full overlay has a checkpoint that is due, runs, or waits for space. So inputs never wait for a checkpoint that does not come.
//!
//! # Why writes follow the progress of a checkpoint
//!
//! A checkpoint that reads its pages from the disk takes longer than the next overlay needs to fill. At full speed, writes would then stop
//! for many seconds, and fail.
//!
//! # Why a large overlay may get older
//!
//! Many scattered changes touch most pages of their tables. Further changes then add little to the cost of the checkpoint. A small overlay
//! is cheap to write, and waiting would only lengthen the WAL that a restart reads.

use std::time::Duration;

use crate::lane::{DiskState, Lane, Pressure};
use crate::state::State;
use crate::time::Instant;

/// Maximum age of an overlay on a full disk, or while many pages are unused. A checkpoint frees the space of deleted keys.
const RELEASING_MAX_AGE: Duration = Duration::from_secs(1);
/// An overlay with this fraction of its size limit gets the whole [`Limits::overlay_age_under_load`].
const LOADED_DIVISOR: usize = 4;
/// Up to this rate of writes, a checkpoint keeps up with one read at a time.
const CALM_BYTES_PER_MS: u128 = 32;
/// After this time, a checkpoint is urgent in any case.
const MAX_CALM_TIME: Duration = Duration::from_secs(30);
/// A checkpoint pauses as if the next one were due after at most this time.
const MAX_PAUSED_INTERVAL: Duration = Duration::from_secs(5);
/// Writes follow the progress of a checkpoint once it has run for this time.
const PACED_FROM: Duration = Duration::from_millis(250);
/// Writes are not slowed below the rate that fills an overlay in this time, unless the checkpoint needs even longer.
const PACED_FILL_TIME: Duration = Duration::from_secs(32);
/// Assumed time for the syncs at the end of a checkpoint, which are not part of its progress.
const SYNC_TIME: Duration = Duration::from_secs(2);
/// Less progress says little about the duration, because a checkpoint also begins with a sync.
const MIN_PROGRESS: u32 = FULL_PROGRESS / 8;

/// The [progress](CheckpointSpace::progress) of a checkpoint that has written all its pages.
pub const FULL_PROGRESS: u32 = 1024;

/// The size and the age of an overlay at which a checkpoint is due.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub overlay_bytes: usize,
    pub overlay_age: Duration,
    /// Replaces `overlay_age` for a large overlay, if it is higher. A smaller overlay gets a proportional part of it.
    pub overlay_age_under_load: Duration,
}

impl Limits {
    /// Returns limits whose age does not depend on the size of the overlay.
    pub const fn new(overlay_bytes: usize, overlay_age: Duration) -> Self {
        Self { overlay_bytes, overlay_age, overlay_age_under_load: Duration::ZERO }
    }

    /// Whether an overlay of this size may get older than `age`, because the lane is under load.
    fn allows_under_load(&self, age: Duration, bytes: usize) -> bool {
        let loaded_bytes = self.overlay_bytes / LOADED_DIVISOR;
        age.as_millis() * (loaded_bytes as u128)
            < self.overlay_age_under_load.as_millis() * bytes.min(loaded_bytes) as u128
    }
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

/// The disk space for the checkpoints of one lane. Other lanes share the disk.
pub trait CheckpointSpace {
    /// The state that the checkpoints write.
    type State: State;

    /// Counts the space that checkpoints of this state may take. Returns how full the disk is with it, and the free bytes.
    fn plan(&mut self, state: &Self::State) -> (DiskState, u64);
    /// Returns the size of the member's files plus the free space, or `None` if it is unknown.
    fn total_bytes(&self) -> Option<u64>;
    /// Returns the active overlay's size, for comparison with `limit`. The size is scaled up if its checkpoint could
    /// take much of the free space, so checkpoints get smaller as the disk fills.
    fn overlay_bytes(&self, state: &Self::State, limit: usize) -> usize;
    /// Estimates how much the running checkpoint has written, from 0 to [`FULL_PROGRESS`].
    fn progress(&self, state: &Self::State) -> u32;
    /// Returns whether the checkpoints before a restart have left work.
    fn first_follow_up(&self, _state: &Self::State) -> FollowUp {
        FollowUp::NotNeeded
    }
    /// Returns whether the disk has space for a checkpoint of this state, for the start of its WAL segment, and for the checkpoints
    /// that other lanes plan. If not, no checkpoint may start, because redb can't stop halfway.
    fn has_space(&mut self, state: &Self::State, base_bytes: usize) -> bool;
}

/// An overlay takes log entries up to this multiple of its limit.
pub(super) const ENTRIES_FACTOR: usize = 2;

/// The state of a lane's disk, by which inputs are admitted.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskLoad {
    /// Size of the active overlay while a checkpoint runs or is due.
    pub(super) overlay_bytes: Option<usize>,
    /// Whether the lane accepts writes again only after that checkpoint.
    pub(super) pauses_writes: bool,
    /// Whether writes are ahead of its progress.
    pub(super) paces_writes: bool,
    /// Whether the WAL segment has reached twice its limit.
    pub(super) is_segment_full: bool,
    /// A full disk rejects writes, so they don't wait.
    pub(super) is_full: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Idle,
    WaitsForSpace,
    Running,
}

/// The schedule of a lane's checkpoints, and the state of its disk.
pub(super) struct Checkpoints<D> {
    space: D,
    limits: Limits,
    segment_max_bytes: usize,
    stage: Stage,
    /// As of the last round.
    is_due: bool,
    /// The overlay has reached three quarters of its allowed size during the last checkpoint, so the next checkpoint starts immediately.
    is_behind: bool,
    /// Whether the running checkpoint has started for that reason.
    is_catching_up: bool,
    follow_up: FollowUp,
    /// Time since which the active overlay is not empty.
    overlay_since: Instant,
    /// Written since the last checkpoint began.
    segment_bytes: usize,
    began: Instant,
    /// The part of the overlay that writes may use by now.
    allowed_bytes: usize,
    /// The time of the last tick, and the bytes written since then.
    since_tick: (Instant, usize),
    /// As of the last round.
    disk: DiskState,
    is_wal_full: bool,
}

impl<D: CheckpointSpace> Checkpoints<D> {
    pub(super) fn new(space: D, limits: Limits, segment_budget: usize, now: Instant) -> Self {
        Self {
            space,
            limits,
            segment_max_bytes: segment_budget.max(limits.overlay_bytes + limits.overlay_bytes / 2),
            stage: Stage::Idle,
            is_due: false,
            is_behind: false,
            is_catching_up: false,
            follow_up: FollowUp::NotNeeded,
            overlay_since: now,
            segment_bytes: 0,
            began: now,
            allowed_bytes: limits.overlay_bytes,
            since_tick: (now, 0),
            disk: DiskState::default(),
            is_wal_full: false,
        }
    }

    /// Schedules the work that the checkpoints before a restart have left.
    pub(super) fn resumed(self, state: &D::State) -> Self {
        Self { follow_up: self.space.first_follow_up(state), ..self }
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    pub(super) fn is_running(&self) -> bool {
        self.stage == Stage::Running
    }

    pub(super) fn waits_for_space(&self) -> bool {
        self.stage == Stage::WaitsForSpace
    }

    pub(super) fn is_wal_full(&self) -> bool {
        self.is_wal_full
    }

    pub(super) fn set_wal_full(&mut self, is_full: bool) {
        self.is_wal_full = is_full;
    }

    /// Counts the bytes that a round adds to the WAL.
    pub(super) fn count_round(&mut self, bytes: usize) {
        self.segment_bytes += bytes;
        self.since_tick.1 = self.since_tick.1.saturating_add(bytes);
    }

    /// Returns whether writes may soon have to wait for the running checkpoint.
    pub(super) fn measure_urgency(&mut self, now: Instant, state: &D::State) -> bool {
        let (tick, bytes) = std::mem::replace(&mut self.since_tick, (now, 0));
        bytes as u128 > CALM_BYTES_PER_MS * now.since(tick).as_millis()
            || self.pressure(state) >= Pressure::RefuseWrites
            || self.disk != DiskState::Enough
            || now.since(self.began) >= MAX_CALM_TIME
    }

    /// Returns whether the running checkpoint is ahead of a schedule that ends at 5/8 of the way to the next one.
    pub(super) fn may_pause(&self, now: Instant, state: &D::State) -> bool {
        let (age, allowed) = (now.since(self.began), FULL_PROGRESS / 8 + self.space.progress(state) / 2);
        self.is_running()
            && !self.is_catching_up
            && self.disk == DiskState::Enough
            && self.segment_bytes as u128 > CALM_BYTES_PER_MS * age.as_millis()
            && age < self.limits.overlay_age.min(MAX_PAUSED_INTERVAL) * allowed / FULL_PROGRESS
            && self.load(state) < self.limits.overlay_bytes / FULL_PROGRESS as usize * allowed as usize
    }

    /// Passes the state of the disk and the pressure to the lane.
    pub(super) fn apply_backpressure(&mut self, lane: &mut Lane<D::State>) {
        let (disk, free_bytes) = self.space.plan(lane.state());
        self.disk = if self.is_wal_full || self.waits_for_space() { DiskState::Full } else { disk };
        lane.set_disk(self.disk, free_bytes);
        lane.set_disk_size(self.space.total_bytes());
        let pressure = self.pressure(lane.state());
        self.is_behind |= pressure != Pressure::None;
        lane.set_pressure(pressure);
    }

    /// Returns the pressure of an overlay that fills during a checkpoint. Snapshots wait from three quarters of its allowed size. Writes are
    /// rejected at the limit, and log entries at twice the limit. During a checkpoint, `intake` delays both before the lane sees them.
    pub(super) fn pressure(&self, state: &D::State) -> Pressure {
        let (bytes, limit) = (state.overlay_bytes(), self.limits.overlay_bytes);
        let load = match self.stage {
            Stage::Idle => return Pressure::None,
            // A checkpoint that waits for space does not get it sooner if fewer keys are deleted.
            Stage::WaitsForSpace => bytes,
            Stage::Running => self.load(state),
        };
        if load < self.allowed_bytes / 4 * 3 {
            Pressure::None
        } else if load < limit {
            Pressure::HoldSnapshots
        } else if bytes < ENTRIES_FACTOR * limit {
            Pressure::RefuseWrites
        } else {
            Pressure::RefuseEntries
        }
    }

    pub(super) fn disk_load(&self, state: &D::State) -> DiskLoad {
        // A checkpoint that is due counts as running. Otherwise its overlay could grow by another round.
        let is_written = self.is_running() || self.is_due && !self.waits_for_space();
        DiskLoad {
            overlay_bytes: is_written.then(|| state.overlay_bytes()),
            pauses_writes: is_written && self.load(state) >= self.limits.overlay_bytes,
            paces_writes: self.is_running() && self.load(state) >= self.allowed_bytes,
            is_segment_full: self.segment_bytes >= 2 * self.segment_max_bytes,
            is_full: self.is_wal_full || self.disk == DiskState::Full,
        }
    }

    /// Returns the size of the overlay, or more if the WAL segment is closer to its limit. Writes that replace the same keys don't grow
    /// the overlay, but a restart reads all of them into memory.
    fn load(&self, state: &D::State) -> usize {
        let overlay_bytes = self.space.overlay_bytes(state, self.limits.overlay_bytes);
        if overlay_bytes == 0 {
            return 0;
        }
        let scaled = self.segment_bytes as u128 * self.limits.overlay_bytes as u128 / self.segment_max_bytes as u128;
        overlay_bytes.max(usize::try_from(scaled).unwrap_or(usize::MAX))
    }

    /// Adjusts the allowed size of the overlay to the progress of the running checkpoint.
    pub(super) fn pace_writes(&mut self, now: Instant, state: &D::State) {
        let age = now.since(self.began);
        if self.is_running() && age >= PACED_FROM {
            self.allowed_bytes = paced_bytes(self.limits.overlay_bytes, age, self.space.progress(state));
        }
    }

    /// Marks a checkpoint as due if the overlay is large or old enough.
    pub(super) fn update_due(&mut self, now: Instant, state: &D::State) {
        let bytes = self.load(state);
        let has_work = bytes > 0 || self.follow_up != FollowUp::NotNeeded;
        if !has_work {
            self.overlay_since = now;
        }
        let age = now.since(self.overlay_since);
        let frees_space = self.disk == DiskState::Full || self.follow_up == FollowUp::Soon;
        let may_wait = || self.disk == DiskState::Enough && self.limits.allows_under_load(age, state.overlay_bytes());
        let is_old = age >= self.limits.overlay_age && !may_wait() || frees_space && age >= RELEASING_MAX_AGE;
        self.is_due =
            !self.is_running() && has_work && (self.is_behind || bytes >= self.limits.overlay_bytes || is_old);
    }

    /// Returns whether a checkpoint begins, and with it a WAL segment. That starts with a copy of entries of the size `base_bytes`.
    pub(super) fn begin(&mut self, now: Instant, state: &D::State, base_bytes: usize) -> bool {
        if !std::mem::take(&mut self.is_due) {
            return false;
        }
        if !self.space.has_space(state, base_bytes) {
            self.stage = Stage::WaitsForSpace;
            return false;
        }
        self.stage = Stage::Running;
        self.began = now;
        self.is_catching_up = std::mem::take(&mut self.is_behind);
        self.overlay_since = now;
        self.segment_bytes = 0;
        true
    }

    pub(super) fn end(&mut self, follow_up: FollowUp) {
        assert!(self.is_running(), "only a running checkpoint ends");
        self.stage = Stage::Idle;
        self.allowed_bytes = self.limits.overlay_bytes;
        self.follow_up = follow_up;
    }

    pub(super) fn check(&self, state: &D::State) {
        assert!(!(self.is_running() && self.is_due), "at most one checkpoint runs");
        let is_full = state.overlay_bytes() >= self.limits.overlay_bytes;
        assert!(!is_full || self.is_due || self.stage != Stage::Idle, "a full overlay gets a checkpoint");
    }
}

/// Returns the size of the overlay up to which writes don't wait for a checkpoint. During the longest checkpoints, it rises from a quarter
/// of the limit to 15/16.
pub(super) fn paced_bytes(limit: usize, age: Duration, progress: u32) -> usize {
    let remaining = age * (FULL_PROGRESS - progress) / progress.max(MIN_PROGRESS) + SYNC_TIME;
    let longest = PACED_FILL_TIME / 8 + PACED_FILL_TIME * 5 / 8 * (FULL_PROGRESS - progress) / FULL_PROGRESS;
    let kept = limit as u128 * remaining.min(longest).as_millis() / PACED_FILL_TIME.as_millis();
    limit - usize::try_from(kept).expect("it is a part of the limit")
}
