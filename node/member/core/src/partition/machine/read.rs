//! Passes each read to the part that has the answer.

use annulus_types::id::MomentId;
use annulus_types::key::Key;
use bytes::Bytes;

use crate::changes::{Change, CurrentQuery, Filter, Name, Position, Rest, Space};
use crate::partition::command::{Item, Many, Outcome, Page, Scan, Write};
use crate::partition::machine::Partition;
use crate::partition::moment::{Moment, RecordsQuery};
use crate::partition::table::Error;
use crate::partition::txn::{Blocker, FailedConditions, Known, Part, Pointer, Prepare, Resource};
use crate::partition::{check, current, keyspace, lock, moment, restore, standby, txn, usage, values};
use crate::state::State;

/// The clock and the keys.
impl Partition {
    /// The highest clock that any applied entry carried, in milliseconds.
    pub fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// Returns the next expiry time on the partition clock, or `u64::MAX` if there is none.
    pub fn next_expiry_ms(&self) -> u64 {
        self.pending.next_expiry_ms()
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.keys.bytes()
    }

    /// Returns the applied value of a key.
    pub fn get(&self, state: &dyn State, key: &Key) -> Result<Option<Item>, Error> {
        values::get(self.table(state), key)
    }

    /// Returns the applied value of a key, with its remaining TTL at `clock_ms`.
    pub fn get_at(&self, state: &dyn State, key: &Key, clock_ms: u64) -> Result<Option<Item>, Error> {
        values::get_at(self.table(state), key, clock_ms)
    }

    /// Returns the applied values of several keys, or `None` if they exceed the size limit.
    pub fn get_many(&self, state: &dyn State, keys: &[Key]) -> Result<Option<Many>, Error> {
        Ok(values::get_many(self.table(state), keys)?.map(|items| Many { items, deletions: self.keys.deletions() }))
    }

    /// Returns one page of keys in order, with their remaining TTLs at `clock_ms`.
    pub fn scan(&self, state: &dyn State, scan: &Scan, clock_ms: u64) -> Result<Page, Error> {
        self.scan_before(state, scan, None, clock_ms, &mut 0)
    }

    /// Like [`Self::scan`], but as if there were no keys from `end` on. Adds the size of the records that it reads to `read_bytes`.
    pub fn scan_before(
        &self,
        state: &dyn State,
        scan: &Scan,
        end: Option<&[u8]>,
        clock_ms: u64,
        read_bytes: &mut usize,
    ) -> Result<Page, Error> {
        values::scan(self.table(state), scan, end, clock_ms, read_bytes)
    }

    /// The result of an earlier write with the same idempotency key.
    pub(crate) fn known_write(&self, state: &dyn State, write: &Write) -> Result<Option<Outcome>, Error> {
        self.known_writes.outcome_of(self.table(state), self.clock_ms, write)
    }

    /// Appends the next page of the selected keys and locks to `page`. `position` is the replica's.
    pub fn current(
        &self,
        state: &dyn State,
        query: &CurrentQuery,
        position: Position,
        clock_ms: u64,
        page: &mut Vec<Change>,
    ) -> Result<Rest, Error> {
        current::read_page(self.table(state), query, position, clock_ms, page)
    }
}

/// Locks.
impl Partition {
    /// Returns the number of held locks.
    pub fn locks(&self) -> u64 {
        self.locks.held()
    }

    /// Returns the number of clients that wait for a lock.
    pub fn waiting(&self) -> u64 {
        self.locks.waiting()
    }

    /// Returns the applied state of a lock, with times relative to `clock_ms`.
    pub fn view_lock(&self, state: &dyn State, name: &lock::Name, clock_ms: u64) -> Result<Option<lock::View>, Error> {
        self.locks.view(self.table(state), name, clock_ms)
    }

    /// Returns the waiters of the next locks after the record key `after`, and a cursor if there may be more.
    pub fn waiting_places(
        &self,
        state: &dyn State,
        after: &Bytes,
    ) -> Result<(Vec<lock::WaitingPlace>, Option<Bytes>), Error> {
        self.locks.waiting_places(self.table(state), after)
    }

    /// Returns one page of locks, sorted by name, and whether there are more. Ignores `scan.values`.
    pub fn list_locks(&self, state: &dyn State, scan: &Scan, clock_ms: u64) -> Result<(Vec<lock::View>, bool), Error> {
        self.locks.list(self.table(state), scan, clock_ms)
    }
}

