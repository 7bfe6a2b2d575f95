//! Decides whether transactions check their conditions before they take holds. The decision only affects speed.

use crate::txn::coordinator::Answer;

/// From this share (out of 1024), transactions check their conditions first.
const CONTENDED: u32 = 300;

/// Share of recent transactions that needed a retry or failed a condition. Only those with conditions and several partitions count.
#[derive(Debug, Default)]
pub struct Contention {
    /// A moving average, out of 1024, in which the newest transaction weighs an eighth.
    share: u32,
}

impl Contention {
    /// Whether new coordinators should use [`look_first`](crate::txn::Coordinator::look_first).
    pub fn is_high(&self) -> bool {
        self.share >= CONTENDED
    }

    /// Records the answer of a transaction.
    pub fn record(&mut self, has_conditions: bool, partitions: usize, attempts: u32, answer: &Answer) {
        if has_conditions && partitions > 1 {
            let is_contended = attempts > 1 || matches!(answer, Answer::Committed { then: false, .. });
            self.share = self.share * 7 / 8 + if is_contended { 128 } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn committed(then: bool) -> Answer {
        Answer::Committed { then, results: None, failed: Default::default() }
    }

    #[test]
    fn contention_follows_recent_retries_and_failed_conditions() {
        let mut contention = Contention::default();
        let high = [(2, true), (1, false), (2, true), (1, true)].map(|(attempts, then)| {
            contention.record(true, 2, attempts, &committed(then));
            contention.is_high()
        });
        assert_eq!(high, [false, false, true, false]);
    }

    #[test]
    fn transactions_that_never_check_first_do_not_count() {
        let mut contention = Contention::default();
        for _ in 0..10 {
            contention.record(false, 2, 5, &committed(true));
            contention.record(true, 1, 5, &committed(false));
        }
        assert!(!contention.is_high());
    }
}
