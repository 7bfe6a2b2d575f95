//! Sizes of a lane's cache, WAL and runs.

/// Storage settings of a lane.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Size of the cache of pages.
    pub cache_bytes: usize,
    /// WAL segments are preallocated in steps of this size.
    pub wal_step_bytes: u64,
    /// Number of old WAL segments that are kept for reuse.
    pub wal_spares: usize,
    pub runs: RunLimits,
}

impl Default for Options {
    fn default() -> Self {
        Self { cache_bytes: 64 << 20, wal_step_bytes: 4 << 20, wal_spares: 2, runs: RunLimits::DEFAULT }
    }
}

/// Decides which changes go to sorted runs, and when runs are merged. The stored format does not depend on it.
#[derive(Debug, Clone, Copy)]
pub struct RunLimits {
    /// A smaller checkpoint adds no runs.
    pub(super) min_changes: u64,
    /// A smaller table gets no runs.
    pub(super) min_table_records: usize,
    /// Scattered changes get a run if they would replace this number of pages, and this multiple of their own size.
    pub(super) min_pages: usize,
    pub(super) min_waste_factor: usize,
    /// The newest runs are merged when together they have this percentage of the records of the oldest among them.
    pub(super) merge_percent: usize,
    /// The limit on the records in a lane's runs, as a percentage of those in their tables.
    pub(super) percent: usize,
    /// Maximum number of records that a merge has in memory.
    pub(super) batch_records: usize,
    /// Maximum number of records that a checkpoint without new runs inserts.
    pub(super) idle_records: usize,
    /// If a scan skips this number of tombstones in a row, the next checkpoint removes them.
    pub(super) dead_keys: usize,
}

impl RunLimits {
    /// The limits of a member.
    pub const DEFAULT: Self = Self {
        min_changes: 1024,
        min_table_records: 2048,
        min_pages: 16,
        min_waste_factor: 5,
        merge_percent: 450,
        percent: 30,
        batch_records: 2048,
        idle_records: 64 << 10,
        dead_keys: 256,
    };
    /// For tests, in which a few keys must cause runs and unfinished merges.
    pub const TINY: Self = Self {
        min_changes: 2,
        min_table_records: 1,
        min_pages: 1,
        min_waste_factor: 0,
        merge_percent: 200,
        percent: 200,
        batch_records: 4,
        idle_records: 4,
        dead_keys: 2,
    };
}
