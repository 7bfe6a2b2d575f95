//! Latency histograms and error counts of a benchmark.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annulus_client::Error;
use hdrhistogram::Histogram;

use crate::args::Operation;

/// Latencies are capped at one hour.
const LONGEST_US: u64 = 3_600_000_000;

/// Statistics of one or more loops.
#[derive(Debug, Clone)]
pub(crate) struct Tally {
    /// Latencies of successful requests in microseconds, by operation.
    pub(crate) parts: Vec<(&'static str, Histogram<u64>)>,
    /// Gets of missing keys. They also count as successful gets.
    pub(crate) absent: u64,
    /// Transactions that failed because of concurrent ones, by kind.
    pub(crate) conflicts: BTreeMap<&'static str, u64>,
    /// Requests that failed after all retries, by [`Error::kind`].
    pub(crate) errors: BTreeMap<&'static str, u64>,
    /// Requests that succeeded on a retry, by number of retries.
    pub(crate) retried: BTreeMap<u32, u64>,
    /// Minimum and maximum number of successful operations per loop.
    pub(crate) per_loop_range: Option<(u64, u64)>,
    pub(crate) last_response: Option<Instant>,
    pub(crate) last_error: Option<String>,
}

/// Returns the names of a workload's histograms.
fn parts(operation: Operation) -> &'static [&'static str] {
    match operation {
        Operation::Put => &["put"],
        Operation::Get => &["get"],
        Operation::Mixed => &["put", "get"],
        Operation::Lock => &["acquire", "release"],
        Operation::Queue => &["hand-over"],
        Operation::Txn | Operation::TxnOne => &["txn"],
        Operation::Rmw => &["rmw"],
    }
}

impl Tally {
    pub(crate) fn new(operation: Operation) -> Self {
        let histogram = Histogram::new_with_bounds(1, LONGEST_US, 3).expect("the bounds are valid");
        Self {
            parts: parts(operation).iter().map(|part| (*part, histogram.clone())).collect(),
            absent: 0,
            conflicts: BTreeMap::new(),
            errors: BTreeMap::new(),
            retried: BTreeMap::new(),
            per_loop_range: None,
            last_response: None,
            last_error: None,
        }
    }

    /// Returns the number of successful requests.
    pub(crate) fn succeeded(&self) -> u64 {
        self.parts.iter().map(|(_, histogram)| histogram.len()).sum()
    }

    /// Records a successful request.
    pub(crate) fn record(&mut self, part: &str, latency: Duration, retries: u32) {
        let latency = u64::try_from(latency.as_micros()).unwrap_or(LONGEST_US).max(1);
        let found = self.parts.iter_mut().find(|(name, _)| *name == part);
        found.expect("one of the operation's parts").1.saturating_record(latency);
        if retries > 0 {
            *self.retried.entry(retries).or_default() += 1;
        }
        self.last_response = Some(Instant::now());
    }

    pub(crate) fn count_conflict(&mut self, kind: &'static str) {
        *self.conflicts.entry(kind).or_default() += 1;
        self.last_response = Some(Instant::now());
    }

    pub(crate) fn count_error(&mut self, error: &Error) {
        *self.errors.entry(error.kind()).or_default() += 1;
        self.last_error = Some(error.to_string());
    }

    /// Records the number of operations that this loop completed.
    pub(crate) fn end_loop(mut self, succeeded: u64) -> Self {
        self.per_loop_range = Some((succeeded, succeeded));
        self
    }

    /// Merges another tally into this one.
    pub(crate) fn add(&mut self, other: &Self) {
        for ((_, histogram), (_, more)) in self.parts.iter_mut().zip(&other.parts) {
            *histogram += more;
        }
        self.absent += other.absent;
        let pairs = [(&mut self.errors, &other.errors), (&mut self.conflicts, &other.conflicts)];
        for (counts, more) in pairs {
            more.iter().for_each(|(kind, count)| *counts.entry(kind).or_default() += count);
        }
        for (times, count) in &other.retried {
            *self.retried.entry(*times).or_default() += count;
        }
        self.per_loop_range = match (self.per_loop_range, other.per_loop_range) {
            (Some((fewest, most)), Some((few, many))) => Some((fewest.min(few), most.max(many))),
            (one, other) => one.or(other),
        };
        self.last_response = self.last_response.max(other.last_response);
        self.last_error = other.last_error.clone().or(self.last_error.take());
    }
}
