//! Known bugs that tests can enable by name, to show that the simulator detects them.
//!
//! They are compiled only with the feature `known-bugs`, which releases do not use. Without it, [`planted`] is a
//! constant `false`. To add a bug, add a [`Bug`] variant, a row in [`ALL`], a call to [`planted`] in the affected code,
//! and a test in `tests/simulation/simulator/tests/seeds/planted_bugs.rs` that names the profile that detects it.
//!
//! The same feature lets tests replace [`tunable`] limits, so that a short run with few keys reaches them.

#[cfg(feature = "known-bugs")]
mod planting {
    use super::Bug;
    use std::cell::Cell;

    thread_local! {
        static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
        static HAS_SMALL_LIMITS: Cell<bool> = const { Cell::new(false) };
    }

    /// Runs `work` with small limits on the current thread. Entries depend on them, so all replicas must run in `work`.
    pub fn with_small_limits<T>(work: impl FnOnce() -> T) -> T {
        let before = HAS_SMALL_LIMITS.replace(true);
        let result = work();
        HAS_SMALL_LIMITS.set(before);
        result
    }

    /// Returns `real`, or inside [`with_small_limits`] `small`.
    pub fn tunable<T>(real: T, small: T) -> T {
        if HAS_SMALL_LIMITS.get() { small } else { real }
    }

    /// Enables `bug` on the current thread. `None` disables it.
    pub fn plant(bug: Option<Bug>) {
        PLANTED.with(|planted| planted.set(bug));
    }

    /// Returns whether `bug` is enabled on the current thread.
    pub fn planted(bug: Bug) -> bool {
        PLANTED.with(|planted| planted.get() == Some(bug))
    }
}

#[cfg(feature = "known-bugs")]
pub use planting::{plant, planted, tunable, with_small_limits};

