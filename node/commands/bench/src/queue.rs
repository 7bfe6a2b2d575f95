//! Checks the grants of the contended lock.

use std::time::{Duration, Instant};

/// Tracks the holder of the contended lock, and checks the order of grants.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    holder: Option<u64>,
    /// Time at which the last holder started to release the lock.
    released_at: Option<Instant>,
    newest: u64,
    pub(crate) grants: u64,
    /// Grants whose token is not above all earlier tokens. Tokens are assigned in order of arrival.
    pub(crate) out_of_order: u64,
    /// Grants received before the previous holder started to release the lock.
    pub(crate) overlapping: u64,
}

impl Queue {
    /// Records a grant. Returns the time since the previous holder started to release the lock.
    pub(crate) fn granted(&mut self, token: u64, now: Instant) -> Option<Duration> {
        self.grants += 1;
        self.out_of_order += u64::from(token <= self.newest);
        self.overlapping += u64::from(self.holder.is_some());
        self.newest = self.newest.max(token);
        self.holder = Some(token);
        self.released_at.take().map(|released_at| now - released_at)
    }

    /// Records that the holder starts to release the lock.
    pub(crate) fn start_release(&mut self, token: u64, now: Instant) {
        if self.holder == Some(token) {
            self.holder = None;
            self.released_at = Some(now);
        }
    }

    /// Returns whether all grants were in order and none overlapped.
    pub(crate) fn is_in_order(&self) -> bool {
        self.out_of_order == 0 && self.overlapping == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_measures_handovers_and_detects_misordered_grants() {
        let (mut queue, began) = (Queue::default(), Instant::now());
        let at = |ms| began + Duration::from_millis(ms);
        assert_eq!(queue.granted(3, at(0)), None);
        queue.start_release(3, at(5));
        assert_eq!(queue.granted(7, at(9)), Some(Duration::from_millis(4)));
        assert!(queue.is_in_order());
        assert_eq!(queue.granted(8, at(10)), None);
        assert_eq!((queue.overlapping, queue.out_of_order), (1, 0));
        // A release by the overtaken holder does not affect the current holder.
        queue.start_release(7, at(11));
        queue.granted(6, at(12));
        assert_eq!((queue.overlapping, queue.out_of_order, queue.grants), (2, 1, 4));
    }
}
