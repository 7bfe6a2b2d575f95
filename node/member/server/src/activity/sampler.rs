//! Chooses the requests that `top` counts, so that counting takes the same time under any load.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The weight doubles after this number of samples within one [`PERIOD`].
const MAX_SAMPLES: u32 = 250;
const PERIOD: Duration = Duration::from_millis(250);

/// The state of one I/O thread.
#[derive(Debug)]
pub(crate) struct Sampler {
    /// One of this number of requests is a sample. It is a power of two.
    weight: Cell<u32>,
    period_start: Cell<Instant>,
    requests: Cell<u32>,
    samples: Cell<u32>,
    /// State of Marsaglia's xorshift generator. With a fixed gap, a client that cycles through its keys would show only some.
    random: Cell<u32>,
}

impl Sampler {
    pub(crate) fn new(now: Instant, seed: u32) -> Self {
        let (requests, samples) = Default::default();
        Self { weight: Cell::new(1), period_start: Cell::new(now), requests, samples, random: Cell::new(seed | 1) }
    }

    /// Returns the number of requests that this one represents, which is 0 unless it is a sample.
    pub(crate) fn weight(&self, now: Instant) -> u32 {
        let passed = now.saturating_duration_since(self.period_start.get());
        if passed >= PERIOD {
            let periods = u32::try_from(passed.as_millis() / PERIOD.as_millis()).unwrap_or(u32::MAX);
            self.weight.set((self.requests.take() / periods).div_ceil(MAX_SAMPLES / 2).next_power_of_two());
            self.period_start.set(now);
            self.samples.set(0);
        }
        self.requests.update(|requests| requests.saturating_add(1));
        let mut random = self.random.get();
        random ^= random << 13;
        random ^= random >> 17;
        random ^= random << 5;
        self.random.set(random);
        let weight = self.weight.get();
        if random & (weight - 1) != 0 {
            return 0;
        }
        self.samples.update(|samples| samples + 1);
        if self.samples.get() >= MAX_SAMPLES {
            self.weight.set(weight * 2);
            self.samples.set(MAX_SAMPLES / 2);
        }
        weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heavy_load_is_estimated_from_few_samples_and_light_load_is_counted_exactly() {
        let start = Instant::now();
        let sampler = Sampler::new(start, 7);
        let weights: Vec<u32> =
            (0..1_000_000).map(|at| sampler.weight(start + Duration::from_micros(at * 10))).collect();
        let of_one_key: u32 = weights.iter().step_by(2).sum();
        assert!(of_one_key.abs_diff(500_000) < 40_000, "{of_one_key}");
        assert!(weights.iter().filter(|weight| **weight > 0).count() < 6000);
        let later: Vec<u32> = (1200..1500).map(|at| sampler.weight(start + Duration::from_millis(at * 10))).collect();
        assert!(later[50..].iter().all(|weight| *weight == 1), "{later:?}");
    }
}
