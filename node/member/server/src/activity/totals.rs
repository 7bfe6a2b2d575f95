//! Counters for the charts of the console.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the latencies.
pub(crate) const BOUNDS_US: [u32; 16] = [
    100, 200, 500, 1000, 2000, 5000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 2_000_000,
    5_000_000, 10_000_000,
];

/// The requests of applications since the member has started.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    latencies: [AtomicU64; BOUNDS_US.len() + 1],
    /// Requests that wait for as long as their client wants.
    untimed: AtomicU64,
    errors: AtomicU64,
}

impl Totals {
    pub(crate) fn count(&self, took: Option<Duration>, is_error: bool) {
        let bucket = |took: Duration| BOUNDS_US.partition_point(|bound| u128::from(*bound) < took.as_micros());
        took.map_or(&self.untimed, |took| &self.latencies[bucket(took)]).fetch_add(1, Ordering::Relaxed);
        if is_error {
            self.errors.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the numbers of requests and of errors, and the number of requests for each bound.
    pub(crate) fn read(&self) -> (u64, u64, Vec<u64>) {
        let latencies = Vec::from_iter(self.latencies.iter().map(|count| count.load(Ordering::Relaxed)));
        let requests = latencies.iter().sum::<u64>() + self.untimed.load(Ordering::Relaxed);
        (requests, self.errors.load(Ordering::Relaxed), latencies)
    }
}
