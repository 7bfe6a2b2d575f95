//! The keys of a benchmark, and random pairs of them.

use annulus_client::Ring;
use rand::RngExt;

/// Maximum number of keys to search for pairs.
const MAX_SEARCHED_KEYS: u64 = 1 << 18;

/// Returns the benchmark key with this number.
pub(crate) fn key(prefix: &str, number: u64) -> String {
    format!("{prefix}{number:012}")
}

/// Key numbers grouped by partition. Only partitions with at least two keys are included.
#[derive(Debug, Default)]
pub(crate) struct KeysByPartition(Vec<Vec<u64>>);

impl KeysByPartition {
    /// Groups the first `keys` keys, up to [`MAX_SEARCHED_KEYS`].
    pub(crate) fn find(ring: &Ring, prefix: &str, keys: u64) -> Self {
        let mut together = vec![Vec::new(); ring.partitions() as usize];
        for number in 0..keys.min(MAX_SEARCHED_KEYS) {
            together[ring.partition_of(key(prefix, number).as_bytes()).0 as usize].push(number);
        }
        together.retain(|numbers| numbers.len() > 1);
        Self(together)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Picks two random keys of the same partition.
    pub(crate) fn draw(&self) -> [u64; 2] {
        let numbers = &self.0[rand::rng().random_range(0..self.0.len())];
        two_of(numbers.len() as u64).map(|at| numbers[usize::try_from(at).expect("the index is below the length")])
    }
}

/// Picks a random number below `count`. If `is_skewed`, the frequency of the nth most frequent one is about proportional to 1/n.
pub(crate) fn one_of(count: u64, is_skewed: bool) -> u64 {
    /// Frequent keys must not be neighbours, because they would share their pages.
    const PRIME: u128 = 0x9e37_79b9_7f4a_7c55;
    if !is_skewed {
        return rand::rng().random_range(0..count);
    }
    let rank = (count as f64 + 1.0).powf(rand::rng().random()) as u128;
    u64::try_from(rank * PRIME % u128::from(count)).expect("the remainder is below the count")
}

/// Picks two distinct random numbers below `count`.
pub(crate) fn two_of(count: u64) -> [u64; 2] {
    let first = rand::rng().random_range(0..count);
    let second = rand::rng().random_range(0..count - 1);
    [first, second + u64::from(second >= first)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_of_100_skewed_numbers_gets_half_of_the_draws() {
        let mut counts = [0; 100];
        (0..100_000).for_each(|_| counts[one_of(100, true) as usize] += 1);
        counts.sort_unstable();
        assert!(counts[0] > 0 && (48_000..56_000).contains(&counts[90..].iter().sum::<u32>()), "{counts:?}");
    }

    #[test]
    fn two_of_returns_every_pair_of_distinct_numbers() {
        let mut seen = std::collections::BTreeSet::new();
        while seen.len() < 6 {
            let [one, other] = two_of(3);
            assert!(one != other && one < 3 && other < 3);
            seen.insert((one, other));
        }
    }
}
