//! A replica is one member's copy of a group: a Raft node and a state machine.
//!
//! ```text
//!  request ─▶ propose ─▶┐                         ┌─▶ sends      (a leader's, at once)
//!  message ─▶ step ────▶│ Raft ─▶ ready ─▶ drain ─┼─▶ gated      (a follower's, when the round is durable)
//!  tick ───────────────▶│                         ├─▶ writes     (entries, term and vote)
//!  persisted ──────────▶┘                         └─▶ committed entries ─▶ machine ─▶ replies
//! ```
//!
//! A replica does no I/O. It adds all messages, writes and replies to the [`Round`] of its [`Context`].
//!
//! [`Replica`] only decides the order in which its parts act: `serve` for a request, `messages` for a message, `drain` at
//! the end of a round, and `maintenance` for ticks and background work. `status` reads the parts.
//!
//! A part keeps its fields private. It gets other parts as arguments, and only these three:
//!
//! ```text
//!  Node ◀─ Records, Leadership ◀─ all other parts        a ◀─ b: b uses a
//! ```

mod checks;
mod disk_state;
mod divergence;
mod drain;
mod error;
mod expiry;
mod leadership;
mod log_budget;
mod maintenance;
mod map_leader;
mod messages;
mod node;
mod pace;
mod reconfiguration;
mod records;
mod recover;
mod replies;
mod requests;
mod round;
mod serve;
mod settings;
mod slice;
mod snapshots;
mod status;
mod waiting;
mod watchers;
mod write;

use std::sync::Arc;

use crate::health::Ranking;
use crate::map::Map;
use crate::map::level::MemberLevels;
use crate::replica::checks::Checks;
use crate::replica::divergence::LogComparison;
use crate::replica::expiry::Expiry;
use crate::replica::leadership::Leadership;
use crate::replica::leadership::election::Election;
use crate::replica::map_leader::MapLeader;
use crate::replica::node::Node;
use crate::replica::reconfiguration::Reconfiguration;
use crate::replica::records::Records;
use crate::replica::requests::Requests;
use crate::replica::snapshots::incoming::Incoming;
use crate::replica::snapshots::outgoing::Outgoing;
use crate::replica::watchers::Watchers;
use crate::state::State;
use crate::time::Instant;

pub use checks::inspection::{Inspected, Inspection};
pub use disk_state::DiskState;
pub use divergence::{Divergence, Divergences};
pub use error::Error;
pub use log_budget::LogBudget;
pub use node::log::Gap;
pub use pace::{HIGHEST_RATE, Pace, Purpose, UNPACED};
pub use records::damage::Damage;
pub use recover::{GroupRecord, Recovering};
pub(crate) use round::{ColdRequest, Earlier};
pub use round::{Context, LeaderChange, Round};
pub use settings::{Life, Settings};
pub(crate) use slice::Slice;
pub use slice::Stopwatch;
pub use waiting::Caller;
pub use write::{GroupWrite, Installed, Rebased, Staged};

pub use crate::group::{Configuration, Configure, Step, Tombstone};

/// One copy of one group.
pub struct Replica {
    node: Node,
    records: Records,
    election: Election,
    leadership: Leadership,
    reconfiguration: Reconfiguration,
    outgoing_snapshots: Outgoing,
    incoming_snapshot: Incoming,
    checks: Checks,
    comparison: LogComparison,
    expiry: Expiry,
    requests: Requests,
    watchers: Watchers,
    map_leader: MapLeader,
}

impl Replica {
    /// Creates a replica from its recovered state. It starts as a follower and keeps its promises from before the
    /// restart.
    pub fn new(
        settings: Settings,
        recovered: Recovering,
        life: Life,
        state: &dyn State,
        now: Instant,
    ) -> Result<Self, Error> {
        let (table, is_recreated) = (recovered.table(), recovered.is_recreated());
        let node = Node::new(table.group, settings, recovered.finish()?);
        Ok(Self {
            records: Records::load(now, state, table, is_recreated)?,
            election: Election::new(&node, life, now),
            leadership: Leadership::new(now),
            reconfiguration: Reconfiguration::default(),
            outgoing_snapshots: Outgoing::default(),
            incoming_snapshot: Incoming::default(),
            checks: Checks::default(),
            comparison: LogComparison::load(&node, state)?,
            expiry: Expiry::default(),
            requests: Requests::default(),
            watchers: Watchers::new(node.applied().index),
            map_leader: MapLeader::default(),
            node,
        })
    }

