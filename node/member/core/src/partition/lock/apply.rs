//! Applies lock commands and expiry to the records of a partition.
//!
//! A lock has one record, plus one expiry record for its next deadline. A renewal does not move the expiry record. If
//! it fires too early, it is rescheduled.

use std::ops::ControlFlow;

use annulus_types::lock::{MAX_DESCRIPTION_BYTES, Mode, Name};
use annulus_types::record::Record;
use bytes::Bytes;

use crate::changes::{Effect, Space};
use crate::codec::{Reader, Writer};
use crate::partition::command::Scan;
use crate::partition::context::Context;
use crate::partition::entry::Rules;
use crate::partition::expiry::{HELD_RETRY_MS, MAX_EXPIRED_PER_ENTRY};
use crate::partition::lock::codec::{read_lock, write_lock};
use crate::partition::lock::command::{Acquire, Applied, Command, Outcome, View, WaitEnd, WaitingPlace, is_ttl};
use crate::partition::lock::queue::{Lock, Place};
use crate::partition::lock::released::{remember_released, was_released};
use crate::partition::moment::read_batch;
use crate::partition::record::{LOCK, LOCK_EXPIRY, Meta, expiry_key, lock_key};
use crate::partition::table::{Error, Table};
use crate::partition::values::MAX_PAGE_BYTES;

/// Locks that [`Locks::waiting_places`] reads at once.
const LOCKS_PER_SEARCH: usize = 64;
/// Maximum number of locks per page. It is low because lock records can be large.
const MAX_PAGE_LOCKS: usize = 100;

/// The totals of a partition's locks. The locks themselves are only in their records.
#[derive(Debug, Clone)]
pub(crate) struct Locks {
    held: u64,
    /// Number of clients that wait for a lock.
    waiting: u64,
    /// Every lease lasts at least one full TTL from this time on the partition clock.
    leases_from_ms: u64,
}

impl Locks {
    pub(crate) fn new(meta: &Meta) -> Self {
        Self { held: meta.locks, waiting: meta.waiting, leases_from_ms: meta.leases_from_ms }
    }

    pub(crate) fn held(&self) -> u64 {
        self.held
    }

    pub(crate) fn waiting(&self) -> u64 {
        self.waiting
    }

    pub(crate) fn leases_from_ms(&self) -> u64 {
        self.leases_from_ms
    }

    /// Gives every lease at least one full TTL from this entry on.
    pub(crate) fn extend_leases(&mut self, context: &Context<'_>) {
        self.leases_from_ms = context.clock_ms();
    }

    /// Applies a command. `is_pinned` returns whether a transaction keeps the lock from being released.
    pub(crate) fn apply(
        &mut self,
        context: &mut Context<'_>,
        command: &Command,
        is_pinned: impl FnOnce() -> bool,
    ) -> Result<Applied, Error> {
        let key = lock_key(command.name().bytes());
        let found = get_lock(context.table(), &key)?;
        if let Command::Release { token, .. } | Command::Leave { token, .. } | Command::Disconnect { token, .. } =
            command
            && found.as_ref().is_some_and(|lock| lock.is_held_by(*token))
            && is_pinned()
        {
            let (name, ended) = (command.name().clone(), Vec::new());
            return Ok(Applied { name, outcome: Outcome::Pinned, ended });
        }
        let before = found.as_ref().map(Lock::waiting);
        let mut lock = found.unwrap_or_default();
        let holders = lock.holders_summary();
        let mut ended = Vec::new();
        let clock_ms = context.clock_ms();
        let outcome = match command {
            Command::Acquire(acquire) => lock.acquire(context.version(), clock_ms, acquire),
            Command::Renew { token, ttl_ms, .. } => lock.renew(*token, clock_ms, *ttl_ms),
            Command::Release { token, .. } => lock.release(*token, clock_ms, &mut ended),
            Command::Leave { token, asked, .. } => lock.leave(*token, *asked, clock_ms, &mut ended),
            Command::Disconnect { token, asked, .. } => lock.disconnect(*token, *asked, clock_ms, &mut ended),
        };
        if context.rules() >= Rules::Second
            && let Command::Release { name, token } = command
        {
            match outcome {
                Outcome::Released => remember_released(context, name, *token)?,
                Outcome::NotHeld { .. } if was_released(context, name, *token)? => {
                    return Ok(Applied { name: name.clone(), outcome: Outcome::Released, ended });
                }
                _ => {}
            }
        }
        let changed = !matches!(
            outcome,
            Outcome::Held { .. } | Outcome::Full | Outcome::RequestConflict | Outcome::NotHeld { .. } | Outcome::Pinned
        );
        if changed {
            note_holders(context, &key, &lock, holders);
            self.put_lock(context, key, lock, before);
        }
        Ok(Applied { name: command.name().clone(), outcome, ended })
    }

