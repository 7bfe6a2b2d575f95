//! Keeps the outcomes of writes with idempotency keys, so that a retry does not write again.

use annulus_types::key::Key;
use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::codec;
use crate::partition::codec::write_write;
use crate::partition::command::{Change, Outcome, Write};
use crate::partition::context::Context;
use crate::partition::record::{IDEMPOTENCY_EXPIRY, Idempotency, Meta, expiry_key, idempotency_key};
use crate::partition::table::{Error, Table};
use crate::partition::{expiry, values};

/// Retention of a write's outcome under its idempotency key, on the partition clock.
const IDEMPOTENCY_KEPT_MS: u64 = 10 * 60 * 1000;
/// Maximum number of idempotency records per partition. The oldest is evicted first.
const MAX_IDEMPOTENCY_RECORDS: u64 = 16 * 1024;

/// The idempotency records of a partition.
#[derive(Debug, Clone)]
pub(super) struct KnownWrites {
    count: u64,
}

impl KnownWrites {
    pub(super) fn new(meta: &Meta) -> Self {
        Self { count: meta.idempotency_records }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Calls `apply` and keeps its outcome, unless the write may have been applied before.
    pub(super) fn apply_once(
        &mut self,
        context: &mut Context<'_>,
        write: &Write,
        apply: impl FnOnce(&mut Context<'_>) -> Result<Outcome, Error>,
    ) -> Result<Outcome, Error> {
        let Some(name) = &write.idempotency_key else {
            return apply(context);
        };
        let record_key = idempotency_key(write.key.bytes(), name);
        let digest = digest_of(write);
        if let Some(outcome) = known_outcome(context.table(), context.clock_ms(), &write.key, &record_key, &digest)? {
            return Ok(outcome);
        }
        if write.age_ms > 0 && self.may_have_forgotten(context, context.clock_ms().saturating_sub(write.age_ms))? {
            return Ok(Outcome::Forgotten);
        }
        let outcome = apply(context)?;
        if matches!(outcome, Outcome::StaleFence { .. } | Outcome::TooManyFences | Outcome::Blocked) {
            return Ok(outcome);
        }
        if self.count >= MAX_IDEMPOTENCY_RECORDS
            && let Some(oldest) = expiry::oldest(context.table(), IDEMPOTENCY_EXPIRY)?
        {
            context.delete(oldest.key);
            self.expire(context, oldest.record_key);
        }
        let deadline_ms = context.clock_ms().saturating_add(IDEMPOTENCY_KEPT_MS);
        context.insert(expiry_key(IDEMPOTENCY_EXPIRY, deadline_ms, &record_key), Bytes::new());
        context.put(record_key, Idempotency { deadline_ms, digest, outcome }.encode());
        self.count += 1;
        context.schedule_expiry(deadline_ms);
        Ok(outcome)
    }

    /// Removes a record whose expiry record was just removed.
    pub(super) fn expire(&mut self, context: &mut Context<'_>, record_key: Bytes) {
        context.delete(record_key);
        self.count -= 1;
    }

    /// Returns whether the outcome of a write that was first sent at `sent_ms` may have been removed. Records are
    /// removed oldest first, when they expire or when the limit is reached. Below the limit, any record that was
    /// evicted early would have expired by now.
    fn may_have_forgotten(&self, context: &Context<'_>, sent_ms: u64) -> Result<bool, Error> {
        let kept_until_ms = sent_ms.saturating_add(IDEMPOTENCY_KEPT_MS);
        if kept_until_ms <= context.clock_ms() {
            return Ok(true);
        }
        if self.count < MAX_IDEMPOTENCY_RECORDS {
            return Ok(false);
        }
        let oldest = expiry::oldest(context.table(), IDEMPOTENCY_EXPIRY)?;
        Ok(oldest.is_some_and(|oldest| kept_until_ms <= oldest.deadline_ms))
    }
}

/// The result of an earlier write with the same idempotency key.
pub(super) fn known_write(table: Table<'_>, clock_ms: u64, write: &Write) -> Result<Option<Outcome>, Error> {
    let Some(name) = &write.idempotency_key else { return Ok(None) };
    known_outcome(table, clock_ms, &write.key, &idempotency_key(write.key.bytes(), name), &digest_of(write))
}

fn known_outcome(
    table: Table<'_>,
    clock_ms: u64,
    key: &Key,
    record_key: &[u8],
    digest: &[u8; 32],
) -> Result<Option<Outcome>, Error> {
    let Some(known) = table.read(record_key, Idempotency::decode)? else { return Ok(None) };
    if known.digest != *digest {
        return Ok(Some(Outcome::IdempotencyConflict));
    }
    with_ttl(table, clock_ms, key, known.outcome).map(Some)
}

/// Adds the remaining time to the outcome of an earlier write, unless the key has another value by now.
fn with_ttl(table: Table<'_>, clock_ms: u64, key: &Key, outcome: Outcome) -> Result<Outcome, Error> {
    let Outcome::Written { version, created, .. } = outcome else { return Ok(outcome) };
    let current = values::get_at(table, key, clock_ms)?.filter(|item| item.version == version);
    Ok(Outcome::Written { version, created, ttl_ms: current.and_then(|item| item.ttl_ms) })
}

/// Returns the SHA-256 of the encoded write, excluding its idempotency key, age and fence.
fn digest_of(write: &Write) -> [u8; 32] {
    let value_bytes =
        if let Change::Put { value, .. } | Change::Update { value } = &write.change { value.len() } else { 0 };
    let mut writer = codec::Writer::with_capacity(64 + write.key.bytes().len() + value_bytes);
    write_write(&mut writer, &Write { idempotency_key: None, age_ms: 0, fence: None, ..write.clone() });
    Sha256::digest(writer.written()).into()
}
