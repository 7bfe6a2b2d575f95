//! Shows the monitor whether the current round of a lane is busy or blocked.
//!
//! # Why the state of the thread
//!
//! A round is also long if it has much work, and would then be as long at any other member. The CPU time of each round would show the
//! difference too, but costs two system calls.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use annulus_core::time::Instant;

/// The thread of a younger round is not examined.
const MIN_AGE: Duration = Duration::from_millis(5);

thread_local! {
    static THREAD_ID: u32 = thread_id().unwrap_or_default();
}

/// The start and the thread of a lane's current round.
#[derive(Debug, Default)]
pub struct RunningRound {
    began_us: AtomicU64,
    /// It is 0 between two rounds, and on a system without `/proc`.
    thread: AtomicU32,
}

/// The age of a round. One of the two is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RoundAge {
    /// The age while its thread runs or waits for a CPU.
    pub busy: Duration,
    pub blocked: Duration,
}

impl RunningRound {
    pub(super) fn begin(&self, now: Instant) {
        self.began_us.store(now.0, Ordering::Relaxed);
        self.thread.store(THREAD_ID.with(|id| *id), Ordering::Release);
    }

    pub(super) fn end(&self) {
        self.thread.store(0, Ordering::Relaxed);
    }

    /// Returns the age of the round, if there is one.
    pub fn age(&self, now: Instant) -> Option<RoundAge> {
        let thread = self.thread.load(Ordering::Acquire);
        let age = now.since(Instant(self.began_us.load(Ordering::Relaxed)));
        (thread != 0 && age >= MIN_AGE).then(|| match is_blocked(thread) {
            true => RoundAge { blocked: age, ..RoundAge::default() },
            false => RoundAge { busy: age, ..RoundAge::default() },
        })
    }
}

fn thread_id() -> Option<u32> {
    std::fs::read_link("/proc/thread-self").ok()?.file_name()?.to_str()?.parse().ok()
}

fn is_blocked(thread: u32) -> bool {
    // The line has the form `12 (lane-0) R …`.
    let line = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")).unwrap_or_default();
    line.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('R'))
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_blocked_only_while_its_thread_waits() {
        let (round, now) = (RunningRound::default(), Instant(3_000_000));
        round.begin(Instant(1_000_000));
        assert_eq!(round.age(now), Some(RoundAge { busy: Duration::from_secs(2), blocked: Duration::ZERO }));
        let observe = || {
            let blocked = (0..1_000_000).find_map(|_| round.age(now).filter(|age| age.busy.is_zero()));
            round.end();
            [blocked, round.age(now)]
        };
        assert_eq!(
            std::thread::scope(|scope| scope.spawn(observe).join().unwrap()),
            [Some(RoundAge { busy: Duration::ZERO, blocked: Duration::from_secs(2) }), None]
        );
    }
}
