//! Applies lock commands and expiry to the records of a partition.
//!
//! A lock has one record, plus one expiry record for its next deadline. A renewal does not move the expiry record. If
//! it fires too early, it is rescheduled.

use std::ops::ControlFlow;

use annulus_types::lock::{MAX_DESCRIPTION_BYTES, Name};
use bytes::Bytes;

use crate::changes::{Effect, Space};
use crate::codec::{Reader, Writer};
use crate::partition::command::Scan;
use crate::partition::entry::Rules;
use crate::partition::lock::codec::{read_lock, write_lock};
use crate::partition::lock::command::{Acquire, Applied, Command, Outcome, View, WaitEnd, WaitingPlace, is_ttl};
use crate::partition::lock::queue::{Lock, Place};
use crate::partition::machine::{Error, MAX_PAGE_BYTES, Partition};
use crate::partition::record::{LOCK, LOCK_EXPIRY, expiry_key, lock_key};
use crate::state::State;

/// Locks that [`Partition::waiting_places`] reads at once.
const LOCKS_PER_SEARCH: usize = 64;
/// Maximum number of locks per page. It is low because lock records can be large.
const MAX_PAGE_LOCKS: usize = 100;

impl Partition {
    /// Applies a command at `index`.
    pub(in crate::partition) fn lock(
        &mut self,
        state: &mut dyn State,
        index: u64,
        command: &Command,
    ) -> Result<Applied, Error> {
        let key = lock_key(command.name().bytes());
        let found = self.read_lock(state, &key)?;
        if let Command::Release { token, .. } | Command::Leave { token, .. } | Command::Disconnect { token, .. } =
            command
            && found.as_ref().is_some_and(|lock| lock.is_held_by(*token))
            && self.pins_lock(command.name().bytes()).is_some()
        {
            let (name, ended) = (command.name().clone(), Vec::new());
            return Ok(Applied { name, outcome: Outcome::Pinned, ended });
        }
        let before = found.as_ref().map(Lock::waiting);
        let mut lock = found.unwrap_or_default();
        let holders = lock.holders_summary();
        let mut ended = Vec::new();
        let clock_ms = self.meta.clock_ms;
        let outcome = match command {
            Command::Acquire(acquire) => lock.acquire(index, clock_ms, acquire),
            Command::Renew { token, ttl_ms, .. } => lock.renew(*token, clock_ms, *ttl_ms),
            Command::Release { token, .. } => lock.release(*token, clock_ms, &mut ended),
            Command::Leave { token, asked, .. } => lock.leave(*token, *asked, clock_ms, &mut ended),
            Command::Disconnect { token, asked, .. } => lock.disconnect(*token, *asked, clock_ms, &mut ended),
        };
        if self.rules >= Rules::Second
            && let Command::Release { name, token } = command
        {
            match outcome {
                Outcome::Released => self.remember_released(state, index, name, *token)?,
                Outcome::NotHeld { .. } if self.was_released(state, name, *token)? => {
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
            self.note_holders(&key, &lock, holders);
            self.put_lock(state, key, lock, before);
        }
        Ok(Applied { name: command.name().clone(), outcome, ended })
    }

    /// Expires the leases and waits of a lock whose expiry record was just removed. With `later_ms`, postpones them
    /// until that time instead.
    pub(in crate::partition) fn expire_lock(
        &mut self,
        state: &mut dyn State,
        key: Bytes,
        later_ms: Option<u64>,
        ended: &mut Vec<WaitEnd>,
    ) -> Result<(), Error> {
        let Some(mut lock) = self.read_lock(state, &key)? else { return Ok(()) };
        let before = Some(lock.waiting());
        let holders = lock.holders_summary();
        lock.expiry_ms = None;
        match later_ms {
            None => lock.expire(self.meta.clock_ms, self.meta.leases_from_ms, ended),
            Some(later_ms) => lock.postpone_until(later_ms),
        }
        self.note_holders(&key, &lock, holders);
        self.put_lock(state, key, lock, before);
        Ok(())
    }

    /// Notes a change for watches if the holders differ from the summary `before`.
    fn note_holders(&mut self, key: &Bytes, lock: &Lock, before: (usize, Option<u64>)) {
        if lock.holders_summary() != before {
            self.note_change(Space::Locks, key, Effect::Holders(lock.watched_holders()));
        }
    }

    /// Empties the queues of all locks. After a recovery, the tokens in them could be lower than those that a lost member has issued.
    pub fn clear_lock_queues(&mut self, state: &mut dyn State) -> Result<(), Error> {
        if self.meta.waiting == 0 {
            return Ok(());
        }
        self.counting(state, |partition, state| {
            for key in partition.lock_keys(state)? {
                if let Some(mut lock) = partition.read_lock(state, &key)?.filter(|lock| lock.waiting() > 0) {
                    let before = std::mem::take(&mut lock.waiting).len();
                    partition.put_lock(state, key, lock, Some(before));
                }
            }
            Ok(())
        })?;
        self.has_unwritten = true;
        self.write_back(state);
        Ok(())
    }

    fn lock_keys(&self, state: &dyn State) -> Result<Vec<Bytes>, Error> {
        let mut keys = Vec::new();
        state.range(self.table, &[LOCK], Some(&[LOCK + 1]), &mut |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
        Ok(keys)
    }

    /// Stores a lock, or deletes it if it is empty. `before` is the previous number of waiters, or `None` if there was
    /// no record.
    fn put_lock(&mut self, state: &mut dyn State, key: Bytes, mut lock: Lock, before: Option<usize>) {
        self.meta.locks -= u64::from(before.is_some());
        self.meta.waiting -= before.unwrap_or(0) as u64;
        let next = lock.next_deadline_ms(self.meta.leases_from_ms);
        if let Some(expiry_ms) = lock.expiry_ms
            && next.is_none_or(|next| next < expiry_ms)
        {
            state.delete(self.table, expiry_key(LOCK_EXPIRY, expiry_ms, &key));
            lock.expiry_ms = None;
        }
        let Some(next) = next else {
            state.delete(self.table, key);
            return;
        };
        self.meta.locks += 1;
        self.meta.waiting += lock.waiting() as u64;
        if lock.expiry_ms.is_none() {
            lock.expiry_ms = Some(next);
            state.insert(self.table, expiry_key(LOCK_EXPIRY, next, &key), Bytes::new());
            self.next_expiry_ms = self.next_expiry_ms.min(next);
        }
        let mut writer = Writer::with_capacity(128 * (1 + lock.holders.len() + lock.waiting.len()));
        write_lock(&mut writer, &lock);
        state.put(self.table, key, writer.finish());
    }

    fn read_lock(&self, state: &dyn State, key: &[u8]) -> Result<Option<Lock>, Error> {
        let Some(bytes) = state.get(self.table, key)? else { return Ok(None) };
        let mut reader = Reader::new(bytes, "lock");
        let lock = read_lock(&mut reader).and_then(|lock| reader.end().map(|()| lock));
        lock.map(Some).map_err(|source| self.damaged(source))
    }

    /// Whether this token holds this lock.
    pub fn holds_lock(&self, state: &dyn State, name: &Name, token: u64) -> Result<bool, Error> {
        Ok(self.read_lock(state, &lock_key(name.bytes()))?.is_some_and(|lock| lock.is_held_by(token)))
    }

    /// Returns the applied state of a lock, with times relative to `clock_ms`.
    pub fn view_lock(&self, state: &dyn State, name: &Name, clock_ms: u64) -> Result<Option<View>, Error> {
        let lock = self.read_lock(state, &lock_key(name.bytes()))?;
        Ok(lock.map(|lock| lock.view(name.clone(), clock_ms, self.meta.leases_from_ms)))
    }

    /// Returns the waiters of the next locks after the record key `after`, and a cursor if there may be more.
    pub fn waiting_places(
        &self,
        state: &dyn State,
        after: &Bytes,
    ) -> Result<(Vec<WaitingPlace>, Option<Bytes>), Error> {
        let mut places = Vec::new();
        let mut keys = Vec::new();
        if self.meta.waiting == 0 {
            return Ok((places, None));
        }
        let from = if after.is_empty() { Bytes::from_static(&[LOCK]) } else { [after, &[0][..]].concat().into() };
        state.range(self.table, &from, Some(&[LOCK + 1]), &mut |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            if keys.len() < LOCKS_PER_SEARCH { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        for key in &keys {
            let (Some(lock), Ok(name)) = (self.read_lock(state, key)?, Name::new(key.slice(1..))) else { continue };
            let place = |place: &Place| WaitingPlace { name: name.clone(), token: place.token, asked: place.asked };
            places.extend(lock.waiting.iter().map(place));
        }
        Ok((places, keys.pop().filter(|_| keys.len() + 1 == LOCKS_PER_SEARCH)))
    }

    /// Returns one page of locks, sorted by name, and whether there are more. Ignores `scan.values`.
    pub fn list_locks(&self, state: &dyn State, scan: &Scan, clock_ms: u64) -> Result<(Vec<View>, bool), Error> {
        let from = scan.after.as_ref().filter(|after| after[..] > scan.prefix[..]);
        let from = lock_key(from.unwrap_or(&scan.prefix));
        let most = MAX_PAGE_LOCKS.min(scan.limit as usize);
        let (mut views, mut bytes, mut more, mut damaged) = (Vec::new(), 0, false, None);
        state.range(self.table, &from, Some(&[LOCK + 1]), &mut |key, record| {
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
                    views.push(lock.view(name, clock_ms, self.meta.leases_from_ms));
                    ControlFlow::Continue(())
                }
                (read, _) => {
                    damaged = Some(read.err().unwrap_or_else(|| reader.out_of_range()));
                    ControlFlow::Break(())
                }
            }
        })?;
        damaged.map_or(Ok((views, more)), |source| Err(self.damaged(source)))
    }

    /// Panics if the lock records or their counters are inconsistent.
    pub(in crate::partition) fn check_locks(&self, state: &dyn State) -> Result<(), Error> {
        let keys = self.lock_keys(state)?;
        let mut waiting = 0;
        for key in &keys {
            let lock = self.read_lock(state, key)?.expect("the key was listed above");
            lock.check();
            waiting += lock.waiting() as u64;
            let expiry_ms = lock.expiry_ms.expect("checked");
            let expiry = state.get(self.table, &expiry_key(LOCK_EXPIRY, expiry_ms, key))?;
            assert!(expiry.is_some(), "each lock has an expiry record");
        }
        assert_eq!(keys.len() as u64, self.meta.locks, "locks are counted");
        assert_eq!(waiting, self.meta.waiting, "waiters are counted");
        Ok(())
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
