//! Keys, and the limits on keys and values.

use bytes::Bytes;

/// Longest key, in bytes. The shortest is one byte.
pub const MAX_KEY_BYTES: usize = 4096;
/// Largest value that any configuration may allow, in bytes; the default limit is [`DEFAULT_MAX_VALUE_BYTES`].
pub const MAX_VALUE_BYTES: usize = 8 * 1024 * 1024;
/// Default limit on the size of a value, in bytes.
pub const DEFAULT_MAX_VALUE_BYTES: usize = 1024 * 1024;
/// Longest `Idempotency-Key`, in bytes.
pub const MAX_IDEMPOTENCY_KEY_BYTES: usize = 255;
/// Maximum number of keys in one scan page of one partition.
pub const MAX_SCAN_KEYS: u32 = 1000;
/// Maximum number of keys in one touch request.
pub const MAX_TOUCHED: usize = 256;
/// Largest JSON body of a touch request, in bytes: the longest keys, each byte written as `\u00XX`.
pub const MAX_TOUCH_BODY_BYTES: usize = MAX_TOUCHED * (6 * MAX_KEY_BYTES + 64) + 64;
/// Maximum number of items in a batch.
pub const MAX_BATCH_ITEMS: usize = 256;
/// Largest JSON body of a batch, in bytes.
pub const MAX_BATCH_BODY_BYTES: usize = 4 * 1024 * 1024;
/// Longest time to live: 10 years, in milliseconds. The shortest is one millisecond.
pub const MAX_TTL_MS: u64 = 10 * 365 * 24 * 3600 * 1000;

/// Returns the first key after all keys with this prefix, if there is one.
pub fn after_prefix(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat().into())
}

/// A key: 1 to [`MAX_KEY_BYTES`] bytes, any bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Key(Bytes);

/// A key has an invalid length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the key is empty; a key has 1 to {MAX_KEY_BYTES} bytes")]
    Empty,
    #[error("the key has {0} bytes; a key has 1 to {MAX_KEY_BYTES} bytes")]
    TooLong(usize),
}

impl Key {
    /// Creates a key after checking its length.
    pub fn new(bytes: Bytes) -> Result<Self, KeyError> {
        match bytes.len() {
            0 => Err(KeyError::Empty),
            n if n > MAX_KEY_BYTES => Err(KeyError::TooLong(n)),
            _ => Ok(Self(bytes)),
        }
    }

    /// The bytes of the key.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

/// The consistency level of a read, which determines the replicas that may serve it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// The leader, under its lease; without a lease like `Quorum`.
    Linearizable,
    /// The leader, after a quorum has confirmed that it still leads. Assumes nothing about clocks.
    Quorum,
    /// Any replica, from what it has applied so far.
    Stale,
}
