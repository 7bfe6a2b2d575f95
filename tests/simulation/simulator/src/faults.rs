//! Fault types and coverage counters. A run without faults proves little, so tests check that each fault occurred.
//!
//! - [`super::scenario::Kind`] is drawn at random, using the scenario's weights.
//! - [`FaultEvent`] is a scheduled step of a fault, such as its end.
//! - [`Fault`] is counted once the fault has had an effect.
//!
//! A new fault needs a `Kind`, a `Fault`, and a match arm in `begin` in `nemesis`.

use std::collections::BTreeMap;
use std::fmt;

use annulus_core::id::GroupId;

/// A fault or rare situation that is counted for coverage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Crash,
    CrashInDiskOperation,
    /// All processes died at once.
    CrashOfAll,
    /// A write that was not synced was lost.
    WriteLost,
    /// An unsynced write survived only in part.
    WriteTorn,
    /// A new, changed or removed name that was not synced was lost.
    NameLost,
    MessageLost,
    MessageDelayed,
    /// A message overtook an earlier one.
    MessageReordered,
    MessageDuplicated,
    /// Members could not reach each other.
    Cut,
    /// A member could reach another and not be reached by it.
    CutOneWay,
    /// A process was paused while its clock kept running.
    Pause,
    /// A machine was suspended: its clock kept running, but its timers stopped.
    Suspension,
    /// A clock ran faster or slower.
    ClockRate,
    SlowDisk,
    /// A member found that its disk hangs, or that it is slower than the others.
    MemberDemoted,
    /// A frame went through a third member.
    FrameRelayed,
    /// A file could not grow.
    DiskFull,
    /// The disk failed to persist writes that it had accepted.
    FailedSync,
    /// A write waited for the memory of its lane.
    WriteDelayed,
    /// Such a write was rejected in the end.
    WriteDelayedTooLong,
    /// A write was rejected, because too many others waited.
    WriteQueueFull,
    /// An append waited for a sync or a checkpoint of the follower.
    AppendDelayed,
    /// A page was read outside a round.
    PageFetched,
    /// A checkpoint has increased the number of sorted runs.
    RunAdded,
    /// A checkpoint has reduced it.
    RunsMerged,
    /// A lane had runs while its disk was full.
    RunsOnFullDisk,
    /// An append was dropped, because too many others waited.
    AppendQueueFull,
    MoveStarted,
    MoveFinished,
    MoveCancelled,
    MemberJoined,
    /// An empty member was removed.
    MemberGone,
    /// The replication factor rose.
    ReplicasAdded,
    /// The replication factor fell.
    ReplicasRemoved,
    MapLeaderCrashed,
    /// The leader of a group crashed during a move.
    MovingLeaderCrashed,
    /// A member lost its volume permanently or for a long time.
    VolumeLost,
    /// A member that had lost its volume was replaced by another of the same name.
    MemberReplaced,
    /// A member came back with the volume that it had lost.
    OldVolumeBack,
    /// An operator's request was rejected because of a stale fence.
    OperatorDeposed,
    /// A client acquired a lock after waiting.
    LockWaitedFor,
    /// A wait for a lock timed out.
    LockWaitOver,
    /// The leader was notified that a waiter had disconnected.
    WaitCancelled,
    /// A retry of an acquire kept its position in the queue.
    PlaceFoundAgain,
    /// A client was paused while it held a lock.
    HolderStopped,
    /// A client learned that its lease had expired.
    LeaseOver,
    /// A new or resumed leader extended all leases.
    LeasesExtended,
    /// A write with a token that is not the newest was refused.
    StaleFenceRefused,
    /// A watch continued on a new connection without a reset.
    WatchResumed,
    /// A reset continued on a new connection.
    WatchResetContinued,
    /// A watch sent the current state.
    WatchReset,
    /// A transaction committed in several partitions.
    TxnAcrossPartitions,
    /// A transaction committed in a single partition.
    TxnAlone,
    /// A transaction waited for a younger one.
    TxnWaited,
    /// A transaction yielded to an older one.
    TxnYielded,
    /// A transaction was retried after an aborted attempt.
    TxnAttemptAborted,
    /// A partition reported a false condition immediately.
    TxnFailedFast,
    /// A coordinator found another coordinator's attempt of the same transaction.
    TxnFoundUnderWay,
    /// A client sent the same transaction to two members.
    TxnTriedByTwo,
    /// A retry of a committed transaction returned the original result.
    TxnRepeated,
    /// A transaction committed while one of its groups was moving.
    TxnWhileMoving,
    CoordinatorCrashed,
    /// A partition rejected a prepare because recovery considered the attempt abandoned.
    PreparePrevented,
    /// Recovery committed an abandoned transaction.
    RecoveryCommitted,
    /// Recovery aborted an abandoned transaction.
    RecoveryAborted,
    /// A request had the finish steps of several transactions.
    FinishBatched,
    /// A read was blocked by a transaction.
    ReadWaited,
    /// A write was blocked by a transaction.
    WriteWaited,
    /// A snapshot read was retried because keys changed.
    SnapshotRetried,
    /// A snapshot read had to hold its keys because they kept changing.
    SnapshotHeld,
    /// A transaction evaluated a lock condition.
    LockNamed,
    /// A process of an older release has ended because it does not support the store's format level.
    OlderReleaseRejected,
    BitFlipped,
    BlockZeroed,
    /// A disk lost a write that it had reported as durable.
    SyncedWriteLost,
    /// A write went to the wrong place.
    WriteMisdirected,
    /// The last record of a WAL was damaged after a clean stop.
    WalTailDamaged,
    /// A replica stopped because a page did not have its checksum.
    PageRejected,
    /// A check found a replica different from the majority.
    ReplicaDiffered,
    ReplicaRepaired,
    /// A member gave up its volume because of damage.
    VolumeSetAside,
}

