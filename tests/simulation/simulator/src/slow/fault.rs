//! The ways in which a member is slow.

use crate::events::NodeEvent;
use crate::rng::Rng;

/// A fault that delays a member without ending its process. Times are in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Slowness {
    #[default]
    None,
    HungSyncs,
    /// No round of a lane ends.
    HungReads,
    /// Added to each sync.
    SlowSyncs(u64),
    /// Added to each round.
    SlowReads(u64),
    /// Added to each round, without a read.
    SlowRounds(u64),
    /// CPU time of each round. It is load, so no leadership may move.
    BusyRounds {
        time: u64,
        until: u64,
    },
    /// Each lane gets a flood of requests. It is load too.
    Flooded {
        until: u64,
    },
    /// The process is paused at the start of each period. Short periods are a starved CPU, and long ones are freezes.
    Paused {
        period: u64,
        pause: u64,
    },
}

impl Slowness {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        match rng.below(7) {
            0 => Self::HungSyncs,
            1 => Self::HungReads,
            2 => Self::SlowSyncs(rng.within(150_000..=900_000)),
            3 => Self::SlowReads(rng.within(80_000..=300_000)),
            4 => Self::Paused { period: 200_000, pause: 180_000 },
            5 => Self::SlowRounds(rng.within(150_000..=300_000)),
            _ => Self::Paused { period: rng.within(3_000_000..=5_000_000), pause: rng.within(700_000..=2_000_000) },
        }
    }

    /// Whether this event waits until the fault has ended.
    pub(crate) fn blocks(self, event: &NodeEvent) -> bool {
        match event {
            NodeEvent::WalDone { .. } | NodeEvent::CheckpointDone { .. } | NodeEvent::MapStored => {
                self == Self::HungSyncs
            }
            NodeEvent::Round { .. } | NodeEvent::ReadDone { .. } => self == Self::HungReads,
            _ => false,
        }
    }

    pub(crate) fn sync_us(self) -> u64 {
        if let Self::SlowSyncs(time) = self { time } else { 0 }
    }

    pub(crate) fn round_us(self, now: u64) -> u64 {
        match self {
            Self::SlowRounds(time) => time,
            Self::BusyRounds { time, until } => time.min(until.saturating_sub(now)),
            _ => 0,
        }
    }

    /// Returns the time for which a round reads from the disk. Rounds usually find their pages in the cache.
    pub(crate) fn read_us(self) -> Option<u64> {
        if let Self::SlowReads(time) = self { Some(time) } else { None }
    }

    /// Returns the end of the current pause.
    pub(crate) fn paused_until(self, now: u64) -> Option<u64> {
        let Self::Paused { period, pause } = self else { return None };
        (now % period < pause).then(|| now - now % period + pause)
    }
}
