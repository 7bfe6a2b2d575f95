//! Applies the log entries of a partition, and reads its keys.

use std::ops::ControlFlow;

use annulus_types::id::MomentId;
use annulus_types::key::Key;
use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::changes::{Effect, Name, Space};
use crate::group::Configure;
use crate::partition::codec::write_write;
use crate::partition::command::{Change, Condition, Item, Many, Outcome, Page, Scan, Write};
use crate::partition::entry::{Command, Entry, Rules};
use crate::partition::fence::FenceCheck;
use crate::partition::record::{
    EXPIRIES, IDEMPOTENCY_EXPIRY, Idempotency, META, Meta, VALUE, VALUE_EXPIRY, Value, expiry_key, idempotency_key,
    split_expiry_key, value_key,
};
use crate::partition::usage::counters::Counters;
use crate::partition::usage::request::Amount;
use crate::partition::{check, keyspace, lock, moment, restore, txn};
use crate::state::{State, TableId, Visit};
use crate::{codec, state};

/// Retention of a write's outcome under its idempotency key, on the partition clock.
pub const IDEMPOTENCY_KEPT_MS: u64 = 10 * 60 * 1000;
/// Maximum number of idempotency records per partition. The oldest is evicted first.
pub const MAX_IDEMPOTENCY_RECORDS: u64 = 16 * 1024;
/// Size limit of the keys and values in a scan page. A page can always contain one key.
pub const MAX_PAGE_BYTES: usize = 1024 * 1024;
/// In a keys-only scan, the size of a skipped value is divided by this before it counts toward the page limit.
const SKIPPED_VALUE_DIVISOR: usize = 32;
/// Maximum number of keys that a page of a moment skips because they are newer.
const MAX_SKIPPED_KEYS: usize = 4096;

/// A fatal error while applying a committed entry. It stops the lane.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The records can't be read.
    #[error(transparent)]
    State(#[from] state::Error),
    /// A record or an entry cannot be decoded.
    #[error("{group}: a stored record or entry can't be read", group = .table.group)]
    Damaged {
        table: TableId,
        #[source]
        source: codec::Error,
    },
}

/// The result of applying a committed entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied {
    /// No request waits for this entry.
    Nothing,
    Write(Outcome),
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
    /// The results of a command, and of the finish steps in its entry.
    WithSteps(Box<(Applied, txn::Applied)>),
}

/// State machine of one partition. Its records are in the `State` that is passed to each call.
#[derive(Debug)]
pub struct Partition {
    pub(super) table: TableId,
    pub(super) meta: Meta,
    /// Whether the state lacks changes of `meta`, `holds`, `outcomes` or `keyspaces`: see [`Self::write_back`].
    pub(super) has_unwritten: bool,
    /// Rules of the entry that is being applied.
    pub(super) rules: Rules,
    /// Nothing expires before this, on the partition's clock.
    pub(super) next_expiry_ms: u64,
    /// The partition clock when the machine was loaded.
    pub(super) loaded_ms: u64,
    pub(super) holds: txn::Holds,
    /// A recovery may have probed the attempts that were prepared up to this version. It is not replicated.
    pub(super) probed_until: u64,
    /// Index of the finished transactions that have generated names and their own records.
    pub(super) deadlines: txn::Deadlines,
    pub(super) outcomes: txn::Outcomes,
    /// Expiry key of the last finished transaction that was evicted, or empty.
    pub(super) oldest_finished: Bytes,
    /// Changes of the entry that was applied last.
    pub(super) changes: Vec<(Name, Effect)>,
    /// All moments that have records, in the order of their ids.
    pub(super) moments: Vec<moment::Moment>,
    /// An ended moment, and the key before which its records are removed.
    pub(super) removed_until: Option<(MomentId, Bytes)>,
    pub(super) restore: restore::Progress,
    pub(super) checks: check::Progress,
    pub(super) keyspaces: keyspace::Directory,
    pub(super) counters: Counters,
}

