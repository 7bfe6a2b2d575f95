//! The failures that the checks of locks report.

use std::collections::BTreeSet;

use annulus_core::id::GroupId;
use annulus_core::partition::lock::Holder;
use bytes::Bytes;

/// A violated guarantee for locks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("lock {name:?} exists, but no client requested it")]
    Unknown { name: Bytes },
    #[error("token {token} of lock {lock} was issued twice")]
    TwoOwners { lock: usize, token: u64 },
    /// A replica has a lock with incompatible holders, or with none.
    #[error("lock {lock} is held by {holders:?} at once")]
    InvalidHolders { lock: usize, holders: BTreeSet<u64> },
    /// Two clients relied on a lock in incompatible modes, or one client relied on two tokens.
    #[error("at {at} the clients with tokens {first} and {second} both relied on lock {lock}")]
    Overlap { lock: usize, first: u64, second: u64, at: u64 },
    /// The lock was granted out of queue order.
    #[error("token {token} of lock {lock} was overtaken by {by}")]
    Overtaken { lock: usize, token: u64, by: u64 },
    #[error("token {token} had lost lock {lock} at {ended}, but held it in a call invoked at {invoked}")]
    Revived { lock: usize, token: u64, ended: u64, invoked: u64 },
    #[error("token {token} lost lock {lock} at {returned}, but its lease was valid until {until}")]
    LostEarly { lock: usize, token: u64, returned: u64, until: u64 },
    #[error("a wait of {wait_ms} ms for lock {lock} ended after {after_us} µs")]
    WaitCutShort { lock: usize, wait_ms: u64, after_us: u64 },
    #[error("{group}: a write with token {older} of lock {lock} came after one with {newer}")]
    OldTokenWrote { group: GroupId, lock: usize, older: u64, newer: u64 },
    /// A write was rejected as stale, but no write had used the newer token.
    #[error("a write with token {token} of lock {lock} was refused, as older than {newest:?}")]
    WronglyRejected { lock: usize, token: u64, newest: Option<u64> },
    #[error("lock {lock} reports holder {owner:?}, but token {token} belongs to another client")]
    WrongHolder { lock: usize, token: u64, owner: Bytes },
    #[error("lock {lock} is still held by {by:?} long after all clients finished")]
    NotFreed { lock: usize, by: Holder },
}
