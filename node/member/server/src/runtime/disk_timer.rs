//! Measures the syncs or the reads of all threads, including those that have not returned.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use slab::Slab;

/// Time for each byte that does not count as slowness. A member that receives a snapshot has larger syncs than the others.
const NANOS_PER_BYTE: u64 = 20;
/// An operation that takes this time has reached the device. The cache of the kernel needs a few microseconds.
const DEVICE_TIME: Duration = Duration::from_micros(50);

/// The times of one kind of disk operation.
#[derive(Debug)]
pub struct DiskTimer {
    pub histogram: Histogram,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The times from which the running operations count.
    running: Slab<Instant>,
    count: u32,
    on_device: u32,
    total: Duration,
    longest: Option<Duration>,
}

/// The operations since the previous [`DiskTimer::take`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskTimes {
    pub mean: Option<Duration>,
    pub longest: Option<Duration>,
    /// Number of operations that have reached the device.
    pub on_device: u32,
    /// Age of the oldest running operation.
    pub unfinished: Option<Duration>,
}

impl Default for DiskTimer {
    fn default() -> Self {
        Self { histogram: Histogram::new(exponential_buckets(0.000_125, 2.0, 17)), state: Mutex::default() }
    }
}

impl DiskTimer {
    /// Runs and measures an operation that transfers `bytes`.
    pub(super) fn measure<T>(&self, bytes: usize, operation: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = self.watch(bytes, operation);
        let took = started.elapsed();
        self.histogram.observe(took.as_secs_f64());
        let is_on_device = took >= DEVICE_TIME;
        let (took, mut state) = (took.saturating_sub(transfer_time(bytes)), self.state());
        state.count = state.count.saturating_add(1);
        state.on_device = state.on_device.saturating_add(u32::from(is_on_device));
        state.total += took;
        state.longest = state.longest.max(Some(took));
        result
    }

    /// Runs other work on the disk. It counts only while it is unfinished.
    pub(super) fn watch<T>(&self, bytes: usize, work: impl FnOnce() -> T) -> T {
        let key = self.state().running.insert(Instant::now() + transfer_time(bytes));
        let result = work();
        self.state().running.remove(key);
        result
    }

    /// Returns the times, and forgets the finished operations.
    pub fn take(&self) -> DiskTimes {
        let mut state = self.state();
        DiskTimes {
            mean: std::mem::take(&mut state.total).checked_div(std::mem::take(&mut state.count)),
            longest: state.longest.take(),
            on_device: std::mem::take(&mut state.on_device),
            unfinished: state.running.iter().map(|(_, since)| since.elapsed()).max(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn transfer_time(bytes: usize) -> Duration {
    Duration::from_nanos(bytes as u64 * NANOS_PER_BYTE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_counts_while_it_runs_and_once_afterwards_without_its_transfer_time() {
        let (timer, zero) = (DiskTimer::default(), Some(Duration::ZERO));
        let none = DiskTimes { mean: None, longest: None, on_device: 0, unfinished: None };
        assert_eq!(timer.measure(1 << 31, || timer.take()), DiskTimes { unfinished: zero, ..none });
        let finished = timer.take();
        assert_eq!((finished.mean, finished.longest, finished.unfinished), (zero, zero, None));
        assert_eq!(timer.take(), none);
    }
}
