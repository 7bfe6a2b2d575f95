//! Names, modes and limits of locks.

use bytes::Bytes;

/// Longest name of a lock, in bytes. The shortest is one byte.
pub const MAX_NAME_BYTES: usize = 512;
/// Longest name of an owner, in bytes. The shortest is one byte.
pub const MAX_OWNER_BYTES: usize = 255;
/// Longest idempotency key of a lock request, in bytes. The shortest is one byte.
pub const MAX_REQUEST_BYTES: usize = 255;
/// First byte of the names that members generate for requests without an idempotency key. No header can have it.
pub const UNNAMED_REQUEST: u8 = 0;
/// Longest description, in bytes.
pub const MAX_DESCRIPTION_BYTES: usize = 255;
/// Shortest lease, in milliseconds.
pub const MIN_TTL_MS: u64 = 500;
/// Longest lease: a day, in milliseconds.
pub const MAX_TTL_MS: u64 = 24 * 3600 * 1000;
/// Maximum number of locks in one renewal request.
pub const MAX_RENEWALS: usize = 256;
/// Largest body of a renewal request, in bytes. Fits [`MAX_RENEWALS`] of the longest names, each byte written as
/// `\u00XX`.
pub const MAX_RENEWALS_BODY_BYTES: usize = 1024 * 1024;
/// Longest wait: a day, in milliseconds.
pub const MAX_WAIT_MS: u64 = 24 * 3600 * 1000;
/// Time for which a disconnected client with an idempotency key keeps its position in the queue, in milliseconds.
pub const PLACE_KEPT_MS: u64 = 10_000;
/// Maximum number of clients that wait for one lock.
pub const MAX_WAITING: usize = 1024;
/// Maximum number of clients that share one lock.
pub const MAX_HOLDERS: usize = 1024;
/// Maximum number of waiting clients that a response lists.
pub const MAX_WAITING_SHOWN: usize = 100;

/// The name of a lock: 1 to [`MAX_NAME_BYTES`] bytes, any bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Name(Bytes);

/// A lock name has an invalid length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the name of the lock has {0} bytes; it must have 1 to {MAX_NAME_BYTES} bytes")]
pub struct NameError(usize);

impl Name {
    /// Creates a name after checking its length.
    pub fn new(bytes: Bytes) -> Result<Self, NameError> {
        if (1..=MAX_NAME_BYTES).contains(&bytes.len()) { Ok(Self(bytes)) } else { Err(NameError(bytes.len())) }
    }

    /// Returns the name's bytes, which need not be UTF-8.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

/// Whether a lock can have several holders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// One holder.
    Exclusive,
    /// Several holders.
    Shared,
}
