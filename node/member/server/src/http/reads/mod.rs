//! The parts of reads that several routes share: listings over all partitions, their pages, and reads in a moment.

mod cursor;
pub(super) mod listing;
pub(super) mod moment_reads;
pub(super) mod new_moment;
pub(super) mod page;
mod snapshots;
pub(super) mod standby_reads;
