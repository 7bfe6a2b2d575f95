//! The state, the limits and the retries that all workloads share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use annulus_client::{Client, Error};
use annulus_command::exit::Failure;
use bytes::Bytes;
use tokio::runtime::{Builder, Runtime};

use crate::args;
use crate::keys::KeysByPartition;
use crate::queue::Queue;

/// Backoff after an error, so that a struggling store is not flooded with requests.
pub(crate) const ERROR_BACKOFF: Duration = Duration::from_millis(5);
/// Grace period for requests that are in flight when the measurement ends.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// State shared by the benchmark threads.
#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) arguments: Arc<args::Bench>,
    pub(crate) value: Bytes,
    pub(crate) keys_by_partition: KeysByPartition,
    /// Name of the contended lock. It is random, so that a lock left by a killed benchmark does not block this one.
    pub(crate) lock_name: String,
    pub(crate) queue: Mutex<Queue>,
    /// Number of completed operations, or of claimed keys during `--fill`.
    pub(crate) done: AtomicU64,
    pub(crate) stop: AtomicBool,
}

impl Load {
    pub(crate) fn new(arguments: &Arc<args::Bench>, value: Bytes, keys_by_partition: KeysByPartition) -> Arc<Self> {
        let lock_name = format!("{}queue-{:016x}", arguments.prefix, rand::random::<u64>());
        Arc::new(Self {
            arguments: Arc::clone(arguments),
            value,
            keys_by_partition,
            lock_name,
            queue: Mutex::default(),
            done: AtomicU64::new(0),
            stop: AtomicBool::new(false),
        })
    }

    pub(crate) fn client(&self, retries: bool) -> Result<Client, Failure> {
        let builder = self.arguments.connect.builder();
        Ok(if retries { builder } else { builder.max_attempts(1) }.build()?)
    }

    /// Sends a request and retries it up to `--retries` times. Returns the result and the number of retries.
    pub(crate) async fn send_with_retries<T, F>(
        &self,
        until: Instant,
        send: impl Fn(Duration) -> F,
    ) -> (Result<T, Error>, u32)
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut retries = 0;
        loop {
            let result = send(self.time_left(until)).await;
            if result.is_ok() || retries >= self.arguments.retries || Instant::now() >= until + GRACE_PERIOD {
                return (result, retries);
            }
            retries += 1;
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
    }

    /// Returns the timeout for a request. It ends at most [`GRACE_PERIOD`] after the measurement.
    pub(crate) fn time_left(&self, until: Instant) -> Duration {
        self.arguments.connect.timeout.min((until + GRACE_PERIOD).saturating_duration_since(Instant::now()))
    }

    pub(crate) fn should_continue(&self, until: Instant) -> bool {
        Instant::now() < until && !self.stop.load(Ordering::Relaxed)
    }

    /// Adds one operation to the shared counter. Returns 1, for the loop's own count.
    pub(crate) fn count_done(&self) -> u64 {
        self.done.fetch_add(1, Ordering::Relaxed);
        1
    }
}

/// Send times of one loop under `--rate`.
pub(crate) struct Schedule {
    interval: Option<Duration>,
    due: Instant,
}

impl Schedule {
    pub(crate) fn new(arguments: &args::Bench, number: u32) -> Self {
        let clients = arguments.clients;
        let interval = arguments.rate.map(|rate| Duration::from_secs_f64(f64::from(clients) / f64::from(rate)));
        let offset = interval.map_or(Duration::ZERO, |interval| interval * number / clients);
        Self { interval, due: Instant::now() + offset }
    }

    /// Waits until the next request is due. Returns the scheduled time, from which latency is measured even if the
    /// request is late.
    pub(crate) async fn next(&mut self) -> Instant {
        let Some(interval) = self.interval else { return Instant::now() };
        let due = self.due;
        self.due += interval;
        tokio::time::sleep_until(due.into()).await;
        due
    }
}

pub(crate) fn runtime() -> Result<Runtime, Failure> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::system("the runtime could not be started", &error))
}
