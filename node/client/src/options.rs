//! Options and results of operations on single keys.

use std::time::Duration;

use annulus_types::key::Consistency;
use bytes::Bytes;
use http::uri::PathAndQuery;

use crate::fence::Fence;
use crate::version::Version;

/// The precondition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Condition {
    #[default]
    Always,
    Exists,
    Absent,
    /// The key exists and has exactly this version.
    Version(Version),
}

/// Options for a put.
///
/// After an unknown outcome, such as a broken connection or a lost leader, a put is retried only if it cannot be
/// applied twice. That requires an idempotency key or [`Condition::Version`], since versions are never reused.
/// [`Condition::Absent`] is not enough, because another client may delete the key between the attempts.
///
/// If a retry with `Condition::Version` finds a different version, the first attempt may have written it. The error is
/// then [`OutcomeUnknown`](crate::Error::OutcomeUnknown) instead of `ConditionFailed`.
#[derive(Debug, Clone, Default)]
pub struct PutOptions {
    /// The key expires after this time (1 ms to 10 years). With `None`, it does not expire.
    pub ttl: Option<Duration>,
    /// Whether a key that expires keeps its expiry time. Without this and `ttl`, a put removes it.
    pub keep_ttl: bool,
    pub condition: Condition,
    /// 1 to 255 visible ASCII characters. The same write with the same idempotency key is applied only once.
    pub idempotency_key: Option<String>,
    /// Time since the write was first sent, if you retry it yourself. If the store may have forgotten the idempotency
    /// key, it rejects the write instead of applying it twice. Automatic retries add to this age.
    pub idempotency_age: Option<Duration>,
    /// The fence of the lock that protects this write ([`Lock::fence`](crate::lock::Lock::fence)). The write is
    /// rejected if the token does not hold the lock, or after a write with a newer token (see [`Fence`]).
    pub fence: Option<Fence>,
    /// Timeout including retries. Defaults to the client's timeout.
    pub deadline: Option<Duration>,
}

/// Options for a delete. The retry rules are the same as for [`PutOptions`].
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    pub condition: Condition,
    /// See [`PutOptions::idempotency_key`].
    pub idempotency_key: Option<String>,
    /// See [`PutOptions::idempotency_age`].
    pub idempotency_age: Option<Duration>,
    /// See [`PutOptions::fence`].
    pub fence: Option<Fence>,
    /// Timeout including retries. Defaults to the client's timeout.
    pub deadline: Option<Duration>,
}

/// Options for a get.
#[derive(Debug, Clone, Default)]
pub struct GetOptions {
    /// Defaults to linearizable.
    pub consistency: Option<Consistency>,
    /// Timeout including retries. Defaults to the client's timeout.
    pub deadline: Option<Duration>,
}

/// The result of a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// The key's new version.
    pub version: Version,
    /// Whether the key was absent before.
    pub created: bool,
    /// Remaining time of the key, if it expires.
    pub ttl: Option<Duration>,
}

/// A value with its version and TTL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub value: Bytes,
    pub version: Version,
    /// Remaining time of the key, if it expires. Not available for reads in a transaction.
    pub ttl: Option<Duration>,
}

/// Converts to milliseconds, rounding up.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// Formats a duration for a query string: whole seconds as `30s`, anything else in milliseconds. Rounds up, so that a
/// key never expires early.
pub(crate) fn ttl_text(ttl: Duration) -> String {
    let ms = millis(ttl);
    if ms > 0 && ms.is_multiple_of(1000) { format!("{}s", ms / 1000) } else { format!("{ms}ms") }
}

/// A member's default timeout for requests without a `timeout` parameter.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time that a response needs to arrive after the member has given up.
const RESPONSE_TIME: Duration = Duration::from_millis(500);

/// Adds a `timeout` parameter, so that the member's error arrives before the attempt times out. Long attempts do not
/// need it.
pub(crate) fn with_timeout(path: &PathAndQuery, attempt: Duration) -> PathAndQuery {
    let left = attempt.saturating_sub(RESPONSE_TIME.min(attempt / 5)).max(Duration::from_millis(1));
    if left >= MEMBER_TIMEOUT {
        return path.clone();
    }
    let sign = if path.query().is_some() { '&' } else { '?' };
    PathAndQuery::try_from(format!("{path}{sign}timeout={}ms", left.as_millis())).unwrap_or_else(|_| path.clone())
}

/// The name of a consistency in a query.
pub(crate) fn consistency_text(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::Linearizable => "linearizable",
        Consistency::Quorum => "quorum",
        Consistency::Stale => "stale",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_gives_up_before_a_short_attempt_ends() {
        let timed = |path, ms| with_timeout(&PathAndQuery::from_static(path), Duration::from_millis(ms)).to_string();
        assert_eq!(timed("/v1/kv/a", 2500), "/v1/kv/a?timeout=2000ms");
        assert_eq!(timed("/v1/kv/a?ttl=1s", 100), "/v1/kv/a?ttl=1s&timeout=80ms");
        assert_eq!(timed("/v1/kv/a", 0), "/v1/kv/a?timeout=1ms");
        assert_eq!(timed("/v1/kv/a", 10_000), "/v1/kv/a");
    }

    #[test]
    fn a_time_to_live_is_never_shortened() {
        assert_eq!(ttl_text(Duration::from_secs(30)), "30s");
        assert_eq!(ttl_text(Duration::from_millis(1500)), "1500ms");
        assert_eq!(ttl_text(Duration::from_micros(1)), "1ms");
        assert_eq!(ttl_text(Duration::ZERO), "0ms");
    }
}
