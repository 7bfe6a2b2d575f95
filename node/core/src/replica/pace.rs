//! Rate limit for a lane's outgoing snapshots. They are sent as fast as possible without slowing down client writes.
//!
//! The limit is a token bucket. After each 250 ms window, the lane compares the latency of client writes (from proposal
//! to reply) with a baseline measured without snapshots, and adapts the rate:
//!
//! | client writes | new rate |
//! | --- | --- |
//! | mean above 1.4 times the baseline, or maximum above 1.8 times | half of the rate that was sent |
//! | normal latency | one eighth higher |
//! | none | doubled |
//! | none for 30 s | eight times higher |
//!
//! The rate stays between a minimum (initially 1 MiB/s) and `max_move_rate`. The minimum doubles when log compaction
//! overtakes a snapshot. Every 32 windows, or when there is no baseline, the lane pauses for one window to measure the
//! baseline.
//!
//! # Why write latency is the signal
//!
//! Snapshots share CPUs, disks and rounds with client requests, and the bottleneck differs between machines. A fixed
//! rate would be too slow when idle and too fast under load. So the lane controls the latency that it must protect,
//! like the delay-based congestion control of LEDBAT (RFC 6817). For the same reason, a receiver queues chunks while
//! its checkpoints are behind (`lane::waiting_chunks`), and checkpoints run at low priority in steps of 1 MiB unless no
//! client has written for 30 s.
//!
//! The cost is that a client load that grows during a move looks like congestion. The move then slows to the minimum
//! rate until the baseline adapts, which takes at least a minute if the latency doubles.
//!
//! Checkpoints use steps so that no WAL sync waits behind a whole checkpoint. The steps lower the highest speed of a
//! move. The first write after 30 idle seconds can still wait for a whole checkpoint.

use std::time::Duration;

use crate::time::Instant;

/// Length of a measurement window.
const WINDOW: Duration = Duration::from_millis(250);
/// Initial and default minimum rate, in bytes per second.
const MIN_RATE: u64 = 1 << 20;
/// Upper bound for the minimum rate.
const MIN_RATE_CAP: u64 = 64 << 20;
/// A raised minimum rate halves after this time without an overtaken snapshot.
const MIN_RATE_DECAY_AFTER: Duration = Duration::from_secs(60);
/// Default maximum rate, in bytes per second.
pub const HIGHEST_RATE: u64 = 4 << 30;
/// A limit that disables pacing, regardless of the effect on clients.
pub const UNPACED: u64 = u64::MAX;
/// Capacity of the token bucket, as time at the current rate.
const BURST: Duration = Duration::from_millis(4);
/// Congestion thresholds for the mean and the maximum latency of a window, in tenths of the baseline.
const CONGESTED_MEAN: u64 = 14;
const CONGESTED_MAX: u64 = 18;
/// Minimum number of writes for the maximum latency to be meaningful.
const MIN_SAMPLES: u64 = 8;
/// Number of sending windows between two baseline measurements.
const WINDOWS_BETWEEN_PAUSES: u32 = 32;
/// Time without client writes after which the lane counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// Growth factor of the rate while the lane is idle.
const IDLE_GROWTH: u64 = 8;
/// Smoothing divisors of the baseline, for a window without moves and for a pause. A pause has less weight, because
/// other lanes may still be sending.
const SMOOTHING: u64 = 8;
const PAUSE_SMOOTHING: u64 = 32;
/// A sample is capped at this multiple of the baseline, so that one disk stall does not distort it.
const MAX_SAMPLE_FACTOR: u64 = 4;

/// Adaptive rate limiter for a lane's outgoing snapshots.
#[derive(Debug)]
pub struct Pace {
    limit: u64,
    rate: u64,
    /// Number of snapshots that restarted because the log after them was compacted.
    times_overtaken: u64,
    /// The current minimum rate.
    min_rate: u64,
    min_rate_set_at: Option<Instant>,
    /// Available tokens, in bytes. Negative after a chunk that exceeded them.
    budget: i64,
    refilled_at: Instant,
    window: Window,
    /// Smoothed mean and maximum write latency without snapshots, or 0 if unknown.
    baseline_us: (u64, u64),
    /// Number of consecutive windows in which chunks were sent.
    sending_windows: u32,
    /// Nothing is sent until this window ends.
    pauses: bool,
    /// End of the last window with a client write.
    wrote_at: Option<Instant>,
    /// Size of the unacknowledged chunks for one member at which the lane stops reading chunks for it.
    pub(crate) max_unacknowledged_bytes: usize,
}