/// Transactions.
impl Partition {
    /// Returns the number of open transactions.
    pub fn open_count(&self) -> usize {
        self.txns.holds().len()
    }

    /// Returns the age of the oldest open transaction, or 0.
    pub fn oldest_txn_age_ms(&self, clock_ms: u64) -> u64 {
        self.txns.open().oldest_ms().map_or(0, |since_ms| clock_ms.saturating_sub(since_ms))
    }

    /// Returns the transaction that blocks reads of `key`.
    pub fn hides(&self, key: &Key) -> Option<Pointer> {
        self.txns.holds().hides(key)
    }

    /// Returns a key with this prefix whose reads are blocked.
    pub fn hides_any(&self, prefix: &[u8]) -> Option<Resource> {
        self.txns.holds().hides_any(u64::MAX, |key| key.starts_with(prefix))
    }

    /// Returns a selected key whose reads are blocked by a transaction that was prepared up to `until_ms`.
    pub fn hides_selected(&self, filter: &Filter, until_ms: u64) -> Option<Resource> {
        self.txns.holds().hides_any(until_ms, |key| filter.matches(&Name { space: Space::Keys, bytes: key.clone() }))
    }

    /// Returns the transaction that blocks writes to `key`.
    pub fn holds_key(&self, key: &Key) -> Option<Pointer> {
        self.txns.holds().holds_key(key)
    }

    /// Returns whether a transaction that is younger than `priority` holds `resource`.
    pub fn has_younger_holder(&self, resource: &Resource, priority: u64) -> bool {
        self.txns.holds().has_younger_holder(resource, priority)
    }

    /// Returns whether a transaction holds `resource` exclusively.
    pub fn holds_exclusively(&self, resource: &Resource) -> bool {
        self.txns.holds().holds_exclusively(resource)
    }

    /// Returns the hold that blocks a write: its key, or the fence of a transaction with an older token.
    pub fn blocks_write(&self, write: &Write) -> Option<Resource> {
        self.txns.holds().blocks_write(write)
    }

    /// Returns the transaction that blocks a part with this priority.
    pub fn blocks_part(&self, part: &Part, priority: u64) -> Option<Blocker> {
        self.txns.holds().blocks_part(part, priority)
    }

    /// Like [`Self::blocks_part`], without the exclusive holds that `ignores` selects.
    pub fn blocks_part_except(
        &self,
        part: &Part,
        priority: u64,
        ignores: impl Fn(&txn::Id, &Resource) -> bool,
    ) -> Option<Blocker> {
        self.txns.holds().blocks_part_except(part, priority, ignores)
    }

    /// Returns the holds of an open attempt.
    pub fn resources_of(&self, id: &txn::Id) -> impl Iterator<Item = &Resource> {
        self.txns.holds().resources_of(id)
    }

    /// Returns the open transactions that were prepared or decided at least `older_than_ms` ago.
    pub fn abandoned_txns(&self, clock_ms: u64, older_than_ms: u64) -> impl Iterator<Item = Pointer> {
        self.txns.holds().abandoned(clock_ms, older_than_ms)
    }

    /// Returns up to `most` open transactions that were prepared or decided at least `older_than_ms` ago, oldest first.
    pub fn open_txns(
        &self,
        state: &dyn State,
        clock_ms: u64,
        older_than_ms: u64,
        most: usize,
    ) -> Result<Vec<txn::View>, Error> {
        self.txns.open().views(self.table(state), clock_ms, older_than_ms, most)
    }

    /// Returns the conditions of `part` that are certain to fail. `known` returns whether an attempt is committed.
    pub fn certain_failures(
        &self,
        state: &dyn State,
        part: &Part,
        known: impl Fn(&txn::Id) -> bool,
    ) -> Result<FailedConditions, Error> {
        self.txns.open().certain_failures(self.table(state), part, known)
    }

    /// Returns an outcome if the attempt must not start.
    pub(crate) fn known_attempt(
        &self,
        state: &dyn State,
        id: &txn::Id,
        digest: &[u8; 32],
    ) -> Result<Option<txn::Outcome>, Error> {
        self.txns.known_attempt(self.table(state), id, digest)
    }