impl Partition {
    /// Loads the machine from `table`.
    pub fn load(state: &dyn State, table: TableId) -> Result<Self, Error> {
        let (meta, is_counted) = match state.get(table, &[META])? {
            None => (Meta::default(), false),
            Some(bytes) => Meta::decode(bytes).map_err(|source| Error::Damaged { table, source })?,
        };
        let mut partition = Self {
            table,
            meta,
            has_unwritten: false,
            rules: Rules::First,
            next_expiry_ms: u64::MAX,
            loaded_ms: meta.clock_ms,
            holds: txn::Holds::default(),
            probed_until: 0,
            deadlines: txn::Deadlines::default(),
            outcomes: txn::Outcomes::default(),
            oldest_finished: Bytes::new(),
            changes: Vec::new(),
            moments: Vec::new(),
            removed_until: None,
            restore: restore::Progress::default(),
            checks: check::Progress::default(),
            keyspaces: keyspace::Directory::default(),
            counters: Counters::default(),
        };
        partition.checks = partition.load_checks(state)?;
        partition.moments = partition.load_moments(state)?;
        partition.restore = partition.load_restore(state)?;
        partition.holds = partition.load_holds(state)?;
        partition.probed_until = partition.last_prepared(state)?;
        (partition.deadlines, _) = partition.load_deadlines(state)?;
        partition.outcomes = partition.load_outcomes(state)?;
        partition.keyspaces = partition.load_keyspaces(state)?;
        if !is_counted {
            partition.meta.bytes = partition.count_bytes(state)?;
        }
        partition.find_next_expiry(state)?;
        Ok(partition)
    }

    /// The highest clock that any applied entry carried, in milliseconds.
    pub fn clock_ms(&self) -> u64 {
        self.meta.clock_ms
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.meta.bytes
    }

    /// Returns the next expiry time on the partition clock, or `u64::MAX` if there is none.
    pub fn next_expiry_ms(&self) -> u64 {
        self.next_expiry_ms
    }

    /// Returns the number of held locks.
    pub fn locks(&self) -> u64 {
        self.meta.locks
    }

    /// Returns the number of clients that wait for a lock.
    pub fn waiting(&self) -> u64 {
        self.meta.waiting
    }

    /// Applies the committed entry at `index`, and writes all records that it changes.
    pub fn apply(&mut self, state: &mut dyn State, index: u64, entry: Bytes) -> Result<Applied, Error> {
        let applied = self.apply_lazily(state, index, entry)?;
        self.write_back(state);
        Ok(applied)
    }

    /// Like [`Self::apply`], but the commands of clients leave some records to [`Self::write_back`].
    pub fn apply_lazily(&mut self, state: &mut dyn State, index: u64, entry: Bytes) -> Result<Applied, Error> {
        let entry = Entry::decode(entry).map_err(|source| self.damaged(source))?;
        // Other commands are rare, and those of a check read all records.
        let command = entry.command.without_steps();
        let is_lazy = matches!(
            command,
            Command::Write(_) | Command::Lock(_) | Command::Txn(_) | Command::Keyspace(..) | Command::Expire
        );
        if !is_lazy {
            self.write_back(state);
        }
        let before = self.meta;
        self.changes.clear();
        self.meta.clock_ms = self.meta.clock_ms.max(entry.clock_ms);
        self.rules = entry.rules;
        // The commands use the index only as a version or a token.
        let index = self.version_at(index);
        let outcome = self.counting(state, |partition, state| partition.run(state, index, entry.command))?;
        self.has_unwritten |= self.meta != before;
        if !is_lazy {
            self.write_back(state);
        }
        Ok(outcome)
    }