#[derive(Debug, Default)]
struct Window {
    began_at: Instant,
    /// Whether a write was proposed or applied, even if it got no reply.
    has_writes: bool,
    writes: u64,
    sum_us: u64,
    max_us: u64,
    sent: u64,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            limit: HIGHEST_RATE,
            rate: MIN_RATE,
            times_overtaken: 0,
            min_rate: MIN_RATE,
            min_rate_set_at: None,
            budget: 0,
            refilled_at: Instant::default(),
            window: Window::default(),
            baseline_us: (0, 0),
            sending_windows: 0,
            pauses: false,
            wrote_at: None,
            max_unacknowledged_bytes: usize::MAX,
        }
    }
}

impl Pace {
    /// Sets the maximum rate. [`UNPACED`] disables pacing.
    pub fn set_limit(&mut self, bytes_per_second: u64) {
        self.limit = bytes_per_second.max(MIN_RATE);
        self.rate = self.rate.min(self.limit);
        self.min_rate = self.min_rate.min(self.limit);
    }

    /// Returns the current rate, in bytes per second.
    pub fn rate(&self) -> u64 {
        self.rate
    }

    /// Whether another chunk may be sent.
    pub fn allows(&mut self, now: Instant) -> bool {
        if self.limit == UNPACED {
            return true;
        }
        let passed = now.since(self.refilled_at);
        self.refilled_at = now;
        let flowed = |time: Duration| (self.rate as f64 * time.as_secs_f64()) as i64;
        let most = flowed(BURST).max(1);
        self.budget = self.budget.saturating_add(flowed(passed)).min(most);
        self.budget > 0 && !self.pauses
    }

    /// Returns the time until another chunk may be sent.
    pub fn wait(&self, now: Instant) -> Duration {
        if self.limit == UNPACED {
            return Duration::ZERO;
        }
        if self.pauses {
            return WINDOW.saturating_sub(now.since(self.window.began_at));
        }
        let missing = self.budget.min(0).unsigned_abs() + u64::from(self.budget <= 0);
        let flows_in = Duration::from_secs_f64(missing as f64 / self.rate as f64);
        flows_in.saturating_sub(now.since(self.refilled_at))
    }

    /// Records a sent chunk.
    pub fn sent(&mut self, bytes: usize) {
        let bytes = bytes as u64;
        self.budget = self.budget.saturating_sub_unsigned(bytes);
        self.window.sent += bytes;
    }

    /// Records that log compaction overtook a snapshot. If pacing delayed it, the minimum rate doubles, at most once
    /// per window. Otherwise snapshots of a busy group would restart forever.
    pub fn overtaken(&mut self, now: Instant, by_the_pace: bool) {
        self.times_overtaken += 1;
        let just_now = self.min_rate_set_at.is_some_and(|at| now.since(at) < WINDOW);
        if !by_the_pace || just_now {
            return;
        }
        self.min_rate = self.min_rate.saturating_mul(2).min(MIN_RATE_CAP).min(self.limit);
        self.min_rate_set_at = Some(now);
        self.rate = self.rate.max(self.min_rate);
    }

    /// Returns the number of overtaken snapshots.
    pub fn times_overtaken(&self) -> u64 {
        self.times_overtaken
    }

    /// Records that a client write was proposed or applied, as leader or follower.
    pub fn record_write(&mut self) {
        self.window.has_writes = true;
    }

    /// Returns whether there were no recent client writes.
    pub fn is_idle(&self, now: Instant) -> bool {
        !self.window.has_writes && self.wrote_at.is_none_or(|at| now.since(at) >= IDLE_AFTER)
    }

    /// Records the latency of a completed client write.
    pub fn answered(&mut self, took: Duration) {
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.window.has_writes = true;
        self.window.writes += 1;
        self.window.sum_us = self.window.sum_us.saturating_add(took_us);
        self.window.max_us = self.window.max_us.max(took_us);
    }

