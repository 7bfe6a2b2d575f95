//! The applied state of a replica: its table, the state machine that changes it, and the partition clock.
//!
//! A replica whose records are damaged has an empty state machine until a snapshot repairs it (see `checks::repair`).

mod backlog;
pub mod damage;
pub mod machine;
mod read_ahead;
pub mod survey;

use std::sync::Arc;
use std::time::Duration;

use crate::bugs::{Bug, planted};
use crate::fetch::Fetch;
use crate::group::LogPosition;
use crate::map::Map;
use crate::partition::{Command, Entry, Partition, Rules, check, txn};
use crate::recovery::JUMP;
use crate::replica::disk_state::DiskState;
use crate::replica::error::Error;
use crate::replica::node::{Node, Ready};
use crate::replica::records::backlog::Backlog;
use crate::replica::records::damage::Damage;
use crate::replica::records::machine::{Applied, Machine};
use crate::replica::records::read_ahead::ReadAhead;
use crate::replica::recover::GroupRecord;
use crate::replica::round::Context;
use crate::replica::slice::Slice;
use crate::request::Refusal;
use crate::state::{State, TableId};
use crate::time::Instant;

/// The result of all entries that a replica has applied.
pub struct Records {
    table: TableId,
    machine: Machine,
    backlog: Backlog,
    read_ahead: ReadAhead,
    /// A local time and the partition clock at that time, from the last heartbeat or change of leadership.
    clock: (Instant, u64),
    /// Term of the leader whose clock this is.
    clock_term: u64,
    wall_ms: u64,
    /// Whether clients are rejected until the partition has finished a restore.
    awaits_restore: bool,
    /// Whether this replica replaces a removed one and has no snapshot yet. It does not know what its predecessor
    /// acknowledged.
    is_recreated: bool,
    damage: Option<Damage>,
    must_stop: bool,
    /// Whether entries were applied since the [`GroupRecord`] was last written.
    unrecorded: bool,
    /// Whether the state machine has written its delayed records since the last checkpoint.
    has_written_back: bool,
    has_applied_since_tick: bool,
}

/// An entry that was just applied.
pub struct AppliedEntry {
    pub position: LogPosition,
    pub result: Applied,
    /// The result of the finish steps that share the entry.
    pub steps: Option<txn::Applied>,
    /// The result of [`Records::hides_changes`] before the entry.
    pub hid_changes: bool,
}

/// The table and its state machine.
impl Records {
    /// Loads the state machine and the latest damage.
    pub fn load(now: Instant, state: &dyn State, table: TableId, is_recreated: bool) -> Result<Self, Error> {
        let mut records = Self {
            table,
            machine: Machine::empty(table),
            backlog: Backlog::default(),
            read_ahead: ReadAhead::default(),
            clock: (now, 0),
            clock_term: 0,
            wall_ms: 0,
            awaits_restore: false,
            is_recreated,
            damage: Damage::load(state, table.group)?,
            must_stop: false,
            unrecorded: true,
            has_written_back: false,
            has_applied_since_tick: false,
        };
        records.load_machine(state)?;
        records.set_clock(now, 0);
        Ok(records)
    }

    /// Loads the state machine from the current table. That of a damaged replica is empty.
    fn load_machine(&mut self, state: &dyn State) -> Result<(), Error> {
        (self.machine, self.read_ahead) = (Machine::empty(self.table), ReadAhead::default());
        if !self.is_damaged()
            && let Some(machine) = self.unless_damaged(Machine::load(state, self.table), state)?
        {
            self.machine = machine;
        }
        Ok(())
    }

    /// Returns the table that stores the state machine's records.
    pub fn table(&self) -> TableId {
        self.table
    }

    /// Returns the table that receives a snapshot.
    pub fn next_table(&self) -> TableId {
        TableId { generation: self.table.generation + 1, ..self.table }
    }

