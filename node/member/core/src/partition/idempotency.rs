//! Keeps the outcomes of writes with idempotency keys, so that a retry does not write again.
//!
//! From the fifth rules on, outcomes share records: see `outcomes`. Before that, each has its own record and an expiry record.
//! A retry looks in both places, because its entry can have other rules than the first attempt.

use annulus_types::key::Key;
use annulus_types::tally::Tally;
use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::codec::{Writer, encodings};
use crate::partition::codec::write_write;
use crate::partition::command::{Outcome, Write};
use crate::partition::context::{Context, Pending, Unwritten};
use crate::partition::entry::{Command, Rules};
use crate::partition::outcomes::{Outcomes, Queued};
use crate::partition::record::{IDEMPOTENCY_EXPIRY, Idempotency, Meta, WRITE_OUTCOMES, expiry_key, idempotency_key};
use crate::partition::table::{Error, Table};
use crate::partition::{expiry, values};

/// Retention of a write's outcome under its idempotency key, on the partition clock.
const IDEMPOTENCY_KEPT_MS: u64 = 10 * 60 * 1000;
/// Number of newer outcomes in a partition from which an outcome can be evicted.
const MAX_OUTCOMES: u64 = 16 * 1024;

/// The outcome of a write in a batch. Its size does not depend on the key, which limits the reads at the start of a replica.
#[derive(Debug)]
struct Batched {
    /// See [`name_of`].
    name: [u8; 16],
    /// See [`short_digest_of`].
    digest: u64,
    outcome: Outcome,
}

encodings! {
    struct Batched { name: [u8; 16], digest: u64, outcome: Outcome }
}

impl Queued for Batched {
    const KIND: u8 = WRITE_OUTCOMES;
    const KEPT_MS: u64 = IDEMPOTENCY_KEPT_MS;
    /// A batch has fewer than 128 outcomes. So an eviction leaves at least [`MAX_OUTCOMES`].
    const MAX_COUNT: u64 = MAX_OUTCOMES + 128;

    fn hash(&self) -> u32 {
        hash_of(self.name)
    }
}

/// The outcomes of the writes of a partition.
#[derive(Debug)]
pub(super) struct KnownWrites {
    /// Number of outcomes that have their own records.
    record_count: u64,
    batches: Outcomes<Batched>,
}

impl KnownWrites {
    pub(super) fn load(table: Table<'_>, meta: &Meta) -> Result<Self, Error> {
        Ok(Self { record_count: meta.idempotency_records, batches: Outcomes::load(table)? })
    }

    /// Returns a copy for the rehearsal of a command. The index is too large for that, so this function does the reads that depend on it.
    pub(super) fn copy(&self, table: Table<'_>, clock_ms: u64, command: &Command) -> Result<Self, Error> {
        let mut added = 0;
        for write in command.writes().iter().filter(|write| write.idempotency_key.is_some()) {
            self.outcome_of(table, clock_ms, write)?;
            added += 1;
        }
        self.batches.rehearse(table, added, matches!(command, Command::Expire).then_some(clock_ms))?;
        Ok(Self { record_count: self.record_count, batches: Outcomes::default() })
    }

    pub(super) fn read_ahead(&self, table: Table<'_>, write: &Write) {
        if let Some(name) = write.idempotency_key.as_ref().filter(|_| self.record_count > 0) {
            table.read_ahead(&idempotency_key(write.key.bytes(), name));
        }
    }

    pub(super) fn record_count(&self) -> u64 {
        self.record_count
    }

