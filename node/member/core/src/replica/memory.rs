//! The memory that a replica uses for entries and snapshot chunks.

use annulus_types::id::MemberId;

use crate::replica::Replica;
use crate::replica::stream::Sending;

impl Replica {
    /// Returns the size of the entries that are not applied, including those of the current round.
    pub fn unapplied_bytes(&self) -> usize {
        self.node.store().bytes_after(self.applied().index) + self.node.raft.raft_log.unstable.entries_size
    }

    /// Returns the size of the snapshot chunks that a member has not acknowledged.
    pub(crate) fn unacknowledged_bytes(&self, to: MemberId) -> usize {
        self.sending.get(&to).map_or(0, Sending::unacknowledged_bytes)
    }
}
