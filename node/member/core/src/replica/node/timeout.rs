//! The election timeout of a replica.
//!
//! It replaces the random one that raft-rs draws on each change of role or term. It depends only on the seed, the replica
//! and the number of changes, so runs are reproducible.

use annulus_types::id::GroupId;
use annulus_types::ring::first_eight;
use raft::StateRole;
use sha2::{Digest, Sha256};

use crate::replica::settings::{FIRST_CANDIDACY_TICK, LAST_RANK, RANK_TICKS, Settings};

#[derive(Debug)]
pub(super) struct Timeout {
    /// Term and role as last seen; a change draws a new timeout.
    seen: (u64, StateRole),
    draws: u64,
    ticks: usize,
    /// This replica's place in the order of preference; 0 is the preferred leader.
    rank: usize,
}

impl Default for Timeout {
    fn default() -> Self {
        Self { seen: (0, StateRole::Follower), draws: 0, ticks: FIRST_CANDIDACY_TICK, rank: LAST_RANK }
    }
}

impl Timeout {
    pub(super) fn ticks(&self) -> usize {
        self.ticks
    }

    /// Returns whether the rank has changed.
    pub(super) fn set_rank(&mut self, rank: usize) -> bool {
        let has_changed = std::mem::replace(&mut self.rank, rank) != rank;
        if has_changed {
            // Force a new timeout, because each rank has its own range.
            self.seen.0 = u64::MAX;
        }
        has_changed
    }

    /// Draws a new timeout if the term or the role has changed.
    pub(super) fn update(&mut self, settings: &Settings, group: GroupId, term: u64, role: StateRole) {
        if (term, role) == self.seen {
            return;
        }
        self.seen = (term, role);
        self.draws += 1;
        let mut hash = Sha256::new();
        for number in [settings.seed, settings.member.get(), u64::from(group.0), self.draws] {
            hash.update(number.to_be_bytes());
        }
        // Each rank has its own range. The preferred replica then usually wins, and split votes are avoided.
        let first = FIRST_CANDIDACY_TICK + RANK_TICKS * self.rank.min(LAST_RANK);
        self.ticks =
            first + usize::try_from(first_eight(&hash.finalize()) % RANK_TICKS as u64).expect("a small number");
    }
}
