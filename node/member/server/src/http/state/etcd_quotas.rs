//! The quotas of the etcd API: streams, and the share of large responses in the memory for bodies.
//!
//! ```text
//!  used memory:  0 ── any large response starts ── 3/8 ── only the first of a keyspace ── 5/8 ── running ones grow ── 7/8 ── requests
//! ```
//!
//! So slow readers of one keyspace stop neither the large responses of another one, nor writes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use annulus_core::partition::keyspace::Name;
use annulus_http::{Quota, Reservation};
use prometheus_client::metrics::gauge::Gauge;

use super::range_permits::RangePermits;

/// The quotas that all I/O threads share.
#[derive(Debug)]
pub(crate) struct Quotas {
    pub(crate) streams: Quota,
    pub(crate) ranges: RangePermits,
    bodies: Quota,
    /// The keyspaces with large responses. Each [`Share`] has a strong reference.
    busy: Mutex<BTreeMap<Name, Weak<()>>>,
}

/// The memory of one large response.
#[derive(Debug)]
pub(crate) struct Share {
    pub(crate) memory: Reservation,
    _busy: Arc<()>,
}

impl Quotas {
    pub(crate) fn new(streams: usize, bodies: Quota) -> Self {
        Self {
            streams: Quota::new(streams, Gauge::default()),
            ranges: RangePermits::default(),
            bodies,
            busy: Mutex::default(),
        }
    }

    /// Starts a large response, if there is room.
    pub(crate) fn admit(&self, keyspace: &Name, bytes: usize) -> Option<Share> {
        let mut busy = self.busy.lock().unwrap_or_else(PoisonError::into_inner);
        busy.retain(|_, responses| responses.strong_count() > 0);
        let others = busy.get(keyspace).and_then(Weak::upgrade);
        let fits = self.fits(0, if others.is_some() { 3 } else { 5 }) && self.fits(bytes, 7);
        let (memory, responses) = (fits.then(|| self.bodies.take(bytes))??, others.unwrap_or_default());
        busy.insert(keyspace.clone(), Arc::downgrade(&responses));
        Some(Share { memory, _busy: responses })
    }

    /// Raises a share to this size, if there is room.
    pub(crate) fn grow(&self, share: &mut Share, bytes: usize) -> bool {
        let more = bytes.saturating_sub(share.memory.amount());
        more == 0 || (self.fits(more, 7) && share.memory.grow(more))
    }

    fn fits(&self, more: usize, eighths: usize) -> bool {
        self.bodies.used() + more <= self.bodies.limit() / 8 * eighths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_keyspace_leaves_room_for_others_and_for_requests() {
        let quotas = Quotas::new(1, Quota::new(800, Gauge::default()));
        let mut shares: Vec<_> = std::iter::from_fn(|| quotas.admit(&Name::DEFAULT, 100)).collect();
        assert_eq!(shares.len(), 4);
        shares.push(quotas.admit(&"other".parse().unwrap(), 100).unwrap());
        assert!(quotas.grow(&mut shares[0], 300) && !quotas.grow(&mut shares[0], 301));
        assert!(quotas.bodies.take(100).is_some());
        shares.clear();
        let _requests = quotas.bodies.take(500);
        assert!(quotas.admit(&Name::DEFAULT, 100).is_some());
    }
}
