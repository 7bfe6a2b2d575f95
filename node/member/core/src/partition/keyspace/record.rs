//! The records of a keyspace. Numbers in keys are big-endian. The version of the keyspace's own record covers the others.
//!
//! ```text
//! 0x11 id                               keyspace     see `summary`
//! 0x12 id 0x01 key                      head         head hash:u64
//! 0x12 id 0x02 length:u32 key position  shortcut     previous:head
//! 0x12 id 0x03 lease                    lease        ttl_ms:u64 deadline_ms:u64
//! 0x12 id 0x04 deadline_ms lease        deadline     (empty)
//! 0x12 id 0x05 lease key                attached     (empty)
//! 0x12 id 0x06                          operations of the unfinished revision
//! 0x12 id 0x07 position                 change       head previous:head key:bytes value[..]
//! 0x12 id 0x08                          deletions    see `deletions`
//!
//! position  revision:u64 operation:u32 number:u32
//! head      position create_revision:u64 version:u64 lease:i64 value_bytes:u32
//! ```
//!
//! # Why only some changes have a shortcut
//!
//! A read of the past follows the `previous` heads of a key. An index of all changes would save these steps, but every put
//! would write one more page. With shortcuts, a read takes fewer than [`SHORTCUT_EVERY`] steps, and reads no large value.

use annulus_types::id::MomentId;
use annulus_types::tally::Tally;
use bytes::{Buf, BufMut, Bytes};

use crate::codec::{Codec, Error, Fixed, Result, Writer, encodings};
use crate::partition::keyspace::model::{Head, LeaseId, Position};
use crate::partition::moment::keyspace_content_key;

pub(super) const KEYSPACE: u8 = 0x11;
pub(super) const CONTENT: u8 = 0x12;

pub(super) const HEAD: u8 = 1;
pub(super) const SHORTCUT: u8 = 2;
pub(super) const LEASE: u8 = 3;
pub(super) const DEADLINE: u8 = 4;
pub(super) const ATTACHED: u8 = 5;
pub(super) const OPERATIONS: u8 = 6;
pub(super) const CHANGE: u8 = 7;
pub(super) const DELETIONS: u8 = 8;

/// Length of `0x12 id kind`.
pub(super) const PREFIX_BYTES: usize = 10;
/// Size with which a lease counts for the quota. A key counts with this size in addition to its name and value.
pub(super) const OVERHEAD_BYTES: u64 = 128;

const SHORTCUT_EVERY: u64 = 16;
const SHORTCUT_VALUE_BYTES: u32 = 16 * 1024;
const TRUNCATED: Error = Error::Truncated { what: "record of a keyspace" };

/// The newest head of a key. The default describes a key without a record.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Current {
    pub(super) head: Head,
    /// The hash of [`tally_of`]. With it, a write needs no read of the old value.
    pub(super) hash: u64,
}

/// A put or a delete.
#[derive(Debug, Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) head: Head,
    /// The default if the key had no record.
    pub(super) previous: Head,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Lease {
    pub(super) ttl_ms: u64,
    pub(super) deadline_ms: u64,
}

pub(super) fn keyspace_key(id: u64) -> Bytes {
    [&[KEYSPACE][..], &id.to_be_bytes()].concat().into()
}

pub(super) fn content_key(id: u64, kind: u8, parts: &[&[u8]]) -> Bytes {
    let mut key = Vec::with_capacity(PREFIX_BYTES + parts.iter().map(|part| part.len()).sum::<usize>());
    key.put_u8(CONTENT);
    key.put_u64(id);
    key.put_u8(kind);
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key.into()
}

pub(super) fn head_key(id: u64, key: &[u8]) -> Bytes {
    content_key(id, HEAD, &[key])
}

pub(super) fn change_key(id: u64, position: Position) -> Bytes {
    content_key(id, CHANGE, &[&ordered(position)])
}

pub(super) fn shortcut_key(id: u64, key: &[u8], position: Position) -> Bytes {
    let length = u32::try_from(key.len()).expect("keys have a limit");
    content_key(id, SHORTCUT, &[&length.to_be_bytes(), key, &ordered(position)])
}

pub(super) fn lease_key(id: u64, lease: LeaseId) -> Bytes {
    content_key(id, LEASE, &[&lease.to_be_bytes()])
}

pub(super) fn deadline_key(id: u64, deadline_ms: u64, lease: LeaseId) -> Bytes {
    content_key(id, DEADLINE, &[&deadline_ms.to_be_bytes(), &lease.to_be_bytes()])
}

pub(super) fn attached_key(id: u64, lease: LeaseId, key: &[u8]) -> Bytes {
    content_key(id, ATTACHED, &[&lease.to_be_bytes(), key])
}

/// Returns the key under which a moment saves a head or a lease.
pub(super) fn saved_key(moment: MomentId, id: u64, kind: u8, key: &[u8]) -> Bytes {
    keyspace_content_key(moment, &content_key(id, kind, &[key])[1..])
}

fn ordered(Position { revision, operation, number }: Position) -> [u8; 16] {
    (u128::from(revision) << 64 | u128::from(operation) << 32 | u128::from(number)).to_be_bytes()
}

/// Removes a number from the start of a record's key.
pub(super) fn take_number(key: &mut &[u8]) -> Result<u64> {
    key.try_get_u64().map_err(|_| TRUNCATED)
}

/// Whether the change with this head has a shortcut. Every delete has one.
pub(super) fn has_shortcut(head: &Head) -> bool {
    head.version.is_multiple_of(SHORTCUT_EVERY) || head.value_bytes > SHORTCUT_VALUE_BYTES
}

/// Returns the size with which a change counts for the quota.
pub(super) fn size_of_change(key: &[u8], head: &Head) -> u64 {
    OVERHEAD_BYTES + key.len() as u64 + u64::from(head.value_bytes)
}

/// Returns the tally of a key that exists. It covers the fields that clients see. Backups compute it with `Row::tally`.
pub(super) fn tally_of(key: &[u8], head: &Head, value: &[u8]) -> Tally {
    let numbers = [head.create_revision, head.position.revision, head.version, head.lease.cast_unsigned()];
    Tally::of_parts(&[key, numbers.map(u64::to_le_bytes).as_flattened(), value])
}

encodings! {
    fixed Current { head: Head, hash: u64 }
    fixed Lease { ttl_ms: u64, deadline_ms: u64 }
}

/// Removes a value from the start of a record.
pub(super) fn take<T: Fixed>(record: &mut &[u8]) -> Result<T> {
    T::take(record).ok_or(TRUNCATED)
}

/// Reads the value at the start of a record.
pub(super) fn decode<T: Fixed>(mut record: &[u8]) -> Result<T> {
    take(&mut record)
}

// No declaration fits, because the key and the value are borrowed.
impl<'a> Change<'a> {
    pub(super) fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(2 * Head::BYTES + 4 + self.key.len() + self.value.len());
        Head::write(&mut writer, &self.head);
        Head::write(&mut writer, &self.previous);
        writer.bytes(self.key);
        writer.raw(self.value);
        writer.finish()
    }

    pub(super) fn decode(mut record: &'a [u8]) -> Result<Self> {
        let (head, previous) = (take(&mut record)?, take(&mut record)?);
        let length: u32 = take(&mut record)?;
        let (key, value) = record.split_at_checked(length as usize).ok_or(TRUNCATED)?;
        Ok(Self { head, previous, key, value })
    }
}