    /// Gives up the current table, because a snapshot replaces it.
    pub fn discard_table(&self, state: &mut dyn State) {
        if self.is_damaged() { state.set_aside(self.table) } else { state.clear(self.table) }
    }

    /// Continues with the table of a complete snapshot.
    pub fn load_next_table(&mut self, state: &dyn State) -> Result<(), Error> {
        self.table = self.next_table();
        self.is_recreated = false;
        self.unrecorded = true;
        self.load_machine(state)
    }

    /// Returns the state machine of either kind of group.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Returns the state machine of a partition.
    pub fn partition(&self) -> Option<&Partition> {
        match &self.machine {
            Machine::Partition(partition) => Some(partition),
            Machine::Map(_) => None,
        }
    }

    /// Like [`Self::partition`], for the state that is not replicated.
    pub fn partition_mut(&mut self) -> Option<&mut Partition> {
        match &mut self.machine {
            Machine::Partition(partition) => Some(partition),
            Machine::Map(_) => None,
        }
    }

    /// Returns the partition, unless its records are missing, or it rejects clients.
    pub fn readable_partition(&self, node: &Node) -> Option<&Partition> {
        self.partition().filter(|_| !self.are_missing(node) && self.refusal(node).is_none())
    }

    /// The map, if this is a replica of the map group that has one.
    pub fn map(&self) -> Option<&Arc<Map>> {
        match &self.machine {
            Machine::Map(machine) => machine.map(),
            Machine::Partition(_) => None,
        }
    }

    /// Returns the version of the log entry at `index`.
    pub fn version_at(&self, index: u64) -> u64 {
        self.partition().map_or(index, |partition| partition.version_at(index))
    }

    /// Whether the partition still lacks its [`Command::Start`]. Until then, its versions would equal those of other stores.
    pub fn awaits_start(&self, node: &Node) -> bool {
        node.first_version() > 0 && self.partition().is_some_and(|partition| partition.version_at(0) == 0)
    }

    /// Returns the state of the partition's checks. `None` for the map group, and for a replica without usable records.
    pub fn checks(&self, node: &Node) -> Option<&check::Progress> {
        self.partition().filter(|_| !self.are_missing(node)).map(Partition::checks)
    }

    /// Whether a keyspace has background work for many entries.
    pub fn has_keyspace_work(&self) -> bool {
        self.partition().is_some_and(|partition| partition.next_keyspace_work_ms() == 0)
    }

    /// Whether this replica has no records that it could serve.
    pub fn are_missing(&self, node: &Node) -> bool {
        node.is_blank() || self.is_damaged()
    }

    /// Returns whether this replica may vote. A damaged one may not.
    ///
    /// A blank replica that replaces a removed one may not. With its empty log it would vote for any candidate, even
    /// one with an obsolete configuration. A member's first replica of a group may vote, because it has acknowledged
    /// nothing. Its vote can be needed if the map changes before all members have received the first map.
    pub fn has_vote(&self, node: &Node) -> bool {
        !self.is_damaged() && (!(self.is_recreated && node.is_blank()) || planted(Bug::BlankReplicaVotes))
    }

    /// Makes the replica reject clients until its partition has finished a restore.
    pub fn await_restore(&mut self, awaits: bool) {
        self.awaits_restore = awaits;
    }

    /// Returns the reason why the partition rejects clients: its role, or an unfinished restore.
    pub fn refusal(&self, node: &Node) -> Option<Refusal> {
        match self.partition()?.role().reason() {
            Some(reason) => Some(Refusal::NotPrimary(reason)),
            None => self.is_restoring(node).then_some(Refusal::Restoring),
        }
    }

    /// Whether the changes of keys come from a backup. Watches must not see them.
    pub fn hides_changes(&self, node: &Node) -> bool {
        self.is_restoring(node) || self.partition().is_some_and(|partition| partition.role().is_standby())
    }

