//! Dispatches to the state machine of the map or of a partition.

use annulus_types::id::GroupId;
use bytes::Bytes;

use crate::group::Configure;
use crate::map;
use crate::map::change;
use crate::map::change::Changed;
use crate::partition::{Applied as Done, Outcome, Partition, check, keyspace, lock, moment, restore, standby, txn};
use crate::replica::error::Error;
use crate::state::{MemoryState, State, TableId};

/// The state machine of a group.
#[derive(Debug)]
pub enum Machine {
    Map(map::machine::Machine),
    Partition(Partition),
}

/// The result of applying a committed entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied {
    /// No request waits for this entry.
    Nothing,
    Write(Outcome),
    Writes(Vec<Outcome>),
    Lock(lock::Applied),
    Txn(txn::Applied),
    /// Expired records were removed, which ended these lock waits.
    Expired(Vec<lock::WaitEnd>),
    /// `None` if the change did not apply to the current map.
    Map(Option<Changed>),
    Policy(map::policy::Outcome),
    /// The replica must apply this configuration step.
    Configure(Configure),
    Moment(moment::Response),
    Restore(restore::Status),
    Check(check::Applied),
    Keyspace(keyspace::Applied),
    /// The entry had no effect, because the partition is being restored.
    Restoring,
    Standby(Box<standby::Status>),
    /// The entry had no effect, because the partition is not a primary.
    NotPrimary(standby::Reason),
}

impl Machine {
    /// Loads the machine from `table`.
    pub fn load(state: &dyn State, table: TableId) -> Result<Self, Error> {
        if table.group == GroupId::MAP {
            return Ok(Self::Map(map::machine::Machine::load(state, table)?));
        }
        Ok(Self::Partition(Partition::load(state, table)?))
    }

    /// Returns a machine without records.
    pub fn empty(table: TableId) -> Self {
        Self::load(&MemoryState::default(), table).expect("an empty table is valid")
    }

    /// Applies a committed entry. Returns the results of its command, and of the finish steps that share the entry. The
    /// state has all its records only after [`Self::write_back`].
    pub fn apply(
        &mut self,
        state: &mut dyn State,
        index: u64,
        entry: Bytes,
    ) -> Result<(Applied, Option<txn::Applied>), Error> {
        match self {
            Self::Map(machine) => {
                let applied = match change::Entry::decode(entry).map_err(map::machine::Error::Damaged)? {
                    change::Entry::Change(change) => Applied::Map(machine.apply(state, &change)?),
                    change::Entry::Policy(replace) => Applied::Policy(machine.replace_policy(state, replace)),
                    change::Entry::Configure(configure) => Applied::Configure(configure),
                };
                Ok((applied, None))
            }
            Self::Partition(partition) => Ok(split(partition.apply_lazily(state, index, entry)?)),
        }
    }

    /// Writes the records that only this machine has. Returns whether there were any.
    pub fn write_back(&mut self, state: &mut dyn State) -> bool {
        match self {
            Self::Map(_) => false,
            Self::Partition(partition) => partition.write_back(state),
        }
    }

    /// The machine's clock, in milliseconds.
    pub fn clock_ms(&self) -> u64 {
        match self {
            Self::Map(_) => 0,
            Self::Partition(partition) => partition.clock_ms(),
        }
    }

    /// Returns the next expiry time on the machine's clock.
    pub fn next_expiry_ms(&self) -> u64 {
        match self {
            Self::Map(_) => u64::MAX,
            Self::Partition(partition) => partition.next_expiry_ms(),
        }
    }

    /// Returns the number of held locks and the number of waiters.
    pub fn locks(&self) -> (u64, u64) {
        match self {
            Self::Map(_) => (0, 0),
            Self::Partition(partition) => (partition.locks(), partition.waiting()),
        }
    }

    /// Returns whether any lock is held, or any keyspace has a lease.
    pub fn has_leases(&self) -> bool {
        match self {
            Self::Map(_) => false,
            Self::Partition(partition) => partition.locks() > 0 || partition.has_keyspace_leases(),
        }
    }

    /// Returns the approximate size of the keys and values.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Map(_) => 0,
            Self::Partition(partition) => partition.bytes() + partition.keyspace_bytes(),
        }
    }

    /// Panics if the records are inconsistent.
    pub fn check(&self, state: &dyn State) -> Result<(), Error> {
        match self {
            Self::Map(machine) => Ok(machine.check(state)?),
            Self::Partition(partition) => Ok(partition.check(state)?),
        }
    }
}

/// Separates the result of a partition's command from that of its finish steps.
pub(super) fn split(done: Done) -> (Applied, Option<txn::Applied>) {
    let applied = match done {
        Done::WithSteps(both) => return (split(both.0).0, Some(both.1)),
        Done::Nothing => Applied::Nothing,
        Done::Write(outcome) => Applied::Write(outcome),
        Done::Writes(outcomes) => Applied::Writes(outcomes),
        Done::Lock(applied) => Applied::Lock(applied),
        Done::Txn(applied) => Applied::Txn(applied),
        Done::Expired(ended) => Applied::Expired(ended),
        Done::Configure(configure) => Applied::Configure(configure),
        Done::Moment(response) => Applied::Moment(response),
        Done::Restore(status) => Applied::Restore(status),
        Done::Check(applied) => Applied::Check(applied),
        Done::Keyspace(applied) => Applied::Keyspace(applied),
        Done::Restoring => Applied::Restoring,
        Done::Standby(status) => Applied::Standby(status),
        Done::NotPrimary(reason) => Applied::NotPrimary(reason),
    };
    (applied, None)
}
