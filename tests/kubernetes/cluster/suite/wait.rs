//! Polling with a timeout.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// Polling interval. It is long because every attempt adds load to the API server.
const POLL: Duration = Duration::from_millis(100);

/// Polls `attempt` until it succeeds. After `time_limit`, panics with the last error.
pub(crate) async fn until<T>(what: &str, time_limit: Duration, attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    try_until(what, time_limit, attempt).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Like [`until`], but returns the error.
pub(crate) async fn try_until<T>(
    what: &str,
    time_limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let deadline = Instant::now() + time_limit;
    let mut last = "no attempt completed".to_owned();
    loop {
        match timeout_at(deadline, attempt()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(why)) => last = why,
            Err(_) => {}
        }
        if Instant::now() >= deadline {
            return Err(format!("timed out after {time_limit:?} waiting until: {what}\nlast error: {last}"));
        }
        sleep(POLL).await;
    }
}

/// Returns `Ok` if the condition is true, and otherwise an error with the given message.
pub(crate) fn ensure(condition: bool, message: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(message()) }
}
