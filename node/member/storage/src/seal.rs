//! The checksum that follows each stored value. It covers the key too, and also protects the value in the cache.

use std::sync::LazyLock;

use crc32fast::Hasher;

/// Bytes of the checksum after each value.
pub(super) const CHECKSUM_BYTES: usize = 4;

/// Returns the value followed by its checksum.
pub(super) fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(value.len() + CHECKSUM_BYTES);
    sealed.extend_from_slice(value);
    sealed.extend_from_slice(&checksum(key, value).to_le_bytes());
    sealed
}

/// Returns the CRC-32 of a record.
pub(super) fn checksum(key: &[u8], value: &[u8]) -> u32 {
    // Each update has a fixed cost, which matters in a scan of small records.
    static AFTER_LENGTH: LazyLock<[Hasher; 256]> = LazyLock::new(|| std::array::from_fn(after_length));
    let mut hasher = AFTER_LENGTH.get(key.len()).cloned().unwrap_or_else(|| after_length(key.len()));
    hasher.update(key);
    hasher.update(value);
    hasher.finalize()
}

fn after_length(key_bytes: usize) -> Hasher {
    let mut hasher = Hasher::new();
    hasher.update(&(key_bytes as u64).to_le_bytes());
    hasher
}

/// Returns the value without its checksum, or `None` if that does not match.
pub(super) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Option<&'a [u8]> {
    let (value, stored) = sealed.split_last_chunk::<CHECKSUM_BYTES>()?;
    (checksum(key, value).to_le_bytes() == *stored).then_some(value)
}
