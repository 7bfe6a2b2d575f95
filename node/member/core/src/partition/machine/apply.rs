//! Passes each log entry to the parts that it changes.

use annulus_types::key::Key;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::changes::Change;
use crate::partition::command::{Outcome, Write};
use crate::partition::context::{Context, EntryHeader};
use crate::partition::entry::{Command, Entry, Rules};
use crate::partition::expiry::{Expiry, MAX_EXPIRED_PER_ENTRY};
use crate::partition::fence::FenceCheck;
use crate::partition::keyspace::apply::{apply_keyspace, maintain_keyspaces, raise_revisions};
use crate::partition::keyspace::load::Loader;
use crate::partition::machine::{Applied, Partition};
use crate::partition::moment::apply::Totals;
use crate::partition::record::{FENCE_EXPIRY, FINISHED_TXN_EXPIRY, IDEMPOTENCY_EXPIRY, LOCK_EXPIRY, VALUE_EXPIRY};
use crate::partition::restore::apply::LoadEffect;
use crate::partition::standby::apply::Parts;
use crate::partition::table::{Error, Table};
use crate::partition::{expiry, lock, moment, restore, standby, txn};
use crate::state::State;

/// A recovery changes records without an entry. These changes are the same under all rules.
const RECOVERY_RULES: Rules = Rules::First;

impl Partition {
    /// Applies the committed entry at `index`, and writes all records that it changes.
    pub fn apply(&mut self, state: &mut dyn State, index: u64, entry: Bytes) -> Result<Applied, Error> {
        let applied = self.apply_lazily(state, index, entry)?;
        self.write_back(state);
        Ok(applied)
    }

    /// Like [`Self::apply`], but the commands of clients leave some records to [`Self::write_back`].
    pub fn apply_lazily(&mut self, state: &mut dyn State, index: u64, entry: Bytes) -> Result<Applied, Error> {
        let entry = self.decode(entry)?;
        self.apply_decoded(state, index, entry)
    }

    /// Decodes an entry of this partition.
    pub(crate) fn decode(&self, entry: Bytes) -> Result<Entry, Error> {
        Entry::decode(entry).map_err(|source| Error::Damaged { table: self.table, source })
    }

    /// See [`Self::apply_lazily`].
    pub(crate) fn apply_decoded(&mut self, state: &mut dyn State, index: u64, entry: Entry) -> Result<Applied, Error> {
        let is_lazy = entry.command.allows_delayed_writes();
        if !is_lazy {
            self.write_back(state);
        }
        let before = self.meta();
        self.pending.clear_changes();
        self.clock_ms = self.clock_ms.max(entry.clock_ms);
        let applied =
            self.edit(state, index, entry.rules, |partition, context| partition.run(context, entry.command))?;
        if self.meta() != before {
            self.pending.delay_write();
        }
        if !is_lazy {
            self.write_back(state);
        }
        Ok(applied)
    }

    /// Removes the changes of the entry that was just applied at `index`.
    pub fn take_changes(&mut self, index: u64) -> impl Iterator<Item = Change> {
        self.pending.take_changes(index)
    }

    /// Empties the queues of all locks. After a recovery, the tokens in them could be lower than those that a lost member has issued.
    pub fn clear_lock_queues(&mut self, state: &mut dyn State) -> Result<(), Error> {
        if self.locks.waiting() == 0 {
            return Ok(());
        }
        self.edit(state, 0, RECOVERY_RULES, |partition, context| partition.locks.clear_queues(context))?;
        self.pending.delay_write();
        self.write_back(state);
        Ok(())
    }

    /// Raises the revisions after a recovery, above all that the lost members can have returned. The new log starts at `index`.
    pub fn recover_keyspaces(&mut self, state: &mut dyn State, index: u64) -> Result<(), Error> {
        self.edit(state, index, RECOVERY_RULES, |partition, context| {
            raise_revisions(context, &mut partition.keyspaces, &mut partition.moments)
        })
    }

