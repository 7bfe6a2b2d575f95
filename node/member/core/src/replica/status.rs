//! The facts about a replica that its lane, the runtime and the tests read.

use std::sync::Arc;

use annulus_types::id::{GroupId, MemberId};
use bytes::Bytes;

use crate::group::{Configuration, LogPosition};
use crate::map::report::GroupReport;
use crate::map::{Map, level};
use crate::partition::{Partition, check};
use crate::recovery::GroupCopy;
use crate::replica::Replica;
use crate::replica::divergence::{Divergence, Divergences, has_majority_without};
use crate::replica::records::damage::Damage;
use crate::replica::records::survey;
use crate::state::{State, TableId};
use crate::time::Instant;

impl Replica {
    /// The group that this is a copy of.
    pub fn group(&self) -> GroupId {
        self.node.group()
    }

    /// Returns the leader that this replica knows.
    pub fn leader(&self) -> Option<MemberId> {
        self.node.leader()
    }

    /// Whether this replica leads.
    pub fn leads(&self) -> bool {
        self.node.leads()
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.node.term()
    }

    /// Returns the position of the last applied entry.
    pub fn applied(&self) -> LogPosition {
        self.node.applied()
    }

    /// The index up to which entries are committed.
    pub fn committed(&self) -> u64 {
        self.node.committed()
    }

    /// The last entry of the log.
    pub fn last(&self) -> LogPosition {
        self.node.last()
    }

    /// The last index of the log.
    pub fn last_index(&self) -> u64 {
        self.node.last_index()
    }

    /// Returns the payload of an entry, if the log has it.
    pub fn log_entry(&self, index: u64) -> Option<Bytes> {
        self.node.log_entry(index)
    }

    /// Memory that the log takes, in bytes.
    pub fn log_bytes(&self) -> usize {
        self.node.log().bytes()
    }

    /// Returns the size of the entries that are not applied, including those of the current round.
    pub fn unapplied_bytes(&self) -> usize {
        self.node.unapplied_bytes()
    }

    /// Returns the size of the entries that this leader keeps on the disk.
    pub fn stored_log_bytes(&self) -> u64 {
        self.node.stored_log_bytes()
    }

    /// Returns the applied configuration.
    pub fn configuration(&self) -> &Configuration {
        self.node.configuration()
    }

    /// Returns whether this replica still waits for its first snapshot.
    pub fn is_blank(&self) -> bool {
        self.node.is_blank()
    }

    /// Returns whether this replica is a voter in its applied configuration.
    pub fn is_voter(&self) -> bool {
        self.node.is_voter()
    }

    /// Returns whether this replica may vote.
    pub fn has_vote(&self) -> bool {
        self.records.has_vote(&self.node)
    }

    /// Returns whether this replica has a leader, and has caught up with it.
    pub fn is_settled(&self) -> bool {
        self.election.is_settled(&self.node, &self.records) && !self.comparison.is_in_minority()
    }

    /// Returns whether this replica leads, or has heard from a leader so recently that an election may still be running.
    pub fn is_in_contact(&self, now: Instant) -> bool {
        self.election.is_in_contact(&self.node, now)
    }

    /// Returns whether this replica would answer a linearizable read from its own state.
    pub fn may_read(&self, now: Instant) -> bool {
        self.leadership.may_read(&self.node, now)
    }

    /// Returns whether a move or a configuration change is in progress.
    pub fn is_moving(&self) -> bool {
        self.reconfiguration.is_moving(&self.node)
    }

    /// Returns whether a majority of the voters is known to have durably learned of the current configuration.
    pub fn is_established(&self) -> bool {
        self.reconfiguration.is_established(&self.node)
    }

    /// Returns the table that stores the state machine's records.
    pub fn table(&self) -> TableId {
        self.records.table()
    }

    /// Returns the state machine of a partition.
    pub fn partition(&self) -> Option<&Partition> {
        self.records.partition()
    }

    /// The map, if this is a replica of the map group that has one.
    pub fn map(&self) -> Option<&Arc<Map>> {
        self.records.map()
    }

    /// Whether this is the map group's leader, and this release supports a higher format level than the store has.
    pub fn may_raise_level(&self) -> bool {
        self.node.leads() && self.records.map().is_some_and(|map| map.level < level::SUPPORTED)
    }

    /// Returns the size of the keys and values.
    pub(crate) fn bytes(&self) -> u64 {
        self.records.machine().bytes()
    }

