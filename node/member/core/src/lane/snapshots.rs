//! Sends the chunks of a lane's outgoing snapshots, in the order of their urgency and at the lane's pace.

use std::time::Duration;

use annulus_types::id::MemberId;

use crate::lane::Lane;
use crate::message::PeerMessage;
use crate::replica::{Context, Error};
use crate::state::State;
use crate::time::Instant;

impl<S: State> Lane<S> {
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
        self.next_chunk = next_chunk;
        Ok(sends)
    }

    /// Returns the time until [`Self::send_snapshots`] has something to send, or `None` if that requires new input.
    pub fn sends_snapshots_in(&self, now: Instant) -> Option<Duration> {
        self.next_chunk.map(|purpose| self.round.pace.wait(now, purpose))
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