    fn run(&mut self, state: &mut dyn State, index: u64, command: Command) -> Result<Applied, Error> {
        Ok(match command {
            command if self.restore.is_unfinished() && command.waits_for_restore() => Applied::Restoring,
            Command::Write(write) => Applied::Write(self.write(state, index, &write)?),
            Command::Lock(command) => Applied::Lock(self.lock(state, index, &command)?),
            Command::Txn(command) => Applied::Txn(self.txn(state, index, command)?),
            Command::Expire => Applied::Expired(self.expire(state, index)?),
            Command::ExtendLeases => {
                self.meta.leases_from_ms = self.meta.clock_ms;
                Applied::Nothing
            }
            Command::Configure(configure) => Applied::Configure(configure),
            Command::Moment(command) => Applied::Moment(self.moment(state, index, command)?),
            Command::Restore(command) => Applied::Restore(self.restore(state, index, command)?),
            Command::Check(command) => Applied::Check(self.apply_check(state, command)?),
            Command::Keyspace(name, command) => Applied::Keyspace(self.apply_keyspace(state, index, &name, &command)?),
            Command::WithSteps(command, steps) => {
                let applied = self.run(state, index, *command)?;
                Applied::WithSteps(Box::new((applied, self.txn(state, index, txn::Command::Finish(steps))?)))
            }
        })
    }

    /// Returns the applied value of a key.
    pub fn get(&self, state: &dyn State, key: &Key) -> Result<Option<Item>, Error> {
        Ok(self.value(state, key)?.map(|value| value.item))
    }

    /// Returns the applied value of a key, with its remaining TTL at `clock_ms`.
    pub fn get_at(&self, state: &dyn State, key: &Key, clock_ms: u64) -> Result<Option<Item>, Error> {
        Ok(self.value(state, key)?.map(|value| value.item_at(clock_ms)))
    }

