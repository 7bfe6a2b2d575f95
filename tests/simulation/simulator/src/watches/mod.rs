//! Watches in the simulator.
//!
//! ```text
//!  committed entries ─▶ truth: a separate state machine, compared before and after each entry
//!                          ▲ checks every event
//!  serving: Feed and Watch of a member ──events──▶ watcher: reads slowly, and reconnects anywhere at any event
//! ```

pub mod sessions;
pub mod truth;
pub mod watcher;

use annulus_core::watch::{FeedLimits, LONG_ID_CHARACTERS};

use super::rng::Rng;

/// The watches of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub watchers: usize,
    /// Memory for the history of each lane.
    pub history_bytes: usize,
    pub feed: FeedLimits,
    /// Longest time for which a watcher keeps a connection.
    pub connection_us: u64,
    /// Probability that a watcher pauses after a batch of events, per mille.
    pub slow: u32,
}

impl Plan {
    /// No watches at all.
    pub const NONE: Self = Self {
        watchers: 0,
        history_bytes: 1 << 20,
        feed: FeedLimits { recent_bytes: 0, batch_bytes: 0, id_characters: LONG_ID_CHARACTERS },
        connection_us: 0,
        slow: 0,
    };

    /// Draws a workload. Small sizes cause resets, resets of many pages, and the bookmarks of long ids.
    pub fn draw(rng: &mut Rng) -> Self {
        Self {
            watchers: *rng.pick(&[2, 4]),
            history_bytes: *rng.pick(&[4 << 10, 32 << 10, 1 << 20]),
            feed: FeedLimits {
                recent_bytes: *rng.pick(&[2 << 10, 32 << 10, 1 << 20]),
                batch_bytes: *rng.pick(&[300, 1000, 64 << 10]),
                id_characters: *rng.pick(&[25, LONG_ID_CHARACTERS]),
            },
            connection_us: *rng.pick(&[500_000, 2_000_000, 5_000_000]),
            slow: *rng.pick(&[0, 20, 200]),
        }
    }
}
