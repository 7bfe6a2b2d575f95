//! Rate limits for a lane's outgoing snapshots. A repair is limited only by `max_move_rate`. Other snapshots slow down when
//! client writes get slower.
//!
//! Each limit is a token bucket. After each 250 ms window, the lane compares the mean latency of client writes (from proposal
//! to reply) with a baseline measured without snapshots, and adapts the rate:
//!
//! | client writes | new rate |
//! | --- | --- |
//! | above 1.5 times the baseline | the same; from the second such window on, three quarters of the rate that was sent |
//! | normal latency | one eighth higher |
//! | none | doubled |
//! | none for 30 s | eight times higher |
//!
//! The rate stays between 1 MiB/s and `max_move_rate`. It also limits backups and counts. Moves have a higher minimum, which
//! doubles when log compaction overtakes a snapshot. Every 32 windows, or when there is no baseline, the lane pauses for one
//! window to measure the baseline.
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
//! rate until the baseline adapts, which takes at least a minute if the latency doubles. One slow window, or one slow write,
//! does not count as congestion, because a checkpoint or a neighbour on the machine causes those too.
//!
//! Checkpoints use steps so that no WAL sync waits behind a whole checkpoint. The steps lower the highest speed of a
//! move. The first write after 30 idle seconds can still wait for a whole checkpoint.

use std::time::Duration;

use crate::time::Instant;

/// Length of a measurement window.
const WINDOW: Duration = Duration::from_millis(250);
/// Default minimum rate of moves, in bytes per second. A member sends and receives at most two moves at a time.
const MIN_MOVE_RATE: u64 = 12 << 20;
/// Initial and minimum rate of background reads, which all lanes do at the same time.
const MIN_BACKGROUND_RATE: u64 = 1 << 20;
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
/// A window is slow if its mean latency exceeds this many tenths of the baseline.
const SLOW_TENTHS: u64 = 15;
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

/// The reason for reading records, the most urgent one first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// The group has a voter that is silent, damaged or far behind. Redundancy comes before latency.
    Repair,
    Rebalance,
    /// A backup or a count.
    Background,
}

#[derive(Debug, Default)]
struct Bucket {
    /// Available tokens, in bytes. Negative after a chunk that exceeded them.
    budget: i64,
    refilled_at: Instant,
}