    /// Calls `apply` and keeps its outcome, unless the write may have been applied before.
    pub(super) fn apply_once(
        &mut self,
        context: &mut Context<'_>,
        write: &Write,
        apply: impl FnOnce(&mut Context<'_>) -> Result<Outcome, Error>,
    ) -> Result<Outcome, Error> {
        let Some(name) = name_of(write) else { return apply(context) };
        if let Some(outcome) = self.find(context.table(), context.clock_ms(), write, name)? {
            return Ok(outcome);
        }
        if write.age_ms > 0 && self.may_have_forgotten(context, context.clock_ms().saturating_sub(write.age_ms))? {
            return Ok(Outcome::Forgotten);
        }
        let outcome = apply(context)?;
        match outcome {
            Outcome::StaleFence { .. } | Outcome::TooManyFences | Outcome::Blocked => {}
            _ if context.rules() < Rules::Fifth => self.add_record(context, write, outcome)?,
            _ => self.batches.push(context, &Batched { name, digest: short_digest_of(write), outcome })?,
        }
        Ok(outcome)
    }

    /// Returns the result of an earlier write with the same idempotency key.
    pub(super) fn outcome_of(&self, table: Table<'_>, clock_ms: u64, write: &Write) -> Result<Option<Outcome>, Error> {
        name_of(write).map_or(Ok(None), |name| self.find(table, clock_ms, write, name))
    }

    fn find(&self, table: Table<'_>, clock_ms: u64, write: &Write, name: [u8; 16]) -> Result<Option<Outcome>, Error> {
        let batched = self.batches.find(table, hash_of(name))?.into_iter().find(|(known, _)| known.name == name);
        let known = match (batched, &write.idempotency_key) {
            (Some((known, _)), _) => Some((known.outcome, known.digest == short_digest_of(write))),
            (None, Some(text)) if self.record_count > 0 => table
                .read(&idempotency_key(write.key.bytes(), text), Idempotency::decode)?
                .map(|known| (known.outcome, known.digest == digest_of(write))),
            (None, _) => None,
        };
        match known {
            Some((outcome, true)) => with_ttl(table, clock_ms, &write.key, outcome).map(Some),
            Some((_, false)) => Ok(Some(Outcome::IdempotencyConflict)),
            None => Ok(None),
        }
    }

    /// Stores an outcome in its own record.
    fn add_record(&mut self, context: &mut Context<'_>, write: &Write, outcome: Outcome) -> Result<(), Error> {
        if self.record_count >= MAX_OUTCOMES
            && let Some(oldest) = expiry::oldest(context.table(), IDEMPOTENCY_EXPIRY)?
        {
            context.delete(oldest.key);
            self.expire(context, oldest.record_key);
        }
        let record_key = idempotency_key(write.key.bytes(), write.idempotency_key.as_deref().unwrap_or_default());
        let deadline_ms = context.clock_ms().saturating_add(IDEMPOTENCY_KEPT_MS);
        context.insert(expiry_key(IDEMPOTENCY_EXPIRY, deadline_ms, &record_key), Bytes::new());
        context.insert(record_key, Idempotency { deadline_ms, digest: digest_of(write), outcome }.encode());
        self.record_count += 1;
        context.schedule_expiry(deadline_ms);
        Ok(())
    }

    /// Removes a record whose expiry record was just removed.
    pub(super) fn expire(&mut self, context: &mut Context<'_>, record_key: Bytes) {
        context.delete(record_key);
        self.record_count -= 1;
    }

    pub(super) fn expire_batches(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        self.batches.expire(context)
    }

    pub(super) fn next_batch_expiry_ms(&self) -> Option<u64> {
        self.batches.next_expiry_ms()
    }

    pub(super) fn take_unwritten(&mut self) -> Option<Unwritten> {
        self.batches.take_unwritten()
    }

    /// Panics if the index differs from the batches.
    pub(super) fn check(&self, table: Table<'_>, pending: &Pending) -> Result<(), Error> {
        self.batches.check(table, pending)
    }

    /// Returns whether the outcome of a write that was first sent at `sent_ms` may have been removed. Outcomes are
    /// removed oldest first, when they expire or when the limit is reached. Below the limit, any outcome that was
    /// evicted early would have expired by now.
    fn may_have_forgotten(&self, context: &Context<'_>, sent_ms: u64) -> Result<bool, Error> {
        let kept_until_ms = sent_ms.saturating_add(IDEMPOTENCY_KEPT_MS);
        let may_be_evicted = self.batches.count() >= MAX_OUTCOMES && Some(sent_ms) <= self.batches.began_ms();
        if kept_until_ms <= context.clock_ms() || may_be_evicted {
            return Ok(true);
        }
        if self.record_count < MAX_OUTCOMES {
            return Ok(false);
        }
        let oldest = expiry::oldest(context.table(), IDEMPOTENCY_EXPIRY)?;
        Ok(oldest.is_some_and(|oldest| kept_until_ms <= oldest.deadline_ms))
    }
}

/// Adds the remaining time to the outcome of an earlier write, unless the key has another value by now.
fn with_ttl(table: Table<'_>, clock_ms: u64, key: &Key, outcome: Outcome) -> Result<Outcome, Error> {
    let Outcome::Written { version, created, .. } = outcome else { return Ok(outcome) };
    let current = values::get_at(table, key, clock_ms)?.filter(|item| item.version == version);
    Ok(Outcome::Written { version, created, ttl_ms: current.and_then(|item| item.ttl_ms) })
}

/// Returns the start of the SHA-256 of the key and the idempotency key. So no client can choose the name of another client's write.
fn name_of(write: &Write) -> Option<[u8; 16]> {
    let hash = Sha256::digest(idempotency_key(write.key.bytes(), write.idempotency_key.as_ref()?));
    Some(std::array::from_fn(|at| hash[at]))
}

fn hash_of([a, b, c, d, ..]: [u8; 16]) -> u32 {
    u32::from_le_bytes([a, b, c, d])
}

/// Returns a quick hash. It only detects that a client has used its own idempotency key for two different writes.
fn short_digest_of(write: &Write) -> u64 {
    Tally::of_parts(&[encoded(write).written()]).hash
}

fn digest_of(write: &Write) -> [u8; 32] {
    Sha256::digest(encoded(write).written()).into()
}

/// Encodes the write without its idempotency key, age and fence.
fn encoded(write: &Write) -> Writer {
    let mut writer = Writer::with_capacity(64 + write.size());
    write_write(&mut writer, &Write { idempotency_key: None, age_ms: 0, fence: None, ..write.clone() });
    writer
}
