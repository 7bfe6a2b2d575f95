//! Chooses seeds, and runs them in parallel.

use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

/// Returns the number in an environment variable, or `None` if the variable is not set.
pub fn from_env(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`; it must be a number")))
}

/// Returns the first `count` seeds that are not in `skipped`. They start at `ANNULUS_FIRST_SEED`, or at 1.
pub fn first(count: u64, skipped: &[u64]) -> Vec<u64> {
    starting_at(from_env("ANNULUS_FIRST_SEED").unwrap_or(1), count, skipped)
}

fn starting_at(start: u64, count: u64, skipped: &[u64]) -> Vec<u64> {
    (start..).filter(|seed| !skipped.contains(seed)).take(usize::try_from(count).expect("fits in usize")).collect()
}

/// Calls `run` for each seed, with one thread per CPU. Returns each seed with its result, in seed order.
pub fn each<T: Send>(seeds: &[u64], run: impl Fn(u64) -> T + Sync) -> Vec<(u64, T)> {
    let (next, ended) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| {
                while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = run(seed);
                    ended.lock().unwrap_or_else(PoisonError::into_inner).push((seed, result));
                }
            });
        }
    });
    let mut ended = ended.into_inner().unwrap_or_else(PoisonError::into_inner);
    ended.sort_unstable_by_key(|(seed, _)| *seed);
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_one_result_per_seed_in_order() {
        let expected: Vec<(u64, u64)> = (1..=100).map(|seed| (seed, seed * 2)).collect();
        assert_eq!(each(&starting_at(1, 100, &[]), |seed| seed * 2), expected);
        assert!(each(&[], |seed| seed).is_empty());
    }

    #[test]
    fn later_seeds_replace_the_skipped_ones() {
        assert_eq!(starting_at(1, 3, &[1, 3]), [2, 4, 5]);
        assert_eq!(starting_at(3, 3, &[1, 3]), [4, 5, 6]);
    }
}
