//! Changes the values of keys, and keeps their sizes and expiry records up to date.

use annulus_types::key::Key;
use bytes::Bytes;

use crate::changes::{Effect, Space};
use crate::partition::command::{Change, Condition, Outcome, Write};
use crate::partition::context::Context;
use crate::partition::expiry::HELD_RETRY_MS;
use crate::partition::moment::apply::Moments;
use crate::partition::record::{Meta, VALUE_EXPIRY, Value, expiry_key, value_key};
use crate::partition::table::{Error, Table};
use crate::partition::txn;
use crate::partition::usage::counters::Counters;
use crate::partition::usage::request::{Amount, Counts};

/// The totals of a partition's keys.
#[derive(Debug)]
pub(crate) struct Keys {
    /// Bytes of all keys and values.
    bytes: u64,
    /// Total number of deleted or expired keys.
    deletions: u64,
    counters: Counters,
}

/// The only way to change a key. It first saves the old record for the moments that need it.
pub(crate) struct KeyEditor<'a> {
    keys: &'a mut Keys,
    moments: &'a mut Moments,
}

impl Keys {
    pub(super) fn new(meta: &Meta) -> Self {
        Self { bytes: meta.bytes, deletions: meta.deletions, counters: Counters::default() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn deletions(&self) -> u64 {
        self.deletions
    }

    /// Continues to count the keys under these prefixes.
    pub(super) fn count_prefixes(&mut self, table: Table<'_>, prefixes: &[Bytes]) -> Result<Counts, Error> {
        self.counters.count(table, prefixes)
    }

    pub(super) fn edit<'a>(&'a mut self, moments: &'a mut Moments) -> KeyEditor<'a> {
        KeyEditor { keys: self, moments }
    }
}

impl KeyEditor<'_> {
    /// Applies a write if its condition holds.
    pub(super) fn write(&mut self, context: &mut Context<'_>, write: &Write) -> Result<Outcome, Error> {
        let record_key = value_key(write.key.bytes());
        let current = context.table().read(&record_key, Value::decode)?;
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
        self.change_from(context, context.version(), current, record_key, &write.change)
    }

    /// Changes a key, which gets this version.
    pub(super) fn change(
        &mut self,
        context: &mut Context<'_>,
        version: u64,
        key: &Key,
        change: &Change,
    ) -> Result<Outcome, Error> {
        let record_key = value_key(key.bytes());
        let current = context.table().read(&record_key, Value::decode)?;
        self.change_from(context, version, current, record_key, change)
    }

    fn change_from(
        &mut self,
        context: &mut Context<'_>,
        version: u64,
        current: Option<Value>,
        record_key: Bytes,
        change: &Change,
    ) -> Result<Outcome, Error> {
        if current.is_some() || matches!(change, Change::Put { .. } | Change::Update { .. }) {
            self.moments.save(context, &record_key)?;
        }
        let size = |value: &Bytes| (record_key.len() - 1 + value.len()) as u64;
        self.keys.bytes -= current.as_ref().map_or(0, |value| size(&value.item.value));
        let earlier_ms = current.as_ref().and_then(|value| value.deadline_ms);
        let after = |ttl_ms: &Option<u64>| ttl_ms.map(|ttl_ms| context.clock_ms().saturating_add(ttl_ms));
        let (value, deadline_ms, version) = match (change, &current) {
            (Change::Put { value, ttl_ms }, _) => (Some(value), after(ttl_ms), version),
            (Change::Update { value }, _) => (Some(value), earlier_ms, version),
            (Change::Touch { ttl_ms }, Some(Value { item, .. })) => (Some(&item.value), after(ttl_ms), item.version),
            (Change::Touch { .. }, None) => return Ok(Outcome::NotFound),
            (Change::Delete, _) => (None, None, version),
        };
        if let Some(earlier_ms) = earlier_ms.filter(|_| earlier_ms != deadline_ms) {
            context.delete(expiry_key(VALUE_EXPIRY, earlier_ms, &record_key));
        }
        if let Some(deadline_ms) = deadline_ms.filter(|_| earlier_ms != deadline_ms) {
            context.put(expiry_key(VALUE_EXPIRY, deadline_ms, &record_key), Bytes::new());
            context.schedule_expiry(deadline_ms);
        }
        let key = &record_key[1..];
        let old = current.as_ref().map(|old| Amount::of_key(key.len(), old.item.value.len(), earlier_ms.is_some()));
        let new = value.map(|value| Amount::of_key(key.len(), value.len(), deadline_ms.is_some()));
        self.keys.counters.replace(key, old.unwrap_or_default(), new.unwrap_or_default());
        Ok(match value {
            Some(value) => {
                self.keys.bytes += size(value);
                let record = Value::encode(version, deadline_ms, value);
                let ttl_ms = deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(context.clock_ms()));
                if !matches!(change, Change::Touch { .. }) {
                    let value = record.slice(record.len() - value.len()..);
                    context.note_change(Space::Keys, &record_key, Effect::Put { version, value, ttl_ms });
                }
                context.put(record_key, record);
                Outcome::Written { version, created: current.is_none(), ttl_ms }
            }
            None if current.is_none() => Outcome::NotFound,
            None => {
                self.keys.deletions += 1;
                context.note_change(Space::Keys, &record_key, Effect::Delete { version, is_expired: false });
                context.delete(record_key);
                Outcome::Deleted
            }
        })
    }

    /// Passes the keys that a transaction has written to [`Moments::keep_results`].
    pub(super) fn keep_results(
        &mut self,
        context: &mut Context<'_>,
        prepared: u64,
        actions: &[txn::Action],
    ) -> Result<(), Error> {
        self.moments.keep_results(context, prepared, actions)
    }

    /// Removes a key whose expiry record was just removed.
    pub(super) fn expire(&mut self, context: &mut Context<'_>, record_key: Bytes) -> Result<(), Error> {
        self.moments.save(context, &record_key)?;
        if let Some(value) = context.table().read(&record_key, Value::decode)? {
            let (key, value_bytes) = (&record_key[1..], value.item.value.len());
            self.keys.bytes -= (key.len() + value_bytes) as u64;
            let old = Amount::of_key(key.len(), value_bytes, value.deadline_ms.is_some());
            self.keys.counters.replace(key, old, Amount::default());
        }
        self.keys.deletions += 1;
        context.note_change(Space::Keys, &record_key, Effect::Delete { version: context.version(), is_expired: true });
        context.delete(record_key);
        Ok(())
    }

    /// Postpones the expiry of a value.
    pub(super) fn postpone_expiry(&mut self, context: &mut Context<'_>, record_key: Bytes) -> Result<(), Error> {
        let Some(Value { item, .. }) = context.table().read(&record_key, Value::decode)? else { return Ok(()) };
        self.moments.save(context, &record_key)?;
        let deadline_ms = context.clock_ms() + HELD_RETRY_MS;
        context.put(expiry_key(VALUE_EXPIRY, deadline_ms, &record_key), Bytes::new());
        context.put(record_key, Value::encode(item.version, Some(deadline_ms), &item.value));
        Ok(())
    }
}