    /// Adapts the rate if the current window has ended.
    pub fn tick(&mut self, now: Instant) {
        let lasted = now.since(self.window.began_at);
        if lasted < WINDOW {
            return;
        }
        let window = std::mem::replace(&mut self.window, Window { began_at: now, ..Window::default() });
        if window.has_writes {
            self.wrote_at = Some(now);
        }
        if self.min_rate_set_at.is_some_and(|at| now.since(at) >= MIN_RATE_DECAY_AFTER) {
            self.min_rate = (self.min_rate / 2).max(MIN_RATE);
            self.min_rate_set_at = Some(now);
        }
        let idle = self.is_idle(now);
        if window.sent == 0 {
            self.sending_windows = 0;
            let smoothing = if std::mem::take(&mut self.pauses) { PAUSE_SMOOTHING } else { SMOOTHING };
            self.update_baseline(&window, smoothing);
            return;
        }
        self.sending_windows += 1;
        let (baseline_mean, baseline_max) = self.baseline_us;
        let slower = |us: u64, baseline: u64, tenths: u64| baseline > 0 && us * 10 > baseline * tenths;
        let is_congested = slower(window.mean_us(), baseline_mean, CONGESTED_MEAN)
            || (window.has_enough_samples() && slower(window.max_us, baseline_max, CONGESTED_MAX));
        let sent_rate = (window.sent as f64 / lasted.as_secs_f64()) as u64;
        self.rate = match (is_congested, window.writes) {
            (true, _) => self.rate.min(sent_rate) / 2,
            // There were writes but no latency samples, so keep the rate.
            (false, 0) if window.has_writes => self.rate,
            (false, 0) => self.rate.saturating_mul(if idle { IDLE_GROWTH } else { 2 }),
            (false, _) => self.rate.saturating_add(self.rate / 8),
        };
        self.rate = self.rate.clamp(self.min_rate, self.limit);
        self.pauses = window.writes > 0 && (baseline_mean == 0 || self.sending_windows >= WINDOWS_BETWEEN_PAUSES);
    }

    /// Updates the baseline from a window without snapshots. It falls faster than it rises.
    fn update_baseline(&mut self, window: &Window, smoothing: u64) {
        let smooth = |known: u64, sample: u64| match known {
            0 => sample,
            known if sample < known => (known + sample) / 2,
            known => (known * (smoothing - 1) + sample.min(known.saturating_mul(MAX_SAMPLE_FACTOR))) / smoothing,
        };
        if window.writes > 0 {
            self.baseline_us.0 = smooth(self.baseline_us.0, window.mean_us());
        }
        if window.has_enough_samples() {
            self.baseline_us.1 = smooth(self.baseline_us.1, window.max_us);
        }
    }
}

impl Window {
    fn mean_us(&self) -> u64 {
        self.sum_us / self.writes.max(1)
    }

    fn has_enough_samples(&self) -> bool {
        self.writes >= MIN_SAMPLES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1000;

    /// Simulates `count` windows with this write latency.
    fn windows(pace: &mut Pace, from: &mut Instant, count: usize, took_ms: u64, sends: bool) {
        for _ in 0..count {
            for _ in 0..MIN_SAMPLES {
                pace.answered(Duration::from_millis(took_ms));
            }
            if sends {
                pace.sent(1);
            }
            *from = *from + WINDOW;
            pace.tick(*from);
        }
    }

    #[test]
    fn throughput_matches_the_rate() {
        let mut pace = Pace { rate: 10 << 20, ..Pace::default() };
        let mut sent = 0;
        for milli in 0..1000 {
            while pace.allows(Instant(milli * MILLI)) {
                pace.sent(100_000);
                sent += 100_000;
            }
        }
        assert!((9 << 20..=11 << 20).contains(&sent), "{sent}");
    }

    #[test]
    fn rate_falls_with_high_latency_and_recovers() {
        let (mut pace, mut now) = (Pace { rate: 16 << 20, ..Pace::default() }, Instant(0));
        windows(&mut pace, &mut now, 8, 2, false);
        let first = pace.rate();
        windows(&mut pace, &mut now, 6, 5, true);
        let slow = pace.rate();
        assert!(slow < first / 8, "{slow} of {first}");
        windows(&mut pace, &mut now, 6, 2, true);
        assert!(pace.rate() >= 2 * slow);
        windows(&mut pace, &mut now, 60, 9, true);
        assert_eq!(pace.rate(), MIN_RATE);
    }

    #[test]
    fn single_stall_does_not_distort_the_baseline() {
        let (mut pace, mut now) = (Pace { rate: 16 << 20, ..Pace::default() }, Instant(0));
        windows(&mut pace, &mut now, 8, 2, false);
        windows(&mut pace, &mut now, 1, 200, false);
        let first = pace.rate();
        windows(&mut pace, &mut now, 1, 5, true);
        assert!(pace.rate() < first, "5 ms is congestion at a baseline of 2 ms");
    }

    #[test]
    fn overtaken_snapshot_temporarily_raises_the_minimum_rate() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        let mut overtake = |pace: &mut Pace, by_the_pace| {
            now = now + WINDOW;
            // Snapshots that the same checkpoint overtakes count once.
            (0..40).for_each(|_| pace.overtaken(now, by_the_pace));
            now
        };
        overtake(&mut pace, false);
        assert_eq!(pace.min_rate, MIN_RATE, "a higher rate does not help a slow follower");
        (0..2).for_each(|_| _ = overtake(&mut pace, true));
        let mut now = overtake(&mut pace, true);
        windows(&mut pace, &mut now, 8, 2, false);
        windows(&mut pace, &mut now, 20, 9, true);
        assert_eq!(pace.rate(), 8 * MIN_RATE, "the minimum applies despite congestion");
        now = now + MIN_RATE_DECAY_AFTER;
        windows(&mut pace, &mut now, 20, 9, true);
        assert_eq!(pace.rate(), 4 * MIN_RATE);
        for _ in 0..40 {
            now = now + WINDOW;
            pace.overtaken(now, true);
        }
        assert_eq!((pace.rate(), pace.times_overtaken()), (MIN_RATE_CAP, 4 * 40 + 40));
        pace.set_limit(2 << 20);
        windows(&mut pace, &mut now, 20, 9, true);
        assert_eq!(pace.rate(), 2 << 20);
    }

