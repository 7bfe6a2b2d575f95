//! The records in etcd's buckets. Numbers are big-endian.
//!
//! ```text
//! bucket   key                           value
//! key      revision                      KeyValue                     a put
//!          revision 't'                  KeyValue with only the key   a deletion
//!          revision                      (empty)                      from `etcdutl snapshot restore --bump-revision`
//! lease    id:i64                        Lease
//! authUsers  name                        User
//! authRoles  name                        Role
//! meta     "scheduledCompactRev"         revision                     the last compaction that has started
//!          "finishedCompactRev"          revision                     the last one that has ended
//!          "storageVersion"              text, such as "3.6.0"        since etcd 3.6
//!
//! revision   main:u64 '_' sub:u64        `sub` counts the changes of one transaction
//! ```
//!
//! The bucket `key` has all changes that are not compacted, and the last put of each key. The other buckets have the members
//! and alarms.

use bytes::{Buf, Bytes};
use prost::Message;

pub(crate) const KEY: &str = "key";
pub(crate) const LEASE: &str = "lease";
pub(crate) const USERS: &str = "authUsers";
pub(crate) const ROLES: &str = "authRoles";
pub(crate) const META: &str = "meta";
/// The buckets that etcd creates, in ascending order.
pub(crate) const ALL: [&str; 10] =
    ["alarm", "auth", ROLES, USERS, "cluster", KEY, LEASE, "members", "members_removed", META];
pub(crate) const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
pub(crate) const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";

pub(crate) const REVISION_BYTES: usize = 17;
/// etcd grants no longer lease.
const MAX_TTL_S: u64 = 9_000_000_000;

/// A key after a put.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyValue {
    #[prost(bytes = "bytes", tag = 1)]
    pub key: Bytes,
    #[prost(uint64, tag = 2)]
    pub create_revision: u64,
    #[prost(uint64, tag = 3)]
    pub mod_revision: u64,
    #[prost(uint64, tag = 4)]
    pub version: u64,
    #[prost(bytes = "bytes", tag = 5)]
    pub value: Bytes,
    /// 0 without a lease.
    #[prost(int64, tag = 6)]
    pub lease: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Lease {
    #[prost(int64, tag = 1)]
    pub(crate) id: i64,
    #[prost(uint64, tag = 2)]
    pub(crate) ttl_s: u64,
}

/// A user, without the hash of its password.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct User {
    #[prost(string, tag = 1)]
    pub name: String,
    #[prost(string, repeated, tag = 3)]
    pub roles: Vec<String>,
}

/// A named set of rights.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Role {
    #[prost(string, tag = 1)]
    pub name: String,
    #[prost(message, repeated, tag = 2)]
    pub permissions: Vec<Permission>,
}

/// A right on a range. Without an end, the range has one key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Permission {
    #[prost(int32, tag = 1)]
    pub kind: i32,
    #[prost(bytes = "bytes", tag = 2)]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = 3)]
    pub range_end: Bytes,
}

impl Permission {
    /// The kind that allows only reads.
    pub const READ: i32 = 0;
    /// The kind that allows only writes.
    pub const WRITE: i32 = 1;
    /// The kind that allows both.
    pub const READ_AND_WRITE: i32 = 2;
}

/// A record of the bucket `key`.
pub(crate) enum Change {
    Put(KeyValue),
    Deletion {
        key: Bytes,
    },
    /// It only raises the revision.
    Bump,
}

pub(crate) fn encode_revision(main: u64, sub: u64) -> Vec<u8> {
    [&main.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat()
}

/// Returns the main part of a revision.
pub(crate) fn decode_revision(mut bytes: &[u8]) -> Option<u64> {
    let is_valid = bytes.len() == REVISION_BYTES && bytes[size_of::<u64>()] == b'_';
    is_valid.then(|| bytes.get_i64()).and_then(|main| main.try_into().ok())
}

/// Returns a change with its revision.
pub(crate) fn decode_change(key: &[u8], value: Bytes) -> Option<(u64, Change)> {
    let (revision, mark) = key.split_at_checked(REVISION_BYTES)?;
    let (revision, is_empty, item) = (decode_revision(revision)?, value.is_empty(), KeyValue::decode(value).ok()?);
    let is_put = item.mod_revision == revision
        && (1..=revision).contains(&item.create_revision)
        && item.version.cast_signed() > 0;
    let change = match mark {
        [] if is_empty => Change::Bump,
        _ if item.key.is_empty() => return None,
        [] if is_put => Change::Put(item),
        b"t" => Change::Deletion { key: item.key },
        _ => return None,
    };
    Some((revision, change))
}

pub(crate) fn decode_lease(key: &[u8], value: Bytes) -> Option<Lease> {
    Lease::decode(value).ok().filter(|lease| lease.id != 0 && key == lease.id.to_be_bytes() && lease.ttl_s <= MAX_TTL_S)
}

/// Returns the major and the minor number of a storage version.
pub(crate) fn decode_version(text: &[u8]) -> Option<(u32, u32)> {
    let mut numbers = str::from_utf8(text).ok()?.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}
