//! The memory budgets of the data that passes through a lane.

use crate::lane::LogBudget;

/// The memory for each purpose in one lane, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budgets {
    /// Writes that wait for the lane, including those that other members have forwarded.
    pub queued_writes: usize,
    /// Entries and snapshot chunks of leaders that wait for the lane.
    pub queued_appends: usize,
    /// Writes wait while the groups led here have this much in unapplied entries.
    pub proposed: usize,
    /// Writes also wait while all groups together have this much in unapplied entries.
    pub unapplied: usize,
    /// Entries and snapshot chunks of leaders wait while this much is not durable.
    pub undurable: usize,
    /// Unacknowledged snapshot chunks for each other member.
    pub snapshot_chunks: usize,
    /// Large values that the lane has read, until they are sent.
    pub read_values: usize,
    /// Pages that were fetched, until their requests have read them. Entries have the same again.
    pub fetched_pages: usize,
    /// A checkpoint is due when the WAL has grown by this much. A restart reads the WAL into memory.
    pub segment: usize,
    /// Applied entries can exceed their [`LogBudget`] by this much before the logs are compacted.
    pub log_slack: usize,
}

impl Budgets {
    /// Derives the other budgets from these.
    pub fn new(proposed: usize, segment: usize, log: LogBudget) -> Self {
        Self {
            queued_writes: 4 * proposed,
            queued_appends: 2 * proposed,
            proposed,
            unapplied: 4 * proposed,
            undurable: 2 * proposed,
            snapshot_chunks: proposed,
            read_values: 6 * proposed,
            fetched_pages: proposed,
            segment,
            log_slack: log.needed_bytes / 4,
        }
    }
}
