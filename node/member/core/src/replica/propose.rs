//! Adds entries to a leader's log. The entries of one round share a message to each follower, and its acknowledgement.

use bytes::Bytes;
use raft::eraftpb::Entry;

use crate::group::LogPosition;
use crate::replica::Replica;

/// Entries of this size are sent without waiting for the end of the round. It is below the size limit of a message.
const SEND_AT_BYTES: usize = 64 * 1024;

impl Replica {
    /// Appends an entry. Fails if this replica does not lead, hands its leadership over, was removed from its group, or
    /// has too many uncommitted entries. These are the checks of `RawNode::propose`, which sends each entry alone.
    pub(super) fn propose(&mut self, data: Bytes) -> Option<LogPosition> {
        let (leads, bytes, raft) = (self.leads(), data.len(), &mut self.node.raft);
        let may_propose = leads && raft.lead_transferee.is_none() && raft.prs().get(raft.id).is_some();
        let mut entries = [Entry { data, ..Entry::default() }];
        if !may_propose || !raft.append_entry(&mut entries) {
            return None;
        }
        self.unsent_bytes += bytes.max(1);
        if self.unsent_bytes >= SEND_AT_BYTES {
            self.send_proposals();
        }
        let [Entry { index, term, .. }] = entries;
        Some(LogPosition { index, term })
    }

    /// Asks Raft to send the entries that were proposed since the last call.
    pub(super) fn send_proposals(&mut self) {
        if std::mem::take(&mut self.unsent_bytes) > 0 && self.leads() {
            self.node.raft.bcast_append();
        }
    }
}