    /// Returns the size of the group's keyspaces, with their histories.
    pub fn keyspace_bytes(&self) -> u64 {
        self.partition().map_or(0, Partition::keyspace_bytes)
    }

    /// Returns the number of held locks and the number of waiters.
    pub fn locks(&self) -> (u64, u64) {
        self.records.machine().locks()
    }

    /// Returns the number of open transactions and the age of the oldest, in milliseconds.
    pub fn open_txns(&self, now: Instant) -> (usize, u64) {
        let clock_ms = self.records.clock_ms(now);
        self.partition().map_or((0, 0), |partition| (partition.open_count(), partition.oldest_txn_age_ms(clock_ms)))
    }

    /// Returns the number of moments, and the size of their saved records.
    pub fn moments(&self, now: Instant) -> (usize, u64) {
        let Some(partition) = self.partition() else { return (0, 0) };
        (partition.moments_at(self.records.clock_ms(now)).count(), partition.saved_bytes())
    }

    /// Returns the state of the partition's checks. `None` for the map group, and for a replica without usable records.
    pub fn checks(&self) -> Option<&check::Progress> {
        self.records.checks(&self.node)
    }

    /// Whether the replica waits for its repair.
    pub fn is_damaged(&self) -> bool {
        self.records.is_damaged()
    }

    /// Returns the latest damage, which may be repaired.
    pub fn damage(&self) -> Option<&Damage> {
        self.records.damage()
    }

    /// Returns the finding that this replica's log has diverged from another one.
    pub fn divergence(&self) -> Option<Divergence> {
        self.comparison.divergence(&self.node)
    }

    /// Returns this replica's part of the findings of its member.
    pub fn divergences(&self, now: Instant) -> Divergences {
        Divergences {
            groups: self.divergence().map(|found| (self.group(), found)).into_iter().collect(),
            is_needed: self.leads() && !has_majority_without(&self.node, &self.leadership, now, self.node.member()),
        }
    }

    /// Whether committed entries wait to be applied.
    pub fn has_backlog(&self) -> bool {
        self.records.has_backlog(&self.node)
    }

    /// Returns the size of the entries in the backlog.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.records.backlog_bytes(&self.node)
    }

    /// Whether the last round had no time for some committed entries.
    pub(crate) fn is_out_of_time(&self) -> bool {
        self.records.is_out_of_time(&self.node)
    }

    /// Whether another entry that reads ranges must wait.
    pub(crate) fn has_many_ranges(&self) -> bool {
        self.requests.has_many_ranges(&self.node)
    }

    /// Whether the next entry has missed pages. They may have arrived.
    pub(crate) fn has_cold_entry(&self) -> bool {
        self.records.next_fetch(&self.node).is_some()
    }

    /// Whether the work that is left waits for the disk.
    pub(crate) fn waits_for_pages(&self) -> bool {
        self.records.waits_for_pages(&self.node) && !self.requests.has_ready_read(&self.node)
    }

    /// Whether the last round has left committed entries or confirmed reads for a later one.
    pub(crate) fn has_work_left(&self) -> bool {
        self.has_backlog() || self.requests.has_ready_read(&self.node)
    }

    /// Whether another round would do some of that work.
    pub(crate) fn can_continue(&self, state: &dyn State, overlay_limit: usize) -> bool {
        self.records.can_apply(&self.node, state, overlay_limit) || self.requests.has_ready_read(&self.node)
    }

    /// Returns the number of pending requests.
    pub fn waiting(&self) -> usize {
        self.requests.len() + self.map_leader.commands_waiting()
    }

    /// Returns the state of the group for the map group's leader.
    pub fn report(&self, now: Instant) -> GroupReport {
        let adding = self.reconfiguration.current_move().and_then(|moving| moving.add);
        GroupReport {
            group: self.group(),
            term: self.term(),
            configuration: self.configuration().clone(),
            behind: self.leadership.voters_behind(&self.node, now).collect(),
            bytes: self.bytes(),
            sent: adding.and_then(|add| self.outgoing_snapshots.sent_bytes(add)),
        }
    }

    /// Describes this copy; `None` if it has received nothing yet, or is damaged.
    pub(crate) fn survey(&self, now: Instant) -> Option<GroupCopy> {
        survey::describe(&self.node, &self.records, now, self.election.last_contact())
    }
}