/// Adaptive rate limiter for a lane's outgoing snapshots.
#[derive(Debug)]
pub struct Pace {
    limit: u64,
    /// The rate that follows the latency of writes.
    adapted_rate: u64,
    /// Number of snapshots that restarted because the log after them was compacted.
    times_overtaken: u64,
    /// The current minimum rate of moves.
    min_rate: u64,
    min_rate_set_at: Option<Instant>,
    /// Tokens for all chunks at `limit`, for moves at [`Self::rate`], and for background reads at `adapted_rate`.
    all: Bucket,
    rebalancing: Bucket,
    background: Bucket,
    /// Tokens for background reads while snapshots use the whole `limit`. A backup would otherwise time out.
    reserved: Bucket,
    window: Window,
    /// Smoothed mean write latency without snapshots, or 0 if unknown.
    baseline_us: u64,
    /// Whether the last window was slow.
    was_slow: bool,
    /// Number of consecutive windows in which chunks were sent.
    sending_windows: u32,
    /// Only repairs are sent until this window ends.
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
    /// Bytes that were sent, without those of repairs. A repair does not pause, so the baseline must include its effect.
    sent: u64,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            limit: HIGHEST_RATE,
            adapted_rate: MIN_BACKGROUND_RATE,
            times_overtaken: 0,
            min_rate: MIN_MOVE_RATE,
            min_rate_set_at: None,
            all: Bucket::default(),
            rebalancing: Bucket::default(),
            background: Bucket::default(),
            reserved: Bucket::default(),
            window: Window::default(),
            baseline_us: 0,
            was_slow: false,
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
        self.limit = bytes_per_second.max(MIN_BACKGROUND_RATE);
        self.adapted_rate = self.adapted_rate.min(self.limit);
        self.min_rate = self.min_rate.min(self.limit);
    }

    /// Returns the current rate of moves, in bytes per second.
    pub fn rate(&self) -> u64 {
        self.adapted_rate.max(self.min_rate)
    }

    /// Returns the current rate of backups and counts, in bytes per second.
    pub(crate) fn background_rate(&self) -> u64 {
        self.adapted_rate
    }

    fn reserved_rate(&self) -> u64 {
        MIN_BACKGROUND_RATE.min(self.limit / 2)
    }

    /// Whether another chunk may be sent.
    pub fn allows(&mut self, now: Instant, purpose: Purpose) -> bool {
        let move_rate = self.rate();
        let has_tokens = match purpose {
            Purpose::Repair => true,
            Purpose::Rebalance => self.rebalancing.refill(now, move_rate) && !self.pauses,
            Purpose::Background => self.background.refill(now, self.adapted_rate) && !self.pauses,
        };
        let is_reserved = purpose == Purpose::Background && self.reserved.refill(now, self.reserved_rate());
        self.limit == UNPACED || (self.all.refill(now, self.limit) || is_reserved) && has_tokens
    }

    /// Returns the time until another chunk may be sent.
    pub fn wait(&self, now: Instant, purpose: Purpose) -> Duration {
        let wait = match purpose {
            _ if self.limit == UNPACED => return Duration::ZERO,
            Purpose::Repair => Duration::ZERO,
            _ if self.pauses => WINDOW.saturating_sub(now.since(self.window.began_at)),
            Purpose::Rebalance => self.rebalancing.wait(now, self.rate()),
            Purpose::Background => self.background.wait(now, self.adapted_rate),
        };
        let until_reserved = (purpose == Purpose::Background).then(|| self.reserved.wait(now, self.reserved_rate()));
        wait.max(self.all.wait(now, self.limit).min(until_reserved.unwrap_or(Duration::MAX)))
    }

    /// Records a sent chunk.
    pub fn sent(&mut self, bytes: usize, purpose: Purpose) {
        let bytes = bytes as u64;
        let own = match purpose {
            Purpose::Repair => None,
            Purpose::Rebalance => Some(&mut self.rebalancing),
            Purpose::Background => Some(&mut self.background),
        };
        let reserved = (purpose == Purpose::Background && self.all.budget <= 0).then_some(&mut self.reserved);
        for bucket in own.into_iter().chain(reserved).chain([&mut self.all]) {
            bucket.budget = bucket.budget.saturating_sub_unsigned(bytes);
        }
        self.window.sent += if purpose == Purpose::Repair { 0 } else { bytes };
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
            self.min_rate = (self.min_rate / 2).max(MIN_MOVE_RATE).min(self.limit);
            self.min_rate_set_at = Some(now);
        }
        let idle = self.is_idle(now);
        if window.sent == 0 {
            (self.sending_windows, self.was_slow) = (0, false);
            let smoothing = if std::mem::take(&mut self.pauses) { PAUSE_SMOOTHING } else { SMOOTHING };
            self.update_baseline(&window, smoothing);
            return;
        }
        self.sending_windows += 1;
        let is_slow = self.baseline_us > 0 && window.mean_us() * 10 > self.baseline_us * SLOW_TENTHS;
        let was_slow = std::mem::replace(&mut self.was_slow, is_slow);
        let sent_rate = (window.sent as f64 / lasted.as_secs_f64()) as u64;
        self.adapted_rate = match (is_slow, window.writes) {
            (true, _) if was_slow => self.adapted_rate.min(sent_rate) / 4 * 3,
            (true, _) => self.adapted_rate,
            // There were writes but no latency samples, so keep the rate.
            (false, 0) if window.has_writes => self.adapted_rate,
            (false, 0) => self.adapted_rate.saturating_mul(if idle { IDLE_GROWTH } else { 2 }),
            (false, _) => self.adapted_rate.saturating_add(self.adapted_rate / 8),
        };
        self.adapted_rate = self.adapted_rate.clamp(MIN_BACKGROUND_RATE, self.limit);
        self.pauses = window.writes > 0 && (self.baseline_us == 0 || self.sending_windows >= WINDOWS_BETWEEN_PAUSES);
    }

    /// Updates the baseline from a window without snapshots. If it fell faster than it rises, noise would make it too low.
    fn update_baseline(&mut self, window: &Window, smoothing: u64) {
        let (known, sample) = (self.baseline_us, window.mean_us());
        self.baseline_us = match known {
            _ if window.writes == 0 => known,
            0 => sample,
            _ => (known * (smoothing - 1) + sample.min(known.saturating_mul(MAX_SAMPLE_FACTOR))) / smoothing,
        };
    }
}

impl Bucket {
    /// Returns whether there are tokens.
    fn refill(&mut self, now: Instant, rate: u64) -> bool {
        let flowed = |time: Duration| (rate as f64 * time.as_secs_f64()) as i64;
        self.budget = self.budget.saturating_add(flowed(now.since(self.refilled_at))).min(flowed(BURST).max(1));
        self.refilled_at = now;
        self.budget > 0
    }

