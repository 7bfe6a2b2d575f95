//! Polling with a timeout.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// Polling interval. It is long because every attempt adds load to the API server.
const POLL: Duration = Duration::from_millis(100);

/// Polls `attempt` until it succeeds. After `time_limit`, panics with the last error.
pub(crate) async fn until<T>(
    what: &str,
    time_limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + time_limit;
    let mut last = "no attempt completed".to_owned();
    loop {
        match timeout_at(deadline, attempt()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(why)) => last = why,
            Err(_) => {}
        }
        assert!(Instant::now() < deadline, "timed out after {time_limit:?} waiting until: {what}\nlast error: {last}");
        sleep(POLL).await;
    }
}

/// Returns `Ok` if the condition is true, and otherwise an error with the given message.
pub(crate) fn ensure(condition: bool, message: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(message()) }
}
