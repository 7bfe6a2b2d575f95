//! Fences. A partition records the highest token of each lock that it has seen in a write, and rejects writes with an
//! older token.
//!
//! The record is kept for [`FENCE_KEPT_MS`] after the last write that carried the lock's token. A partition with [`MAX_FENCES`] records
//! removes older ones early, but none within [`FENCE_MIN_KEPT_MS`].
//!
//! # Invariants
//!
//! - A fenced write changes nothing in a partition that has seen a newer token of the same lock in the last ten
//!   minutes. With fewer than 16,384 fences in the partition, this holds for a day.
//!
//! # Why a fence is checked twice
//!
//! The member that receives a write first checks with the lock's partition that the token holds the lock. Otherwise a
//! mistyped token that was never granted could block all holders for a day. The result is not cached, because a
//! released token could then still write. A write whose token fails this check is forwarded only if it has an
//! idempotency key, and only to look up its earlier outcome.

use annulus_types::lock::Name;

/// Retention of a fence after its last write: one day on the partition clock. A client that was paused for longer is
/// still stopped by the check at the lock's partition.
pub const FENCE_KEPT_MS: u64 = 24 * 3600 * 1000;
/// Minimum retention of a fence. It must exceed the time between the lock check and the arrival of the write at the
/// key's partition. Requests last at most a minute, and silent peer connections close after seconds.
pub const FENCE_MIN_KEPT_MS: u64 = 10 * 60 * 1000;
/// Soft limit on fences per partition. Above it, each new fence evicts the oldest if that is old enough.
pub const MAX_FENCES: u64 = 16 * 1024;
/// Hard limit on fences per partition. If all are younger than ten minutes, writes under other locks are rejected.
/// Reaching it takes 1,700 new locks per second.
pub const MAX_YOUNG_FENCES: u64 = 1024 * 1024;

/// A lock's token, carried by a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fence {
    pub lock: Name,
    pub token: u64,
    /// Whether the lock's partition confirmed that the token holds the lock. If not, the write is not applied, and can
    /// only return an earlier outcome under its idempotency key.
    pub is_held: bool,
}

/// The result of checking a fence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FenceCheck {
    Passed,
    /// The token is stale. Contains the newest token that this partition has seen.
    Stale(Option<u64>),
    /// The limit on fences is reached.
    Full,
}
