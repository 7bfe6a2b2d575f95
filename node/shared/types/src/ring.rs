//! The partition of a key: the first 8 bytes of its SHA-256, as a position on a ring that is divided into equal arcs.

use sha2::{Digest, Sha256};

use crate::id::PartitionId;

/// Position of a key on the ring.
pub fn position(key: &[u8]) -> u64 {
    first_eight(&Sha256::digest(key))
}

/// The partition of a key. `partitions` is a power of two.
pub fn partition_of(key: &[u8], partitions: u32) -> PartitionId {
    assert!(partitions.is_power_of_two(), "partitions must be a power of two");
    // With one partition, the shift by 64 overflows, and the result is partition 0.
    let partition = position(key).checked_shr(64 - partitions.trailing_zeros()).unwrap_or(0);
    PartitionId(u32::try_from(partition).expect("fewer than 2^32 partitions"))
}

/// First 8 bytes of a digest, big-endian.
pub fn first_eight(digest: &[u8]) -> u64 {
    let bytes: [u8; 8] = digest[..8].try_into().expect("a SHA-256 digest has 32 bytes");
    u64::from_be_bytes(bytes)
}
