//! Samples of a member's load, and their sums over longer periods and over all members.

use std::collections::BTreeMap;

use annulus_api::activity::Client;
use annulus_api::timeline::{BusiestClient, Period};
use serde::{Deserialize, Serialize};

use crate::activity::totals::BOUNDS_US;

/// Samples start at multiples of this time, so that those of all members cover the same seconds.
pub(crate) const SAMPLE_MS: u64 = 10_000;

/// Numbers of requests.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) limited: u64,
    /// For each of [`BOUNDS_US`], and for the slower requests.
    pub(crate) latencies: Vec<u64>,
}

/// The load of one member in about [`SAMPLE_MS`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) start_ms: u64,
    pub(crate) took_ms: u64,
    pub(crate) counts: Counts,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disk_used: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) busiest: Option<Busiest>,
}

/// The first client of `top`, with its rates.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Busiest {
    pub(crate) client: Client,
    pub(crate) requests: f64,
    pub(crate) bytes: f64,
    /// The measure by which `top` orders clients.
    pub(crate) load: f64,
}

/// The sum of one member's samples in a period.
pub(crate) type Slice = Sample;

impl Counts {
    /// Returns the requests after an earlier reading of the same counters.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let before = earlier.latencies.iter().copied().chain(std::iter::repeat(0));
        Self {
            requests: self.requests.saturating_sub(earlier.requests),
            errors: self.errors.saturating_sub(earlier.errors),
            limited: self.limited.saturating_sub(earlier.limited),
            latencies: self.latencies.iter().zip(before).map(|(now, before)| now.saturating_sub(before)).collect(),
        }
    }

    fn add(&mut self, other: &Self) {
        self.latencies.resize(BOUNDS_US.len() + 1, 0);
        let totals = [&mut self.requests, &mut self.errors, &mut self.limited].into_iter().chain(&mut self.latencies);
        let added = [&other.requests, &other.errors, &other.limited].into_iter().chain(&other.latencies);
        totals.zip(added).for_each(|(total, added)| *total = total.saturating_add(*added));
    }

    /// Interpolates between the bounds. A time above the last bound counts as that bound.
    fn percentile_ms(&self, fraction: f64) -> Option<f64> {
        let mut left = fraction * self.latencies.iter().map(|count| *count as f64).sum::<f64>();
        for (at, count) in self.latencies.iter().map(|count| *count as f64).enumerate() {
            if count > 0.0 && left <= count {
                let lower = at.checked_sub(1).map_or(0.0, |before| f64::from(BOUNDS_US[before]));
                let upper = BOUNDS_US.get(at).map_or(lower, |bound| f64::from(*bound));
                return Some(rounded((lower + (upper - lower) * left / count) / 1000.0));
            }
            left -= count;
        }
        None
    }
}

impl Sample {
    pub(crate) fn end_ms(&self) -> u64 {
        self.start_ms.saturating_add(self.took_ms)
    }
}

fn rounded(number: f64) -> f64 {
    (number * 1000.0).round() / 1000.0
}

fn by_period<T>(samples: impl Iterator<Item = T>, start_ms: impl Fn(&T) -> u64) -> BTreeMap<u64, Vec<T>> {
    let mut periods = BTreeMap::<_, Vec<_>>::new();
    samples.for_each(|sample| periods.entry(start_ms(&sample)).or_default().push(sample));
    periods
}

/// Adds up samples, and multiplies the rates of each one's client by its weight.
fn sum(start_ms: u64, samples: &[&Sample], weight: impl Fn(&Sample) -> f64) -> Sample {
    let (mut sum, mut clients) = (Sample { start_ms, ..Sample::default() }, Vec::<Busiest>::new());
    for sample in samples {
        sum.took_ms = sum.took_ms.saturating_add(sample.took_ms);
        sum.counts.add(&sample.counts);
        sum.disk_used = sum.disk_used.into_iter().chain(sample.disk_used).reduce(f64::max);
        let (Some(Busiest { client, requests, bytes, load }), weight) = (&sample.busiest, weight(sample)) else {
            continue;
        };
        let at = clients.iter().position(|known| known.client == *client).unwrap_or_else(|| {
            clients.push(Busiest { client: client.clone(), requests: 0.0, bytes: 0.0, load: 0.0 });
            clients.len() - 1
        });
        clients[at].requests += requests * weight;
        clients[at].bytes += bytes * weight;
        clients[at].load += load * weight;
    }
    Sample { busiest: clients.into_iter().max_by(|one, other| one.load.total_cmp(&other.load)), ..sum }
}