    /// Whether the partition is not completely restored.
    pub fn is_restoring(&self, node: &Node) -> bool {
        let Some(partition) = self.partition() else { return false };
        let progress = partition.restore_progress();
        // A recovery can create a partition again, without the record of its restore.
        let is_awaited =
            self.awaits_restore && progress.version_base <= node.first_version() && node.applied().index < JUMP;
        progress.is_unfinished() || is_awaited
    }

    /// Panics if the records are inconsistent with each other or with the state in memory.
    pub fn check(&self, state: &dyn State) -> Result<(), Error> {
        if self.is_damaged() {
            return Ok(());
        }
        match self.machine.check(state) {
            Err(_) if state.damage(self.table).is_some() => Ok(()),
            result => result,
        }
    }
}

/// The clocks.
impl Records {
    /// Returns the partition clock. A follower estimates it from the last heartbeat. On a leader it advances with the
    /// local clock, never goes back, and never runs ahead of real time.
    pub fn clock_ms(&self, now: Instant) -> u64 {
        if planted(Bug::LockExpiredByLocalClock) {
            return (now.0 / 1000).max(self.machine.clock_ms());
        }
        let (since, base) = self.clock;
        let passed = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
        base.saturating_add(passed).max(self.machine.clock_ms())
    }

    /// Continues the partition clock from this value, or from that of the last applied entry if it is later.
    pub fn set_clock(&mut self, now: Instant, clock_ms: u64) {
        self.clock = (now, clock_ms.max(self.machine.clock_ms()));
    }

    /// Lets the clock run on from an applied entry that is ahead of it. After a restart, a leader applies such entries only
    /// after its election, and its clock would pause until it has reached them.
    pub fn catch_up_clock(&mut self, now: Instant) {
        let passed = u64::try_from(self.clock_age(now).as_millis()).unwrap_or(u64::MAX);
        self.clock.1 = self.clock.1.max(self.machine.clock_ms().saturating_sub(passed));
    }

    /// Notes that the term has a leader. A follower drops its estimate of an earlier leader's clock: a leader that has restarted can
    /// be behind that estimate, and its deadlines would end early.
    pub fn follow_clock_of_term(&mut self, now: Instant, node: &Node) {
        if std::mem::replace(&mut self.clock_term, node.term()) != node.term() && !node.leads() {
            self.set_clock(now, 0);
        }
    }

    /// Returns the time since the partition clock was set. A leader has led for this time.
    pub fn clock_age(&self, now: Instant) -> Duration {
        now.since(self.clock.0)
    }

    /// Builds an entry with the current partition clock and rules.
    pub fn entry(&self, node: &Node, now: Instant, command: Command) -> Entry {
        Entry { clock_ms: self.clock_ms(now), rules: Rules::at_level(node.format_level()), command }
    }

    /// Proposes the [entry](Self::entry) of a command.
    pub fn propose(&self, node: &mut Node, now: Instant, command: Command) -> Option<LogPosition> {
        node.propose(self.entry(node, now, command).encode())
    }

    /// Milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// Sets the Unix time in milliseconds, for the history, checks and damage.
    pub fn set_wall_clock(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
        // Damage can be found while the replica is loaded, before it knows the time.
        if let Some(damage) = self.damage.as_mut().filter(|damage| damage.found_ms == 0) {
            damage.found_ms = wall_ms;
        }
    }
}

/// Committed entries. `backlog` has the rules.
impl Records {
    /// Allows another entry that expands.
    pub fn begin_round(&mut self) {
        self.backlog.begin_round();
    }

    /// Adds the committed entries of `ready` to the backlog.
    pub fn add_committed(&mut self, ready: &Ready) {
        if let Some(index) = ready.released {
            self.backlog.extend_to(index);
        }
    }

    /// Whether committed entries wait to be applied. A damaged replica skips them, because the snapshot of its repair includes them.
    pub fn has_backlog(&self, node: &Node) -> bool {
        node.applied().index < self.backlog.last_index() && !self.is_damaged()
    }

