//! Random parameters of the lock workload, for a whole run and for each acquisition.

use std::ops::RangeInclusive;

use annulus_core::partition::lock::Mode;

use crate::profile::Profile;
use crate::rng::Rng;

const LONGEST_TTL_MS: u64 = 3000;
const LONGEST_WAIT_MS: u64 = 5000;
/// Exceeds all leases and waits of disconnected clients. They keep their positions concurrently, for 10 s or until
/// their waits expire. The last one can be granted the lock before that, and holds it for its lease plus any extensions
/// by new leaders.
const FREED_WITHIN_MS: u64 = 20_000;
const LONGEST_STOP_US: u64 = 5_000_000;

/// The lock workload of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of lock clients.
    pub lock_clients: usize,
    pub locks: usize,
    /// Delay between two acquisitions.
    pub think_us: RangeInclusive<u64>,
    /// Delay between two steps of a lock holder.
    pub pause_us: RangeInclusive<u64>,
    /// Probability of shared mode, per mille.
    pub shares: u32,
    /// Probability that a holder pauses, per mille.
    pub stops: u32,
    /// Probability that a holder never releases the lock, per mille.
    pub abandons: u32,
    /// Probability that an attempt disconnects early, per mille.
    pub disconnects: u32,
}

/// A client's plan for one acquisition.
#[derive(Debug, Clone)]
pub struct Intent {
    pub lock: usize,
    pub mode: Mode,
    pub ttl_ms: u64,
    pub wait_ms: u64,
    /// Time for which the client retries the acquire.
    pub limit_us: u64,
    /// Time for which the client plans to hold the lock.
    pub holds_us: u64,
    /// Duration of a pause while the client holds the lock.
    pub stops_us: Option<u64>,
    pub renews: bool,
    pub releases: bool,
    /// Whether the client keeps writing after its lease deadline.
    pub ignores_deadline: bool,
    /// Set for the final acquisitions, after all faults have ended.
    pub must_succeed: bool,
}

impl Plan {
    /// No locks at all.
    pub const NONE: Self = Self {
        lock_clients: 0,
        locks: 0,
        think_us: 0..=0,
        pause_us: 0..=0,
        shares: 0,
        stops: 0,
        abandons: 0,
        disconnects: 0,
    };

    /// Draws a workload. Profiles that target other bugs get little lock traffic, so that it does not hide them.
    pub fn draw(rng: &mut Rng, profile: Profile) -> Self {
        let (lock_clients, think_ms) = match profile {
            Profile::Recoveries => return Self::NONE,
            Profile::Locks => (*rng.pick(&[6, 9, 12]), 100),
            Profile::General => (*rng.pick(&[0, 3, 6]), *rng.pick(&[50, 200])),
            // Write few entries, so that an isolated replica does not fall behind.
            Profile::Bounces => (1, 5000),
            _ => (*rng.pick(&[1, 2]), *rng.pick(&[300, 1000])),
        };
        Self {
            lock_clients,
            locks: *rng.pick(&[1, 1, 2, 3]),
            think_us: 1000..=think_ms * 1000,
            pause_us: 1000..=*rng.pick(&[30, 100, 300]) * 1000,
            shares: *rng.pick(&[0, 200, 500]),
            stops: *rng.pick(&[0, 300, 600]),
            abandons: *rng.pick(&[50, 300]),
            disconnects: *rng.pick(&[0, 200, 500]),
        }
    }

    /// Draws the plan for a client's next acquisition.
    pub fn draw_intent(&self, rng: &mut Rng) -> Intent {
        let mode = if rng.chance(self.shares) { Mode::Shared } else { Mode::Exclusive };
        let ttl_ms = rng.within(500..=LONGEST_TTL_MS);
        let wait_ms = if rng.chance(200) { 0 } else { rng.within(50..=LONGEST_WAIT_MS) };
        let outlasts = rng.chance(300);
        let holds = if outlasts { ttl_ms..=3 * ttl_ms } else { 0..=ttl_ms * 7 / 10 };
        let limit_ms = if rng.chance(200) { rng.within(20..=500 + wait_ms) } else { wait_ms + 3000 };
        let stops_us = rng.chance(self.stops).then(|| rng.within(ttl_ms * 500..=ttl_ms * 2500).min(LONGEST_STOP_US));
        Intent {
            lock: rng.index(self.locks),
            mode,
            ttl_ms,
            wait_ms,
            limit_us: limit_ms * 1000,
            holds_us: rng.within(holds) * 1000,
            stops_us,
            renews: rng.chance(600),
            releases: !rng.chance(self.abandons),
            ignores_deadline: rng.chance(700),
            must_succeed: false,
        }
    }

    /// Returns the plan for the final check: acquire the lock and release it.
    pub fn order(lock: usize) -> Intent {
        Intent {
            lock,
            mode: Mode::Exclusive,
            ttl_ms: LONGEST_TTL_MS,
            wait_ms: FREED_WITHIN_MS,
            limit_us: u64::MAX / 2,
            holds_us: 0,
            stops_us: None,
            renews: true,
            releases: true,
            ignores_deadline: false,
            must_succeed: true,
        }
    }
}
