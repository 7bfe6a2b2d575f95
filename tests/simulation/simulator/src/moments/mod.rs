//! Moments in the simulator: clients create them during transfers and ordinary writes, and read them later.
//!
//! ```text
//!  moment_client: Coordinator, reads in pages ──calls──▶ members
//!        │ first read                │ later reads, and changes since an earlier moment
//!        ▼                           ▼
//!  moment_checks: histories of keys  must equal the first read
//!  and of transactions
//! ```

pub mod violation;

use std::collections::BTreeMap;
use std::ops::AddAssign;

use bytes::Bytes;

/// The keys of a moment.
pub type Keys = BTreeMap<Bytes, Content>;

/// The state of a key in a moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    pub version: u64,
    /// A time before the mark is raised to the mark, because scans report no negative remaining times.
    pub deadline_ms: Option<u64>,
    pub value: Bytes,
}

/// Counters that show how much a run has checked.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    pub failed_attempts: u64,
    /// Moments that were compared with the history.
    pub checked: u64,
    /// Moments with a transaction that was prepared at a mark.
    pub with_prepared: u64,
    /// Complete reads that were compared with the first one.
    pub repeated_reads: u64,
    pub reads_of_changes: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.failed_attempts += other.failed_attempts;
        self.checked += other.checked;
        self.with_prepared += other.with_prepared;
        self.repeated_reads += other.repeated_reads;
        self.reads_of_changes += other.reads_of_changes;
    }
}
