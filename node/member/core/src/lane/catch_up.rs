//! Sends the entries that leaders have stored on the disk, with one limit for each receiving member.
//!
//! A member that returns lags in all its groups. Without this limit, one round would read a window for each of them.

use std::collections::BTreeMap;

use crate::lane::{Lane, mark};
use crate::state::State;
use crate::time::Instant;

/// Maximum size of the unacknowledged stored entries for one member. A round reads at most this much for it.
const MAX_IN_FLIGHT_BYTES: usize = 4 << 20;

impl<S: State> Lane<S> {
    /// Serves the groups in their order, so that each one soon has all its replicas again.
    pub(super) fn send_stored_entries(&mut self, now: Instant) {
        let max_bytes = MAX_IN_FLIGHT_BYTES.min(self.round.pace.max_unacknowledged_bytes) as u64;
        let mut in_flight = BTreeMap::new();
        self.replicas().for_each(|replica| replica.count_stored_in_flight(now, &mut in_flight));
        for replica in self.replicas.iter_mut().flatten() {
            if replica.send_stored_entries(&mut self.state, &mut in_flight, max_bytes) {
                mark(&mut self.dirty, &mut self.is_dirty, replica.group());
            }
        }
    }
}