/// Adds up the samples of one member in each period.
pub(super) fn slices<'a>(samples: impl Iterator<Item = &'a Sample>, step_ms: u64) -> Vec<Slice> {
    let periods = by_period(samples, |sample| sample.start_ms - sample.start_ms % step_ms.max(SAMPLE_MS));
    let slice = |(start_ms, samples): (u64, Vec<&Sample>)| {
        let took_ms = samples.iter().map(|sample| sample.took_ms as f64).sum::<f64>().max(1.0);
        sum(start_ms, &samples, |sample| sample.took_ms as f64 / took_ms)
    };
    periods.into_iter().map(slice).collect()
}

/// Adds up the slices of all members. A member that has run for only a part of a period counts with its requests, not with their rate.
pub(crate) fn periods(slices: impl IntoIterator<Item = Slice>) -> Vec<Period> {
    let period = |(start_ms, slices): (u64, Vec<Slice>)| {
        let took_ms = slices.iter().map(|slice| slice.took_ms).max().unwrap_or_default().max(1) as f64;
        let Sample { counts, disk_used, busiest, .. } =
            sum(start_ms, &Vec::from_iter(&slices), |slice| slice.took_ms as f64 / took_ms);
        let rate = |count: u64| rounded(count as f64 * 1000.0 / took_ms);
        Period {
            start_ms,
            requests_per_second: rate(counts.requests),
            errors_per_second: rate(counts.errors),
            limited_per_second: rate(counts.limited),
            median_ms: counts.percentile_ms(0.5),
            p99_ms: counts.percentile_ms(0.99),
            disk_used: disk_used.map(rounded),
            busiest: busiest.map(|Busiest { client, requests, bytes, .. }| BusiestClient {
                client,
                // The rates of clients are from a shorter time than the total.
                requests_per_second: rounded(requests).min(rate(counts.requests)),
                bytes_per_second: rounded(bytes),
            }),
        }
    };
    by_period(slices.into_iter(), |slice| slice.start_ms).into_iter().map(period).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(start_ms: u64, subject: &str, requests: u64) -> Sample {
        let client = Client { subject: Some(subject.to_owned()), ..Client::default() };
        let rate = requests as f64 / 10.0;
        let counts = Counts { requests, latencies: vec![0, 0, 0, 0, requests], ..Counts::default() };
        let busiest = Some(Busiest { client, requests: rate, bytes: 0.0, load: rate });
        Sample { start_ms, took_ms: SAMPLE_MS, counts, disk_used: None, busiest }
    }

    #[test]
    fn a_period_has_the_mean_rate_of_all_members_and_the_client_with_the_highest_total() {
        let first = [sample(20_200, "spread", 400), sample(30_100, "spread", 400), sample(80_000, "late", 10)];
        let (second, restarted) =
            ([sample(20_000, "spread", 600), sample(30_000, "x", 200)], [sample(30_000, "peak", 1000)]);
        let all = [&first[..], &second, &restarted].map(|samples| slices(samples.iter(), 20_000));
        let periods = periods(all.into_iter().flatten());
        assert_eq!(Vec::from_iter(periods.iter().map(|period| period.start_ms)), [20_000, 80_000]);
        let (period, busiest) = (&periods[0], periods[0].busiest.as_ref().unwrap());
        assert_eq!((Some(period.requests_per_second), period.median_ms), (Some(130.0), Some(1.5)));
        assert_eq!(
            (busiest.client.subject.as_deref(), Some(busiest.requests_per_second)),
            (Some("spread"), Some(70.0))
        );
    }

    #[test]
    fn the_busiest_client_has_no_higher_rate_than_the_store() {
        let burst = Sample { busiest: sample(0, "burst", 900).busiest, ..sample(0, "burst", 300) };
        let period = periods([burst]).remove(0);
        let busiest = period.busiest.map(|busiest| busiest.requests_per_second);
        assert_eq!((Some(period.requests_per_second), busiest), (Some(30.0), Some(30.0)));
    }
}
