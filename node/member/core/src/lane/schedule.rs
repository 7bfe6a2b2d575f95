//! The settings and the state of a lane's counts and checks.

use std::time::Duration;

use annulus_types::id::GroupId;

use crate::time::Instant;

/// Regular checks are spread out for this time after a request has waited for the disk.
const SPREAD_FOR: Duration = Duration::from_secs(60);
/// They then start within their interval, divided by this number.
const SPREAD_DIVISOR: u32 = 4;

/// The work that a lane starts without a request.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub(super) counts: bool,
    /// The interval of regular checks, and the time at which they begin.
    pub(super) regular: Option<(Duration, Instant)>,
    /// The time at which the lane last started a check.
    last_check: Option<Instant>,
    /// The number of the group after that one.
    next_group: usize,
    /// The time at which a request last got pages from the disk.
    pub(super) last_fetch: Option<Instant>,
    /// Whether a replica may have an inspection that the runtime has not taken.
    pub(super) has_inspections: bool,
    /// The partition whose inspection started the latest one of the map. Its next inspection belongs to another check.
    pub(super) inspected_with_map: Option<GroupId>,
}

impl Schedule {
    /// Returns the interval of regular checks, if a lane with this number of leaders may start one now.
    ///
    /// A check reads about 1,000 pages per second, which is a large part of what a network disk allows. A slower check would keep
    /// old pages in use for longer, so the lane pauses between checks instead.
    pub(super) fn regular_interval(&self, now: Instant, leaders: u32) -> Option<Duration> {
        let (interval, from) = self.regular?;
        let is_recent = |time: Option<Instant>, max_age| time.is_some_and(|time| now.since(time) < max_age);
        let pauses = is_recent(self.last_fetch, SPREAD_FOR)
            && is_recent(self.last_check, interval / (SPREAD_DIVISOR * leaders.max(1)));
        (now >= from && !pauses).then_some(interval)
    }

    /// Returns the order in which groups may start a check. It rotates, so that repeated checks of one group can't block the others.
    pub(super) fn order(&self, groups: usize) -> impl Iterator<Item = usize> + use<> {
        (self.next_group..groups).chain(0..self.next_group.min(groups))
    }

    pub(super) fn note_check(&mut self, now: Instant, group: usize) {
        (self.last_check, self.next_group) = (Some(now), group + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the minute in which each of four leaders starts its daily check, if requests wait for the disk in the first minutes.
    fn starts(cold_minutes: u64) -> Vec<u64> {
        let mut schedule =
            Schedule { regular: Some((Duration::from_secs(24 * 3600), Instant(0))), ..Schedule::default() };
        let mut starts = Vec::new();
        for minute in 0..24 * 60 {
            let now = Instant(0) + Duration::from_secs(60 * minute);
            if minute < cold_minutes {
                schedule.last_fetch = Some(now);
            }
            while starts.len() < 4 && schedule.regular_interval(now, 4).is_some() {
                schedule.note_check(now, starts.len());
                starts.push(minute);
            }
        }
        starts
    }

    #[test]
    fn regular_checks_are_spread_out_only_while_requests_wait_for_the_disk() {
        assert_eq!(starts(0), [0, 0, 0, 0]);
        assert_eq!(starts(100), [0, 90, 100, 100]);
        assert_eq!(starts(u64::MAX), [0, 90, 180, 270]);
    }

    #[test]
    fn the_group_of_the_last_check_comes_last() {
        let mut schedule = Schedule::default();
        schedule.note_check(Instant(0), 1);
        assert_eq!(Vec::from_iter(schedule.order(4)), [2, 3, 0, 1]);
    }
}
