//! The text form of the time of a backup or mark.

use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999, which is the last time that RFC 3339 can write.
const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// Formats a Unix time in RFC 3339. It has milliseconds, so that a restore to this time selects exactly this point.
pub fn format_time(time_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms.min(MAX_TIME_MS))).to_string()
}
