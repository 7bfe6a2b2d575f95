//! The small records that a lane has read ahead. No I/O.
//!
//! A lane that reads from the disk looks up the key of an entry three times: ahead, in the rehearsal, and to apply it. Only the first
//! lookup has to search the runs and the table.

use annulus_core::state::TableId;
use bytes::Bytes;
use twox_hash::XxHash3_64;

const SLOTS: usize = 512;
/// Maximum size of a key and its value.
const MAX_BYTES: usize = 1024;

/// Stored records of one checkpoint, in a hash table. A collision replaces the older one.
#[derive(Debug, Default)]
pub(super) struct RecentRecords(Vec<Option<Slot>>);

#[derive(Debug, Clone)]
struct Slot {
    table: TableId,
    hash: u64,
    /// The key, and then the value.
    bytes: Bytes,
    key_bytes: usize,
    exists: bool,
}

impl RecentRecords {
    /// `value` is `None` if the key has no record.
    pub(super) fn insert(&mut self, table: TableId, key: &[u8], value: Option<&[u8]>) {
        let (hash, content) = (XxHash3_64::oneshot(key), value.unwrap_or_default());
        if key.len() + content.len() <= MAX_BYTES {
            let bytes = [key, content].concat().into();
            self.0.resize(SLOTS, None);
            self.0[hash as usize % SLOTS] =
                Some(Slot { table, hash, bytes, key_bytes: key.len(), exists: value.is_some() });
        }
    }

    /// Returns the result of a get, if it is known.
    pub(super) fn get(&self, table: TableId, key: &[u8]) -> Option<Option<Bytes>> {
        let hash = (!self.0.is_empty()).then(|| XxHash3_64::oneshot(key))?;
        let slot = self.0[hash as usize % SLOTS].as_ref()?;
        let is_same = slot.hash == hash && slot.table == table && slot.bytes[..slot.key_bytes] == *key;
        is_same.then(|| slot.exists.then(|| slot.bytes.slice(slot.key_bytes..)))
    }
}