    /// Returns the applied values of several keys, or `None` if they exceed the size limit.
    pub fn get_many(&self, state: &dyn State, keys: &[Key]) -> Result<Option<Many>, Error> {
        let (mut items, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        for key in keys {
            let item = self.get(state, key)?;
            bytes += item.as_ref().map_or(0, |item| item.value.len());
            if bytes > txn::MAX_READ_BYTES {
                return Ok(None);
            }
            items.push(item);
        }
        Ok(Some(Many { items, deletions: self.meta.deletions }))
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
        let end = end.map_or(Bytes::from_static(&[VALUE + 1]), value_key);
        self.page_of(scan, clock_ms, |from, visit| {
            let visit = &mut |record_key: &[u8], record: &[u8]| {
                *read_bytes += record.len();
                visit(&record_key[1..], record)
            };
            Ok(state.range(self.table, &value_key(from), Some(&end), visit)?)
        })
    }

    /// Builds a page. `values` visits the keys from a start on, with their value records. An empty record is a key that a
    /// moment does not have.
    pub(super) fn page_of(
        &self,
        scan: &Scan,
        clock_ms: u64,
        values: impl FnOnce(&[u8], Visit<'_>) -> Result<(), Error>,
    ) -> Result<Page, Error> {
        let from = scan.after.as_ref().filter(|after| after[..] > scan.prefix[..]);
        let mut page = Page::default();
        let (mut bytes, mut skipped, mut damaged) = (0, 0, None);
        values(from.unwrap_or(&scan.prefix), &mut |key, record| {
            if !key.starts_with(&scan.prefix) {
                return ControlFlow::Break(());
            }
            if scan.after.as_ref().is_some_and(|after| key <= &after[..]) {
                return ControlFlow::Continue(());
            }
            if page.items.len() >= scan.limit as usize || bytes >= MAX_PAGE_BYTES || skipped >= MAX_SKIPPED_KEYS {
                page.more = true;
                return ControlFlow::Break(());
            }
            if record.is_empty() {
                skipped += 1;
                if skipped == MAX_SKIPPED_KEYS {
                    let item = Item { version: moment::SKIPPED_VERSION, value: Bytes::new(), ttl_ms: None };
                    page.items.push((Bytes::copy_from_slice(key), item));
                }
                return ControlFlow::Continue(());
            }
            let wanted = if scan.values { record } else { Value::head(record) };
            match Value::decode(Bytes::copy_from_slice(wanted)) {
                Ok(value) => {
                    let mut item = value.item_at(clock_ms);
                    // A skipped value still had to be read, so it counts in part.
                    bytes +=
                        key.len() + if scan.values { item.value.len() } else { record.len() / SKIPPED_VALUE_DIVISOR };
                    if !scan.values {
                        item.value = Bytes::new();
                    }
                    page.items.push((Bytes::copy_from_slice(key), item));
                    ControlFlow::Continue(())
                }
                Err(source) => {
                    damaged = Some(source);
                    ControlFlow::Break(())
                }
            }
        })?;
        damaged.map_or(Ok(page), |source| Err(self.damaged(source)))
    }

    /// Panics if the records are inconsistent.
    pub fn check(&self, state: &dyn State) -> Result<(), Error> {
        let (mut idempotency_records, mut fences) = (0, 0);
        let mut first_expiry = u64::MAX;
        let mut missing = Vec::new();
        state.range(self.table, &[], None, &mut |key, value| {
            match key[0] {
                super::record::IDEMPOTENCY => idempotency_records += 1,
                super::record::FENCE => fences += 1,
                kind if EXPIRIES.contains(&kind) => {
                    let (deadline, record) = split_expiry_key(key).expect("expiry keys hold a deadline");
                    first_expiry = first_expiry.min(deadline);
                    // A transaction with a generated name stores its outcome in the expiry record itself.
                    if value.is_empty() {
                        missing.push(record);
                    }
                }
                _ => {}
            }
            ControlFlow::Continue(())
        })?;
        for record in missing {
            assert!(state.get(self.table, &record)?.is_some(), "every expiry refers to an existing record");
        }
        assert_eq!(idempotency_records, self.meta.idempotency_records, "idempotency records are counted");
        assert_eq!(fences, self.meta.fences, "fences are counted");
        self.check_locks(state)?;
        self.check_txns(state)?;
        self.check_outcomes(state)?;
        self.check_moments(state)?;
        self.check_keyspaces(state)?;
        self.check_tallies(state)?;
        assert_eq!(self.count_bytes(state)?, self.meta.bytes, "bytes are counted");
        assert!(self.next_expiry_ms <= first_expiry, "no expiry is before next_expiry_ms");
        Ok(())
    }

    /// The result of an earlier write with the same idempotency key.
    pub(crate) fn known_write(&self, state: &dyn State, write: &Write) -> Result<Option<Outcome>, Error> {
        let Some(name) = &write.idempotency_key else { return Ok(None) };
        self.known_outcome(state, &write.key, &idempotency_key(write.key.bytes(), name), &digest_of(write))
    }

    fn known_outcome(
        &self,
        state: &dyn State,
        key: &Key,
        record_key: &[u8],
        digest: &[u8; 32],
    ) -> Result<Option<Outcome>, Error> {
        let Some(bytes) = state.get(self.table, record_key)? else { return Ok(None) };
        let known = Idempotency::decode(bytes).map_err(|source| self.damaged(source))?;
        if known.digest != *digest {
            return Ok(Some(Outcome::IdempotencyConflict));
        }
        self.with_ttl(state, key, known.outcome).map(Some)
    }

    fn write(&mut self, state: &mut dyn State, index: u64, write: &Write) -> Result<Outcome, Error> {
        let Some(name) = &write.idempotency_key else {
            return self.write_fenced(state, index, write);
        };
        let record_key = idempotency_key(write.key.bytes(), name);
        let digest = digest_of(write);
        if let Some(outcome) = self.known_outcome(state, &write.key, &record_key, &digest)? {
            return Ok(outcome);
        }
        if write.age_ms > 0 && self.may_have_forgotten(state, self.meta.clock_ms.saturating_sub(write.age_ms))? {
            return Ok(Outcome::Forgotten);
        }
        let outcome = self.write_fenced(state, index, write)?;
        if matches!(outcome, Outcome::StaleFence { .. } | Outcome::TooManyFences | Outcome::Blocked) {
            return Ok(outcome);
        }
        if self.meta.idempotency_records >= MAX_IDEMPOTENCY_RECORDS {
            self.forget_oldest_idempotency(state)?;
        }
        let deadline_ms = self.meta.clock_ms.saturating_add(IDEMPOTENCY_KEPT_MS);
        state.insert(self.table, expiry_key(IDEMPOTENCY_EXPIRY, deadline_ms, &record_key), Bytes::new());
        state.put(self.table, record_key, Idempotency { deadline_ms, digest, outcome }.encode());
        self.meta.idempotency_records += 1;
        self.next_expiry_ms = self.next_expiry_ms.min(deadline_ms);
        Ok(outcome)
    }

    /// Adds the remaining time to the outcome of an earlier write, unless the key has another value by now.
    fn with_ttl(&self, state: &dyn State, key: &Key, outcome: Outcome) -> Result<Outcome, Error> {
        let Outcome::Written { version, created, .. } = outcome else { return Ok(outcome) };
        let current = self.get_at(state, key, self.meta.clock_ms)?.filter(|item| item.version == version);
        Ok(Outcome::Written { version, created, ttl_ms: current.and_then(|item| item.ttl_ms) })
    }

    fn write_fenced(&mut self, state: &mut dyn State, index: u64, write: &Write) -> Result<Outcome, Error> {
        if self.blocks_write(write).is_some() {
            return Ok(Outcome::Blocked);
        }
        let passed = write.fence.as_ref().map_or(Ok(FenceCheck::Passed), |fence| self.check_fence(state, fence))?;
        match passed {
            FenceCheck::Passed => self.write_once(state, index, write),
            FenceCheck::Stale(newest) => Ok(Outcome::StaleFence { newest }),
            FenceCheck::Full => Ok(Outcome::TooManyFences),
        }
    }

    fn write_once(&mut self, state: &mut dyn State, index: u64, write: &Write) -> Result<Outcome, Error> {
        let record_key = value_key(write.key.bytes());
        let current = self.value_at(state, &record_key)?;
        let version = current.as_ref().map(|value| value.item.version);
        let holds = match write.condition {
            Condition::Always => true,
            Condition::Exists => version.is_some(),
            Condition::Absent => version.is_none(),
            Condition::Version(wanted) => version == Some(wanted),
        };
        if !holds {
            return Ok(Outcome::ConditionFailed { current: version });
        }
        self.change_from(state, index, current, record_key, &write.change)
    }

    /// Changes a key, which gets this index as its version.
    pub(super) fn change(
        &mut self,
        state: &mut dyn State,
        index: u64,
        key: &Key,
        change: &Change,
    ) -> Result<Outcome, Error> {
        let record_key = value_key(key.bytes());
        let current = self.value_at(state, &record_key)?;
        self.change_from(state, index, current, record_key, change)
    }

    fn change_from(
        &mut self,
        state: &mut dyn State,
        index: u64,
        current: Option<Value>,
        record_key: Bytes,
        change: &Change,
    ) -> Result<Outcome, Error> {
        if current.is_some() || matches!(change, Change::Put { .. } | Change::Update { .. }) {
            self.save_for_moments(state, &record_key)?;
        }
        let size = |value: &Bytes| (record_key.len() - 1 + value.len()) as u64;
        self.meta.bytes -= current.as_ref().map_or(0, |value| size(&value.item.value));
        let earlier_ms = current.as_ref().and_then(|value| value.deadline_ms);
        let after = |ttl_ms: &Option<u64>| ttl_ms.map(|ttl_ms| self.meta.clock_ms.saturating_add(ttl_ms));
        let (value, deadline_ms, version) = match (change, &current) {
            (Change::Put { value, ttl_ms }, _) => (Some(value), after(ttl_ms), index),
            (Change::Update { value }, _) => (Some(value), earlier_ms, index),
            (Change::Touch { ttl_ms }, Some(Value { item, .. })) => (Some(&item.value), after(ttl_ms), item.version),
            (Change::Touch { .. }, None) => return Ok(Outcome::NotFound),
            (Change::Delete, _) => (None, None, index),
        };
        if let Some(earlier_ms) = earlier_ms.filter(|_| earlier_ms != deadline_ms) {
            state.delete(self.table, expiry_key(VALUE_EXPIRY, earlier_ms, &record_key));
        }
        if let Some(deadline_ms) = deadline_ms.filter(|_| earlier_ms != deadline_ms) {
            state.put(self.table, expiry_key(VALUE_EXPIRY, deadline_ms, &record_key), Bytes::new());
            self.next_expiry_ms = self.next_expiry_ms.min(deadline_ms);
        }
        let key = &record_key[1..];
        let old = current.as_ref().map(|old| Amount::of_key(key.len(), old.item.value.len(), earlier_ms.is_some()));
        let new = value.map(|value| Amount::of_key(key.len(), value.len(), deadline_ms.is_some()));
        self.counters.replace(key, old.unwrap_or_default(), new.unwrap_or_default());
        Ok(match value {
            Some(value) => {
                self.meta.bytes += size(value);
                let record = Value::encode(version, deadline_ms, value);
                let ttl_ms = deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(self.meta.clock_ms));
                if !matches!(change, Change::Touch { .. }) {
                    let value = record.slice(record.len() - value.len()..);
                    self.note_change(Space::Keys, &record_key, Effect::Put { version, value, ttl_ms });
                }
                state.put(self.table, record_key, record);
                Outcome::Written { version, created: current.is_none(), ttl_ms }
            }
            None if current.is_none() => Outcome::NotFound,
            None => {
                self.meta.deletions += 1;
                self.note_change(Space::Keys, &record_key, Effect::Delete { version, is_expired: false });
                state.delete(self.table, record_key);
                Outcome::Deleted
            }
        })
    }

    fn count_bytes(&self, state: &dyn State) -> Result<u64, Error> {
        let (mut bytes, mut damaged) = (0, None);
        state.range(self.table, &[VALUE], Some(&[VALUE + 1]), &mut |key, record| match Value::decode(
            Bytes::copy_from_slice(record),
        ) {
            Ok(value) => {
                bytes += (key.len() - 1 + value.item.value.len()) as u64;
                ControlFlow::Continue(())
            }
            Err(source) => {
                damaged = Some(source);
                ControlFlow::Break(())
            }
        })?;
        damaged.map_or(Ok(bytes), |source| Err(self.damaged(source)))
    }

    fn value(&self, state: &dyn State, key: &Key) -> Result<Option<Value>, Error> {
        self.value_at(state, &value_key(key.bytes()))
    }

    fn value_at(&self, state: &dyn State, record_key: &[u8]) -> Result<Option<Value>, Error> {
        let record = state.get(self.table, record_key)?;
        record.map(Value::decode).transpose().map_err(|source| self.damaged(source))
    }

    pub(super) fn damaged(&self, source: codec::Error) -> Error {
        Error::Damaged { table: self.table, source }
    }
}

/// Returns the SHA-256 of the encoded write, excluding its idempotency key, age and fence.
fn digest_of(write: &Write) -> [u8; 32] {
    let mut writer = codec::Writer::with_capacity(256);
    write_write(&mut writer, &Write { idempotency_key: None, age_ms: 0, fence: None, ..write.clone() });
    Sha256::digest(writer.finish()).into()
}
