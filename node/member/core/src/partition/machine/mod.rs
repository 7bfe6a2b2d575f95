//! Joins the parts of a partition. `apply` passes each entry to its part, and `read` does the same for reads.

mod apply;
mod read;
mod rehearse;

use bytes::Bytes;

use crate::group::Configure;
use crate::partition::check::apply::Checks;
use crate::partition::command::Outcome;
use crate::partition::context::{Pending, Unwritten};
use crate::partition::fencing::Fences;
use crate::partition::idempotency::KnownWrites;
use crate::partition::keys::Keys;
use crate::partition::keyspace::check::check_keyspaces;
use crate::partition::keyspace::directory::Directory;
use crate::partition::lock::apply::Locks;
use crate::partition::moment::apply::Moments;
use crate::partition::record::{META, Meta};
use crate::partition::restore::apply::Restore;
use crate::partition::standby::apply::Standby;
use crate::partition::table::{Error, Table};
use crate::partition::txn::apply::Txns;
use crate::partition::{check, expiry, keyspace, lock, moment, restore, standby, txn, values};
use crate::state::{State, TableId};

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
    /// The results of a command, and of the finish steps in its entry.
    WithSteps(Box<(Applied, txn::Applied)>),
}

/// State machine of one partition. Its records are in the `State` that is passed to each call.
#[derive(Debug)]
pub struct Partition {
    table: TableId,
    /// The highest clock that any applied entry carried.
    clock_ms: u64,
    pending: Pending,
    keys: Keys,
    known_writes: KnownWrites,
    fences: Fences,
    locks: Locks,
    txns: Txns,
    keyspaces: Directory,
    moments: Moments,
    restore: Restore,
    standby: Standby,
    checks: Checks,
}

impl Partition {
    /// Loads the machine from a table.
    pub fn load(state: &dyn State, id: TableId) -> Result<Self, Error> {
        let table = Table::new(state, id);
        let (mut meta, has_bytes) = table.read(&[META], Meta::decode)?.unwrap_or_default();
        let checks = Checks::load(table, &meta)?;
        let moments = Moments::load(table)?;
        let restore = Restore::load(table)?;
        let txns = Txns::load(table, &meta)?;
        let keyspaces = Directory::load(table)?;
        if !has_bytes {
            meta.bytes = values::count_bytes(table)?;
        }
        let mut partition = Self {
            table: id,
            clock_ms: meta.clock_ms,
            pending: Pending::default(),
            keys: Keys::new(&meta),
            known_writes: KnownWrites::load(table, &meta)?,
            fences: Fences::new(&meta),
            locks: Locks::new(&meta),
            txns,
            keyspaces,
            moments,
            restore,
            standby: Standby::load(table, meta.clock_ms)?,
            checks,
        };
        partition.pending = Pending::new(partition.find_next_expiry_ms(table)?);
        Ok(partition)
    }

    /// Writes the records that only this machine has. Returns whether there were any.
    pub fn write_back(&mut self, state: &mut dyn State) -> bool {
        if !self.pending.take_unwritten() {
            return false;
        }
        let (txns, keyspaces) = (self.txns.take_unwritten(), self.keyspaces.take_unwritten());
        for unwritten in txns.chain(keyspaces).chain(self.known_writes.take_unwritten()) {
            self.checks.add_unwritten(&unwritten);
            let Unwritten { key, old, new } = unwritten;
            if old.is_some() { state.put(self.table, key, new) } else { state.insert(self.table, key, new) }
        }
        state.put(self.table, Bytes::from_static(&[META]), self.meta().encode());
        true
    }

    /// Panics if the records are inconsistent.
    pub fn check(&self, state: &dyn State) -> Result<(), Error> {
        let (table, meta) = (self.table(state), self.meta());
        expiry::check(table, &meta, self.pending.next_expiry_ms())?;
        self.known_writes.check(table, &self.pending)?;
        self.locks.check(table)?;
        self.txns.check(table, &self.pending)?;
        self.moments.check(table, self.clock_ms)?;
        let is_between_points = self.standby.role().next().is_some();
        check_keyspaces(table, &self.keyspaces, &self.moments, &self.pending, self.clock_ms, is_between_points)?;
        self.standby.check(table, &self.moments, self.clock_ms)?;
        self.checks.check(table, meta, &self.pending)?;
        assert_eq!(values::count_bytes(table)?, meta.bytes, "bytes are counted");
        Ok(())
    }

    fn table<'a>(&self, state: &'a dyn State) -> Table<'a> {
        Table::new(state, self.table)
    }

    /// Collects the counters of all parts, which share one record.
    fn meta(&self) -> Meta {
        Meta {
            clock_ms: self.clock_ms,
            idempotency_records: self.known_writes.record_count(),
            bytes: self.keys.bytes(),
            leases_from_ms: self.locks.leases_from_ms(),
            locks: self.locks.held(),
            waiting: self.locks.waiting(),
            fences: self.fences.count(),
            finished: self.txns.finished_count(),
            deletions: self.keys.deletions(),
            tallies: self.checks.tallies(),
        }
    }

    fn find_next_expiry_ms(&self, table: Table<'_>) -> Result<u64, Error> {
        let in_memory = [
            self.moments.next_expiry_ms(),
            self.txns.next_batch_expiry_ms(),
            self.known_writes.next_batch_expiry_ms(),
            Some(self.keyspaces.next_work_ms()),
        ];
        Ok(in_memory.into_iter().flatten().fold(expiry::earliest_ms(table)?, u64::min))
    }

    /// Returns the size of all keys, values and keyspaces, with their histories.
    fn total_bytes(&self) -> u64 {
        self.keys.bytes() + self.keyspaces.bytes()
    }
}
