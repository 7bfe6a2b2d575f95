//! The time that a request has left.

use std::time::Duration;

use tokio::time::Instant;

/// Returns the remaining time, but at least 1 ms, so that the next call reports the timeout.
pub(crate) fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
}
