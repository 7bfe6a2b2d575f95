//! Restores a replica from disk: loads the group's record, then replays the WAL.
//!
//! The record describes the last checkpoint. The WAL contains everything after it, and often some earlier writes. Each
//! write carries its position, so that older ones can be skipped.

use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::HardState;

use crate::bugs::{Bug, planted};
use crate::codec;
use crate::codec::{Reader, Writer};
use crate::group::{
    Configuration, LogPosition, Tombstone, is_valid_conf_state, read_configuration, read_configuration_without_epoch,
    read_position, read_tombstone, write_configuration, write_position, write_tombstone,
};
use crate::replica::divergence::lineage::Lineage;
use crate::replica::error::Error;
use crate::replica::node::log::{Gap, Log};
use crate::replica::records::damage::Damage;
use crate::replica::records::machine::Machine;
use crate::replica::write::{GroupWrite, Rebased};
use crate::state::{State, TableId};

/// Version 1 had no epoch beside the configuration, and no tombstone.
const VERSION: u8 = 2;

/// Stored metadata of a group: its current table and the applied position.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct GroupRecord {
    /// The generation of the group's table.
    pub generation: u32,
    /// The last entry that the table contains.
    pub applied: LogPosition,
    /// The configuration as of that entry.
    pub configuration: Configuration,
    /// The term and vote of a removed replica.
    pub tombstone: Option<Tombstone>,
}

impl GroupRecord {
    /// The key of a group's record in [`TableId::GROUPS`].
    pub fn key(group: GroupId) -> Bytes {
        Bytes::copy_from_slice(&group.0.to_be_bytes())
    }

    /// The group that a key belongs to.
    pub fn group_of(key: &[u8]) -> Option<GroupId> {
        Some(GroupId(u32::from_be_bytes(key.try_into().ok()?)))
    }

    /// Encodes the record in the current version.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(64);
        writer.u8(VERSION);
        writer.u32(self.generation);
        write_position(&mut writer, self.applied);
        write_configuration(&mut writer, &self.configuration);
        writer.option(self.tombstone, write_tombstone);
        writer.finish()
    }

    /// Decodes a record of any supported version.
    pub fn decode(bytes: Bytes) -> codec::Result<Self> {
        let mut reader = Reader::new(bytes, "group record");
        let version = reader.version(VERSION)?;
        let (generation, applied) = (reader.u32()?, read_position(&mut reader)?);
        let record = if version == 1 {
            let configuration = read_configuration_without_epoch(&mut reader)?;
            Self { generation, applied, configuration, tombstone: None }
        } else {
            let configuration = read_configuration(&mut reader)?;
            Self { generation, applied, configuration, tombstone: reader.option(read_tombstone)? }
        };
        reader.end()?;
        Ok(record)
    }
}

/// The state of a replica during WAL replay.
#[derive(Debug)]
pub struct Recovering {
    group: GroupId,
    generation: u32,
    log: Log,
    /// The replica was dropped, and nothing was written for it since.
    is_removed: bool,
    /// Whether this replica replaces a removed one and has no snapshot yet.
    is_recreated: bool,
}

impl Recovering {
    /// Starts from the group's stored record, if there is one.
    pub fn new(group: GroupId, record: Option<GroupRecord>) -> Self {
        let record = record.unwrap_or_default();
        let mut log = Log::default();
        log.install(record.applied, record.configuration);
        if let Some(Tombstone { term, vote }) = record.tombstone {
            log.set_hard_state(HardState { term, vote, ..HardState::default() });
        }
        let is_removed = record.tombstone.is_some();
        Self { group, generation: record.generation, log, is_removed, is_recreated: is_removed }
    }

    /// Continues from the table and the log of a replica that has stopped.
    pub(super) fn from_log(table: TableId, log: Log) -> Self {
        Self { group: table.group, generation: table.generation, log, is_removed: false, is_recreated: false }
    }

    pub(super) fn table(&self) -> TableId {
        TableId { group: self.group, generation: self.generation }
    }

    pub(super) fn is_recreated(&self) -> bool {
        self.is_recreated
    }

    /// Returns the group that is being restored.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the tombstone record if the replica was removed.
    pub fn tombstone_record(&self) -> Option<GroupRecord> {
        let HardState { term, vote, .. } = *self.log.hard_state();
        let tombstone = Some(Tombstone { term, vote });
        self.is_removed.then(|| GroupRecord { generation: self.generation, tombstone, ..GroupRecord::default() })
    }

    pub(super) fn remove(&mut self, state: &mut dyn State, Tombstone { term, vote }: Tombstone) {
        for generation in [self.generation, self.generation + 1] {
            state.clear(TableId { group: self.group, generation });
        }
        Damage::forget(state, self.group);
        Lineage::forget(state, self.group);
        self.log = Log::default();
        self.log.set_hard_state(HardState { term, vote, ..HardState::default() });
        self.is_removed = true;
        self.is_recreated = true;
        if let Some(tombstone_record) = self.tombstone_record() {
            state.put(TableId::GROUPS, GroupRecord::key(self.group), tombstone_record.encode());
        }
    }

