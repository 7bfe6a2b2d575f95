//! Names, settings and limits of keyspaces. A keyspace has the data model of etcd.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use bytes::Bytes;

/// Longest name of a keyspace, in bytes.
pub const MAX_NAME_BYTES: usize = 253;
/// Longest key that a put accepts, in bytes.
pub const MAX_KEY_BYTES: usize = 32 * 1024;
/// Largest request, in bytes, unless the keyspace has other [`RequestLimits`].
pub const MAX_REQUEST_BYTES: usize = 1536 * 1024;
/// Maximum number of comparisons of a transaction, and of operations in each branch, with the same exception.
pub const MAX_OPERATIONS: usize = 128;
/// Maximum number of keyspaces in one partition.
pub const MAX_PER_PARTITION: usize = 1024;
/// Allowed quotas, in bytes.
pub const QUOTA_BYTES: RangeInclusive<u64> = 1 << 20..=64 << 30;
/// Allowed limits on the size of a request, in bytes.
pub const REQUEST_BYTES: RangeInclusive<u64> = MAX_REQUEST_BYTES as u64..=32 << 20;
/// Allowed limits on the operations of a transaction.
pub const TXN_OPERATIONS: RangeInclusive<u64> = MAX_OPERATIONS as u64..=10_000;
/// Allowed lengths of the history, in milliseconds: ten seconds to ten years.
pub const HISTORY_MS: RangeInclusive<u64> = 10_000..=crate::key::MAX_TTL_MS;

/// The name of a keyspace. Its hash selects the partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Name(Bytes);

/// The text is not the name of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the name of a keyspace has 1 to {MAX_NAME_BYTES} lower-case letters, digits, `-`, `_` or `.`, and starts with a letter or digit"
)]
#[non_exhaustive]
pub struct NameError;

impl Name {
    /// The keyspace that an open store serves.
    pub const DEFAULT: Self = Self(Bytes::from_static(b"default"));

    /// Creates a name after checking its characters and its length.
    pub fn new(bytes: Bytes) -> Result<Self, NameError> {
        let is_valid = bytes.len() <= MAX_NAME_BYTES
            && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
            && bytes.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'));
        if is_valid { Ok(Self(bytes)) } else { Err(NameError) }
    }

    /// Returns the bytes of the name.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).expect("names are ASCII")
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        Self::new(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The settings of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Limit on the size of the current keys and leases. The history uses the rest, and at least an eighth of this size.
    pub quota_bytes: u64,
    /// Age at which revisions are compacted.
    pub history_ms: u64,
    pub requests: RequestLimits,
}

/// The limits on the requests of the KV service. The defaults are the lowest ones, so only a larger request needs these settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// Size as protobuf.
    pub bytes: u64,
    /// Number of comparisons of a transaction, and of operations in each branch.
    pub operations: u64,
}

impl RequestLimits {
    /// The limits of an etcd with default settings. Other ones need format level 16.
    pub const DEFAULT: Self = Self { bytes: MAX_REQUEST_BYTES as u64, operations: MAX_OPERATIONS as u64 };

    /// Returns these limits with the given changes.
    pub fn with(self, bytes: Option<u64>, operations: Option<u64>) -> Self {
        Self { bytes: bytes.unwrap_or(self.bytes), operations: operations.unwrap_or(self.operations) }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self { quota_bytes: 2 << 30, history_ms: 3_600_000, requests: RequestLimits::DEFAULT }
    }
}
