//! Counters of the members' work, which measure cost independently of the machine.

use std::fmt;
use std::ops::Sub;

/// The total work of all members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// Rounds of lanes.
    pub rounds: u64,
    /// Messages between replicas that were sent.
    pub messages: u64,
    /// Frames that were sent: each holds all messages of a round to one peer.
    pub frames: u64,
    /// Bytes of these frames.
    pub frame_bytes: u64,
    /// Syncs of the WAL.
    pub syncs: u64,
    /// Bytes written by the WAL and by checkpoints.
    pub disk_bytes: u64,
}

/// A function that runs the code of members, but not the simulator's own. A test uses it to count allocations.
#[derive(Debug, Clone, Copy)]
pub struct Meter(pub fn(&mut dyn FnMut()));

impl Meter {
    /// A meter that counts nothing.
    pub const NONE: Self = Self(|work| work());

    /// Runs code of a member. Calls must not be nested.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let (mut work, mut result) = (Some(work), None);
        self.0(&mut || result = work.take().map(|work| work()));
        result.expect("a meter runs its work once")
    }
}

/// Average [`Work`] per operation.
#[derive(Debug, Clone, Copy)]
pub struct PerOperation {
    pub rounds: f64,
    pub messages: f64,
    pub frames: f64,
    pub frame_bytes: f64,
    pub syncs: f64,
    pub disk_bytes: f64,
}

impl Work {
    /// Divides the totals by the number of operations.
    pub fn per(&self, operations: u64) -> PerOperation {
        let share = |work: u64| work as f64 / operations as f64;
        PerOperation {
            rounds: share(self.rounds),
            messages: share(self.messages),
            frames: share(self.frames),
            frame_bytes: share(self.frame_bytes),
            syncs: share(self.syncs),
            disk_bytes: share(self.disk_bytes),
        }
    }
}

impl Sub for Work {
    type Output = Self;

    /// Returns the work done since `before`.
    fn sub(self, before: Self) -> Self {
        Self {
            rounds: self.rounds - before.rounds,
            messages: self.messages - before.messages,
            frames: self.frames - before.frames,
            frame_bytes: self.frame_bytes - before.frame_bytes,
            syncs: self.syncs - before.syncs,
            disk_bytes: self.disk_bytes - before.disk_bytes,
        }
    }
}

impl fmt::Display for PerOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rounds, messages, frames, frame_bytes, syncs, disk_bytes } = self;
        write!(
            f,
            "{rounds:.3} rounds, {messages:.3} messages in {frames:.3} frames of {frame_bytes:.0} bytes, {syncs:.3} syncs, \
             {disk_bytes:.0} bytes to disks"
        )
    }
}
