//! Removes expired records. They expire only through an `Expire` entry, at the clock in that entry.

use std::ops::ControlFlow;

use annulus_types::key::Key;
use bytes::Bytes;

use crate::changes::{Effect, Space};
use crate::partition::lock;
use crate::partition::machine::{Error, IDEMPOTENCY_KEPT_MS, MAX_IDEMPOTENCY_RECORDS, Partition};
use crate::partition::record::{
    EXPIRIES, FENCE_EXPIRY, FINISHED_TXN_EXPIRY, IDEMPOTENCY_EXPIRY, LOCK_EXPIRY, VALUE_EXPIRY, Value, expiry_key,
    split_expiry_key,
};
use crate::partition::usage::Amount;
use crate::state::State;

/// Maximum number of records that one `Expire` entry removes.
pub const MAX_EXPIRED_PER_ENTRY: usize = 256;
/// Delay before expiry is retried for a key or lock that an open transaction holds.
const HELD_RETRY_MS: u64 = 200;

impl Partition {
    /// Removes expired records. Returns the lock waits that ended as a result.
    pub(super) fn expire(&mut self, state: &mut dyn State, index: u64) -> Result<Vec<lock::WaitEnd>, Error> {
        let mut room = MAX_EXPIRED_PER_ENTRY;
        let mut ended = Vec::new();
        for kind in [LOCK_EXPIRY, VALUE_EXPIRY, IDEMPOTENCY_EXPIRY, FENCE_EXPIRY, FINISHED_TXN_EXPIRY] {
            let due = self.due(state, kind, room)?;
            room -= due.len();
            for (expiry, record) in due {
                let deadline_ms = split_expiry_key(&expiry).map_or(0, |(deadline_ms, _)| deadline_ms);
                state.delete(self.table, expiry);
                match kind {
                    // The record stays while the lock has holders or waiters.
                    LOCK_EXPIRY => {
                        let later_ms = self.pins_lock(&record[1..]).map(|_| self.meta.clock_ms + HELD_RETRY_MS);
                        self.expire_lock(state, record, later_ms, &mut ended)?;
                        continue;
                    }
                    VALUE_EXPIRY if self.is_held_by_txn(&record) => {
                        self.postpone_expiry(state, record)?;
                        continue;
                    }
                    VALUE_EXPIRY => {
                        self.save_for_moments(state, &record)?;
                        self.subtract_expired(state, &record)?;
                        self.meta.deletions += 1;
                        self.note_change(Space::Keys, &record, Effect::Delete { version: index, is_expired: true });
                    }
                    IDEMPOTENCY_EXPIRY => self.meta.idempotency_records -= 1,
                    FENCE_EXPIRY => self.meta.fences -= 1,
                    _ => {
                        self.forget_finished(state, deadline_ms, record)?;
                        continue;
                    }
                }
                state.delete(self.table, record);
            }
        }
        self.expire_outcomes(state)?;
        self.remove_ended_moment(state)?;
        self.maintain_keyspaces(state)?;
        self.find_next_expiry(state)?;
        Ok(ended)
    }

    /// Whether an open transaction holds the key of this value.
    fn is_held_by_txn(&self, record_key: &[u8]) -> bool {
        let key = Key::new(Bytes::copy_from_slice(&record_key[1..]));
        key.is_ok_and(|key| self.holds_key(&key).is_some())
    }

    /// Postpones the expiry of a value.
    fn postpone_expiry(&mut self, state: &mut dyn State, record_key: Bytes) -> Result<(), Error> {
        let record = state.get(self.table, &record_key)?.map(Value::decode).transpose();
        let Some(Value { item, .. }) = record.map_err(|source| self.damaged(source))? else { return Ok(()) };
        self.save_for_moments(state, &record_key)?;
        let deadline_ms = self.meta.clock_ms + HELD_RETRY_MS;
        state.put(self.table, expiry_key(VALUE_EXPIRY, deadline_ms, &record_key), Bytes::new());
        state.put(self.table, record_key, Value::encode(item.version, Some(deadline_ms), &item.value));
        Ok(())
    }

