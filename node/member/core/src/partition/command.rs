//! Key operations of a partition and their results. The HTTP handlers build them and check all limits.

use annulus_types::key::Key;
use bytes::Bytes;

use crate::partition::fence::Fence;

/// The precondition of a write. Versions are Raft indexes, so the version of a key only increases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    Always,
    /// `If-Match: *`
    Exists,
    /// `If-None-Match: *`
    Absent,
    /// `If-Match: "v"`
    Version(u64),
}

/// A change to one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    pub key: Key,
    pub condition: Condition,
    pub change: Change,
    /// A retry with the same key and content returns the first outcome and does not write again.
    pub idempotency_key: Option<Bytes>,
    /// Time since the client first sent this write, or 0 if unknown. Requires an idempotency key and format level 2.
    pub age_ms: u64,
    /// The write is rejected if a newer holder of this lock has written to the partition.
    pub fence: Option<Fence>,
}

impl Write {
    /// Returns the total size of the key, the value and the idempotency key.
    pub fn size(&self) -> usize {
        let value = match &self.change {
            Change::Put { value, .. } | Change::Update { value } => value.len(),
            Change::Touch { .. } | Change::Delete => 0,
        };
        self.key.bytes().len() + value + self.idempotency_key.as_ref().map_or(0, Bytes::len)
    }
}

/// The effect of a write on its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    Put {
        value: Bytes,
        /// The key expires after this time, never earlier. With `None`, it does not expire.
        ttl_ms: Option<u64>,
    },
    /// Sets the value and keeps the expiry time. A missing key is created without a TTL. Requires format level 2.
    Update {
        value: Bytes,
    },
    /// Sets the TTL and keeps the value and the version. Has no effect on a missing key. Requires format level 3.
    Touch {
        /// Remaining time in milliseconds; `None`: the key does not expire.
        ttl_ms: Option<u64>,
    },
    Delete,
}

/// The result of a [`Write`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Written {
        /// The key's new version.
        version: u64,
        /// Whether the key was absent before.
        created: bool,
        /// Remaining time of the key in milliseconds, if it expires. Only from format level 2.
        ttl_ms: Option<u64>,
    },
    Deleted,
    /// The key does not exist. Nothing changed.
    NotFound,
    /// The condition did not hold. Nothing changed.
    ConditionFailed {
        /// The current version, or `None` if the key does not exist.
        current: Option<u64>,
    },
    /// The idempotency key was used for another write before. Nothing changed.
    IdempotencyConflict,
    /// The token no longer holds the lock, or the partition has seen a newer token. Nothing changed.
    StaleFence {
        /// The newest token that the partition has seen.
        newest: Option<u64>,
    },
    /// The partition has reached its limit of fences. Nothing changed.
    TooManyFences,
    /// An open transaction holds the key. Nothing changed: try again.
    Blocked,
    /// The write may have been done earlier, and its outcome may have been removed since. Nothing changed. Only for writes with
    /// [`Write::age_ms`].
    Forgotten,
}

/// A key's value as read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Item {
    /// The Raft index at which it was last written.
    pub version: u64,
    pub value: Bytes,
    /// Remaining time of the key in milliseconds, if it expires. Only in replies to [`Get`](crate::request::Operation::Get) and
    /// [`Scan`](crate::request::Operation::Scan), and only from format level 2.
    pub ttl_ms: Option<u64>,
}

impl Item {
    /// Replaces the value with a size, as a little-endian `u32`. So pages of sizes need no messages of their own.
    #[must_use]
    pub fn with_size(self, bytes: usize) -> Self {
        Self { value: Bytes::copy_from_slice(&u32::try_from(bytes).unwrap_or(u32::MAX).to_le_bytes()), ..self }
    }

    /// Returns the size that [`Self::with_size`] has set.
    pub fn size(&self) -> Option<u32> {
        self.value[..].try_into().ok().map(u32::from_le_bytes)
    }
}

/// The values of some keys of one partition at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Many {
    /// Values in the order of the request, with `None` for missing keys.
    pub items: Vec<Option<Item>>,
    /// Total number of deleted or expired keys in the partition. If it is the same in two reads, a key that is absent
    /// in both was also absent in between.
    pub deletions: u64,
}

/// A request for one page of one partition's keys, in key order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scan {
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// At most this many keys (1 to [`MAX_SCAN_KEYS`](annulus_types::key::MAX_SCAN_KEYS)).
    pub limit: u32,
    /// Whether to return values.
    pub values: bool,
    /// Whether each item has the [size](Item::with_size) instead of its value. Only without `values`, and from format level 16.
    pub sizes: bool,
    /// Requests a [`TxnReport`]. Requires format level 3.
    pub txns: Option<TxnQuery>,
}

/// A query for recent transactions on the keys of a scan.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TxnQuery {
    /// Selects transactions that ended within this time, in microseconds.
    pub within_us: u64,
    /// Selects transactions that were prepared after this log index.
    pub after_index: Option<u64>,
    /// For this duration, the leader should prepare no multi-partition transaction that writes keys with the prefix. 0
    /// together with `after_index` ends an earlier pause.
    pub pause_us: u64,
}

/// One page of one partition's keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// Keys in order. Values are empty unless the scan requested them.
    pub items: Vec<(Bytes, Item)>,
    /// Whether there are more keys after the last one here.
    pub more: bool,
    /// Set if the scan had a [`TxnQuery`].
    pub txns: Option<TxnReport>,
}

/// The first keys of several partitions together.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MergedPage {
    /// Its report covers all partitions that were read, and has no index of its own.
    pub page: Page,
    /// For each requested partition, the index of the last log entry that the page contains. `None` if it was not read.
    pub indexes: Vec<Option<u64>>,
}

/// Recent transactions on the keys of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TxnReport {
    /// Index of the last log entry that the page contains.
    pub index: u64,
    /// The report has all transactions that ended within this time, in microseconds.
    pub within_us: u64,
    /// Keys of transactions that ended.
    pub ended: Vec<EndedKey>,
    /// Keys of transactions that were prepared after [`TxnQuery::after_index`]; `None`: the leader does not know them all.
    pub prepared: Option<Vec<PreparedKey>>,
}

/// A key of a transaction that ended recently.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndedKey {
    pub key: Bytes,
    /// Time since the end of the transaction, in microseconds.
    pub age_us: u64,
    /// Whether all keys of the transaction are in this partition. One scan shows all of its changes or none, but two scans may not.
    pub is_local: bool,
}

/// A key that a transaction writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreparedKey {
    pub key: Bytes,
    /// As [`EndedKey::is_local`].
    pub is_local: bool,
}

impl Page {
    /// Whether a key has a remaining time.
    pub fn has_ttls(&self) -> bool {
        self.items.iter().any(|(_, item)| item.ttl_ms.is_some())
    }
}