    fn wait(&self, now: Instant, rate: u64) -> Duration {
        let missing = self.budget.min(0).unsigned_abs() + u64::from(self.budget <= 0);
        Duration::from_secs_f64(missing as f64 / rate as f64).saturating_sub(now.since(self.refilled_at))
    }
}

impl Window {
    fn mean_us(&self) -> u64 {
        self.sum_us / self.writes.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::Purpose::{Background, Rebalance, Repair};
    use super::*;

    const MILLI: u64 = 1000;

    /// Simulates `count` windows with this write latency.
    fn windows(pace: &mut Pace, from: &mut Instant, count: usize, took_ms: u64, sends: bool) {
        for _ in 0..count {
            for _ in 0..8 {
                pace.answered(Duration::from_millis(took_ms));
            }
            if sends {
                pace.sent((pace.rate() / 4) as usize, Rebalance);
            }
            *from = *from + WINDOW;
            pace.tick(*from);
        }
    }

    #[test]
    fn throughput_matches_the_rate_or_the_minimum_of_its_purpose() {
        for (rate, purpose, expected) in [(20, Rebalance, 20), (2, Rebalance, MIN_MOVE_RATE >> 20), (2, Background, 2)]
        {
            let (mut pace, mut sent) = (Pace { adapted_rate: rate << 20, ..Pace::default() }, 0_u64);
            for milli in 0..1000 {
                while pace.allows(Instant(milli * MILLI), purpose) {
                    pace.sent(100_000, purpose);
                    sent += 100_000;
                }
            }
            assert!(sent.abs_diff(expected << 20) < 300_000, "{purpose:?} at {rate} MiB/s: {sent}");
        }
    }

    #[test]
    fn a_repair_is_limited_only_by_the_maximum_rate() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        pace.set_limit(100 << 20);
        windows(&mut pace, &mut now, 1, 9, true);
        let mut sent = 0;
        for at in (0..1000).map(|milli| now + Duration::from_millis(milli)) {
            assert!(!pace.allows(at, Rebalance), "the lane measures its baseline");
            while pace.allows(at, Repair) {
                pace.sent(100_000, Repair);
                sent += 100_000;
            }
        }
        assert!((95 << 20..=101 << 20).contains(&sent), "{sent}");
    }

    #[test]
    fn a_backup_continues_during_a_repair() {
        for limit_mib in [2, 100] {
            let (mut pace, mut sent) = (Pace::default(), [0; 2]);
            pace.set_limit(limit_mib << 20);
            for now in (0..20_000).map(|milli| Instant(milli * MILLI)) {
                // The repair goes first, and the writes get slower all the time.
                pace.answered(Duration::from_micros(now.0));
                pace.tick(now);
                for (purpose, sent) in [Repair, Background].into_iter().zip(&mut sent) {
                    while pace.allows(now, purpose) {
                        pace.sent(50_000, purpose);
                        *sent += 50_000;
                    }
                }
            }
            let [repair, backup] = sent.map(|bytes: u64| bytes / 20);
            assert!(backup > 800_000 && repair > (limit_mib << 20) / 3, "{limit_mib} MiB/s: {repair} and {backup}");
            assert!(repair + backup < (limit_mib << 20) / 10 * 11, "{limit_mib} MiB/s: {repair} and {backup}");
        }
    }

    #[test]
    fn rate_falls_with_high_latency_and_recovers() {
        let (mut pace, mut now) = (Pace { adapted_rate: 100 << 20, ..Pace::default() }, Instant(0));
        windows(&mut pace, &mut now, 8, 2, false);
        let first = pace.rate();
        windows(&mut pace, &mut now, 6, 5, true);
        let slow = pace.rate();
        assert!(slow < first / 4, "{slow} of {first}");
        windows(&mut pace, &mut now, 6, 2, true);
        assert!(pace.rate() >= 2 * slow);
        windows(&mut pace, &mut now, 60, 9, true);
        assert_eq!(pace.rate(), MIN_MOVE_RATE);
    }

    #[test]
    fn noise_does_not_lower_the_rate() {
        let (mut pace, mut now) = (Pace { adapted_rate: MIN_MOVE_RATE, ..Pace::default() }, Instant(0));
        for sends in [false, true] {
            for took_ms in [4, 2, 12, 3, 4, 2, 30, 4, 3, 3, 9, 2] {
                windows(&mut pace, &mut now, 1, took_ms, sends);
            }
        }
        assert!(pace.rate() > 2 * MIN_MOVE_RATE, "{}", pace.rate());
    }

