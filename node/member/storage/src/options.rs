//! Sizes of a lane's cache and WAL.

/// Storage settings of a lane.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Size of the cache of pages.
    pub cache_bytes: usize,
    /// WAL segments are preallocated in steps of this size.
    pub wal_step_bytes: u64,
    /// Number of old WAL segments that are kept for reuse.
    pub wal_spares: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self { cache_bytes: 64 << 20, wal_step_bytes: 4 << 20, wal_spares: 2 }
    }
}