    #[test]
    fn wait_returns_the_time_until_the_next_chunk() {
        let mut pace = Pace { rate: 3 << 20, ..Pace::default() };
        let mut now = Instant(7);
        for chunk in 0..50 {
            let wait = pace.wait(now);
            if wait > Duration::from_millis(1) {
                assert!(!pace.allows(now + (wait - Duration::from_millis(1))), "chunk {chunk}");
            }
            now = now + wait + Duration::from_micros(1);
            assert!(pace.allows(now), "chunk {chunk}");
            pace.sent(64 << 10);
        }
        // Without a baseline, the lane pauses until the window ends.
        windows(&mut pace, &mut now, 1, 9, true);
        assert_eq!(pace.wait(now + WINDOW / 4), WINDOW - WINDOW / 4);
        now = now + pace.wait(now);
        pace.tick(now);
        assert!(pace.allows(now + Duration::from_millis(100)));
    }

    #[test]
    fn rate_reaches_the_limit_without_writes() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        pace.set_limit(200 << 20);
        for _ in 0..10 {
            pace.sent(1);
            now = now + WINDOW;
            pace.tick(now);
        }
        assert_eq!(pace.rate(), 200 << 20);
    }

    #[test]
    fn pauses_to_measure_the_baseline() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        windows(&mut pace, &mut now, 1, 9, true);
        assert!(!pace.allows(now + Duration::from_millis(20)), "there is no baseline yet");
        windows(&mut pace, &mut now, 1, 2, false);
        let mut paused = 0;
        for _ in 0..=WINDOWS_BETWEEN_PAUSES {
            let pauses = !pace.allows(now + Duration::from_millis(20));
            paused += u32::from(pauses);
            windows(&mut pace, &mut now, 1, 2, !pauses);
        }
        assert_eq!(paused, 1);
        let rate = pace.rate();
        windows(&mut pace, &mut now, 1, 9, true);
        assert!(pace.rate() < rate, "9 ms is congestion at the measured baseline");
    }

    #[test]
    fn pending_writes_keep_the_rate_constant() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        for _ in 0..5 {
            pace.record_write();
            pace.sent(1);
            now = now + WINDOW;
            pace.tick(now);
        }
        assert_eq!(pace.rate(), MIN_RATE);
        pace.sent(1);
        pace.tick(now + WINDOW);
        assert_eq!(pace.rate(), 2 * MIN_RATE, "one window without writes only doubles the rate");
    }

    #[test]
    fn lane_is_idle_only_after_a_timeout() {
        let mut pace = Pace::default();
        assert!(pace.is_idle(Instant(0)));
        pace.answered(Duration::from_millis(2));
        assert!(!pace.is_idle(Instant(0)));
        let wrote_at = Instant(0) + WINDOW;
        pace.tick(wrote_at);
        assert!(!pace.is_idle(wrote_at + IDLE_AFTER / 2));
        pace.record_write();
        assert!(!pace.is_idle(wrote_at + IDLE_AFTER), "writes applied by a follower count too");
        pace.window = Window::default();
        assert!(pace.is_idle(wrote_at + IDLE_AFTER));
    }

    #[test]
    fn single_write_per_window_affects_the_rate() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        let mut window = |took_ms: u64, sends: bool| {
            pace.answered(Duration::from_millis(took_ms));
            pace.sent(usize::from(sends));
            now = now + WINDOW;
            pace.tick(now);
            pace.rate()
        };
        window(2, false);
        let first = window(2, true);
        assert!(first < MIN_RATE * 2, "with a write it does not double");
        assert!(window(9, true) < first);
    }
}