/// A bug that tests can enable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A follower acknowledges entries before they are durable.
    AcknowledgeBeforeSync,
    /// A leader acknowledges a write as soon as it is proposed.
    ReplyBeforeQuorum,
    /// Term and vote are not written.
    VoteNotPersisted,
    /// The lease starts when heartbeat responses arrive, so a pause before that makes it too long.
    LeaseNotShortenedAfterPause,
    /// The clock of a member stops while its machine is suspended.
    ClockStopsWhileSuspended,
    /// The WAL is dropped when a checkpoint begins, not when it is durable.
    WalDroppedBeforeCheckpoint,
    /// Reads prefer the frozen overlay, which is older, over the active one.
    OverlayMergedInWrongOrder,
    /// A new leader serves reads before it has applied an entry of its own term.
    ReadBeforeOwnTerm,
    /// A restarted member votes immediately, although the lease of its leader may still be valid.
    VoteRightAfterRestart,
    /// Responses of a learner count toward the leader's lease.
    LearnerCountedAsVoter,
    /// The map removes a replica while its group is still in the joint configuration.
    OldReplicaDroppedInJoint,
    /// A leader with a stale map changes a configuration that was set under a newer map.
    StaleMapObeyed,
    /// A drain skips one partition.
    DrainForgetsPartition,
    /// A snapshot is labelled with the commit index, but contains only the applied state.
    SnapshotRacesCompaction,
    /// A move that is cancelled leaves its learner in the group.
    CancelledMoveLeavesLearner,
    /// Only the leader knows the highest operator fence.
    FenceNotReplicated,
    /// A leader reports the new voters before a majority of them knows the new configuration.
    ReportedBeforeKnown,
    /// A report ends a move even if its epoch is stale.
    MoveEndedByStaleReport,
    /// A replica that was removed and recreated empty can vote.
    BlankReplicaVotes,
    /// A response to a request that was forwarded before a restart is matched to a new request.
    AnswerOfEarlierLife,
    /// A lock is granted to the second waiter in its queue.
    QueueSkipsWaiter,
    /// A member forgets fences when it restarts.
    FenceOnlyInMemory,
    /// Lock leases expire by the leader's local clock.
    LockExpiredByLocalClock,
    /// The tokens of a lock restart at 1 after the lock was free.
    TokenCountedAnew,
    /// A partition acknowledges a prepare before its entry is committed.
    PrepareNotDurable,
    /// A prepare keeps waiting for a key that has passed to an older transaction.
    PrepareWaitsForOlder,
    /// A transaction is committed when all but one of its partitions have prepared.
    CommittedWithoutAllPrepares,
    /// Recovery aborts an abandoned transaction that is prepared at its anchor, without querying the other partitions.
    RecoveryAbortsCommitted,
    /// A member forgets prevented transactions when it restarts.
    PreventedForgottenOnRestart,
    /// A read ignores the holds of an open transaction.
    ReadPastIntent,
    /// A partition applies a transaction again when it receives the decision a second time.
    ResolveAppliedTwice,
    /// The format level rises before all members have reported that they support it.
    LevelRisesTooEarly,
    /// A replica records no changes for the entries of an earlier leader.
    ChangeLostInLeaderChange,
    /// A watch that continues at a member that lags receives changes again.
    ChangeSentTwiceAfterReconnect,
    /// A replica reports a put that is only in its log.
    ChangeSentBeforeCommit,
    /// A reset does not report the deletion of a key that it has already sent.
    ResetMissesDelete,
    /// The id of an event in a reset has the position of the end of its page.
    ResetIdSkipsChanges,
    /// A watch continues from the id of another store.
    IdOfOtherStoreAccepted,
    /// Watches continue when their member has to skip changes.
    SkippedChangesIgnored,
    /// A follower can apply an entry before its leader.
    FollowerAppliesFirst,
    /// A leader proposes the mark of a moment although it has proposed writes since its pause.
    MarkAfterWrites,
    /// A moment lacks the writes of a transaction that was prepared at its mark.
    MomentMissesPrepared,
    /// A moment includes a transaction that some partitions prepared only after their marks.
    MomentIncludesUnprepared,
    /// A page from the disk is used although it does not have its checksum.
    PagesNotVerified,
    /// Damage to the last records of a WAL always counts as an interrupted write.
    WalTailTrusted,
    /// A snapshot is installed although its records do not match its tally.
    SnapshotNotVerified,
    /// A check accepts a replica whose records differ from those of the majority.
    DifferenceIgnored,
    /// Replicas don't compare their logs, so Raft mixes logs that have diverged.
    LogsNotCompared,
    /// A leader sends the entries that it has kept on its disk without their content.
    StoredEntriesEmpty,
    /// The appends of a leader wait until the follower has applied earlier entries.
    AppendWaitsForCommit,
    /// A request ends with the rejection of its last attempt, although an earlier attempt had an unknown outcome.
    UnknownOutcomeForgotten,
    /// A partition does not find the outcomes that share a record.
    BatchedOutcomeIgnored,
    /// Two writes of one key share an entry, and so a version.
    KeyTwiceInEntry,
    /// A leader serves the gets of a keyspace after its lease has ended.
    KeyspaceReadWithoutLease,
    /// A keyspace acknowledges the renewal of a lease, but keeps its deadline.
    KeepAliveIgnored,
    /// Reads see the applied part of a large revision.
    UnfinishedRevisionVisible,
    /// A keyspace removes history that is not compacted.
    SweepPassesFloor,
    /// A listing keeps its page although a transaction on its keys was prepared between two reads.
    ListingIgnoresLaterPrepare,
    /// The leases of a restored keyspace start when their rows are loaded, and not when it serves.
    RestoredLeaseNotRenewed,
    /// A recovered keyspace continues with its next revision, which the lost members may have used.
    RecoveryReusesRevisions,
    /// A recovery drops the entries that the surviving copy has not applied.
    RecoveryDropsUnapplied,
    /// A member keeps its leaderships while its disk hangs.
    HungDiskIgnored,
    /// A member with a hung disk also leaves the groups that have no majority without it.
    NeededMemberLeaves,
    /// The others do not wait for the messages of a member with long rounds.
    BusyMemberSeemsLost,
    /// A slow member gives up its leaderships although the others are as slow.
    SlowWithoutComparison,
    /// A member gets its leaderships back as soon as its fault has ended.
    NoProbation,
    /// No member relays the frames of a link that is down.
    NoRelay,
    /// A watch of a keyspace skips a revision.
    KeyspaceWatchGap,
    /// A watch of a keyspace receives a revision twice.
    KeyspaceWatchRepeat,
    /// A read that has waited for the disk ignores the writes since the last checkpoint.
    LateReadMissesWrites,
    /// A renewal waits behind the other requests of its client.
    RenewalStarved,
    /// A lane serves the requests of all clients in the order of their arrival.
    ClientsShareOneQueue,
    /// A merge of sorted runs drops their tombstones.
    MergeLosesDelete,
    /// A get does not search the oldest sorted run of a table.
    RunSkipped,
    /// A standby writes the delayed records of an earlier run into its next point.
    StandbyAcceptsEarlierRun,
    /// After a crash, a standby takes back a point that another partition has committed.
    StandbyUndoesCommittedPoint,
    /// A standby keeps the records of a point that it takes back.
    PromotionKeepsPartOfPoint,
    /// A promoted standby does not raise its versions above those that the old primary can have issued.
    PromotionReusesVersions,
    /// A closed partition applies the writes that its leader had accepted before.
    ClosedStoreAppliesWrites,
    /// A closed partition keeps its waiters, and grants them a lock when a lease ends.
    ClosedStoreGrantsLocks,
}