    /// Expires the leases and waits of a lock whose expiry record was just removed. Postpones them instead if a
    /// transaction has pinned the lock.
    pub(crate) fn expire(
        &mut self,
        context: &mut Context<'_>,
        key: Bytes,
        is_pinned: bool,
        ended: &mut Vec<WaitEnd>,
    ) -> Result<(), Error> {
        let Some(mut lock) = get_lock(context.table(), &key)? else { return Ok(()) };
        let before = Some(lock.waiting());
        let holders = lock.holders_summary();
        lock.expiry_ms = None;
        match is_pinned {
            false => lock.expire(context.clock_ms(), self.leases_from_ms, ended),
            true => lock.postpone_until(context.clock_ms() + HELD_RETRY_MS),
        }
        note_holders(context, &key, &lock, holders);
        self.put_lock(context, key, lock, before);
        Ok(())
    }

    /// Removes all waiters.
    pub(crate) fn clear_queues(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        for key in lock_keys(context.table())? {
            if let Some(mut lock) = get_lock(context.table(), &key)?.filter(|lock| lock.waiting() > 0) {
                let before = std::mem::take(&mut lock.waiting).len();
                self.put_lock(context, key, lock, Some(before));
            }
        }
        Ok(())
    }

    /// Removes some locks. Returns whether others remain.
    pub(crate) fn remove_some(&mut self, context: &mut Context<'_>) -> Result<bool, Error> {
        for (name, _) in read_batch(context.table(), &[LOCK], &[], MAX_EXPIRED_PER_ENTRY)?.records {
            self.replace(context, &name, Vec::new())?;
        }
        Ok(self.held > 0)
    }

    /// Stores the holders from the lock records of another store. Their leases start at `clock_ms`.
    pub(crate) fn import(
        &mut self,
        context: &mut Context<'_>,
        records: Vec<Record>,
        clock_ms: u64,
    ) -> Result<(), Error> {
        for Record { key, content } in records {
            let Some(Lock { mut holders, .. }) = content.and_then(|content| exported_lock(key.bytes(), content.value))
            else {
                continue;
            };
            for holder in &mut holders {
                (holder.since_ms, holder.deadline_ms) = (clock_ms, clock_ms.saturating_add(holder.ttl_ms));
            }
            self.replace(context, key.bytes(), holders)?;
        }
        Ok(())
    }

    fn replace(&mut self, context: &mut Context<'_>, name: &[u8], holders: Vec<Place>) -> Result<(), Error> {
        let key = lock_key(name);
        let found = get_lock(context.table(), &key)?;
        let lock = Lock { holders, expiry_ms: found.as_ref().and_then(|lock| lock.expiry_ms), ..Lock::default() };
        self.put_lock(context, key, lock, found.as_ref().map(Lock::waiting));
        Ok(())
    }

    /// Stores a lock, or deletes it if it is empty. `before` is the previous number of waiters, or `None` if there was
    /// no record.
    fn put_lock(&mut self, context: &mut Context<'_>, key: Bytes, mut lock: Lock, before: Option<usize>) {
        self.held -= u64::from(before.is_some());
        self.waiting -= before.unwrap_or(0) as u64;
        let next = lock.next_deadline_ms(self.leases_from_ms);
        if let Some(expiry_ms) = lock.expiry_ms
            && next.is_none_or(|next| next < expiry_ms)
        {
            context.delete(expiry_key(LOCK_EXPIRY, expiry_ms, &key));
            lock.expiry_ms = None;
        }
        let Some(next) = next else {
            context.delete(key);
            return;
        };
        self.held += 1;
        self.waiting += lock.waiting() as u64;
        if lock.expiry_ms.is_none() {
            lock.expiry_ms = Some(next);
            context.insert(expiry_key(LOCK_EXPIRY, next, &key), Bytes::new());
            context.schedule_expiry(next);
        }
        let mut writer = Writer::with_capacity(128 * (1 + lock.holders.len() + lock.waiting.len()));
        write_lock(&mut writer, &lock);
        context.put(key, writer.finish());
    }

    /// Returns the applied state of a lock, with times relative to `clock_ms`.
    pub(crate) fn view(&self, table: Table<'_>, name: &Name, clock_ms: u64) -> Result<Option<View>, Error> {
        let lock = get_lock(table, &lock_key(name.bytes()))?;
        Ok(lock.map(|lock| lock.view(name.clone(), clock_ms, self.leases_from_ms)))
    }

