//! The times at which a lane ticks, and at which its own thread wakes up.

use std::ops::Range;
use std::time::Duration;

use annulus_core::time::Instant;

use super::clock::Clock;

/// Minimum sleep of the lane's own thread between checks for due snapshot chunks.
const STREAM_PAUSE: Duration = Duration::from_millis(2);
/// A tick visits every replica. With thousands of them and little CPU time, ticks could follow each other and starve the requests. So a
/// pause of this multiple of its duration follows each tick.
const PAUSE_FACTOR: u32 = 4;
/// The pause ends this number of tick intervals after the start of the round, at the latest. A leader's lease then survives one lost heartbeat.
const MAX_PERIOD_TICKS: u32 = 3;

pub(super) struct Timer {
    clock: Clock,
    tick: Duration,
    next_tick: Instant,
    last_tick_took: Duration,
    /// Latest time at which the lane's own thread wakes up.
    own_thread_wakes_at: Instant,
}

impl Timer {
    pub(super) fn new(clock: Clock, tick: Duration, now: Instant) -> Self {
        Self { clock, tick, next_tick: now + tick, last_tick_took: Duration::ZERO, own_thread_wakes_at: now }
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

    /// Schedules the next tick. `now` is the start of the round, and `ran` is the part of it that the tick took.
    pub(super) fn ticked(&mut self, now: Instant, ran: Range<Instant>) {
        let took = ran.end.since(ran.start);
        // A single long tick may only have lost its CPU.
        let usual = std::mem::replace(&mut self.last_tick_took, took).min(took);
        self.next_tick = (ran.end + PAUSE_FACTOR * usual).clamp(now + self.tick, now + MAX_PERIOD_TICKS * self.tick);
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pause after each tick, with an interval of 50 ms.
    fn pauses_ms<const N: usize>(ticks_ms: [u64; N]) -> [u128; N] {
        let mut timer = Timer::new(Clock::default(), Duration::from_millis(50), Instant(0));
        ticks_ms.map(|took_ms| {
            let (began, ended) = (timer.next_tick, timer.next_tick + Duration::from_millis(took_ms));
            timer.ticked(began, began..ended);
            timer.next_tick = timer.next_tick.max(ended);
            timer.next_tick.since(ended).as_millis()
        })
    }

    #[test]
    fn one_long_tick_adds_no_delay() {
        assert_eq!(pauses_ms([0, 300, 1, 10, 10]), [50, 0, 49, 40, 40]);
    }

    #[test]
    fn long_ticks_leave_time_for_requests() {
        assert_eq!(pauses_ms([20, 20, 60, 60, 200]), [30, 80, 80, 90, 0]);
    }
}
