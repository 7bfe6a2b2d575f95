//! Finds the pages that an entry will read. Nothing here changes a partition or its records.
//!
//! # Why an entry is rehearsed
//!
//! An entry can't stop at a missing page, because it has changed its partition by then. A list of each command's reads would have to repeat
//! the command's logic. So the same code first runs on a copy. The lists here only let several pages arrive at the same time.

use annulus_types::txn::Name;

use crate::partition::context::Pending;
use crate::partition::entry::{Command, Entry};
use crate::partition::expiry::{self, MAX_EXPIRED_PER_ENTRY};
use crate::partition::keys::Keys;
use crate::partition::keyspace::directory::Directory;
use crate::partition::machine::Partition;
use crate::partition::record::{EXPIRIES, VALUE_EXPIRY, fence_key, lock_key, value_key};
use crate::partition::scratch::Scratch;
use crate::partition::table::{Error, Table};
use crate::partition::{keyspace, restore, standby, txn};
use crate::state::State;

impl Partition {
    /// Does the reads of the next entry. Call it in an [attempt](crate::fetch).
    pub(crate) fn rehearse(&self, state: &dyn State, index: u64, entry: &Entry) -> Result<(), Error> {
        let (table, clock_ms) = (self.table(state), self.clock_ms.max(entry.clock_ms));
        let (txns, keyspaces) = match entry.command.without_steps() {
            Command::Write(_) | Command::Writes(_) | Command::Lock(_) | Command::Txn(_) => {
                (self.txns.copy_of(table, &names_of(&entry.command))?, Directory::default())
            }
            Command::Keyspace(name, command) => {
                (self.txns.copy_of(table, &[])?, self.keyspaces.copy_for(name, command))
            }
            _ => (self.txns.copy_of_all(table, clock_ms)?, self.keyspaces.clone()),
        };
        let mut copy = Self {
            table: self.table,
            clock_ms,
            pending: Pending::default(),
            keys: Keys::new(&self.meta()),
            known_writes: self.known_writes.copy(table, clock_ms, &entry.command)?,
            fences: self.fences.clone(),
            locks: self.locks.clone(),
            txns,
            keyspaces,
            moments: self.moments.clone(),
            restore: self.restore.clone(),
            standby: self.standby.clone(),
            checks: self.checks.clone(),
        };
        let scratch = &mut Scratch::new(state);
        copy.edit(scratch, index, entry.rules, |copy, context| copy.run(context, entry.command.clone())).map(drop)
    }

    /// Adds the records that an entry names to the current [attempt](crate::fetch). The entry need not be the next one.
    pub(crate) fn read_ahead(&self, state: &dyn State, entry: &Entry) {
        let table = self.table(state);
        for write in entry.command.writes() {
            self.read_key_ahead(table, write.key.bytes());
            self.known_writes.read_ahead(table, write);
            write.fence.iter().for_each(|fence| table.read_ahead(&fence_key(fence.lock.bytes())));
        }
        match entry.command.without_steps() {
            Command::Lock(command) => table.read_ahead(&lock_key(command.name().bytes())),
            Command::Txn(
                txn::Command::Alone(txn::Alone { part, .. }) | txn::Command::Prepare(txn::Prepare { part, .. }),
            ) => {
                let actions = part.then.iter().chain(&part.otherwise).map(txn::Action::key);
                for key in part.conditions.iter().map(|condition| &condition.key).chain(actions) {
                    self.read_key_ahead(table, key.bytes());
                }
            }
            Command::Standby(standby::Command { action: standby::Action::Rows(name, rows), .. }) => {
                keyspace::read_ahead::of_followed_rows(table, &self.keyspaces, name, rows);
            }
            Command::Restore(restore::Command::Load { records, .. })
            | Command::Standby(standby::Command { action: standby::Action::Keys(records), .. }) => {
                records.iter().for_each(|record| self.read_key_ahead(table, record.key.bytes()));
            }
            Command::Keyspace(name, command) => keyspace::read_ahead::of_command(table, &self.keyspaces, name, command),
            Command::Expire => self.read_expired_ahead(table, entry.clock_ms),
            _ => {}
        }
        for written in entry.command.steps().iter().flat_map(|step| self.txns.holds().written_by(step.id())) {
            self.read_key_ahead(table, &written.key);
        }
    }

    fn read_expired_ahead(&self, table: Table<'_>, clock_ms: u64) {
        for kind in EXPIRIES {
            for due in expiry::due(table, kind, clock_ms, MAX_EXPIRED_PER_ENTRY).unwrap_or_default() {
                match kind {
                    VALUE_EXPIRY => self.read_key_ahead(table, &due.record_key[1..]),
                    _ => table.read_ahead(&due.record_key),
                }
            }
        }
        keyspace::read_ahead::of_expired_leases(table, &self.keyspaces, clock_ms);
    }

    fn read_key_ahead(&self, table: Table<'_>, key: &[u8]) {
        table.read_ahead(&value_key(key));
        self.moments.read_ahead(table, key);
    }
}

/// Returns the transactions that a command names.
fn names_of(command: &Command) -> Vec<&Name> {
    use txn::Command::{Alone, Prepare, Probe};
    let own = match command.without_steps() {
        Command::Txn(Alone(txn::Alone { id, .. }) | Prepare(txn::Prepare { id, .. }) | Probe(id)) => Some(id),
        _ => None,
    };
    own.into_iter().chain(command.steps().iter().map(txn::FinishStep::id)).map(|id| &id.name).collect()
}
