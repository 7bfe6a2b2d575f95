//! The times of a schedule. All arguments and results are Unix times.

use annulus_crds::StorageBackupScheduleSpec;
use croner::Cron;
use croner::parser::CronParser;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use super::report::Cause;

const MAX_COUNTED: usize = 1000;

/// A cron pattern in its time zone.
pub(super) struct Times {
    cron: Cron,
    zone: TimeZone,
}

impl Times {
    pub(super) fn of(spec: &StorageBackupScheduleSpec) -> Result<Self, Cause> {
        Self::parse("spec.schedule", &spec.schedule, spec.time_zone.as_deref().unwrap_or("UTC"))
    }

    /// Returns the times of `verifySchedule`, if it is set.
    pub(super) fn of_verification(spec: &StorageBackupScheduleSpec) -> Option<Result<Self, Cause>> {
        Some(Self::parse(
            "spec.verifySchedule",
            spec.verify_schedule.as_ref()?,
            spec.time_zone.as_deref().unwrap_or("UTC"),
        ))
    }

    /// Accepts the five fields and the names of a CronJob.
    fn parse(field: &str, pattern: &str, zone: &str) -> Result<Self, Cause> {
        let invalid = |message: String| Cause::new("InvalidSpec", message);
        let zone = TimeZone::get(zone)
            .map_err(|_| invalid(format!("spec.timeZone: {zone} is unknown; use a name such as Europe/Berlin")))?;
        if !pattern.starts_with('@') && pattern.split_whitespace().count() != 5 {
            return Err(invalid(format!("{field} must have five fields, such as 0 3 * * *")));
        }
        let (parser, pattern) =
            (CronParser::builder().sloppy_ranges(true).build(), pattern.replace("@midnight", "@daily"));
        let cron = parser.parse(&pattern).map_err(|error| invalid(format!("{field}: {error}")))?;
        let times = Self { cron, zone };
        times.after(0).ok_or_else(|| invalid(format!("{field} matches no date")))?;
        Ok(times)
    }

    /// Counts the times between `since_s` and `until_s`, without these two. Stops at [`MAX_COUNTED`].
    pub(super) fn count_between(&self, since_s: i64, until_s: i64) -> usize {
        let times = std::iter::successors(self.after(since_s), |time_s| self.after(*time_s));
        times.take_while(|time_s| *time_s < until_s).take(MAX_COUNTED).count()
    }

    /// Returns the first time after `time_s`.
    pub(super) fn after(&self, time_s: i64) -> Option<i64> {
        let next = self.cron.find_next_occurrence(&self.local(time_s)?, false).ok()?;
        Some(next.timestamp().as_second())
    }

    /// Returns the last time that is after `since_s`, and not after `now_s`.
    pub(super) fn last_between(&self, since_s: i64, now_s: i64) -> Option<i64> {
        // The forward search decides, so that a change of the clocks can't make a time due twice.
        let first_s = self.after(since_s).filter(|first_s| *first_s <= now_s)?;
        let last = self.cron.find_previous_occurrence(&self.local(now_s)?, true).ok();
        Some(last.map_or(first_s, |last| last.timestamp().as_second().clamp(first_s, now_s)))
    }

    fn local(&self, time_s: i64) -> Option<ZonedDateTime> {
        Some(Timestamp::from_second(time_s).ok()?.to_zoned_datetime(self.zone.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backups::report::{seconds, time};

    fn at(text: &str) -> i64 {
        seconds(Some(text)).unwrap()
    }

    #[test]
    fn a_daily_time_is_due_once_on_the_days_when_the_clocks_change() {
        let times = Times::parse("spec.schedule", "30 2 * * *", "Europe/Berlin").unwrap();
        for start in ["2026-03-27T12:00:00Z", "2026-10-23T12:00:00Z"] {
            let (mut last_s, mut due) = (at(start), Vec::new());
            for now_s in (last_s..last_s + 4 * 86_400).step_by(600) {
                if let Some(due_s) = times.last_between(last_s, now_s) {
                    last_s = due_s;
                    due.push(time(due_s));
                }
            }
            assert_eq!(due.len(), 4, "{due:?}");
        }
        assert_eq!(times.after(at("2026-07-01T12:00:00Z")), Some(at("2026-07-02T00:30:00Z")));
    }

    #[test]
    fn only_the_last_missed_time_is_due() {
        let times = Times::parse("spec.schedule", "@hourly", "UTC").unwrap();
        let due = times.last_between(at("2026-01-01T00:00:00Z"), at("2026-02-01T10:20:00Z"));
        assert_eq!(due, Some(at("2026-02-01T10:00:00Z")));
    }

    #[test]
    fn the_patterns_of_a_cron_job_have_its_meaning() {
        for (pattern, expected) in [
            ("0 0/6 * * *", "2026-01-01T06:00:00Z"),
            ("5/20 * * * *", "2026-01-01T00:05:00Z"),
            ("0 3 ? * sun", "2026-01-04T03:00:00Z"),
            ("0 0 1 FEB-MAR ?", "2026-02-01T00:00:00Z"),
            ("@midnight", "2026-01-02T00:00:00Z"),
            ("@annually", "2027-01-01T00:00:00Z"),
        ] {
            let times = Times::parse("spec.schedule", pattern, "UTC").unwrap();
            assert_eq!(times.after(at("2026-01-01T00:00:00Z")), Some(at(expected)), "{pattern}");
        }
    }

    #[test]
    fn an_invalid_schedule_names_its_field() {
        for (pattern, zone, field) in [
            ("61 * * * *", "UTC", "spec.schedule"),
            ("* * * * * *", "UTC", "spec.schedule"),
            ("0 0 30 2 *", "UTC", "spec.schedule"),
            ("@daily", "Berlin", "spec.timeZone"),
        ] {
            assert!(
                Times::parse("spec.schedule", pattern, zone).err().unwrap().message.starts_with(field),
                "{pattern}"
            );
        }
    }
}
