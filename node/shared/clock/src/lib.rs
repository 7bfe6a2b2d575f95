//! Time that includes system suspension.
//!
//! On Linux, `std::time::Instant` and Tokio's timers stop while the machine is suspended. A lease measured with them
//! would look valid after the resume, although it expired long ago.
//!
//! ```text
//!                          suspended
//!  BootInstant      ──────────────────────▶   CLOCK_BOOTTIME
//!  std, Tokio       ───────┤        ├─────▶   CLOCK_MONOTONIC: a timer fires too late by the time of the suspension
//! ```
//!
//! A pause that a hypervisor hides from the guest can't be detected, because all clocks of the guest stop.
//!
//! # Invariants
//!
//! No lease, promise not to vote, or lock is measured with a clock that stops while the machine is suspended.

use std::ops::Add;
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};

#[cfg(unix)]
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;
use tokio::time::sleep;

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;
/// Includes suspension on macOS. Other systems may have no such clock.
#[cfg(all(unix, not(any(target_os = "linux", target_os = "android"))))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Interval at which the two clocks are compared to detect a suspension.
const COMPARE_EVERY: Duration = Duration::from_millis(100);
/// Shorter suspensions are not reported.
const SHORTEST_SUSPENSION: Duration = Duration::from_millis(50);

/// Notified after each suspension. A single thread compares the clocks for all waiting tasks.
static RESUMES: LazyLock<watch::Sender<()>> = LazyLock::new(|| {
    // Without the thread, tasks wake up late, but decisions based on [`BootInstant`] are still correct.
    let _ = thread::Builder::new().name("clock".to_owned()).spawn(report_resumes);
    watch::Sender::new(())
});

/// A point in time on a clock that never goes back and does not stop while the machine is suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BootInstant(Duration);

impl BootInstant {
    /// The current time.
    pub fn now() -> Self {
        Self(since_start())
    }

    /// The zero of the clock. It is the same for all processes of a machine.
    pub const START: Self = Self(Duration::ZERO);

    /// Returns the time since this instant.
    pub fn elapsed(self) -> Duration {
        Self::now().saturating_duration_since(self)
    }

    /// Time between `earlier` and this; zero if `earlier` is later.
    pub fn saturating_duration_since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// Adds `duration`. Returns `None` on overflow.
    pub fn checked_add(self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }
}

/// Time since the start of the system.
#[cfg(unix)]
fn since_start() -> Duration {
    // It is never negative.
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// Time since the first call. On Windows, the clock of the standard library includes suspension.
#[cfg(not(unix))]
fn since_start() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

impl Add<Duration> for BootInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

/// Waits until `until`. If the machine is suspended and resumed after that time, returns within 0.1 s.
pub async fn sleep_until(until: BootInstant) {
    loop {
        let left = until.saturating_duration_since(BootInstant::now());
        if left.is_zero() {
            return;
        }
        tokio::select! {
            () = sleep(left) => {}
            () = resumed() => {}
        }
    }
}

/// Waits until the machine has been suspended and resumed, and returns within 0.1 s after that. Connections are probably lost, and
/// timers of Tokio are late.
pub async fn resumed() {
    // The sender is never dropped.
    let _ = RESUMES.subscribe().changed().await;
}

fn report_resumes() {
    loop {
        // In this order, a thread that is paused between the two reads does not look like a suspended machine.
        let awake = Instant::now();
        let boot = BootInstant::now();
        while boot.elapsed() < awake.elapsed() + SHORTEST_SUSPENSION {
            thread::sleep(COMPARE_EVERY);
        }
        RESUMES.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;

    use super::*;

    fn block_on<T>(test: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(test)
    }

    #[test]
    fn runs_at_the_rate_of_the_std_clock() {
        let (boot, awake) = (BootInstant::now(), Instant::now());
        while awake.elapsed() < Duration::from_millis(20) {
            std::hint::spin_loop();
        }
        let (awake, boot) = (awake.elapsed(), boot.elapsed());
        assert!(boot >= awake && boot < awake + Duration::from_secs(5), "{boot:?}, {awake:?}");
    }

    #[test]
    fn sleep_ends_at_its_deadline_and_reports_no_resume() {
        let until = BootInstant::now() + Duration::from_millis(250);
        let first = block_on(async {
            tokio::select! {
                () = sleep_until(until) => "the time",
                () = resumed() => "a resume",
            }
        });
        assert_eq!(first, "the time");
        assert!(BootInstant::now() >= until);
    }

    #[test]
    fn arithmetic_saturates() {
        let now = BootInstant::now();
        assert!(now.checked_add(Duration::MAX).is_none());
        assert!(now + Duration::MAX > now + Duration::from_secs(1));
        assert_eq!(now.saturating_duration_since(now + Duration::from_secs(1)), Duration::ZERO);
    }
}
