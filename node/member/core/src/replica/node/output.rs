//! Takes Raft's new entries, messages and commits.
//!
//! # Why not `RawNode::ready`
//!
//! It copies the new entries and the committed ones, and keeps a record of each call. The replica applies entries from its own log,
//! and the lane knows which of them a sync has covered. So this module moves the data out of Raft's public fields.
//!
//! # Invariants
//!
//! - An entry is released only when it is committed, and durable on this member.
//! - A new term, a vote, an entry and a snapshot each need a write. A new commit index does not, because the leader resends it.
//! - Only entries are reported to Raft as durable. [`Node::install`] has done that for a snapshot.

use raft::eraftpb::SnapshotMetadata;

use crate::bugs::{Bug, planted};
use crate::replica::node::Node;
use crate::replica::node::ready::{Ready, Taken};
use crate::replica::write::GroupWrite;

/// A replica keeps the memory for up to this number of messages. Most rounds need no further memory.
const MAX_REUSED_MESSAGES: usize = 4;

impl Node {
    /// Whether Raft has writes, messages or committed entries.
    pub fn has_ready(&self) -> bool {
        let raft = self.raft();
        !raft.msgs.is_empty()
            || !raft.read_states.is_empty()
            || self.needs_write()
            || self.committed() != self.taken.committed
            || self.last_releasable() > self.taken.released
            || raft.soft_state() != self.taken.role
    }

    fn needs_write(&self) -> bool {
        let raft = self.raft();
        !raft.raft_log.unstable_entries().is_empty()
            || self.has_snapshot()
            || (raft.term, raft.vote) != self.taken.term_and_vote
    }

    fn last_releasable(&self) -> u64 {
        self.committed().min(self.raft().raft_log.persisted)
    }

    /// Describes the snapshot that Raft has accepted, until [`Self::append`].
    pub fn accepted_snapshot(&self) -> Option<&SnapshotMetadata> {
        self.raw.snap().map(|snapshot| snapshot.get_metadata())
    }

    /// Takes Raft's output, except for its writes.
    pub fn take_ready(&mut self) -> Ready {
        let after = self.accepted_snapshot().map_or(self.taken.released, |snapshot| snapshot.index);
        let released = Some(self.last_releasable()).filter(|last| *last > after);
        assert!(released.is_none() || !self.has_snapshot(), "no entry after a new snapshot is durable");
        let (needs_write, is_of_leader, raft) = (self.needs_write(), self.leads(), &mut self.raw.raft);
        let earlier = std::mem::replace(&mut self.taken, Taken::new(raft, released.unwrap_or(after)));
        if is_of_leader {
            // Raft measures the entry itself, and borrows the log for that. The clone shares the payload.
            for index in after + 1..self.taken.released + 1 {
                let entry = raft.store().at(index).expect("the log has all unapplied entries").clone();
                raft.reduce_uncommitted_size(&[entry]);
            }
        }
        if (earlier.term_and_vote, earlier.committed) != (self.taken.term_and_vote, self.taken.committed) {
            let hard_state = raft.hard_state();
            raft.mut_store().set_hard_state(hard_state);
        }
        let (messages, confirmed_reads) = (std::mem::take(&mut raft.msgs), std::mem::take(&mut raft.read_states));
        let has_new_role = earlier.role != self.taken.role;
        Ready { has_new_role, needs_write, is_of_leader, messages, confirmed_reads, released }
    }

    /// Returns the memory of the sent messages to Raft.
    pub fn reuse(&mut self, ready: Ready) {
        assert!(ready.messages.is_empty(), "the caller has taken the messages");
        let next = &mut self.raw.raft.msgs;
        if next.is_empty() && ready.messages.capacity() <= MAX_REUSED_MESSAGES {
            *next = ready.messages;
        }
    }

    /// Adds Raft's new entries to the log. Adds them to `write` too, with the term and the vote. The caller has installed the
    /// accepted snapshot, if there is one.
    pub fn append(&mut self, write: &mut GroupWrite) {
        if !planted(Bug::VoteNotPersisted) {
            write.hard_state = Some(self.log().hard_state().clone());
        }
        let is_installed = |snapshot: &SnapshotMetadata| snapshot.index == self.applied().index;
        assert!(self.accepted_snapshot().is_none_or(is_installed), "an accepted snapshot is installed");
        let unstable = &mut self.raw.raft.raft_log.unstable;
        let entries = std::mem::take(&mut unstable.entries);
        unstable.offset += entries.len() as u64;
        (unstable.entries_size, unstable.snapshot) = (0, None);
        self.log_mut().append(entries.iter().cloned()).expect("Raft appends contiguous entries");
        if write.entries.is_empty() {
            write.entries = entries;
        } else {
            write.entries.extend(entries);
        }
    }
}
