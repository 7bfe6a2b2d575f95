//! Reads a value from the volume in the background, for probes, statuses and metrics.
//!
//! On a hung disk, even the listing of a folder can block: it waits for a thread that creates or renames a file there.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(250);

/// The latest result of a function that can block.
#[derive(Debug, Clone)]
pub(super) struct Polled<T>(Arc<Mutex<T>>);

impl<T: Clone + Send + 'static> Polled<T> {
    /// Calls `read` once on this thread, and then on one other thread at a time until all clones are dropped.
    pub(super) fn start(read: impl Fn() -> T + Clone + Send + 'static) -> Self {
        let latest = Arc::new(Mutex::new(read()));
        let weak = Arc::downgrade(&latest);
        tokio::spawn(async move {
            loop {
                sleep(INTERVAL).await;
                let (Ok(value), Some(latest)) = (spawn_blocking(read.clone()).await, weak.upgrade()) else { return };
                *latest.lock().unwrap_or_else(PoisonError::into_inner) = value;
            }
        });
        Self(latest)
    }

    pub(super) fn get(&self) -> T {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_value_is_returned_while_a_read_hangs() {
        let (values, received) = crossbeam_channel::bounded(2);
        let (began, mut reads) = tokio::sync::mpsc::channel(3);
        (1..=2).for_each(|value| values.send(value).unwrap());
        let polled = Polled::start(move || began.try_send(()).ok().and_then(|()| received.recv().ok()));
        assert_eq!(polled.get(), Some(1));
        for _ in 0..3 {
            tokio::time::timeout(Duration::from_secs(60), reads.recv()).await.unwrap();
        }
        assert_eq!(polled.get(), Some(2));
    }
}
