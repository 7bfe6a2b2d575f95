//! Reasons, conditions, times and sizes in the status of backups.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

/// Time until a failed restore, final backup or deletion of data starts again.
pub(crate) const RETRY_AFTER_S: i64 = 60;

/// Conditions for kstatus. They exist only while they are True, and repeat the cause of another condition.
pub(super) const RECONCILING: &str = "Reconciling";
pub(super) const STALLED: &str = "Stalled";
const MAX_AHEAD_S: i64 = 3600;

/// The reason of a condition, and its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cause {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Cause {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

pub(crate) fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// Adds or updates a condition. Its time changes only with its status.
pub(crate) fn set(conditions: &mut Vec<Condition>, kind: &str, holds: bool, cause: &Cause, now_s: i64) {
    let status = if holds { "True" } else { "False" };
    let since = find(conditions, kind).filter(|it| it.status == status).map(|it| it.last_transition_time.clone());
    let condition = Condition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: cause.reason.to_owned(),
        message: cause.message.clone(),
        observed_generation: None,
        last_transition_time: since.unwrap_or_else(|| Time(timestamp(now_s))),
    };
    match conditions.iter_mut().find(|known| known.type_ == kind) {
        Some(known) => *known = condition,
        None => conditions.push(condition),
    }
}

/// Adds a condition that is True, or removes it if it has no cause.
pub(super) fn set_if(conditions: &mut Vec<Condition>, kind: &str, cause: Option<&Cause>, now_s: i64) {
    match cause {
        Some(cause) => set(conditions, kind, true, cause, now_s),
        None => conditions.retain(|condition| condition.type_ != kind),
    }
}

pub(super) fn timestamp(time_s: i64) -> Timestamp {
    Timestamp::from_second(time_s).unwrap_or_default()
}

/// Formats Unix time as RFC 3339.
pub(crate) fn time(time_s: i64) -> String {
    timestamp(time_s).to_string()
}

/// Parses RFC 3339 to Unix time.
pub(crate) fn seconds(text: Option<&str>) -> Option<i64> {
    text?.parse().ok().map(Timestamp::as_second)
}

/// Formats a size, such as `1.5 GiB`.
pub(crate) fn size(bytes: i64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let Some((unit, shift)) = units.into_iter().find(|(_, shift)| bytes >> shift > 0) else {
        return format!("{bytes} B");
    };
    let tenths = bytes.saturating_mul(10) >> shift;
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}

/// Returns whether a time of the status is so far in the future that a clock must be wrong.
pub(super) fn is_ahead(time: Option<&str>, now_s: i64) -> bool {
    seconds(time).is_some_and(|time_s| time_s > now_s + MAX_AHEAD_S)
}

/// Like [`seconds`], but ignores a time that [is ahead](is_ahead).
pub(super) fn past_seconds(time: Option<&str>, now_s: i64) -> Option<i64> {
    seconds(time).filter(|_| !is_ahead(time, now_s))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_the_largest_unit_that_fits() {
        assert_eq!([0, 1023, 1536, 5 << 30].map(size), ["0 B", "1023 B", "1.5 KiB", "5.0 GiB"]);
    }
}
