//! The times at which a lane ticks, and at which its own thread wakes up.

use std::time::Duration;

use annulus_core::time::Instant;

use super::clock::Clock;

/// Minimum sleep of the lane's own thread between checks for due snapshot chunks.
const STREAM_PAUSE: Duration = Duration::from_millis(2);

pub(super) struct Timer {
    clock: Clock,
    tick: Duration,
    next_tick: Instant,
    /// Latest time at which the lane's own thread wakes up.
    own_thread_wakes_at: Instant,
}

impl Timer {
    pub(super) fn new(clock: Clock, tick: Duration, now: Instant) -> Self {
        Self { clock, tick, next_tick: now + tick, own_thread_wakes_at: now }
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    pub(super) fn tick(&self) -> Duration {
        self.tick
    }

    pub(super) fn is_tick_due(&self, now: Instant) -> bool {
        now >= self.next_tick
    }

    pub(super) fn ticked(&mut self, now: Instant) {
        self.next_tick = now + self.tick;
    }

    /// Returns the time for which the lane's own thread may sleep, and records its end.
    pub(super) fn begin_sleep(&mut self, now: Instant, next_chunk_in: Option<Duration>) -> Duration {
        let until_tick = self.next_tick.since(now);
        let idle = next_chunk_in.map_or(until_tick, |wait| until_tick.min(wait.max(STREAM_PAUSE)));
        self.own_thread_wakes_at = now + idle;
        idle
    }

    /// Whether the lane's own thread would wake up too late for a chunk that is due at this time.
    pub(super) fn sleeps_past(&self, chunk_at: Instant) -> bool {
        chunk_at + STREAM_PAUSE < self.own_thread_wakes_at
    }
}
