//! Waits for a condition, with a time limit.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// Polling interval of [`until`].
const POLL: Duration = Duration::from_millis(5);

/// Polls `attempt` until it returns a value. Panics after `time_limit`.
pub async fn until<T>(what: &str, time_limit: Duration, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + time_limit;
    loop {
        if let Ok(Some(value)) = timeout_at(deadline, attempt()).await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out after {time_limit:?} waiting until: {what}");
        sleep(POLL).await;
    }
}
