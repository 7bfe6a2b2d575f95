//! Lock workloads: many uncontended locks, or one lock that all clients queue for.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use annulus_client::Client;
use rand::RngExt;
use tokio::time::{sleep, timeout_at};

use super::Load;
use super::load::{ERROR_BACKOFF, GRACE_PERIOD, Schedule, key};
use super::tally::Tally;

/// Long enough that no lease expires during a measurement.
const LEASE: Duration = Duration::from_secs(60);
/// Shorter, because a lost grant blocks all clients until its lease expires.
const QUEUE_LEASE: Duration = Duration::from_secs(10);

/// Tracks the holder of the contended lock, and checks the order of grants.
#[derive(Debug, Default)]
pub(super) struct Queue {
    holder: Option<u64>,
    /// Time at which the last holder started to release the lock.
    released_at: Option<Instant>,
    newest: u64,
    pub(super) grants: u64,
    /// Grants whose token is not above all earlier tokens. Tokens are assigned in order of arrival.
    pub(super) out_of_order: u64,
    /// Grants received before the previous holder started to release the lock.
    pub(super) overlapping: u64,
}

impl Queue {
    /// Records a grant. Returns the time since the previous holder started to release the lock.
    pub(super) fn granted(&mut self, token: u64, now: Instant) -> Option<Duration> {
        self.grants += 1;
        self.out_of_order += u64::from(token <= self.newest);
        self.overlapping += u64::from(self.holder.is_some());
        self.newest = self.newest.max(token);
        self.holder = Some(token);
        self.released_at.take().map(|released_at| now - released_at)
    }

    /// Records that the holder starts to release the lock.
    pub(super) fn start_release(&mut self, token: u64, now: Instant) {
        if self.holder == Some(token) {
            self.holder = None;
            self.released_at = Some(now);
        }
    }

    /// Returns whether all grants were in order and none overlapped.
    pub(super) fn is_in_order(&self) -> bool {
        self.out_of_order == 0 && self.overlapping == 0
    }
}

impl Load {
    /// Repeatedly acquires and releases a random lock. Waits if another loop holds it.
    pub(super) async fn lock_loop(self: Arc<Self>, client: Client, number: u32, until: Instant) -> Tally {
        let mut tally = Tally::new(self.arguments.op);
        let mut schedule = Schedule::new(&self.arguments, number);
        let mut succeeded = 0;
        while self.should_continue(until) {
            let name = key(rand::rng().random_range(0..self.arguments.keys));
            let began = schedule.next().await;
            let acquiring = client.lock(name).ttl(LEASE).wait(self.time_left(until)).acquire();
            let result = match timeout_at((until + GRACE_PERIOD).into(), acquiring).await {
                Err(_) => break,
                Ok(Ok(lock)) => {
                    let acquired = Instant::now();
                    tally.record("acquire", acquired - began, 0);
                    lock.release().await.map(|()| tally.record("release", acquired.elapsed(), 0))
                }
                Ok(Err(error)) => Err(error),
            };
            match result {
                Ok(()) => succeeded += self.count_done(),
                Err(error) => {
                    tally.count_error(&error);
                    sleep(ERROR_BACKOFF).await;
                }
            }
        }
        tally.end_loop(succeeded)
    }

    /// Repeatedly queues for the contended lock, and releases it immediately.
    pub(super) async fn queue_loop(self: Arc<Self>, client: Client, until: Instant) -> Tally {
        let mut tally = Tally::new(self.arguments.op);
        let mut succeeded = 0;
        while self.should_continue(until) {
            let acquiring = client.lock(&self.lock_name).ttl(QUEUE_LEASE).wait_forever().acquire();
            let result = match timeout_at(until.into(), acquiring).await {
                // Dropping the future leaves the queue.
                Err(_) => break,
                Ok(Ok(lock)) => {
                    if let Some(latency) = self.queue().granted(lock.token(), Instant::now()) {
                        tally.record("hand-over", latency, 0);
                    }
                    self.queue().start_release(lock.token(), Instant::now());
                    lock.release().await
                }
                Ok(Err(error)) => Err(error),
            };
            match result {
                Ok(()) => succeeded += self.count_done(),
                Err(error) => {
                    tally.count_error(&error);
                    sleep(ERROR_BACKOFF).await;
                }
            }
        }
        tally.end_loop(succeeded)
    }

    pub(super) fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_measures_handovers_and_detects_misordered_grants() {
        let (mut queue, began) = (Queue::default(), Instant::now());
        let at = |ms| began + Duration::from_millis(ms);
        assert_eq!(queue.granted(3, at(0)), None);
        queue.start_release(3, at(5));
        assert_eq!(queue.granted(7, at(9)), Some(Duration::from_millis(4)));
        assert!(queue.is_in_order());
        assert_eq!(queue.granted(8, at(10)), None);
        assert_eq!((queue.overlapping, queue.out_of_order), (1, 0));
        // A release by the overtaken holder does not affect the current holder.
        queue.start_release(7, at(11));
        queue.granted(6, at(12));
        assert_eq!((queue.overlapping, queue.out_of_order, queue.grants), (2, 1, 4));
    }
}
