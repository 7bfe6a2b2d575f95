//! The lock workload and its checks. Clients hold locks, write with their tokens, pause, and lose their leases.
//!
//! ```text
//!   plan ─ random parameters      client ──acquire, renew, release──▶ members
//!                                  │  │ └──writes that carry the token──▶ members ─▶ the history of keys
//!                                  ▼  │
//!                     record: responses and lease deadlines
//!                                  │         observations: the locks on each replica
//!                                  ▼            │
//!                               checks ◀────────┘
//! ```
//!
//! A client measures its lease on its own clock, from the time at which it sent the successful request.

pub mod checks;
pub mod observations;
pub mod plan;
pub mod record;
pub mod violation;

use annulus_core::partition::Scan;
use annulus_core::partition::lock::Name;
use bytes::Bytes;

pub use plan::Plan;

const LOCK_PREFIX: &str = "lock-";

/// The fraction of a lease that a client relies on. Members' clocks may run 10 % fast, and the client's 10 % slow.
pub const TRUSTED_PER_MILLE: u64 = 800;

/// Returns the name of the lock with this number.
pub fn lock_name(number: usize) -> Name {
    Name::new(Bytes::from(format!("{LOCK_PREFIX}{number:02}"))).expect("a short name")
}

/// The inverse of [`lock_name`].
pub fn lock_number(name: &[u8]) -> Option<usize> {
    std::str::from_utf8(name).ok()?.strip_prefix(LOCK_PREFIX)?.parse().ok()
}

/// Returns a scan of all locks of one partition.
pub fn all_locks() -> Scan {
    Scan {
        prefix: Bytes::from_static(LOCK_PREFIX.as_bytes()),
        after: None,
        limit: 1000,
        values: true,
        sizes: false,
        txns: None,
    }
}
