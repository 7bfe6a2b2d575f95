//! The sizes with which requests and messages count in memory budgets, and the costs of writes.

use std::time::Duration;

use annulus_types::id::GroupId;
use bytes::Bytes;

use crate::lane::{Operation, Writes};
use crate::message::{Body, PeerMessage};
use crate::partition::keyspace::Request;

/// From this size, a payload is large. Queues keep some room that only smaller ones may use.
pub const LARGE_BYTES: usize = 64 * 1024;
/// Approximate memory of a request or a message in addition to its payload.
const OVERHEAD_BYTES: usize = 256;
/// Approximate memory of an entry or a record in addition to its payload.
const RECORD_OVERHEAD_BYTES: usize = 96;
/// Assumed times to send, store and apply an entry: a small one, one that reads ranges, and each byte.
const ENTRY_COST: Duration = Duration::from_micros(20);
const RANGES_COST: Duration = Duration::from_millis(1);
const NANOS_PER_BYTE: u64 = 5;

/// Returns whether `bytes` may be added to `used`. A payload that exceeds the limit is accepted while little is used, so that the largest
/// value fits into each budget.
pub(super) fn fits(used: usize, bytes: usize, limit: usize) -> bool {
    used + bytes <= limit || used < limit / 4
}

/// Returns the size of a request that adds data. Other requests are small, and many of them free memory.
pub fn of_write(operation: &Operation) -> Option<usize> {
    operation.added_bytes().filter(|bytes| *bytes > 0).map(|bytes| OVERHEAD_BYTES + bytes)
}

/// Returns the time that a request will take in later rounds, where it is not measured.
pub(super) fn later_cost(operation: &Operation) -> Duration {
    let of_entry = match operation {
        Operation::Keyspace(Request::Write(_, command)) if command.reads_ranges() => RANGES_COST,
        _ if operation.is_write() => ENTRY_COST,
        _ => return Duration::ZERO,
    };
    of_entry + Duration::from_nanos(operation.added_bytes().unwrap_or(0) as u64 * NANOS_PER_BYTE)
}

/// Returns the size of a message that extends the log or the snapshot of a partition. An append without entries counts too, because it
/// must not overtake earlier appends.
pub fn of_append(message: &PeerMessage) -> Option<usize> {
    let bytes = match &message.body {
        _ if message.group == GroupId::MAP => return None,
        Body::Raft { message: raft, .. } if message.is_append() => {
            raft.entries.iter().map(|entry| RECORD_OVERHEAD_BYTES + entry.data.len()).sum()
        }
        Body::Chunk(chunk) => of_records(&chunk.records),
        _ => return None,
    };
    Some(OVERHEAD_BYTES + bytes)
}

/// Returns the size of the entries and records that a round writes.
pub fn of_round(writes: &Writes) -> usize {
    let sizes = writes.groups().iter().flat_map(|write| {
        let entries = write.entries.iter().map(|entry| RECORD_OVERHEAD_BYTES + entry.data.len());
        entries.chain(write.staged.iter().map(|staged| of_records(&staged.records)))
    });
    sizes.sum()
}

fn of_records(records: &[(Bytes, Bytes)]) -> usize {
    records.iter().map(|(key, value)| RECORD_OVERHEAD_BYTES + key.len() + value.len()).sum()
}
