//! Settings of a replica, and the timing of elections.

use std::time::Duration;

use annulus_types::id::MemberId;

use crate::replica::log_budget::LogBudget;

/// Settings that all replicas of a lane share.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The member that the replica belongs to.
    pub member: MemberId,
    /// Seed for the election timeouts.
    pub seed: u64,
    /// Time without a heartbeat after which a follower may vote for another leader. A tick is a tenth of it.
    pub election_timeout: Duration,
    /// Size limit of the uncommitted proposals of one group.
    pub max_uncommitted_bytes: u64,
    /// Memory for the applied entries that lagging followers may need.
    pub log_budget: LogBudget,
}

impl Settings {
    /// The time between two ticks.
    pub fn tick(&self) -> Duration {
        self.election_timeout / ELECTION_TICKS
    }
}

/// Ticks of one election timeout.
pub(super) const ELECTION_TICKS: u32 = 10;
/// Heartbeat interval. It is short enough that the lease (80% of the election timeout) survives a lost heartbeat.
pub(super) const HEARTBEAT_TICKS: usize = 2;
/// Earliest tick at which a follower campaigns. The first tick can be partial, so one is added to be sure that the
/// other followers' promises not to vote have ended.
pub(super) const FIRST_CANDIDACY_TICK: usize = ELECTION_TICKS as usize + 1;
/// Width of the timeout range of each preference rank. Ranks from `LAST_RANK` on share one range.
pub(super) const RANK_TICKS: usize = 2;
pub(super) const LAST_RANK: usize = 3;
pub(super) const LAST_CANDIDACY_TICK: usize = FIRST_CANDIDACY_TICK + RANK_TICKS * (LAST_RANK + 1) - 1;

/// Whether a replica is new or may have made promises before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Life {
    /// Created at bootstrap, so it has promised nothing.
    New,
    /// Restored from disk, or blank. It or its predecessor may have accepted a heartbeat just before.
    Recovered,
}
