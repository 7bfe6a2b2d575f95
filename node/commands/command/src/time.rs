//! The value of `--time`: a time with a zone, a local time, or a duration before now.
//!
//! [`parse`] reads the clock and the zone of this machine once. Everything after it uses UTC, so a pod or a resource gets the
//! time that the user meant. A local time that does not name exactly one moment is an error.

use std::fmt;

use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{Span, Timestamp};

const FORMS: &str = "write a time such as \"1h ago\", \"2030-01-31 10:15\" (local time) or 2030-01-31T09:15:00Z";

/// A moment since 1970. It is displayed in RFC 3339, in UTC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Time {
    at: Timestamp,
    /// The user's words, if their meaning depends on the clock or the zone of this machine.
    words: Option<String>,
}

impl Time {
    /// Milliseconds since 1970.
    pub fn unix_ms(&self) -> u64 {
        self.at.as_millisecond().unsigned_abs()
    }

    /// Prints the meaning of a relative or local time to stderr. A command calls this once, before it starts its work.
    pub fn report(&self) {
        if let Some(words) = &self.words {
            eprintln!("annulus: {words} is {self}");
        }
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.at.fmt(f)
    }
}

/// Parses `1h30m ago`, `2 hours ago`, a local `2030-01-31 10:15`, or a time with its zone, such as `2030-01-31T09:15:00Z`.
///
/// # Errors
///
/// The text has none of these forms, the time is before 1970, or the local clock showed it twice or never.
pub fn parse(text: &str) -> Result<Time, String> {
    parse_at(text, Timestamp::now(), || TimeZone::try_system().ok())
}

fn parse_at(text: &str, now: Timestamp, zone: impl FnOnce() -> Option<TimeZone>) -> Result<Time, String> {
    let text = text.trim();
    let with_zone = text.strip_suffix(" UTC").map_or_else(|| text.parse(), |time| format!("{time}Z").parse());
    let time = if let Ok(at) = with_zone {
        Time { at, words: None }
    } else if let Some(duration) = text.strip_suffix("ago") {
        Time { at: before(now, duration.trim_end())?, words: Some(format!("`{text}`")) }
    } else {
        let time = local_time(text)?;
        let zone = zone().ok_or("the time zone of this machine is unknown; set TZ, or add Z to the time for UTC")?;
        let name = zone.iana_name().unwrap_or("the local time zone");
        Time { at: in_zone(time, &zone, name)?, words: Some(format!("`{text}` in {name}")) }
    };
    if time.at < Timestamp::UNIX_EPOCH { Err("the time must not be before 1970".to_owned()) } else { Ok(time) }
}

/// The result has whole seconds, so that the user can type it again.
fn before(now: Timestamp, duration: &str) -> Result<Timestamp, String> {
    let span = span(duration)
        .ok_or("write a number and a unit (s, m, h, d) before `ago`, such as \"1h30m ago\" or \"2 hours ago\"")?;
    let at = now.to_zoned_datetime(TimeZone::UTC).checked_sub(span);
    Ok(at.and_then(|at| Timestamp::from_second(at.timestamp().as_second())).unwrap_or(Timestamp::MIN))
}

fn span(text: &str) -> Option<Span> {
    // jiff would read a time of day as hours, minutes and seconds.
    text.parse::<Span>().ok().filter(|span| !span.is_negative() && !text.contains(':'))
}

fn local_time(text: &str) -> Result<DateTime, String> {
    if span(text).is_some() {
        return Err(format!("for a time before now, write \"{text} ago\", with the quotes"));
    }
    // jiff would ignore a zone in brackets, and would read a date as its midnight.
    let time = text.parse::<DateTime>().ok().filter(|_| !text.contains('[')).ok_or(FORMS)?;
    if text.contains([' ', 'T', 't']) {
        Ok(time)
    } else {
        Err(format!("add the time of day, such as \"{} 14:30\", with the quotes", Date::from(time)))
    }
}