/// All variants of [`Fault`].
pub const ALL: [Fault; 83] = [
    Fault::Crash,
    Fault::CrashInDiskOperation,
    Fault::CrashOfAll,
    Fault::WriteLost,
    Fault::WriteTorn,
    Fault::NameLost,
    Fault::MessageLost,
    Fault::MessageDelayed,
    Fault::MessageReordered,
    Fault::MessageDuplicated,
    Fault::Cut,
    Fault::CutOneWay,
    Fault::Pause,
    Fault::Suspension,
    Fault::ClockRate,
    Fault::SlowDisk,
    Fault::MemberDemoted,
    Fault::FrameRelayed,
    Fault::DiskFull,
    Fault::FailedSync,
    Fault::WriteDelayed,
    Fault::WriteDelayedTooLong,
    Fault::WriteQueueFull,
    Fault::AppendDelayed,
    Fault::PageFetched,
    Fault::RunAdded,
    Fault::RunsMerged,
    Fault::RunsOnFullDisk,
    Fault::AppendQueueFull,
    Fault::MoveStarted,
    Fault::MoveFinished,
    Fault::MoveCancelled,
    Fault::MemberJoined,
    Fault::MemberGone,
    Fault::ReplicasAdded,
    Fault::ReplicasRemoved,
    Fault::MapLeaderCrashed,
    Fault::MovingLeaderCrashed,
    Fault::VolumeLost,
    Fault::MemberReplaced,
    Fault::OldVolumeBack,
    Fault::OperatorDeposed,
    Fault::LockWaitedFor,
    Fault::LockWaitOver,
    Fault::WaitCancelled,
    Fault::PlaceFoundAgain,
    Fault::HolderStopped,
    Fault::LeaseOver,
    Fault::LeasesExtended,
    Fault::StaleFenceRefused,
    Fault::WatchResumed,
    Fault::WatchResetContinued,
    Fault::WatchReset,
    Fault::TxnAcrossPartitions,
    Fault::TxnAlone,
    Fault::TxnWaited,
    Fault::TxnYielded,
    Fault::TxnAttemptAborted,
    Fault::TxnFailedFast,
    Fault::TxnFoundUnderWay,
    Fault::TxnTriedByTwo,
    Fault::TxnRepeated,
    Fault::TxnWhileMoving,
    Fault::CoordinatorCrashed,
    Fault::PreparePrevented,
    Fault::RecoveryCommitted,
    Fault::RecoveryAborted,
    Fault::FinishBatched,
    Fault::ReadWaited,
    Fault::WriteWaited,
    Fault::SnapshotRetried,
    Fault::SnapshotHeld,
    Fault::LockNamed,
    Fault::OlderReleaseRejected,
    Fault::BitFlipped,
    Fault::BlockZeroed,
    Fault::SyncedWriteLost,
    Fault::WriteMisdirected,
    Fault::WalTailDamaged,
    Fault::PageRejected,
    Fault::ReplicaDiffered,
    Fault::ReplicaRepaired,
    Fault::VolumeSetAside,
];

/// Number of occurrences of each fault.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters(BTreeMap<Fault, u64>);

impl Counters {
    /// Counts further occurrences of a fault.
    pub fn add(&mut self, fault: Fault, times: u64) {
        if times > 0 {
            *self.0.entry(fault).or_default() += times;
        }
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Self) {
        for (fault, times) in &other.0 {
            self.add(*fault, *times);
        }
    }

    /// Returns the count of a fault.
    pub fn of(&self, fault: Fault) -> u64 {
        self.0.get(&fault).copied().unwrap_or_default()
    }
}

impl fmt::Display for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, fault) in ALL.iter().enumerate() {
            let separator = if place == 0 { "" } else { ", " };
            write!(f, "{separator}{fault:?} {}", self.of(*fault))?;
        }
        Ok(())
    }
}

/// A fault that begins or ends.
#[derive(Debug, Clone)]
pub enum FaultEvent {
    /// The next fault is drawn.
    Draw,
    /// A member is cut off from all others.
    Isolate { member: usize },
    /// A cut ends.
    EndCut { number: u64 },
    /// A process is started again.
    Start { member: usize },
    /// A process dies, unless it has died already.
    Crash { member: usize, life: u64 },
    /// Injects a fault into the leader of a group whose move has just started.
    HitMove { group: GroupId },
    /// Temporarily cuts off a leader in a joint configuration from part of its group.
    Silence { member: usize, group: GroupId },
    /// A member that had lost its volume has it again.
    OldVolume { member: usize },
    /// Network conditions return to normal.
    RestoreNetwork,
    /// A member's disk is fast and has room again.
    RestoreDisk { member: usize },
    /// A member is no longer slow.
    RestoreSpeed { member: usize },
}