    /// Returns up to `most` due expiries, as pairs of expiry key and record key.
    fn due(&self, state: &dyn State, kind: u8, most: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let mut due = Vec::new();
        state.range(self.table, &[kind], Some(&[kind + 1]), &mut |key, _| match split_expiry_key(key) {
            Some((deadline, record)) if deadline <= self.meta.clock_ms && due.len() < most => {
                due.push((Bytes::copy_from_slice(key), record));
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        })?;
        Ok(due)
    }

    /// Returns whether the outcome of a write that was first sent at `sent_ms` may have been removed. Records are
    /// removed oldest first, when they expire or when the limit is reached. Below the limit, any record that was
    /// evicted early would have expired by now.
    pub(super) fn may_have_forgotten(&self, state: &dyn State, sent_ms: u64) -> Result<bool, Error> {
        if sent_ms.saturating_add(IDEMPOTENCY_KEPT_MS) <= self.meta.clock_ms {
            return Ok(true);
        }
        if self.meta.idempotency_records < MAX_IDEMPOTENCY_RECORDS {
            return Ok(false);
        }
        let oldest_ms = self
            .oldest_expiry(state, IDEMPOTENCY_EXPIRY)?
            .and_then(|expiry| split_expiry_key(&expiry))
            .map(|(at, _)| at);
        Ok(oldest_ms.is_some_and(|deadline_ms| sent_ms.saturating_add(IDEMPOTENCY_KEPT_MS) <= deadline_ms))
    }

    /// Key of the first expiry record of this kind.
    pub(super) fn oldest_expiry(&self, state: &dyn State, kind: u8) -> Result<Option<Bytes>, Error> {
        let mut oldest = None;
        state.range(self.table, &[kind], Some(&[kind + 1]), &mut |key, _| {
            oldest = Some(Bytes::copy_from_slice(key));
            ControlFlow::Break(())
        })?;
        Ok(oldest)
    }

    pub(super) fn forget_oldest_idempotency(&mut self, state: &mut dyn State) -> Result<(), Error> {
        if let Some(expiry) = self.oldest_expiry(state, IDEMPOTENCY_EXPIRY)?
            && let Some((_, record)) = split_expiry_key(&expiry)
        {
            state.delete(self.table, expiry);
            state.delete(self.table, record);
            self.meta.idempotency_records -= 1;
        }
        Ok(())
    }

    pub(super) fn find_next_expiry(&mut self, state: &dyn State) -> Result<(), Error> {
        let of_moments = self.moments.iter().map(|moment| moment.deadline_ms);
        self.next_expiry_ms =
            of_moments.chain(self.outcomes.next_expiry_ms()).fold(self.next_keyspace_work_ms(), u64::min);
        for kind in EXPIRIES {
            let next = &mut self.next_expiry_ms;
            state.range(self.table, &[kind], Some(&[kind + 1]), &mut |key, _| {
                if let Some((deadline, _)) = split_expiry_key(key) {
                    *next = (*next).min(deadline);
                }
                ControlFlow::Break(())
            })?;
        }
        Ok(())
    }

    /// Removes a key that expires from the size of the partition, and from its counters.
    fn subtract_expired(&mut self, state: &dyn State, record_key: &[u8]) -> Result<(), Error> {
        let record = state.get(self.table, record_key)?.map(Value::decode).transpose();
        let Some(value) = record.map_err(|source| self.damaged(source))? else { return Ok(()) };
        let (key, value_bytes) = (&record_key[1..], value.item.value.len());
        self.meta.bytes -= (key.len() + value_bytes) as u64;
        let old = Amount::of_key(key.len(), value_bytes, value.deadline_ms.is_some());
        self.counters.replace(key, old, Amount::default());
        Ok(())
    }
}
