//! The progress of a replica in its committed entries. `apply` has the rules.

use raft::eraftpb::Entry;

use crate::time::Instant;

/// The state of a replica's backlog.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The last committed entry that Raft has released.
    pub(super) last_index: u64,
    /// Time since which each round has ended with a backlog.
    pub(super) since: Option<Instant>,
    /// Whether the last applied entry has expanded.
    pub(super) has_expanded: bool,
    pub(super) has_expanded_in_round: bool,
}

impl Backlog {
    pub(super) fn begin_round(&mut self) {
        self.has_expanded_in_round = false;
    }

    pub(super) fn add(&mut self, committed: &[Entry]) {
        self.last_index = committed.last().map_or(self.last_index, |entry| entry.index);
    }
}
