//! The samples of all rounds, their medians, and the text of a figure.

use std::time::Duration;

use crate::operation::Operation;

/// The result of one round of one operation on one store.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// Number of operations that succeeded within `duration`.
    pub operations: u64,
    pub duration: Duration,
    /// Of all members together, and of the sidecar if there is one.
    pub cpu_time: Duration,
    pub p99: Duration,
    /// Of the largest member, at the end of the round.
    pub resident_bytes: u64,
    /// Number of backups that ran during the round and its warm-up.
    pub backups: u32,
    pub errors: u64,
    pub first_error: Option<String>,
}

impl Sample {
    /// Throughput in operations per second.
    pub fn per_second(&self) -> f64 {
        self.operations as f64 / self.duration.as_secs_f64()
    }

    /// CPU time of one operation. It is infinite if no operation succeeded.
    pub fn cpu_us(&self) -> f64 {
        if self.operations == 0 { f64::INFINITY } else { self.cpu_time.as_secs_f64() * 1e6 / self.operations as f64 }
    }

    fn p99_ms(&self) -> f64 {
        if self.operations == 0 { f64::INFINITY } else { self.p99.as_secs_f64() * 1e3 }
    }
}

/// The figures of one operation on one store. Each is the median of the rounds, except for the sum of the errors.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Figures {
    pub(crate) store: String,
    pub(crate) per_second: f64,
    pub(crate) cpu_us: f64,
    pub(crate) p99_ms: f64,
    pub(crate) resident_mb: f64,
    pub(crate) errors: u64,
}

/// The figures of all stores for one operation.
#[derive(Debug, Clone)]
pub struct Comparison {
    pub(crate) operation: Operation,
    /// Ratios are relative to the first store.
    pub(crate) stores: Vec<Figures>,
}

impl Comparison {
    /// Takes the name and the samples of each store, with the base of the ratios first. Each store needs at least one sample.
    pub fn new<'a>(operation: Operation, stores: impl IntoIterator<Item = (&'a str, Vec<Sample>)>) -> Self {
        let stores = stores.into_iter().map(|(name, samples)| Figures {
            store: name.to_owned(),
            per_second: median(samples.iter().map(Sample::per_second)),
            cpu_us: median(samples.iter().map(Sample::cpu_us)),
            p99_ms: median(samples.iter().map(Sample::p99_ms)),
            resident_mb: median(samples.iter().map(|sample| sample.resident_bytes as f64 / 1e6)),
            errors: samples.iter().map(|sample| sample.errors).sum(),
        });
        Self { operation, stores: stores.collect() }
    }

    /// Number of errors of all stores in all rounds.
    pub fn errors(&self) -> u64 {
        self.stores.iter().map(|figures| figures.errors).sum()
    }
}

/// Returns the name of the store to which all ratios are relative.
pub(crate) fn base_name(comparisons: &[Comparison]) -> &str {
    comparisons.first().map_or("", |comparison| &comparison.stores[0].store)
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

/// Formats a figure with at least two significant digits down to 0.1, and with commas between thousands.
pub fn number(value: f64) -> String {
    if !value.is_finite() {
        return "none".to_owned();
    }
    if value < 9.95 {
        return format!("{value:.*}", if value < 0.995 { 2 } else { 1 });
    }
    let mut text = format!("{value:.0}");
    for position in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// Formats `value / base`.
pub(crate) fn ratio(value: f64, base: f64) -> String {
    let ratio = value / base;
    if ratio.is_finite() && base.is_finite() { format!("{} ×", number(ratio)) } else { "none".to_owned() }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a round of two seconds, in which the members used three seconds of CPU time.
    pub(crate) fn sample(operations: u64, errors: u64) -> Sample {
        Sample {
            operations,
            duration: Duration::from_secs(2),
            cpu_time: Duration::from_secs(3),
            p99: Duration::from_micros(4_200),
            resident_bytes: 150_000_000,
            backups: 0,
            errors,
            first_error: None,
        }
    }

    #[test]
    fn the_median_is_the_middle_value_or_the_mean_of_the_middle_two() {
        assert_eq!(median([7.0].into_iter()), 7.0);
        assert_eq!(median([9.0, 1.0, 2.0].into_iter()), 2.0);
        assert_eq!(median([9.0, 1.0, 4.0, 2.0].into_iter()), 3.0);
    }

    #[test]
    fn a_failed_round_is_the_slowest_and_its_errors_are_kept() {
        let comparison = Comparison::new(Operation::Put, [("a", vec![sample(0, 5), sample(3000, 1), sample(2000, 0)])]);
        let Figures { per_second, cpu_us, .. } = comparison.stores[0];
        assert_eq!((per_second, cpu_us, comparison.errors()), (1000.0, 1500.0, 6));
    }

    #[test]
    fn small_figures_have_decimals_and_large_ones_have_commas() {
        let texts = [0.254, 0.999, 3.04, 9.97, 999.6, 35_026.0, 123_456.0, 1_234_567.0, f64::NAN].map(number);
        assert_eq!(texts, ["0.25", "1.0", "3.0", "10", "1,000", "35,026", "123,456", "1,234,567", "none"]);
    }
}