    /// Returns the waiters of the next locks after the record key `after`, and a cursor if there may be more.
    pub(crate) fn waiting_places(
        &self,
        table: Table<'_>,
        after: &Bytes,
    ) -> Result<(Vec<WaitingPlace>, Option<Bytes>), Error> {
        let mut places = Vec::new();
        let mut keys = Vec::new();
        if self.waiting == 0 {
            return Ok((places, None));
        }
        let from = if after.is_empty() { Bytes::from_static(&[LOCK]) } else { [after, &[0][..]].concat().into() };
        table.range(&from, Some(&[LOCK + 1]), &mut |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            if keys.len() < LOCKS_PER_SEARCH { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        for key in &keys {
            let (Some(lock), Ok(name)) = (get_lock(table, key)?, Name::new(key.slice(1..))) else { continue };
            let place = |place: &Place| WaitingPlace { name: name.clone(), token: place.token, asked: place.asked };
            places.extend(lock.waiting.iter().map(place));
        }
        Ok((places, keys.pop().filter(|_| keys.len() + 1 == LOCKS_PER_SEARCH)))
    }

    /// Returns one page of locks, sorted by name, and whether there are more. Ignores `scan.values`.
    pub(crate) fn list(&self, table: Table<'_>, scan: &Scan, clock_ms: u64) -> Result<(Vec<View>, bool), Error> {
        let from = scan.after.as_ref().filter(|after| after[..] > scan.prefix[..]);
        let from = lock_key(from.unwrap_or(&scan.prefix));
        let most = MAX_PAGE_LOCKS.min(scan.limit as usize);
        let (mut views, mut bytes, mut more, mut damaged) = (Vec::new(), 0, false, None);
        table.range(&from, Some(&[LOCK + 1]), &mut |key, record| {
            let name = &key[1..];
            if !name.starts_with(&scan.prefix) {
                return ControlFlow::Break(());
            }
            if scan.after.as_ref().is_some_and(|after| name <= &after[..]) {
                return ControlFlow::Continue(());
            }
            if views.len() >= most || bytes >= MAX_PAGE_BYTES {
                more = true;
                return ControlFlow::Break(());
            }
            bytes += record.len();
            let mut reader = Reader::new(Bytes::copy_from_slice(record), "lock");
            match (read_lock(&mut reader), Name::new(Bytes::copy_from_slice(name))) {
                (Ok(lock), Ok(name)) => {
                    views.push(lock.view(name, clock_ms, self.leases_from_ms));
                    ControlFlow::Continue(())
                }
                (read, _) => {
                    damaged = Some(read.err().unwrap_or_else(|| reader.out_of_range()));
                    ControlFlow::Break(())
                }
            }
        })?;
        damaged.map_or(Ok((views, more)), |source| Err(table.damaged(source)))
    }

    /// Panics if the lock records or their counters are inconsistent.
    pub(crate) fn check(&self, table: Table<'_>) -> Result<(), Error> {
        let keys = lock_keys(table)?;
        let mut waiting = 0;
        for key in &keys {
            let lock = get_lock(table, key)?.expect("the key was listed above");
            lock.check();
            waiting += lock.waiting() as u64;
            let expiry_ms = lock.expiry_ms.expect("checked");
            let expiry = table.get(&expiry_key(LOCK_EXPIRY, expiry_ms, key))?;
            assert!(expiry.is_some(), "each lock has an expiry record");
        }
        assert_eq!(keys.len() as u64, self.held, "locks are counted");
        assert_eq!(waiting, self.waiting, "waiters are counted");
        Ok(())
    }
}

/// Whether this token holds this lock.
pub(crate) fn holds_lock(table: Table<'_>, name: &Name, token: u64) -> Result<bool, Error> {
    Ok(get_lock(table, &lock_key(name.bytes()))?.is_some_and(|lock| lock.is_held_by(token)))
}

fn get_lock(table: Table<'_>, key: &[u8]) -> Result<Option<Lock>, Error> {
    let Some(bytes) = table.get(key)? else { return Ok(None) };
    let mut reader = Reader::new(bytes, "lock");
    let lock = read_lock(&mut reader).and_then(|lock| reader.end().map(|()| lock));
    lock.map(Some).map_err(|source| table.damaged(source))
}

/// Decodes the record of a lock from another store. Returns `None` if it is invalid.
fn exported_lock(name: &Bytes, record: Bytes) -> Option<Lock> {
    Name::new(name.clone()).ok()?;
    let lock = read_lock(&mut Reader::new(record, "lock")).ok()?;
    let is_shared = lock.holders.iter().all(|holder| holder.mode == Mode::Shared);
    (lock.holders.len() == 1 || is_shared).then_some(lock)
}

fn lock_keys(table: Table<'_>) -> Result<Vec<Bytes>, Error> {
    let mut keys = Vec::new();
    table.visit_kind(LOCK, &mut |key, _| {
        keys.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}

/// Notes a change for watches if the holders differ from the summary `before`.
fn note_holders(context: &mut Context<'_>, key: &Bytes, lock: &Lock, before: (usize, Option<u64>)) {
    if lock.holders_summary() != before {
        context.note_change(Space::Locks, key, Effect::Holders(lock.watched_holders()));
    }
}

impl Acquire {
    /// Returns whether all fields are within their limits.
    pub fn is_valid(&self) -> bool {
        (1..=super::MAX_OWNER_BYTES).contains(&self.owner.len())
            && (1..=super::MAX_REQUEST_BYTES).contains(&self.request.len())
            && self.description.len() <= MAX_DESCRIPTION_BYTES
            && is_ttl(self.ttl_ms)
            && self.wait_ms <= super::MAX_WAIT_MS
    }
}
