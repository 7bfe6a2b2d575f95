//! Tracks the lease of a lock on the client side.
//!
//! Callers pass in the current time, except to `Lease::lost`. The clock includes time in which the machine was
//! suspended.
//!
//! ```text
//!         extended before expiry
//!             ┌──┐
//!             ▼  │
//!  granted ─▶ held ──expired, or rejected by the store──▶ lost
//! ```
//!
//! A lost lease never becomes valid again, because the holder may already have stopped its work.

use std::time::Duration;

use annulus_clock::{BootInstant, sleep_until};
use tokio::sync::watch;

/// Leases are shortened by 1/`MARGIN` to allow for clock drift between machines.
const MARGIN: u32 = 100;

/// The reason why a lock was lost.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The lease expired, because no renewal succeeded in time or this process was paused.
    #[error("its lease ran out{}", renewal_error_suffix(.0.as_deref()))]
    RanOut(Option<String>),
    /// The store rejected a renewal.
    #[error("the store reports that it is no longer held: {0}")]
    Refused(String),
}

fn renewal_error_suffix(last_error: Option<&str>) -> String {
    last_error.map(|last_error| format!(": the last renewal failed: {last_error}")).unwrap_or_default()
}

/// Returns the local expiry time of a lease of duration `valid` that was requested at `sent`.
///
/// This is conservative, because the store starts the lease later, when it receives the request.
pub(crate) fn ends(sent: BootInstant, valid: Duration) -> BootInstant {
    sent + (valid - valid / MARGIN)
}

/// A lease, shared between the lock guard and the renewal task.
#[derive(Debug)]
pub(super) struct Lease {
    state: watch::Sender<State>,
}

#[derive(Debug)]
struct State {
    ends: BootInstant,
    /// The error of the last renewal, if it failed.
    last_error: Option<String>,
    loss: Option<Loss>,
}

impl State {
    /// Marks the lease as lost if it has expired. Returns whether the state changed.
    fn check_expiry(&mut self, now: BootInstant) -> bool {
        let is_over = self.loss.is_none() && now >= self.ends;
        if is_over {
            self.loss = Some(Loss::RanOut(self.last_error.take()));
        }
        is_over
    }
}

impl Lease {
    pub(super) fn new(ends: BootInstant) -> Self {
        Self { state: watch::Sender::new(State { ends, last_error: None, loss: None }) }
    }

    /// Returns the reason if the lease is lost.
    pub(super) fn loss(&self, now: BootInstant) -> Option<Loss> {
        self.state.send_if_modified(|state| state.check_expiry(now));
        self.state.borrow().loss.clone()
    }

    /// Returns the remaining time.
    pub(super) fn left(&self, now: BootInstant) -> Duration {
        match self.loss(now) {
            None => self.state.borrow().ends.saturating_duration_since(now),
            Some(_) => Duration::ZERO,
        }
    }

    /// Extends the lease after a renewal, unless it expired before the response arrived.
    pub(super) fn extend(&self, now: BootInstant, ends: BootInstant) {
        self.state.send_if_modified(|state| {
            let is_over = state.check_expiry(now);
            if state.loss.is_none() {
                (state.ends, state.last_error) = (state.ends.max(ends), None);
            }
            is_over
        });
    }

    /// Records the error of a failed renewal.
    pub(super) fn record_error(&self, last_error: String) {
        self.state.send_if_modified(|state| {
            state.last_error = Some(last_error);
            false
        });
    }

    /// Ends the lease because the store rejected a renewal.
    pub(super) fn refuse(&self, reason: String) {
        self.state.send_if_modified(|state| {
            let is_new = state.loss.is_none();
            if is_new {
                state.loss = Some(Loss::Refused(reason));
            }
            is_new
        });
    }

    /// Waits until the lease is lost.
    pub(super) async fn lost(&self) -> Loss {
        let mut changes = self.state.subscribe();
        loop {
            if let Some(loss) = self.loss(BootInstant::now()) {
                return loss;
            }
            let ends = changes.borrow_and_update().ends;
            tokio::select! {
                // Cannot fail, because `self` owns the sender.
                _ = changes.changed() => {}
                () = sleep_until(ends) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn lease_starts_at_send_time_with_a_one_percent_margin() {
        let sent = BootInstant::now();
        assert_eq!(ends(sent, 100 * SECOND), sent + 99 * SECOND);
    }

    #[test]
    fn expired_lease_stays_lost() {
        let now = BootInstant::now();
        let lease = Lease::new(now + SECOND);
        lease.extend(now, now + 2 * SECOND);
        assert_eq!((lease.left(now + SECOND), lease.loss(now + SECOND)), (SECOND, None));
        // A late response to an older renewal does not shorten the lease.
        lease.extend(now + SECOND, now + SECOND);
        assert_eq!(lease.left(now + SECOND), SECOND);
        lease.record_error("no answer in time".into());
        let loss = lease.loss(now + 2 * SECOND).unwrap();
        assert_eq!(loss.to_string(), "its lease ran out: the last renewal failed: no answer in time");
        lease.extend(now + 2 * SECOND, now + 9 * SECOND);
        assert_eq!((lease.left(now), lease.loss(now)), (Duration::ZERO, Some(loss)));
    }

    #[test]
    fn late_renewal_does_not_extend_an_unchecked_lease() {
        let now = BootInstant::now();
        let lease = Lease::new(now + SECOND);
        lease.extend(now + SECOND, now + 9 * SECOND);
        assert_eq!(lease.loss(now), Some(Loss::RanOut(None)));
    }

    #[tokio::test]
    async fn rejection_ends_the_lease_and_wakes_waiters() {
        let lease = Lease::new(BootInstant::now() + 60 * SECOND);
        let (loss, ()) = tokio::join!(lease.lost(), async { lease.refuse("gone".into()) });
        assert_eq!(loss, Loss::Refused("gone".into()));
    }
}