    /// Runs `change` in the context of the entry at `index`, and keeps the tallies up to date.
    pub(super) fn edit<T>(
        &mut self,
        state: &mut dyn State,
        index: u64,
        rules: Rules,
        change: impl FnOnce(&mut Self, &mut Context<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (table, entry) =
            (self.table, EntryHeader { version: self.version_at(index), clock_ms: self.clock_ms, rules });
        let run = |partition: &mut Self, state: &mut dyn State| {
            // `change` must use the pending work only through its context.
            let mut pending = std::mem::take(&mut partition.pending);
            let result = change(partition, &mut Context::new(state, table, entry, &mut pending));
            partition.pending = pending;
            result
        };
        let Some(mut counting) = self.checks.counting(state) else { return run(self, state) };
        let result = run(self, &mut counting)?;
        self.checks.add_changes(counting)?;
        Ok(result)
    }

    pub(super) fn run(&mut self, context: &mut Context<'_>, command: Command) -> Result<Applied, Error> {
        if let Some(reason) = self.standby.role().reason()
            && command.needs_primary()
            && !planted(Bug::ClosedStoreAppliesWrites)
        {
            return Ok(Applied::NotPrimary(reason));
        }
        Ok(match command {
            command if self.restore.progress().is_unfinished() && command.waits_for_restore() => Applied::Restoring,
            Command::Write(write) => Applied::Write(self.apply_write(context, &write)?),
            Command::Writes(writes) => {
                Applied::Writes(writes.iter().map(|write| self.apply_write(context, write)).collect::<Result<_, _>>()?)
            }
            Command::Lock(command) => {
                let is_pinned = || self.txns.holds().pins_lock(command.name().bytes()).is_some();
                Applied::Lock(self.locks.apply(context, &command, is_pinned)?)
            }
            Command::Txn(command) => Applied::Txn(self.apply_txn(context, command)?),
            Command::Expire => Applied::Expired(self.expire(context)?),
            Command::ExtendLeases => {
                self.locks.extend_leases(context);
                Applied::Nothing
            }
            Command::Start(first_version) => {
                self.restore.start(context, first_version);
                Applied::Nothing
            }
            Command::Configure(configure) => Applied::Configure(configure),
            Command::Moment(command) => Applied::Moment(self.apply_moment(context, command)?),
            Command::Restore(command) => Applied::Restore(self.apply_restore(context, command)?),
            Command::Standby(command) => Applied::Standby(self.apply_standby(context, command)?.into()),
            Command::Check(command) => Applied::Check(self.checks.apply(context, command, self.total_bytes())?),
            Command::Keyspace(name, command) => {
                let Self { keyspaces, moments, restore, .. } = self;
                Applied::Keyspace(apply_keyspace(context, keyspaces, moments, restore, &name, &command)?)
            }
            Command::WithSteps(command, steps) => {
                let applied = self.run(context, *command)?;
                Applied::WithSteps(Box::new((applied, self.apply_txn(context, txn::Command::Finish(steps))?)))
            }
        })
    }

    fn apply_write(&mut self, context: &mut Context<'_>, write: &Write) -> Result<Outcome, Error> {
        self.known_writes.apply_once(context, write, |context| {
            if self.txns.holds().blocks_write(write).is_some() {
                return Ok(Outcome::Blocked);
            }
            match self.fences.admit(context, write.fence.as_ref())? {
                FenceCheck::Passed => self.keys.edit(&mut self.moments).write(context, write),
                FenceCheck::Stale(newest) => Ok(Outcome::StaleFence { newest }),
                FenceCheck::Full => Ok(Outcome::TooManyFences),
            }
        })
    }

    fn apply_txn(&mut self, context: &mut Context<'_>, command: txn::Command) -> Result<txn::Applied, Error> {
        self.txns.apply(context, &mut self.keys.edit(&mut self.moments), &mut self.fences, command)
    }

    fn apply_moment(&mut self, context: &mut Context<'_>, command: moment::Command) -> Result<moment::Response, Error> {
        let open_attempts = |table: Table<'_>| self.txns.open().attempts(table);
        Ok(match command {
            moment::Command::Mark { id, max_moments, spare_bytes, after: _ } => {
                if let Some(response) = self.moments.rejects_mark(id, max_moments, context.clock_ms()) {
                    return Ok(response);
                }
                if self.standby.role().is_standby() && !self.standby.role().is_at_point() {
                    return Ok(moment::Response::Interrupted);
                }
                let clock_ms = self.standby.point_clock_ms().unwrap_or(context.clock_ms());
                let (keyspaces, keyspace_bytes) = self.keyspaces.capture(context, id);
                let (bytes, tally) = (self.keys.bytes(), self.checks.complete_tally());
                self.moments.mark(
                    context,
                    id,
                    spare_bytes,
                    Totals { bytes, clock_ms, tally, keyspaces, keyspace_bytes },
                );
                moment::Response::Marked { attempts: open_attempts(context.table())?, paused_us: 0 }
            }
            moment::Command::Settle { id, included, keep_ms } => {
                self.moments.settle(context, id, &included, keep_ms, open_attempts)?
            }
            moment::Command::Keep { id, keep_ms } => self.moments.keep(context, id, keep_ms),
            moment::Command::End { id } => self.moments.end(context, id),
        })
    }

    fn apply_restore(
        &mut self,
        context: &mut Context<'_>,
        command: restore::Command,
    ) -> Result<restore::Status, Error> {
        let is_empty = self.restore_status().bytes == 0 && self.open_count() == 0;
        match self.restore.apply(context, &mut self.keys.edit(&mut self.moments), command, is_empty)? {
            LoadEffect::None => {}
            LoadEffect::Cancel => Loader::new(context, &mut self.keyspaces).cancel_all(),
            LoadEffect::Finish(version) => Loader::new(context, &mut self.keyspaces).finish_all(version),
        }
        Ok(self.restore_status())
    }

    fn apply_standby(
        &mut self,
        context: &mut Context<'_>,
        command: standby::Command,
    ) -> Result<standby::Status, Error> {
        let (has_open_txns, index) = (self.open_count() > 0, context.version() - self.version_at(0));
        let Self { clock_ms, keys, keyspaces, locks, moments, restore, standby, .. } = self;
        let context = context.reborrow();
        standby.apply(
            &mut Parts { context, clock_ms, keys, keyspaces, locks, moments, restore, has_open_txns },
            command,
        )?;
        Ok(self.standby_status(index, self.clock_ms))
    }

    /// Removes expired records. Returns the lock waits that ended as a result.
    fn expire(&mut self, context: &mut Context<'_>) -> Result<Vec<lock::WaitEnd>, Error> {
        let mut left = MAX_EXPIRED_PER_ENTRY;
        let mut ended = Vec::new();
        let mut keys = self.keys.edit(&mut self.moments);
        for kind in [LOCK_EXPIRY, VALUE_EXPIRY, IDEMPOTENCY_EXPIRY, FENCE_EXPIRY, FINISHED_TXN_EXPIRY] {
            let due = expiry::due(context.table(), kind, context.clock_ms(), left)?;
            left -= due.len();
            for Expiry { key, deadline_ms, record_key } in due {
                context.delete(key);
                let holds = self.txns.holds();
                match kind {
                    // The record stays while the lock has holders or waiters.
                    LOCK_EXPIRY => {
                        let is_pinned = holds.pins_lock(&record_key[1..]).is_some();
                        self.locks.expire(context, record_key, is_pinned, &mut ended)?;
                    }
                    VALUE_EXPIRY => match Key::new(Bytes::copy_from_slice(&record_key[1..])) {
                        Ok(key) if holds.holds_key(&key).is_some() => keys.postpone_expiry(context, record_key)?,
                        _ => keys.expire(context, record_key)?,
                    },
                    IDEMPOTENCY_EXPIRY => self.known_writes.expire(context, record_key),
                    FENCE_EXPIRY => self.fences.expire(context, record_key),
                    _ => self.txns.expire(context, deadline_ms, record_key)?,
                }
            }
        }
        self.txns.expire_batches(context)?;
        self.known_writes.expire_batches(context)?;
        if let Some(moment) = self.moments.remove_ended(context)? {
            self.keyspaces.release(context, moment);
        }
        maintain_keyspaces(context, &mut self.keyspaces, &mut self.moments, self.locks.leases_from_ms())?;
        context.reset_expiry(self.find_next_expiry_ms(context.table())?);
        Ok(ended)
    }
}
