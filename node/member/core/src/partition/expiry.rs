//! Reads the expiry records. A record expires only through an `Expire` entry, at the clock in that entry.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::partition::record::{EXPIRIES, FENCE, IDEMPOTENCY, Meta, split_expiry_key};
use crate::partition::table::{Error, Table};

/// Maximum number of records that one `Expire` entry removes.
pub(super) const MAX_EXPIRED_PER_ENTRY: usize = 256;
/// Delay before expiry is retried for a key or lock that an open transaction holds.
pub(super) const HELD_RETRY_MS: u64 = 200;

/// An expiry record.
pub(super) struct Expiry {
    pub(super) key: Bytes,
    pub(super) deadline_ms: u64,
    /// Key of the record that expires.
    pub(super) record_key: Bytes,
}

/// Returns up to `most` expiries of one kind that are due at `clock_ms`.
pub(super) fn due(table: Table<'_>, kind: u8, clock_ms: u64, most: usize) -> Result<Vec<Expiry>, Error> {
    let mut due = Vec::new();
    table.visit_kind(kind, &mut |key, _| match split_expiry_key(key) {
        Some((deadline_ms, record_key)) if deadline_ms <= clock_ms && due.len() < most => {
            due.push(Expiry { key: Bytes::copy_from_slice(key), deadline_ms, record_key });
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    })?;
    Ok(due)
}

/// Returns the first expiry of one kind.
pub(super) fn oldest(table: Table<'_>, kind: u8) -> Result<Option<Expiry>, Error> {
    let mut oldest = None;
    table.visit_kind(kind, &mut |key, _| {
        if let Some((deadline_ms, record_key)) = split_expiry_key(key) {
            oldest = Some(Expiry { key: Bytes::copy_from_slice(key), deadline_ms, record_key });
        }
        ControlFlow::Break(())
    })?;
    Ok(oldest)
}

/// Returns the earliest deadline of all kinds, or `u64::MAX`.
pub(super) fn earliest_ms(table: Table<'_>) -> Result<u64, Error> {
    let mut earliest_ms = u64::MAX;
    for kind in EXPIRIES {
        table.visit_kind(kind, &mut |key, _| {
            if let Some((deadline_ms, _)) = split_expiry_key(key) {
                earliest_ms = earliest_ms.min(deadline_ms);
            }
            ControlFlow::Break(())
        })?;
    }
    Ok(earliest_ms)
}

/// Panics if an expiry has no record or is not scheduled, or if `meta` miscounts the records that always expire.
pub(super) fn check(table: Table<'_>, meta: &Meta, next_expiry_ms: u64) -> Result<(), Error> {
    let (mut idempotency_records, mut fences) = (0, 0);
    let mut first_expiry = u64::MAX;
    let mut missing = Vec::new();
    table.range(&[], None, &mut |key, value| {
        match key[0] {
            IDEMPOTENCY => idempotency_records += 1,
            FENCE => fences += 1,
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
        assert!(table.get(&record)?.is_some(), "every expiry refers to an existing record");
    }
    assert_eq!(idempotency_records, meta.idempotency_records, "idempotency records are counted");
    assert_eq!(fences, meta.fences, "fences are counted");
    assert!(next_expiry_ms <= first_expiry, "no expiry is before next_expiry_ms");
    Ok(())
}