    /// Whether an entry has been in the backlog for at least this time.
    pub fn has_backlog_for(&self, now: Instant, time: Duration) -> bool {
        self.backlog.has_lasted(now, time)
    }

    /// Returns the size of the entries in the backlog.
    pub fn backlog_bytes(&self, node: &Node) -> usize {
        let (log, applied) = (node.log(), node.applied().index);
        if self.has_backlog(node) { log.bytes_after(applied) - log.bytes_after(self.backlog.last_index()) } else { 0 }
    }

    /// Whether the previous round has ended with a backlog.
    pub fn had_backlog(&self) -> bool {
        self.backlog.has_begun()
    }

    /// Returns the fetch of the next entry.
    pub fn next_fetch(&self, node: &Node) -> Option<&dyn Fetch> {
        self.read_ahead.of(node.applied().index + 1)
    }

    /// Whether the pages of the next entry are being read. If so, their arrival starts a round.
    pub fn waits_for_pages(&self, node: &Node) -> bool {
        self.next_fetch(node).is_some_and(Fetch::request_round)
    }

    /// Whether there is a next entry that waits neither for its pages nor for a checkpoint.
    pub fn can_apply(&self, node: &Node, state: &dyn State, overlay_limit: usize) -> bool {
        self.has_backlog(node)
            && !self.waits_for_pages(node)
            && self.backlog.has_room(state, overlay_limit, self.partition())
    }

    /// Whether this round can apply another entry.
    pub fn can_apply_in_round(&self, cx: &Context, node: &Node) -> bool {
        !self.backlog.waits_for_next_round() && self.can_apply(node, cx.state, cx.round.overlay_limit)
    }

    /// Whether the slice has time for another entry. Only in a keyspace can a small entry read without a limit.
    pub(super) fn has_time(&mut self, slice: &mut Slice) -> bool {
        self.backlog.is_out_of_time = self.partition().is_some_and(Partition::has_keyspaces) && !slice.admits();
        !self.backlog.is_out_of_time
    }

    /// Whether the last round had no time for some entries.
    pub fn is_out_of_time(&self, node: &Node) -> bool {
        self.backlog.is_out_of_time && self.has_backlog(node)
    }

    /// Applies the first entry of the backlog to the state machine. Returns `None` if it waits for the disk.
    pub fn apply_next(&mut self, cx: &mut Context, node: &mut Node) -> Result<Option<AppliedEntry>, Error> {
        let entry = node.log().at(node.applied().index + 1).expect("the log has all unapplied entries");
        let (position, data) = (LogPosition { index: entry.index, term: entry.term }, entry.data.clone());
        let (entry_bytes, overlay_bytes) = (data.len(), cx.state.overlay_bytes());
        let hid_changes = self.hides_changes(node);
        self.unrecorded = true;
        // The first entry of a new leader is an empty no-op.
        let applied = match &mut self.machine {
            _ if data.is_empty() => Some((Applied::Nothing, None)),
            Machine::Partition(partition) => {
                self.read_ahead.apply(cx.state, partition, position.index, data)?.map(machine::split)
            }
            Machine::Map(_) => Some(self.machine.apply(cx.state, position.index, data)?),
        };
        let Some((result, steps)) = applied else { return Ok(None) };
        let added_bytes = cx.state.overlay_bytes().saturating_sub(overlay_bytes);
        self.backlog.note_applied(entry_bytes, added_bytes, cx.round.overlay_limit);
        node.set_applied(position);
        Ok(Some(AppliedEntry { position, result, steps, hid_changes }))
    }

    /// Starts to fetch the pages of new entries.
    pub fn read_ahead(&mut self, state: &dyn State, node: &Node) {
        if let Machine::Partition(partition) = &self.machine
            && !self.is_damaged()
        {
            self.read_ahead.advance(state, node, partition);
        }
    }