    /// Replays the group's next write from the WAL.
    pub fn replay(&mut self, write: GroupWrite, state: &mut dyn State) -> Result<(), Error> {
        let group = self.group;
        if let Some(tombstone) = write.dropped {
            self.remove(state, tombstone);
            return Ok(());
        }
        self.is_removed = false;
        if let Some(rebased) = write.rebased {
            let rebased = self.rebase(*rebased, state);
            // The plan relies on this copy, so no other replica can repair it.
            let is_damaged = state.damage(TableId { group, generation: self.generation }).is_some();
            let source = codec::Error::Checksum;
            return rebased.map_err(|error| if is_damaged { Error::Damaged { group, source } } else { error });
        }
        for staged in write.staged.into_iter().filter(|staged| staged.generation > self.generation) {
            let table = TableId { group, generation: staged.generation };
            if staged.first {
                state.clear(table);
            }
            for (key, value) in staged.records {
                state.put(table, key, value);
            }
        }
        if let Some(installed) = write.installed {
            if installed.generation > self.generation {
                state.clear(TableId { group, generation: self.generation });
                self.generation = installed.generation;
                self.is_recreated = false;
                self.log.install(installed.position, installed.configuration);
            } else {
                self.log.restart(installed.position);
            }
        }
        // A base repeats the log from its applied position. Keep the earlier entries if they reach that position,
        // because the checkpoint may be older and still need them.
        if let Some(start) = write.log_start
            && !self.log.holds(start)
        {
            self.log.restart(start);
        }
        if let Some(hard_state) = write.hard_state {
            self.log.set_hard_state(hard_state);
        }
        self.log.append(write.entries).map_err(|gap| Error::Hole { group, gap })
    }

    /// Applies all entries, also those that are not known to be committed: a lost leader may have acknowledged them.
    fn rebase(
        &mut self,
        Rebased { position, configuration, plan }: Rebased,
        state: &mut dyn State,
    ) -> Result<(), Error> {
        self.log.set_hard_state(HardState { term: position.term, commit: position.index, ..HardState::default() });
        if self.log.applied().index >= position.index {
            // The checkpoint is from after the recovery.
            self.log.restart(position);
            return Ok(());
        }
        self.check_continuous()?;
        let table = self.table();
        let mut machine = Machine::load(state, table)?;
        for entry in
            self.log.unapplied().filter(|entry| !entry.data.is_empty() && !planted(Bug::RecoveryDropsUnapplied))
        {
            machine.apply(state, entry.index, entry.data.clone())?;
        }
        if let Machine::Partition(partition) = &mut machine {
            partition.recover_keyspaces(state, position.index)?;
        }
        machine.write_back(state);
        match (&mut machine, plan) {
            (Machine::Partition(partition), _) => partition.clear_lock_queues(state)?,
            (Machine::Map(machine), Some(plan)) => machine.replace(state, &plan.map, plan.at_ms, &plan.message)?,
            (Machine::Map(_), None) => {
                let source = codec::Error::OutOfRange { what: "plan of a recovery" };
                return Err(Error::Damaged { group: self.group, source });
            }
        }
        // A snapshot that was being received will not be completed.
        state.clear(TableId { generation: self.generation + 1, ..table });
        self.is_recreated = false;
        self.log.install(position, configuration);
        Ok(())
    }

    /// Checks that the log continues where the state ends.
    fn check_continuous(&self) -> Result<(), Error> {
        let (applied, start, last) = (self.log.applied(), self.log.start(), self.log.last());
        if start.index > applied.index || last.index < applied.index {
            let gap = Gap { last: applied.index.min(last.index), next: start.index.max(applied.index) + 1 };
            return Err(Error::Hole { group: self.group, gap });
        }
        Ok(())
    }

    /// Validates and returns the log after the whole WAL was replayed.
    pub(super) fn finish(mut self) -> Result<Log, Error> {
        let is_blank = self.log.conf_state().voters.is_empty() && self.log.applied().index == 0;
        if !is_blank && !is_valid_conf_state(self.log.conf_state(), None) {
            let source = codec::Error::OutOfRange { what: "group configuration" };
            return Err(Error::Damaged { group: self.group, source });
        }
        self.check_continuous()?;
        let (applied, last) = (self.log.applied(), self.log.last());
        // The stored commit index can lag, because it is never written alone. All applied entries are committed.
        let hard_state = self.log.hard_state();
        let commit = hard_state.commit.clamp(applied.index, last.index);
        // The term is at least that of the last entry, even if the state came without a vote.
        let term = hard_state.term.max(last.term);
        let vote = if term == hard_state.term { hard_state.vote } else { 0 };
        self.log.set_hard_state(HardState { term, vote, commit, ..HardState::default() });
        Ok(self.log)
    }
}
