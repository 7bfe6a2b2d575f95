//! The keys of a moment's records, and reads of the saved ones. `partition/record.rs` has the formats.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use annulus_types::id::MomentId;
use bytes::Bytes;

use crate::partition::record::{MOMENT, MOMENT_CONTENT, MOMENT_TALLY};
use crate::partition::table::{Error, Table};

/// The state of a key in the moment.
pub(super) const SAVED: u8 = 0;
/// The state of a key after a transaction that was prepared at the mark.
pub(super) const RESULT: u8 = 1;
/// The state of a key or a lease of a keyspace in the moment.
const OF_KEYSPACE: u8 = 2;
/// A batch ends with the record that reaches this size.
const BATCH_BYTES: usize = 1024 * 1024;

/// Consecutive records of a moment.
pub(crate) struct Batch {
    /// Keys without their prefix, and values.
    pub(crate) records: VecDeque<(Bytes, Bytes)>,
    /// The key after the last one here, without its prefix.
    pub(crate) next: Option<Bytes>,
}

/// A record that a readable moment has saved. It is empty if the key or the lease did not exist.
pub(crate) enum Saved {
    Value { key: Bytes, record: Bytes },
    OfKeyspace { key: Bytes, record: Bytes },
}

pub(super) fn moment_key(id: MomentId) -> Bytes {
    [&[MOMENT][..], &id.0.to_be_bytes()].concat().into()
}

pub(super) fn tally_key(id: MomentId) -> Bytes {
    [MOMENT_TALLY, &id.0.to_be_bytes()].concat().into()
}

/// Returns the prefix of all saved records and results of a moment.
pub(super) fn content_prefix(id: MomentId) -> Vec<u8> {
    [&[MOMENT_CONTENT][..], &id.0.to_be_bytes()].concat()
}

/// `kind` is [`SAVED`] or [`RESULT`].
pub(super) fn content_key(id: MomentId, kind: u8, key: &[u8]) -> Bytes {
    [&[MOMENT_CONTENT][..], &id.0.to_be_bytes(), &[kind], key].concat().into()
}

/// Returns the key of a record that a keyspace saves.
pub(crate) fn keyspace_content_key(id: MomentId, key: &[u8]) -> Bytes {
    content_key(id, OF_KEYSPACE, key)
}

/// Reads up to `limit` records whose keys are `prefix` followed by at least `from`.
pub(crate) fn read_batch(table: Table<'_>, prefix: &[u8], from: &[u8], limit: usize) -> Result<Batch, Error> {
    let (mut batch, mut bytes) = (Batch { records: VecDeque::new(), next: None }, 0);
    table.range(&[prefix, from].concat(), Some(&[prefix[0] + 1]), &mut |key, value| {
        let Some(key) = key.strip_prefix(prefix).map(Bytes::copy_from_slice) else { return ControlFlow::Break(()) };
        if batch.records.len() >= limit || bytes >= BATCH_BYTES {
            batch.next = Some(key);
            return ControlFlow::Break(());
        }
        bytes += key.len() + value.len();
        batch.records.push_back((key, Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })?;
    Ok(batch)
}

/// Reads up to `limit` records that a readable moment has saved. Also returns the start of the rest.
pub(crate) fn read_saved(
    table: Table<'_>,
    id: MomentId,
    from: &[u8],
    limit: usize,
) -> Result<(Vec<Saved>, Option<Bytes>), Error> {
    let Batch { records, next } = read_batch(table, &content_prefix(id), from, limit)?;
    let saved = records.into_iter().map(|(key, record)| match key[0] {
        OF_KEYSPACE => Saved::OfKeyspace { key: key.slice(1..), record },
        _ => Saved::Value { key: key.slice(1..), record },
    });
    Ok((saved.collect(), next))
}
