//! The progress and the events that a backup or a restore reports to its caller.

use annulus_api::role::Role;
use annulus_backup::{Backup, Cause, Point, Promotion, Surprise};

use crate::error::Error;

/// Receives the events of a backup or a restore.
pub trait Observer {
    /// Reports an event that is not part of a transfer.
    fn notify(&self, event: Event<'_>);

    /// Starts a transfer of about `total_bytes`. It ends when the result is dropped.
    fn start_transfer(&self, total_bytes: u64) -> Box<dyn Transfer>;
}

/// Receives the progress of one transfer.
pub trait Transfer {
    /// Counts bytes that an earlier run has transferred.
    fn skip(&self, bytes: u64);

    /// Counts transferred bytes.
    fn add(&self, bytes: u64);

    /// Reports an event of this transfer.
    fn notify(&self, event: Event<'_>);
}

/// A step or a problem that the user must know about.
#[derive(Debug)]
pub enum Event<'a> {
    /// A backup has begun, or is resumed.
    Writing { name: &'a str },
    /// An incomplete backup is removed, because its moment has ended.
    RemovingIncomplete { name: &'a str },
    /// An incomplete backup was not removed. The new backup continues.
    CleanupFailed(&'a Error),
    /// The clocks of a member and of this process have begun to differ. All three values are Unix times.
    ClocksDiffer { member_ms: u64, local_ms: u64, chosen_ms: u64 },
    /// A backup that has all its parts gets its manifest.
    CompletingIncomplete { name: &'a str },
    /// A leader could not upload a part. This process uploads the remaining parts of that leader.
    MemberUploadFailed { address: &'a str, reason: &'a str },
    /// A full backup of the archive is complete.
    Archived(&'a Backup),
    /// The archive has lost its last moment or its last backup, or the clocks were set back. It starts a new chain.
    ChainLost,
    /// A mark was not written. The next interval has another attempt.
    MarkFailed(Error),
    /// A full backup of the archive has failed, and is repeated later.
    FullBackupFailed(Error),
    /// Old points were not deleted. The next full backup is followed by another attempt.
    ExpiryFailed(annulus_backup::Error),
    /// The data of expired backups remains, because another backup is unreadable for this reason.
    DataKept(&'a str),
    /// The chosen point may not be the one that the user expects.
    Surprise(&'a Surprise),
    /// A restore has begun, or is resumed.
    Restoring { point: &'a Point, is_resumed: bool },
    /// A restore has failed. The store rejects clients until the restore is repeated or cancelled.
    RestoreUnfinished,
    /// The restore of a prefix has failed after this number of keys.
    PrefixUnfinished { keys: u64 },
    /// The archive has no point for the first copy of a standby.
    NoPointYet,
    /// A follower has started at a standby that has a point. Without `is_continued`, the URL is probably wrong.
    Resuming { time_ms: u64, is_continued: bool },
    /// A standby needs a full backup. Unless it is empty, only the differences are written.
    Comparing { backup: &'a Backup, cause: Cause, is_empty: bool },
    /// A standby has reached the point of a full backup.
    Following { time_ms: u64 },
    /// A point was not applied. The follower tries again.
    FollowFailed(Error),
    /// A promotion waits until the store has a point, and its primary has handed over.
    AwaitingHandOver,
    /// All partitions of the primary have stopped their writes.
    Closed,
    /// No archiver has written the last point, so a full backup follows.
    NoArchiver,
    /// An archiver has found a new role of its store. `promotion` has replaced the store.
    RoleChanged { role: Role, promotion: Option<&'a Promotion> },
}
