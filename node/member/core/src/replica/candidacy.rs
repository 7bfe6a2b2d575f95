//! State of a replica for elections.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_types::id::MemberId;
use raft::StateRole;

use crate::bugs::{Bug, planted};
use crate::replica::settings::{FIRST_CANDIDACY_TICK, LAST_RANK, Life, Settings};
use crate::time::Instant;

/// State for elections that Raft does not have.
#[derive(Debug)]
pub struct Election {
    /// The replica does not vote before this time. Leader leases depend on it.
    pub(super) no_vote_until: Instant,
    /// Latest accepted heartbeat of the current leader: its term, and the time when it was sent by the leader's clock.
    pub(super) accepted: (u64, u64),
    /// Time of the last heartbeat of a leader, or of the last response to one of this replica.
    pub(super) last_contact: Option<Instant>,
    /// The leader's commit index when this replica came back into contact. `None` before the first heartbeat.
    pub(super) missed_until: Option<u64>,
    /// Term and role as last seen; a change draws a new timeout.
    pub(super) seen: (u64, StateRole),
    pub(super) draws: u64,
    pub(super) timeout_ticks: usize,
    /// Leader that the map prefers.
    pub(super) preferred: Option<MemberId>,
    /// This replica's place in the order of preference; 0 is the preferred leader.
    pub(super) rank: usize,
    /// Until this time, the replica starts elections without waiting for its timeout.
    pub(super) eager_until: Option<Instant>,
    /// Last term in which this replica led and aligned its heartbeats.
    pub(super) aligned_in: u64,
    /// Time when this replica became leader, or last tried to transfer the leadership.
    pub(super) leading_since: Instant,
    /// Term and leader of a request to take over that this replica could not follow yet.
    pub(super) pending_transfer: Option<(u64, MemberId)>,
    /// Start of the current transfer of the leadership.
    pub(super) handing_over_since: Option<Instant>,
    /// Whether this member transfers its leaderships and accepts none, because it will stop soon.
    pub(super) evicted: bool,
    /// Followers that do not accept the leadership for the same reason.
    pub(super) declines_leadership: BTreeSet<MemberId>,
}

impl Election {
    /// A restarted replica waits before it votes, because it may have accepted a heartbeat before. A new one does not.
    pub fn new(settings: &Settings, life: Life, now: Instant) -> Self {
        let silent = match life {
            Life::Recovered if !planted(Bug::VoteRightAfterRestart) => settings.election_timeout,
            _ => Duration::ZERO,
        };
        Self {
            no_vote_until: now + silent,
            accepted: (0, 0),
            last_contact: None,
            missed_until: None,
            seen: (0, StateRole::Follower),
            draws: 0,
            timeout_ticks: FIRST_CANDIDACY_TICK,
            preferred: None,
            rank: LAST_RANK,
            eager_until: None,
            aligned_in: 0,
            leading_since: now,
            pending_transfer: None,
            handing_over_since: None,
            evicted: false,
            declines_leadership: BTreeSet::new(),
        }
    }
}
