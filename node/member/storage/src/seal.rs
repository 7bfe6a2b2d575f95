//! The checksum that follows each stored value. It covers the key too, and also protects the value in the cache.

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
    // Three short updates take much longer than a copy.
    if let Some(joined) = [0; 192].get_mut(..8 + key.len() + value.len()) {
        joined[..8].copy_from_slice(&(key.len() as u64).to_le_bytes());
        joined[8..][..key.len()].copy_from_slice(key);
        joined[8 + key.len()..].copy_from_slice(value);
        return crc32fast::hash(joined);
    }
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(key);
    hasher.update(value);
    hasher.finalize()
}

/// Returns the value without its checksum, or `None` if that does not match.
pub(super) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Option<&'a [u8]> {
    let (value, stored) = sealed.split_last_chunk::<CHECKSUM_BYTES>()?;
    (checksum(key, value).to_le_bytes() == *stored).then_some(value)
}
