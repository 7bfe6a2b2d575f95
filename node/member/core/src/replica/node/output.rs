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

use raft::eraftpb::{Message, SnapshotMetadata};
use raft::{Raft, ReadState, SoftState};

use crate::bugs::{Bug, planted};
use crate::replica::node::Node;
use crate::replica::node::log::Log;
use crate::replica::write::GroupWrite;

/// Raft's output since the last [`Node::take_ready`].
pub struct Ready {
    /// Whether the role or the known leader has changed.
    pub has_new_role: bool,
    /// Whether the caller must call [`Node::append`] before it takes further output.
    pub needs_write: bool,
    /// Only a leader may send its messages before its writes are durable.
    pub is_of_leader: bool,
    pub messages: Vec<Message>,
    pub confirmed_reads: Vec<ReadState>,
    /// The last entry that may be applied, if there are new ones.
    pub released: Option<u64>,
}

/// The state of Raft when its output was last taken.
pub(super) struct Taken {
    role: SoftState,
    term_and_vote: (u64, u64),
    committed: u64,
    released: u64,
}

impl Taken {
    pub(super) fn new(raft: &Raft<Log>, released: u64) -> Self {
        let committed = raft.raft_log.committed;
        Self { role: raft.soft_state(), term_and_vote: (raft.term, raft.vote), committed, released }
    }
}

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

    /// Adds Raft's new entries to the log. Adds them to `write` too, with the term and the vote. The caller has installed the
    /// accepted snapshot, if there is one.
    pub fn append(&mut self, write: &mut GroupWrite) {
        if !planted(Bug::VoteNotPersisted) {
            write.hard_state = Some(self.log().hard_state().clone());
        }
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