/// All bugs, with the names that enable them.
pub const ALL: [(&str, Bug); 80] = [
    ("acknowledge-before-sync", Bug::AcknowledgeBeforeSync),
    ("reply-before-quorum", Bug::ReplyBeforeQuorum),
    ("vote-not-persisted", Bug::VoteNotPersisted),
    ("lease-not-shortened-after-pause", Bug::LeaseNotShortenedAfterPause),
    ("clock-stops-while-suspended", Bug::ClockStopsWhileSuspended),
    ("wal-dropped-before-checkpoint", Bug::WalDroppedBeforeCheckpoint),
    ("overlay-merged-in-wrong-order", Bug::OverlayMergedInWrongOrder),
    ("read-before-own-term", Bug::ReadBeforeOwnTerm),
    ("vote-right-after-restart", Bug::VoteRightAfterRestart),
    ("learner-counted-as-voter", Bug::LearnerCountedAsVoter),
    ("old-replica-dropped-in-joint", Bug::OldReplicaDroppedInJoint),
    ("stale-map-obeyed", Bug::StaleMapObeyed),
    ("drain-forgets-partition", Bug::DrainForgetsPartition),
    ("snapshot-races-compaction", Bug::SnapshotRacesCompaction),
    ("cancelled-move-leaves-learner", Bug::CancelledMoveLeavesLearner),
    ("fence-not-replicated", Bug::FenceNotReplicated),
    ("reported-before-known", Bug::ReportedBeforeKnown),
    ("move-ended-by-stale-report", Bug::MoveEndedByStaleReport),
    ("blank-replica-votes", Bug::BlankReplicaVotes),
    ("answer-of-earlier-life", Bug::AnswerOfEarlierLife),
    ("queue-skips-waiter", Bug::QueueSkipsWaiter),
    ("fence-only-in-memory", Bug::FenceOnlyInMemory),
    ("lock-expired-by-local-clock", Bug::LockExpiredByLocalClock),
    ("token-counter-reset", Bug::TokenCountedAnew),
    ("prepare-not-durable", Bug::PrepareNotDurable),
    ("prepare-waits-for-older", Bug::PrepareWaitsForOlder),
    ("committed-without-all-prepares", Bug::CommittedWithoutAllPrepares),
    ("recovery-aborts-committed", Bug::RecoveryAbortsCommitted),
    ("prevented-forgotten-on-restart", Bug::PreventedForgottenOnRestart),
    ("read-past-intent", Bug::ReadPastIntent),
    ("resolve-applied-twice", Bug::ResolveAppliedTwice),
    ("level-rises-too-early", Bug::LevelRisesTooEarly),
    ("change-lost-in-leader-change", Bug::ChangeLostInLeaderChange),
    ("change-sent-twice-after-reconnect", Bug::ChangeSentTwiceAfterReconnect),
    ("change-sent-before-commit", Bug::ChangeSentBeforeCommit),
    ("reset-misses-delete", Bug::ResetMissesDelete),
    ("reset-id-skips-changes", Bug::ResetIdSkipsChanges),
    ("id-of-other-store-accepted", Bug::IdOfOtherStoreAccepted),
    ("skipped-changes-ignored", Bug::SkippedChangesIgnored),
    ("follower-applies-first", Bug::FollowerAppliesFirst),
    ("mark-after-writes", Bug::MarkAfterWrites),
    ("moment-misses-prepared", Bug::MomentMissesPrepared),
    ("moment-includes-unprepared", Bug::MomentIncludesUnprepared),
    ("pages-not-verified", Bug::PagesNotVerified),
    ("wal-tail-trusted", Bug::WalTailTrusted),
    ("snapshot-not-verified", Bug::SnapshotNotVerified),
    ("difference-ignored", Bug::DifferenceIgnored),
    ("logs-not-compared", Bug::LogsNotCompared),
    ("stored-entries-empty", Bug::StoredEntriesEmpty),
    ("append-waits-for-commit", Bug::AppendWaitsForCommit),
    ("unknown-outcome-forgotten", Bug::UnknownOutcomeForgotten),
    ("batched-outcome-ignored", Bug::BatchedOutcomeIgnored),
    ("key-twice-in-entry", Bug::KeyTwiceInEntry),
    ("keyspace-read-without-lease", Bug::KeyspaceReadWithoutLease),
    ("keep-alive-ignored", Bug::KeepAliveIgnored),
    ("unfinished-revision-visible", Bug::UnfinishedRevisionVisible),
    ("sweep-passes-floor", Bug::SweepPassesFloor),
    ("listing-ignores-later-prepare", Bug::ListingIgnoresLaterPrepare),
    ("restored-lease-not-renewed", Bug::RestoredLeaseNotRenewed),
    ("recovery-reuses-revisions", Bug::RecoveryReusesRevisions),
    ("recovery-drops-unapplied", Bug::RecoveryDropsUnapplied),
    ("hung-disk-ignored", Bug::HungDiskIgnored),
    ("needed-member-leaves", Bug::NeededMemberLeaves),
    ("busy-member-seems-lost", Bug::BusyMemberSeemsLost),
    ("slow-without-comparison", Bug::SlowWithoutComparison),
    ("no-probation", Bug::NoProbation),
    ("no-relay", Bug::NoRelay),
    ("keyspace-watch-gap", Bug::KeyspaceWatchGap),
    ("keyspace-watch-repeat", Bug::KeyspaceWatchRepeat),
    ("late-read-misses-writes", Bug::LateReadMissesWrites),
    ("renewal-starved", Bug::RenewalStarved),
    ("clients-share-one-queue", Bug::ClientsShareOneQueue),
    ("merge-loses-delete", Bug::MergeLosesDelete),
    ("run-skipped", Bug::RunSkipped),
    ("standby-accepts-earlier-run", Bug::StandbyAcceptsEarlierRun),
    ("standby-undoes-committed-point", Bug::StandbyUndoesCommittedPoint),
    ("promotion-keeps-part-of-point", Bug::PromotionKeepsPartOfPoint),
    ("promotion-reuses-versions", Bug::PromotionReusesVersions),
    ("closed-store-applies-writes", Bug::ClosedStoreAppliesWrites),
    ("closed-store-grants-locks", Bug::ClosedStoreGrantsLocks),
];

/// Returns `false`, because the feature `known-bugs` is off.
#[cfg(not(feature = "known-bugs"))]
#[inline]
pub fn planted(_: Bug) -> bool {
    false
}

/// Returns `real`, because the feature `known-bugs` is off.
#[cfg(not(feature = "known-bugs"))]
pub fn tunable<T>(real: T, _small: T) -> T {
    real
}

/// Runs `work` with the real limits, because the feature `known-bugs` is off.
#[cfg(not(feature = "known-bugs"))]
pub fn with_small_limits<T>(work: impl FnOnce() -> T) -> T {
    work()
}
