//! Spreads the work of a checkpoint over more time, while the lane allows that.
//!
//! # Why a low priority is not enough
//!
//! The members of a store start their checkpoints at about the same time, because they get the same writes. At full speed, these compete
//! with requests for the disk, the memory bus and a container's CPU quota.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A pause follows each step of work, and lasts a multiple of its time.
const STEP: Duration = Duration::from_millis(1);
const FACTOR: u32 = 5;
const MAX_PAUSE: Duration = Duration::from_millis(20);

/// Has the start of the current step, while pauses are allowed.
#[derive(Debug, Default)]
pub(super) struct Pauses(Mutex<Option<Instant>>);

impl Pauses {
    pub(super) fn allow(&self, is_allowed: bool) {
        let mut began = self.began();
        *began = is_allowed.then(|| began.unwrap_or_else(Instant::now));
    }

    /// Returns the length of the pause that is due.
    pub(super) fn take(&self, now: impl FnOnce() -> Instant) -> Option<Duration> {
        let mut began = self.began();
        let (began, now) = (began.as_mut()?, now());
        let worked = now.checked_duration_since(*began).filter(|worked| *worked >= STEP)?;
        let pause = MAX_PAUSE.min(worked * FACTOR);
        *began = now + pause;
        Some(pause)
    }

    fn began(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_follows_each_step_while_the_lane_allows_it() {
        let pauses = Pauses::default();
        pauses.allow(true);
        let start = pauses.began().unwrap();
        let at = |ms| pauses.take(|| start + Duration::from_millis(ms)).map(|pause| pause.as_millis());
        assert_eq!([0, 2, 12, 13, 500].map(at), [None, Some(10), None, Some(5), Some(20)]);
        pauses.allow(false);
        assert_eq!(at(1000), None);
    }
}
