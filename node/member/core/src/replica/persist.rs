//! The records that a replica writes before a checkpoint, and when it is removed.

use raft::eraftpb::HardState;

use crate::group::Tombstone;
use crate::replica::recover::{GroupRecord, Recovering};
use crate::replica::write::GroupWrite;
use crate::replica::{DiskState, Replica};
use crate::state::{State, TableId};

impl Replica {
    /// Writes the records that only the state machine has. Must be called before the table is read as a whole.
    pub(crate) fn write_back(&mut self, state: &mut dyn State) {
        self.has_written_back |= self.machine.write_back(state);
    }

    /// Writes the delayed records in two cases. The first change after a checkpoint must reach the state, because the
    /// runtime starts no checkpoint otherwise. On a nearly full disk, the runtime must know the size of the next one.
    pub(super) fn write_back_if_urgent(&mut self, state: &mut dyn State) {
        self.has_applied_since_tick = true;
        if !self.has_written_back || self.disks.own() != DiskState::Enough {
            self.write_back(state);
        }
    }

    /// Ends the delay of the write-back if no entry was applied since the last tick.
    pub(crate) fn write_back_if_idle(&mut self, state: &mut dyn State) {
        if !std::mem::take(&mut self.has_applied_since_tick) {
            self.write_back(state);
        }
    }

    /// Completes the state, also with the [`GroupRecord`]. Must be called before every checkpoint.
    pub fn record(&mut self, state: &mut dyn State) {
        self.machine.write_back(state);
        self.has_written_back = false;
        if !std::mem::take(&mut self.unrecorded) {
            return;
        }
        let (applied, configuration) = (self.applied(), self.configuration().clone());
        let HardState { term, vote, .. } = self.node.raft.hard_state();
        let tombstone = self.is_recreated.then_some(Tombstone { term, vote });
        let record = GroupRecord { generation: self.generation, applied, configuration, tombstone };
        state.put(TableId::GROUPS, GroupRecord::key(self.group), record.encode());
    }

    /// Deletes the replica's records and log, keeping its term and vote. Returns the WAL write and the tombstone
    /// record.
    pub fn remove(mut self, state: &mut dyn State) -> (GroupWrite, GroupRecord) {
        self.node.mut_store().stored.delete_all(state, self.group);
        let HardState { term, vote, .. } = self.node.raft.hard_state();
        let tombstone = Tombstone { term, vote };
        let mut tombstone_record = Recovering::new(self.group, None);
        tombstone_record.generation = self.generation;
        tombstone_record.remove(state, tombstone);
        let mut write = GroupWrite::new(self.group);
        write.dropped = Some(tombstone);
        (write, tombstone_record.tombstone_record().expect("the replica was just removed"))
    }

    /// Returns the first write of a new WAL segment, and compacts the log to `budget_bytes`.
    pub fn base(&mut self, budget_bytes: usize, state: &mut dyn State) -> GroupWrite {
        let mut write = GroupWrite::new(self.group);
        self.node.store().base(&mut write);
        self.compact(budget_bytes, state);
        write
    }
}