    #[test]
    fn single_stall_does_not_distort_the_baseline() {
        let (mut pace, mut now) = (Pace { adapted_rate: 100 << 20, ..Pace::default() }, Instant(0));
        windows(&mut pace, &mut now, 8, 2, false);
        windows(&mut pace, &mut now, 1, 200, false);
        let first = pace.rate();
        windows(&mut pace, &mut now, 2, 5, true);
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
        assert_eq!(pace.min_rate, MIN_MOVE_RATE, "a higher rate does not help a slow follower");
        overtake(&mut pace, true);
        let mut now = overtake(&mut pace, true);
        windows(&mut pace, &mut now, 8, 2, false);
        windows(&mut pace, &mut now, 20, 9, true);
        assert_eq!(pace.rate(), 4 * MIN_MOVE_RATE, "the minimum applies despite congestion");
        now = now + MIN_RATE_DECAY_AFTER;
        windows(&mut pace, &mut now, 20, 9, true);
        assert_eq!(pace.rate(), 2 * MIN_MOVE_RATE);
        for _ in 0..40 {
            now = now + WINDOW;
            pace.overtaken(now, true);
        }
        assert_eq!((pace.rate(), pace.times_overtaken()), (MIN_RATE_CAP, 3 * 40 + 40));
        pace.set_limit(2 << 20);
        now = now + MIN_RATE_DECAY_AFTER;
        windows(&mut pace, &mut now, 20, 9, true);
        assert_eq!(pace.rate(), 2 << 20);
    }

    #[test]
    fn wait_returns_the_time_until_the_next_chunk() {
        let mut pace = Pace { adapted_rate: 13 << 20, ..Pace::default() };
        let mut now = Instant(7);
        for chunk in 0..50 {
            let wait = pace.wait(now, Rebalance);
            if wait > Duration::from_millis(1) {
                assert!(!pace.allows(now + (wait - Duration::from_millis(1)), Rebalance), "chunk {chunk}");
            }
            now = now + wait + Duration::from_micros(1);
            assert!(pace.allows(now, Rebalance), "chunk {chunk}");
            pace.sent(64 << 10, Rebalance);
        }
        // Without a baseline, the lane pauses until the window ends.
        windows(&mut pace, &mut now, 1, 9, true);
        assert_eq!(pace.wait(now + WINDOW / 4, Rebalance), WINDOW - WINDOW / 4);
        now = now + pace.wait(now, Rebalance);
        pace.tick(now);
        assert!(pace.allows(now + Duration::from_millis(100), Rebalance));
    }

    #[test]
    fn rate_reaches_the_limit_without_writes() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        pace.set_limit(200 << 20);
        for _ in 0..10 {
            pace.sent(1, Rebalance);
            now = now + WINDOW;
            pace.tick(now);
        }
        assert_eq!(pace.rate(), 200 << 20);
    }

    #[test]
    fn pauses_to_measure_the_baseline() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        windows(&mut pace, &mut now, 1, 9, true);
        assert!(!pace.allows(now + Duration::from_millis(20), Rebalance), "there is no baseline yet");
        windows(&mut pace, &mut now, 1, 2, false);
        let mut paused = 0;
        for _ in 0..=WINDOWS_BETWEEN_PAUSES {
            let pauses = !pace.allows(now + Duration::from_millis(20), Rebalance);
            paused += u32::from(pauses);
            windows(&mut pace, &mut now, 1, 2, !pauses);
        }
        assert_eq!(paused, 1);
        let rate = pace.adapted_rate;
        windows(&mut pace, &mut now, 2, 9, true);
        assert!(pace.adapted_rate < rate, "9 ms is congestion at the measured baseline");
    }

    #[test]
    fn pending_writes_keep_the_rate_constant() {
        let (mut pace, mut now) = (Pace::default(), Instant(0));
        for _ in 0..5 {
            pace.record_write();
            pace.sent(1, Rebalance);
            now = now + WINDOW;
            pace.tick(now);
        }
        assert_eq!(pace.adapted_rate, MIN_BACKGROUND_RATE);
        pace.sent(1, Rebalance);
        pace.tick(now + WINDOW);
        assert_eq!(pace.adapted_rate, 2 * MIN_BACKGROUND_RATE, "one window without writes only doubles the rate");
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
            pace.sent(usize::from(sends), Rebalance);
            now = now + WINDOW;
            pace.tick(now);
            pace.adapted_rate
        };
        window(2, false);
        let first = window(2, true);
        assert!(first < MIN_BACKGROUND_RATE * 2, "with a write it does not double");
        window(9, true);
        assert!(window(9, true) < first);
    }
}
