//! Lock workloads: many uncontended locks, or one lock that all clients queue for.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use annulus_client::Client;
use rand::RngExt;
use tokio::time::{sleep, timeout_at};

use crate::keys::key;
use crate::load::{ERROR_BACKOFF, GRACE_PERIOD, Load, Schedule};
use crate::queue::Queue;
use crate::tally::Tally;

/// Long enough that no lease expires during a measurement.
const LEASE: Duration = Duration::from_secs(60);
/// Shorter, because a lost grant blocks all clients until its lease expires.
const QUEUE_LEASE: Duration = Duration::from_secs(10);

impl Load {
    /// Repeatedly acquires and releases a random lock. Waits if another loop holds it.
    pub(crate) async fn lock_loop(self: Arc<Self>, client: Client, number: u32, until: Instant) -> Tally {
        let mut tally = Tally::new(self.arguments.op);
        let mut schedule = Schedule::new(&self.arguments, number);
        let mut succeeded = 0;
        while self.should_continue(until) {
            let name = key(&self.arguments.prefix, rand::rng().random_range(0..self.arguments.keys));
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
    pub(crate) async fn queue_loop(self: Arc<Self>, client: Client, until: Instant) -> Tally {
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

    pub(crate) fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
