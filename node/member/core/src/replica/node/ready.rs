//! The output of Raft, and the state from which the next output is derived.

use raft::eraftpb::Message;
use raft::{Raft, ReadState, SoftState};

use crate::replica::node::log::Log;

/// Raft's output since the last `Node::take_ready`.
pub struct Ready {
    /// Whether the role or the known leader has changed.
    pub has_new_role: bool,
    /// Whether the caller must call `Node::append` before it takes further output.
    pub needs_write: bool,
    /// Whether the replica leads. Only then may it send the messages before its writes are durable.
    pub is_of_leader: bool,
    pub messages: Vec<Message>,
    pub confirmed_reads: Vec<ReadState>,
    /// The last entry that may be applied, if there are new ones.
    pub released: Option<u64>,
}

/// The state of Raft when its output was last taken.
pub(super) struct Taken {
    pub(super) role: SoftState,
    pub(super) term_and_vote: (u64, u64),
    pub(super) committed: u64,
    pub(super) released: u64,
}

impl Taken {
    pub(super) fn new(raft: &Raft<Log>, released: u64) -> Self {
        let committed = raft.raft_log.committed;
        Self { role: raft.soft_state(), term_and_vote: (raft.term, raft.vote), committed, released }
    }
}
