//! The text form of the time of a backup or mark.

use jiff::Timestamp;

/// Formats a Unix time in RFC 3339. It has milliseconds, so that a restore to this time selects exactly this point.
pub fn format_time(time_ms: u64) -> String {
    let time = time_ms.try_into().ok().and_then(|time_ms| Timestamp::from_millisecond(time_ms).ok());
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}