fn in_zone(time: DateTime, zone: &TimeZone, name: &str) -> Result<Timestamp, String> {
    let with = |offset: Offset| {
        offset.to_timestamp(time).map(|at| at.display_with_offset(offset).to_string()).map_err(|_| FORMS)
    };
    match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } => Ok(offset.to_timestamp(time).map_err(|_| FORMS)?),
        AmbiguousOffset::Fold { before, after } => Err(format!(
            "this time occurs twice in {name}, because the clocks are set back; write {} for the first, or {} for the second",
            with(before)?,
            with(after)?
        )),
        AmbiguousOffset::Gap { before, .. } => Err(format!(
            "this time does not exist in {name}, because the clocks are set forward; choose another time, or add an \
             offset, such as {}",
            with(before)?
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_berlin(text: &str) -> Result<Time, String> {
        parse_at(text, "2027-01-05T12:00:00.7Z".parse().unwrap(), || TimeZone::get("Europe/Berlin").ok())
    }

    #[test]
    fn a_time_with_a_zone_needs_no_local_zone_and_no_report() {
        for text in [
            "1970-01-02T00:00:00.5Z",
            "1970-01-02T01:30:00.500+01:30",
            "1970-01-01T19:00:00.5-05:00",
            "1970-01-02 01:00:00.5+01",
            "1970-01-02 00:00:00.5 UTC",
        ] {
            let time = parse_at(text, Timestamp::UNIX_EPOCH, || None).unwrap();
            assert_eq!((time.unix_ms(), time.words), (86_400_500, None), "{text}");
        }
        assert!(parse_at("2027-01-05 14:30", Timestamp::UNIX_EPOCH, || None).unwrap_err().contains("set TZ"));
    }

    #[test]
    fn relative_and_local_times_become_utc() {
        for (text, utc) in [
            ("1h ago", "2027-01-05T11:00:00Z"),
            ("90m ago", "2027-01-05T10:30:00Z"),
            ("1h30m ago", "2027-01-05T10:30:00Z"),
            ("1 hour 30 minutes ago", "2027-01-05T10:30:00Z"),
            ("2 hours ago", "2027-01-05T10:00:00Z"),
            (" 2d ago ", "2027-01-03T12:00:00Z"),
            ("2027-01-05 14:30", "2027-01-05T13:30:00Z"),
            ("2027-01-05T14:30", "2027-01-05T13:30:00Z"),
            ("2027-01-05 14:30:15", "2027-01-05T13:30:15Z"),
            ("2027-07-05T14:30:15", "2027-07-05T12:30:15Z"),
        ] {
            let time = in_berlin(text).unwrap();
            assert_eq!(time.to_string(), utc, "{text}");
            assert!(time.words.unwrap().contains(text.trim()));
        }
    }

    #[test]
    fn an_unclear_time_is_rejected_with_a_remedy() {
        for (text, remedy) in [
            (
                "2026-10-25 02:30",
                "2026-10-25T02:30:00+02:00 for the first, or 2026-10-25T02:30:00+01:00 for the second",
            ),
            ("2027-03-28 02:30", "does not exist in Europe/Berlin"),
            ("2027-01-05", "add the time of day"),
            ("1h", "write \"1h ago\""),
            ("5 ago", "a number and a unit"),
            ("-1h ago", "a number and a unit"),
            ("100 years ago", "before 1970"),
            ("19998 years ago", "before 1970"),
            ("1969-12-31T23:59:59Z", "before 1970"),
            ("", FORMS),
            ("yesterday", FORMS),
            ("14:30", FORMS),
            ("14:30:15", FORMS),
            ("01/05/2027 14:30", FORMS),
            ("2027-02-30 14:30", FORMS),
            ("2027-01-05 14:30 CET", FORMS),
            ("2027-01-05T14:30[Asia/Tokyo]", FORMS),
            ("1970-01-02T00:00:00+1", FORMS),
            ("1970-01-02T00:00:00Z01:00", FORMS),
        ] {
            let error = in_berlin(text).unwrap_err();
            assert!(error.contains(remedy), "{text}: {error}");
        }
    }
}
