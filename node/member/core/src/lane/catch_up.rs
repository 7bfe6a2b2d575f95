//! Sends lagging followers what is no longer in the log: the chunks of snapshots, and the entries that leaders have stored on the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::MemberId;

use crate::fetch::Background;
use crate::lane::{Lane, mark};
use crate::message::PeerMessage;
use crate::replica::{Context, Error};
use crate::state::State;
use crate::time::Instant;

/// Maximum size of the unacknowledged stored entries for one member. A member that returns lags in all its groups, and one round would
/// otherwise read a window for each of them.
const MAX_IN_FLIGHT_BYTES: usize = 4 << 20;

impl<S: State> Lane<S> {
    /// Sends stored entries. Serves the groups in their order, so that each one soon has all its replicas again.
    pub(super) fn send_stored_entries(&mut self, now: Instant) {
        let max_bytes = MAX_IN_FLIGHT_BYTES.min(self.round.pace.max_unacknowledged_bytes) as u64;
        let mut in_flight = BTreeMap::new();
        self.replicas().for_each(|replica| replica.count_stored_in_flight(now, &mut in_flight));
        for replica in self.replicas.iter_mut().flatten() {
            if replica.send_stored_entries(&mut self.state, &mut self.stored_pages, &mut in_flight, max_bytes) {
                mark(&mut self.dirty, &mut self.is_dirty, replica.group());
            }
        }
        self.stored_pages.end_pass();
    }

    /// Returns the snapshot chunks that the rate limit allows now. The caller sends them like the messages of a round.
    /// Call this between rounds. It reads records, so it takes longer than a step.
    ///
    /// Repairs go first, and then the oldest request. The sooner a snapshot completes, the less log must be kept for it, and
    /// the sooner the next one starts.
    pub fn send_snapshots(&mut self, now: Instant) -> Result<Vec<(MemberId, PeerMessage)>, Error> {
        self.round.pace.tick(now);
        let mut wanted: Vec<_> = self.replicas().flat_map(|replica| replica.wanted_snapshots(now)).collect();
        wanted.sort_unstable();
        let Self { replicas, state, round, .. } = self;
        let (mut sends, mut next_chunk) = (Vec::new(), None);
        for (purpose, _, group, to) in wanted {
            let unacknowledged = replicas.iter().flatten().map(|replica| replica.unacknowledged_bytes(to));
            if unacknowledged.sum::<usize>() >= round.pace.max_unacknowledged_bytes {
                continue;
            }
            let replica = replicas[group.0 as usize].as_mut().expect("the replica was listed above");
            if replica.take_chunks(&mut Context { now, state, round }, to, &mut sends)? {
                next_chunk = next_chunk.or(Some(purpose));
            }
        }
        if next_chunk.is_none() {
            round.chunk_pages = Background::default();
        }
        self.next_chunk = next_chunk;
        Ok(sends)
    }

    /// Returns the time until [`Self::send_snapshots`] has something to send, or `None` if that requires new input.
    pub fn sends_snapshots_in(&self, now: Instant) -> Option<Duration> {
        self.next_chunk
            .filter(|_| !self.round.chunk_pages.is_running())
            .map(|purpose| self.round.pace.wait(now, purpose))
    }

    /// Sets the maximum rate of outgoing snapshots.
    pub fn limit_moves(&mut self, bytes_per_second: u64) {
        self.round.pace.set_limit(bytes_per_second);
    }

    /// Returns the current rate limit of outgoing snapshots, in bytes per second.
    pub fn move_rate(&self) -> u64 {
        self.round.pace.rate()
    }

    /// Returns the number of outgoing snapshots that restarted because the log after them was compacted.
    pub fn snapshots_overtaken(&self) -> u64 {
        self.round.pace.times_overtaken()
    }
}