    /// Marks the replica as first written in `round`. It sends nothing before that round is durable.
    pub fn begins_in(&mut self, round: u64) {
        self.node.begins_in(round);
    }

    /// Marks the replica as created in `round`, without any data on disk.
    pub fn begins_blank_in(&mut self, round: u64) {
        self.node.begins_blank_in(round);
    }

    /// Makes the replica campaign repeatedly for a short time.
    pub fn be_eager(&mut self, now: Instant) {
        self.election.be_eager(now);
    }

    /// Updates the target configuration, the format level and the leader preference from the map.
    pub fn follow(&mut self, map: &Map) {
        self.node.follow(map);
        self.reconfiguration.set_wanted(map.wanted(self.group()));
        self.leadership.set_leaving(self.reconfiguration.current_move().and_then(|moving| moving.remove));
        if let Some((_, leader)) = map.group(self.group()) {
            self.leadership.prefer(leader);
        }
    }

    /// Sets whether this replica gives up and declines leadership.
    pub fn evict(&mut self, evicted: bool) {
        self.election.evict(evicted);
        if evicted {
            self.leadership.hand_over(&mut self.node);
        }
    }

    /// Sets the health of the members.
    pub fn set_ranking(&mut self, ranking: &Arc<Ranking>) {
        self.node.set_ranking(ranking);
    }

    /// Makes the replica reject clients until its partition has finished a restore.
    pub fn await_restore(&mut self, awaits: bool) {
        self.records.await_restore(awaits);
    }

    /// Sets how full the disk of this member is, and how many bytes are free.
    pub fn set_disk(&mut self, state: DiskState, free_bytes: u64) {
        self.node.set_disk(state, free_bytes);
    }

    /// Sets the Unix time in milliseconds, for the history, checks and damage.
    pub fn set_wall_clock(&mut self, wall_ms: u64) {
        self.records.set_wall_clock(wall_ms);
    }

    /// Sets the format levels that connected members support. Returns whether the store's level may now rise.
    pub fn set_member_levels(&mut self, levels: &MemberLevels) -> bool {
        self.map_leader.set_member_levels(&self.node, levels)
    }

    /// Ends the leadership and responds to all waiting requests. After this, the replica must get no inputs and must not be drained.
    pub(crate) fn pause(&mut self, round: &mut Round) {
        self.abandon(round);
        self.outgoing_snapshots.clear();
        self.node.pause();
        round.leaders.push(LeaderChange { group: self.group(), leader: None, term: self.term() });
    }

    /// The replica as a restart would read it, so that a rebase and its replay run the same code.
    pub(crate) fn into_recovering(mut self, state: &mut dyn State) -> Recovering {
        self.records.write_back(state);
        Recovering::from_log(self.records.table(), self.node.into_log())
    }

    /// Deletes the replica's records and log, keeping its term and vote. Returns the WAL write and the tombstone
    /// record.
    pub fn remove(mut self, state: &mut dyn State) -> (GroupWrite, GroupRecord) {
        self.node.delete_stored_log(state);
        let tombstone = self.node.tombstone();
        let write = GroupWrite { dropped: Some(tombstone), ..GroupWrite::new(self.group()) };
        let mut removed = Recovering::from_log(self.records.table(), self.node.into_log());
        removed.remove(state, tombstone);
        (write, removed.tombstone_record().expect("the replica was just removed"))
    }

    /// Panics if the log or the waiting requests are inconsistent.
    pub(crate) fn check_log(&self) {
        self.node.check();
        assert!(self.outgoing_snapshots.is_empty() || self.leadership.is_active(), "only a leader sends snapshots");
        self.requests.check(&self.node, &self.records);
        self.watchers.check(&self.node);
    }

    /// Panics if the records are inconsistent with each other or with the state in memory.
    pub(crate) fn check_records(&self, state: &dyn State) -> Result<(), Error> {
        self.records.check(state)
    }
}