    /// Records a backlog at the end of a round, and hides it from followers. This replica's messages start at `first_send`.
    pub fn end_round(&mut self, cx: &mut Context, node: &Node, first_send: usize) {
        let has_backlog = self.has_backlog(node);
        self.backlog.end_round(cx.now, has_backlog, node.applied().index);
        if has_backlog {
            backlog::hide_from_followers(&mut cx.round.sends[first_send..], node.applied().index);
        }
    }
}

/// Checkpoints.
impl Records {
    /// Writes the records that only the state machine has. Must be called before the table is read as a whole.
    pub fn write_back(&mut self, state: &mut dyn State) {
        self.has_written_back |= self.machine.write_back(state);
    }

    /// Writes the delayed records in two cases. The first change after a checkpoint must reach the state, because the
    /// runtime starts no checkpoint otherwise. On a nearly full disk, the runtime must know the size of the next one.
    pub fn write_back_if_urgent(&mut self, node: &Node, state: &mut dyn State) {
        self.has_applied_since_tick = true;
        if !self.has_written_back || node.disk() != DiskState::Enough {
            self.write_back(state);
        }
    }

    /// Ends the delay of the write-back if no entry was applied since the last tick.
    pub fn write_back_if_idle(&mut self, state: &mut dyn State) {
        if !std::mem::take(&mut self.has_applied_since_tick) {
            self.write_back(state);
        }
    }

    /// Completes the state, also with the [`GroupRecord`]. Must be called before every checkpoint.
    pub fn prepare_checkpoint(&mut self, node: &Node, state: &mut dyn State) {
        self.machine.write_back(state);
        self.has_written_back = false;
        if !std::mem::take(&mut self.unrecorded) {
            return;
        }
        let (applied, configuration) = (node.applied(), node.configuration().clone());
        let tombstone = self.is_recreated.then(|| node.tombstone());
        let record = GroupRecord { generation: self.table.generation, applied, configuration, tombstone };
        state.put(TableId::GROUPS, GroupRecord::key(self.table.group), record.encode());
    }
}

/// Damage.
impl Records {
    /// Whether the replica waits for its repair.
    pub fn is_damaged(&self) -> bool {
        self.damage().is_some_and(|damage| damage.generation == self.table.generation)
    }

    /// Returns the latest damage, which may be repaired.
    pub fn damage(&self) -> Option<&Damage> {
        self.damage.as_ref()
    }

    /// Marks the replica as damaged. The next `drain` stops it.
    pub fn set_damaged(&mut self, reason: &str) {
        if !self.is_damaged() {
            let (generation, found_ms, reason) = (self.table.generation, self.wall_ms(), reason.to_owned());
            self.damage = Some(Damage { generation, found_ms, reason });
            self.must_stop = true;
        }
    }

    /// Marks the replica as damaged if the storage has found damage in its table, for example in a checkpoint.
    pub fn notice_damage(&mut self, state: &dyn State) {
        if let Some(reason) = state.damage(self.table) {
            self.set_damaged(reason);
        }
    }

    /// Turns an error that damage of this replica's table explains into `None`. Any other error stops the lane.
    pub fn unless_damaged<T>(&mut self, result: Result<T, Error>, state: &dyn State) -> Result<Option<T>, Error> {
        result.map(Some).or_else(|error| {
            self.notice_damage(state);
            if self.is_damaged() { Ok(None) } else { Err(error) }
        })
    }

    /// Whether the replica has found damage, and has not yet given up its requests and its leadership.
    pub fn must_stop(&self) -> bool {
        self.must_stop
    }

    /// Stores the record of new damage, and empties the state machine.
    pub fn stop(&mut self, state: &mut dyn State) {
        self.must_stop = false;
        if let Some(damage) = &self.damage {
            damage.store(state, self.table.group);
        }
        (self.machine, self.read_ahead) = (Machine::empty(self.table), ReadAhead::default());
    }
}
