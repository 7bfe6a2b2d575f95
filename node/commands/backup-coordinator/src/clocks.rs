//! Chooses the time of a moment from several clocks, any one of which may be wrong.
//!
//! # Invariants
//!
//! - If the member's clock and the local clock differ, a third one decides: that of the bucket, or else the time that has
//!   passed since the previous moment. Without one, the local clock decides.
//! - A point expires only when it is old on every clock.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Clocks that differ by at most this agree.
const TOLERANCE_MS: u64 = 2000;

/// The Unix times that belong to one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Readings {
    pub member_ms: u64,
    /// The local clock before the request and after its response.
    pub local_ms: (u64, u64),
    pub bucket_ms: Option<u64>,
}

/// The times of the moments of one process.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    /// The first and the latest chosen time, each with its monotonic time.
    first: Option<(u64, Instant)>,
    latest: Option<(u64, Instant)>,
    earliest_ms: u64,
}

impl Readings {
    pub(crate) fn agree(&self) -> bool {
        (self.local_ms.0.saturating_sub(TOLERANCE_MS)..=self.local_ms.1 + TOLERANCE_MS).contains(&self.member_ms)
    }
}

impl Clocks {
    /// Returns the time of a moment.
    pub(crate) fn choose(&mut self, readings: Readings, now: Instant) -> u64 {
        let Readings { member_ms, local_ms: (_, local_ms), bucket_ms } = readings;
        let continued = |(time_ms, at): (u64, Instant)| time_ms + now.duration_since(at).as_millis() as u64;
        let third_ms = bucket_ms.or(self.latest.map(continued)).unwrap_or(local_ms);
        let is_member_right = readings.agree() || member_ms.abs_diff(third_ms) < local_ms.abs_diff(third_ms);
        let time_ms = if is_member_right { member_ms } else { local_ms };
        // The member and this process may run on one machine, and then have the same wrong clock.
        let since_first_ms = continued(*self.first.get_or_insert((time_ms, now)));
        self.earliest_ms = member_ms.min(local_ms).min(third_ms).min(since_first_ms);
        self.latest = Some((time_ms, now));
        time_ms
    }

    /// Returns the time of the latest moment on the slowest clock.
    pub(crate) fn earliest_ms(&self) -> u64 {
        self.earliest_ms
    }
}

/// Converts a time to Unix time.
pub(crate) fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Returns the Unix time on the local clock.
pub(crate) fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NOW: u64 = 1_900_000_000_000;
    const YEAR: u64 = 365 * 86_400_000;

    /// Returns the chosen time and the earliest one, ten seconds after a moment with right clocks.
    fn second_moment(member_ms: u64, local_ms: u64, bucket_ms: Option<u64>) -> (u64, u64) {
        let (mut clocks, start, before) = (Clocks::default(), Instant::now(), NOW - 10_000);
        clocks.choose(Readings { member_ms: before, local_ms: (before, before), bucket_ms: None }, start);
        let readings = Readings { member_ms, local_ms: (local_ms, local_ms), bucket_ms };
        (clocks.choose(readings, start + Duration::from_secs(10)), clocks.earliest_ms())
    }

    #[test]
    fn one_wrong_clock_changes_no_time_and_expires_nothing() {
        for wrong in [NOW + YEAR, NOW + 60_000, NOW - YEAR, 0] {
            for (member, local, bucket) in [
                (wrong, NOW, None),
                (NOW, wrong, None),
                (wrong, NOW, Some(NOW)),
                (NOW, wrong, Some(NOW)),
                (NOW, NOW, Some(wrong)),
            ] {
                let (time_ms, earliest_ms) = second_moment(member, local, bucket);
                assert!(time_ms == NOW && earliest_ms <= NOW, "{member} {local} {bucket:?}");
            }
        }
    }

    #[test]
    fn a_jump_of_the_only_machine_expires_nothing() {
        assert_eq!(second_moment(NOW + YEAR, NOW + YEAR, None), (NOW + YEAR, NOW));
    }

    #[test]
    fn a_slow_request_is_no_difference() {
        assert!(Readings { member_ms: NOW, local_ms: (NOW - 1, NOW + 30_000), bucket_ms: None }.agree());
    }
}