    /// Whether this attempt is open or finished.
    pub fn knows_attempt(&self, state: &dyn State, id: &txn::Id) -> Result<bool, Error> {
        self.txns.knows_attempt(self.table(state), id)
    }

    /// Returns all attempts of a transaction that this partition knows.
    pub fn known_of(&self, state: &dyn State, name: &txn::Name, clock_ms: u64) -> Result<Vec<Known>, Error> {
        self.txns.known_of(self.table(state), name, clock_ms)
    }

    /// Predicts the outcome of a prepare at `index` before it is committed. Only for a planted bug.
    pub fn prepared_too_early(
        &self,
        state: &dyn State,
        index: u64,
        prepare: &Prepare,
    ) -> Result<Option<txn::Outcome>, Error> {
        self.txns.prepared_too_early(self.table(state), index, prepare)
    }
}

/// Keyspaces.
impl Partition {
    /// Returns the keyspaces, ordered by name.
    pub fn keyspaces(&self) -> impl Iterator<Item = keyspace::Status> {
        self.keyspaces.statuses()
    }

    /// Returns the size of all keyspaces, with their histories.
    pub fn keyspace_bytes(&self) -> u64 {
        self.keyspaces.bytes()
    }

    /// Whether there is a keyspace, also one that is being loaded or removed.
    pub fn has_keyspaces(&self) -> bool {
        self.keyspaces.has_keyspaces()
    }

    /// Whether any keyspace has a lease.
    pub fn has_keyspace_leases(&self) -> bool {
        self.keyspaces.has_leases()
    }

    /// Returns the header of a keyspace.
    pub fn keyspace_header(&self, name: &keyspace::Name) -> Option<keyspace::Header> {
        self.keyspaces.header(name)
    }

    /// Returns the time at which a keyspace next needs an `Expire` entry. It is 0 while one has unfinished work.
    pub fn next_keyspace_work_ms(&self) -> u64 {
        self.keyspaces.next_work_ms()
    }

    /// Returns the response to a command that would be blocked now. It needs no log entry.
    pub fn blocked_response(&self, name: &keyspace::Name, command: &keyspace::Command) -> Option<keyspace::Response> {
        self.keyspaces.blocked_response(name, command)
    }

    /// Serves a read at this partition clock.
    pub fn read_keyspace(
        &self,
        state: &dyn State,
        name: &keyspace::Name,
        read: &keyspace::Read,
        clock_ms: u64,
    ) -> Result<keyspace::Response, Error> {
        keyspace::serve::read(self.table(state), &self.keyspaces, name, read, clock_ms, self.locks.leases_from_ms())
    }

    /// Returns the first changes of a query. `is_current` describes the replica.
    pub fn keyspace_changes(
        &self,
        state: &dyn State,
        name: &keyspace::Name,
        query: &keyspace::ChangesQuery,
        is_current: bool,
    ) -> Result<keyspace::Response, Error> {
        keyspace::serve::changes(self.table(state), &self.keyspaces, name, query, is_current)
    }

    /// Adds the first pages to the result of the entry that was applied last.
    pub fn add_pages(&self, state: &dyn State, applied: &mut keyspace::Applied) -> Result<(), Error> {
        keyspace::serve::add_pages(self.table(state), applied)
    }
}

/// Moments.
impl Partition {
    /// Returns the moments that have not ended at this partition clock.
    pub fn moments_at(&self, clock_ms: u64) -> impl Iterator<Item = Moment> {
        self.moments.at(clock_ms)
    }

    /// Returns the size of the saved records, including those of ended moments.
    pub fn saved_bytes(&self) -> u64 {
        self.moments.saved_bytes()
    }

    /// Returns the value of a key in a moment. The outer `None` means that the moment is not readable at `clock_ms`.
    pub fn get_in_moment(
        &self,
        state: &dyn State,
        id: MomentId,
        key: &Key,
        clock_ms: u64,
    ) -> Result<Option<Option<Item>>, Error> {
        self.moments.view(self.table(state), id, clock_ms).map(|view| view.get(key)).transpose()
    }

    /// Returns a page of a moment's keys, or `None` if the moment is not readable at `clock_ms`.
    pub fn scan_moment(
        &self,
        state: &dyn State,
        id: MomentId,
        scan: &Scan,
        clock_ms: u64,
    ) -> Result<Option<Page>, Error> {
        self.moments.view(self.table(state), id, clock_ms).map(|view| view.scan(scan)).transpose()
    }

