//! Quotas: for connections, for requests, and for the memory of bodies.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Instant;

/// A limit and how much of it is used. Clones share the usage. The usage is the metric itself, so the two cannot differ.
#[derive(Debug, Clone)]
pub struct Quota(Arc<Usage>);

#[derive(Debug)]
struct Usage {
    limit: i64,
    used: Gauge<i64, AtomicI64>,
    /// Time at which the last reservation failed.
    exhausted_at: Mutex<Option<Instant>>,
}

impl Quota {
    /// An unused quota. `used` reports its usage.
    pub fn new(limit: usize, used: Gauge<i64, AtomicI64>) -> Self {
        Self(Arc::new(Usage { limit: i64::try_from(limit).unwrap_or(i64::MAX), used, exhausted_at: Mutex::default() }))
    }

    /// Returns the maximum total of all reservations.
    pub fn limit(&self) -> usize {
        usize::try_from(self.0.limit).unwrap_or(usize::MAX)
    }

    /// Returns the total of all reservations.
    pub fn used(&self) -> usize {
        usize::try_from(self.0.used.get()).unwrap_or(0)
    }

    /// Whether a reservation has failed within this time.
    pub(crate) fn was_exhausted_within(&self, time: Duration) -> bool {
        self.0.exhausted_at.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() <= time)
    }

    /// Reserves `amount`; `None` if that would exceed the limit.
    pub fn take(&self, amount: usize) -> Option<Reservation> {
        let mut reservation = Reservation { quota: self.clone(), amount: 0 };
        reservation.grow(amount).then_some(reservation)
    }
}

/// Part of a [`Quota`]. Dropping it returns that part.
#[derive(Debug)]
pub struct Reservation {
    quota: Quota,
    amount: i64,
}

impl Reservation {
    /// Reserves `more`. Returns `false` and changes nothing if that would exceed the limit.
    pub fn grow(&mut self, more: usize) -> bool {
        let Ok(more) = i64::try_from(more) else { return false };
        let used = self.quota.0.used.inner();
        let before = used.fetch_add(more, Ordering::Relaxed);
        let fits = before.checked_add(more).is_some_and(|after| after <= self.quota.0.limit);
        if fits {
            self.amount += more;
        } else {
            used.fetch_sub(more, Ordering::Relaxed);
            *self.quota.0.exhausted_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
        fits
    }

    /// Returns the reserved amount.
    pub fn amount(&self) -> usize {
        usize::try_from(self.amount).unwrap_or(0)
    }

    /// Releases everything above `amount`.
    pub fn shrink_to(&mut self, amount: usize) {
        let kept = i64::try_from(amount).unwrap_or(i64::MAX).min(self.amount);
        self.quota.0.used.inner().fetch_sub(self.amount - kept, Ordering::Relaxed);
        self.amount = kept;
    }

    /// Attaches the reservation to `bytes`. It is released when the last reference to them is dropped.
    pub fn hold(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Held { bytes, _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.quota.0.used.inner().fetch_sub(self.amount, Ordering::Relaxed);
    }
}

struct Held {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_never_exceeded_and_gets_everything_back() {
        let quota = Quota::new(10, Gauge::default());
        let mut first = quota.take(6).unwrap();
        assert!(quota.take(5).is_none() && quota.take(usize::MAX).is_none() && !first.grow(5));
        assert!(first.grow(4));
        assert_eq!(quota.used(), 10);
        first.shrink_to(20);
        assert_eq!(quota.used(), 10);
        first.shrink_to(3);
        assert_eq!(quota.used(), 3);
        drop(first);
        assert_eq!(quota.used(), 0);
    }
}
