//! The ids of the store and its members, and the names of the keys that all clients use.

use annulus_core::id::{ClusterId, MemberId};
use annulus_core::partition::{Key, Scan};
use bytes::Bytes;

/// The cluster id of all simulated stores.
pub const CLUSTER: ClusterId = ClusterId(*b"annulus, in test");
const KEY_PREFIX: &str = "key-";

/// Returns the id of the member at this index.
pub fn member_id(index: usize) -> MemberId {
    MemberId::new(index as u64 + 1).expect("not 0")
}

/// Returns the index of the member with this id.
pub fn members_index(member: MemberId) -> usize {
    usize::try_from(member.get() - 1).expect("few members")
}

/// Returns the key with this number.
pub fn key_name(number: usize) -> Key {
    Key::new(Bytes::from(format!("{KEY_PREFIX}{number:02}"))).expect("a short key")
}

/// The inverse of [`key_name`].
pub fn key_number(name: &[u8]) -> Option<usize> {
    std::str::from_utf8(name).ok()?.strip_prefix(KEY_PREFIX)?.parse().ok()
}

/// A scan of all keys of one partition.
pub fn scan_all() -> Scan {
    Scan {
        prefix: Bytes::from_static(KEY_PREFIX.as_bytes()),
        after: None,
        limit: 1000,
        values: true,
        sizes: false,
        txns: None,
    }
}