    /// Returns a page of a backup. A page of all keys ends with the record that reaches `max_bytes`.
    pub fn moment_records(
        &self,
        state: &dyn State,
        query: &RecordsQuery,
        clock_ms: u64,
        max_bytes: usize,
    ) -> Result<moment::Response, Error> {
        self.moments.records(self.table(state), query, clock_ms, max_bytes)
    }

    /// Returns the number and the hash of the values of a moment.
    pub fn read_moment_tally(&self, state: &dyn State, id: MomentId, clock_ms: u64) -> Result<moment::Response, Error> {
        let view = self.moments.view(self.table(state), id, clock_ms);
        view.map_or(Ok(moment::Response::Gone), |view| view.tally().map(moment::Response::Tally))
    }

    /// Returns a page of a moment's keyspaces. It ends with the record that reaches `max_bytes`.
    pub fn moment_keyspaces(
        &self,
        state: &dyn State,
        query: &RecordsQuery,
        clock_ms: u64,
        max_bytes: usize,
    ) -> Result<moment::Response, Error> {
        keyspace::export::read_page(self.table(state), &self.keyspaces, &self.moments, query, clock_ms, max_bytes)
    }
}

/// Restores.
impl Partition {
    /// Returns the state of the latest restore.
    pub fn restore_status(&self) -> restore::Status {
        let bytes = self.keys.bytes() + self.keyspaces.content_bytes();
        restore::Status { progress: self.restore.progress(), bytes }
    }

    /// Returns the same without the size, which takes longer to compute.
    pub(crate) fn restore_progress(&self) -> restore::Progress {
        self.restore.progress()
    }

    /// Returns the version of the log entry at `index`. Lock tokens are versions, too.
    pub fn version_at(&self, index: u64) -> u64 {
        self.restore.version_at(index)
    }
}

/// The role.
impl Partition {
    /// Returns the role in the applied state.
    pub fn role(&self) -> &standby::Role {
        self.standby.role()
    }

    /// Returns the role and the run. `index` is that of the last applied entry.
    pub fn standby_status(&self, index: u64, clock_ms: u64) -> standby::Status {
        let restore::Status { progress, bytes } = self.restore_status();
        standby::Status {
            run: self.standby.run(),
            role: self.role().clone(),
            promoted_version: self.standby.promoted_version(),
            version: self.version_at(index),
            bytes,
            is_empty: bytes == 0 && self.locks() == 0 && self.open_count() == 0 && !self.has_keyspace_leases(),
            is_restoring: progress.is_unfinished(),
            idle_ms: clock_ms.saturating_sub(self.standby.active_ms()),
        }
    }

    /// Serves [`standby::Request::Records`].
    pub fn standby_records(
        &self,
        state: &dyn State,
        section: &standby::Section,
        from: &[u8],
    ) -> Result<standby::Response, Error> {
        let clock_ms = self.standby.point_clock_ms().unwrap_or(self.clock_ms);
        standby::read::records(self.table(state), &self.keyspaces, section, from, clock_ms)
    }
}

/// Checks.
impl Partition {
    /// Returns the state of the checks.
    pub fn checks(&self) -> &check::Progress {
        self.checks.progress()
    }

    /// Returns the state of the checks for a client.
    pub fn check_status(&self) -> check::Status {
        self.checks.status(self.total_bytes())
    }
}

/// Usage.
impl Partition {
    /// Returns one page of the usage.
    pub fn measure(&self, state: &dyn State, query: &usage::Query) -> Result<usage::Page, Error> {
        Ok(self.measure_with_largest(state, query)?.0)
    }

    /// Returns one page of the usage, and the largest of its keys.
    pub fn measure_with_largest(
        &self,
        state: &dyn State,
        query: &usage::Query,
    ) -> Result<(usage::Page, Vec<usage::LargeKey>), Error> {
        let mut largest = usage::Largest::default();
        Ok((usage::measure::measure(self.table(state), query, &mut largest)?, largest.into_keys()))
    }

    /// Serves [`Request::Count`](crate::partition::usage::Request::Count).
    pub fn count_prefixes(&mut self, state: &dyn State, prefixes: &[Bytes]) -> Result<usage::Counts, Error> {
        self.keys.count_prefixes(self.table(state), prefixes)
    }
}
