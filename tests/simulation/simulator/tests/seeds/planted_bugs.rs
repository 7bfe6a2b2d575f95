//! Checks that the simulator catches every known bug.
//!
//! `planted_bugs.txt` has a seed for each bug. A change of the core or the simulator can change the run of that seed.
//! The test then tries the following seeds, and prints the one that catches the bug. `ANNULUS_REWRITE=1` records it.
//! To replace a slow seed, increase it by one and rewrite the file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::io::{self, Write as _};
use std::sync::{Mutex, PoisonError};

use annulus_core::bugs::{self, Bug};
use annulus_simulator::error::RunError;
use annulus_simulator::suite::{replay_command, run_seed};
use annulus_simulator::{Profile, old_volume, run, standby};

use crate::TRACES;

/// Seeds within which each known bug must be caught.
const BUG_SEEDS: u64 = 100;
/// `cargo test` runs the seeds of the standby up to this one without a planted bug.
const STANDBY_SEEDS: u64 = 40;
const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/seeds/planted_bugs.txt");

/// Keeps parallel tests from reading or writing the table while one of them rewrites it.
static TABLE_LOCK: Mutex<()> = Mutex::new(());

/// Enables the bug and asserts that some seed fails.
fn is_caught(bug: Bug, profile: Profile) {
    let (name, _) = bugs::ALL.into_iter().find(|(_, known)| *known == bug).expect("every bug has a name");
    let recorded = with_table(|table| table.get(name).copied());
    let first = recorded.unwrap_or(1).clamp(1, BUG_SEEDS);
    let caught = (first..=BUG_SEEDS).chain(1..first).find_map(|seed| Some((seed, run_with(bug, seed, profile)?)));
    let Some((seed, failure)) = caught else { panic!("{bug:?} was not caught within {BUG_SEEDS} seeds") };
    println!("{bug:?} was caught: {failure}\nreplay: ANNULUS_BUG={name} {}", replay_command(seed, profile));
    if recorded == Some(seed) {
        return;
    }
    if let Err(failure) = run_seed(seed, profile, TRACES) {
        panic!("the seed also fails without {bug:?}: {failure}");
    }
    if std::env::var_os("ANNULUS_REWRITE").is_some() {
        with_table(|table| table.insert(name.to_owned(), seed));
    } else {
        // Unlike `eprintln!`, this is also shown for a test that passes.
        let note =
            format!("{name} is now caught by seed {seed}. Set ANNULUS_REWRITE=1 to record it, and skip this search.\n");
        io::stderr().write_all(note.as_bytes()).expect("standard error can be written");
    }
}

/// Enables the bug in another simulation, and asserts that a seed up to `last_seed` fails.
fn is_caught_by<E: Display>(bug: Bug, last_seed: u64, failure_of: impl Fn(u64) -> Option<E>) {
    bugs::plant(Some(bug));
    let failure = (1..=last_seed).find_map(failure_of);
    bugs::plant(None);
    println!("{bug:?} was caught: {}", failure.expect("a seed fails"));
}

fn standby_failure(seed: u64) -> Option<impl Display> {
    standby::run(seed, standby::Crashes::Random).err()
}

/// Runs a seed with the bug, and returns its failure.
fn run_with(bug: Bug, seed: u64, profile: Profile) -> Option<RunError> {
    bugs::plant(Some(bug));
    let failure = run(seed, profile).failure;
    bugs::plant(None);
    failure
}

/// Passes the recorded seed of each bug to `access`, and saves its changes.
fn with_table<T>(access: impl FnOnce(&mut BTreeMap<String, u64>) -> T) -> T {
    let _locked = TABLE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let text = fs::read_to_string(TABLE).expect("the table can be read");
    let row = |line: &str| line.split_once(' ').and_then(|(name, seed)| Some((name.to_owned(), seed.parse().ok()?)));
    let before: BTreeMap<String, u64> =
        text.lines().map(|line| row(line).unwrap_or_else(|| panic!("{TABLE}: `{line}` must be `BUG SEED`"))).collect();
    let mut table = before.clone();
    let result = access(&mut table);
    if table != before {
        let text: String = table.iter().map(|(name, seed)| format!("{name} {seed}\n")).collect();
        fs::write(TABLE, text).expect("the table can be written");
    }
    result
}

#[test]
fn an_acknowledgement_before_the_sync_is_caught() {
    is_caught(Bug::AcknowledgeBeforeSync, Profile::Crashes);
}

#[test]
fn a_reply_before_the_quorum_is_caught() {
    is_caught(Bug::ReplyBeforeQuorum, Profile::General);
}

#[test]
fn a_vote_that_was_not_persisted_is_caught() {
    is_caught(Bug::VoteNotPersisted, Profile::Elections);
}

#[test]
fn a_lease_that_a_pause_does_not_shorten_is_caught() {
    is_caught(Bug::LeaseNotShortenedAfterPause, Profile::Leases);
}

#[test]
fn a_clock_that_stops_while_the_machine_is_suspended_is_caught() {
    is_caught(Bug::ClockStopsWhileSuspended, Profile::Leases);
}

#[test]
fn a_wal_dropped_before_the_checkpoint_is_durable_is_caught() {
    is_caught(Bug::WalDroppedBeforeCheckpoint, Profile::Checkpoints);
}

#[test]
fn a_slow_member_that_leads_with_a_hung_disk_is_caught() {
    is_caught(Bug::HungDiskIgnored, Profile::SlowMembers);
}

#[test]
fn a_slow_member_that_leaves_a_group_without_a_majority_is_caught() {
    is_caught(Bug::NeededMemberLeaves, Profile::SlowMembers);
}

#[test]
fn an_election_because_of_long_rounds_is_caught() {
    is_caught(Bug::BusyMemberSeemsLost, Profile::SlowMembers);
}

#[test]
fn a_slow_member_that_hands_over_although_all_are_slow_is_caught() {
    is_caught(Bug::SlowWithoutComparison, Profile::SlowMembers);
}

#[test]
fn a_slow_member_without_a_probation_is_caught() {
    is_caught(Bug::NoProbation, Profile::SlowMembers);
}

#[test]
fn a_cut_link_without_a_relay_is_caught() {
    is_caught(Bug::NoRelay, Profile::SlowMembers);
}

#[test]
fn an_append_that_waits_for_a_commit_is_caught() {
    is_caught(Bug::AppendWaitsForCommit, Profile::Crashes);
}

#[test]
fn a_stale_result_of_a_late_read_is_caught() {
    is_caught(Bug::LateReadMissesWrites, Profile::General);
}

#[test]
fn a_starved_renewal_is_caught() {
    is_caught(Bug::RenewalStarved, Profile::SlowMembers);
}

#[test]
fn a_client_that_waits_behind_a_flood_is_caught() {
    is_caught(Bug::ClientsShareOneQueue, Profile::SlowMembers);
}

#[test]
fn overlays_merged_in_the_wrong_order_are_caught() {
    is_caught(Bug::OverlayMergedInWrongOrder, Profile::Checkpoints);
}

#[test]
fn a_read_before_a_commit_in_the_current_term_is_caught() {
    is_caught(Bug::ReadBeforeOwnTerm, Profile::SlowDisks);
}

#[test]
fn a_vote_right_after_a_restart_is_caught() {
    is_caught(Bug::VoteRightAfterRestart, Profile::Bounces);
}

#[test]
fn a_lease_that_a_learner_prolongs_is_caught() {
    is_caught(Bug::LearnerCountedAsVoter, Profile::Moves);
}

#[test]
fn a_replica_dropped_while_its_group_still_needs_it_is_caught() {
    is_caught(Bug::OldReplicaDroppedInJoint, Profile::Replacements);
}

#[test]
fn a_leader_that_acts_on_an_old_map_is_caught() {
    is_caught(Bug::StaleMapObeyed, Profile::LateMaps);
}

#[test]
fn an_incomplete_drain_is_caught() {
    is_caught(Bug::DrainForgetsPartition, Profile::Rings);
}

#[test]
fn an_incomplete_snapshot_is_caught() {
    is_caught(Bug::SnapshotRacesCompaction, Profile::Turns);
}

#[test]
fn a_cancelled_move_that_leaves_its_learner_is_caught() {
    is_caught(Bug::CancelledMoveLeavesLearner, Profile::Rings);
}

#[test]
fn a_fence_that_only_the_leader_knows_is_caught() {
    is_caught(Bug::FenceNotReplicated, Profile::Operators);
}

#[test]
fn a_configuration_reported_before_its_voters_know_of_it_is_caught() {
    is_caught(Bug::ReportedBeforeKnown, Profile::Replacements);
}

#[test]
fn a_move_that_an_old_report_ends_is_caught() {
    is_caught(Bug::MoveEndedByStaleReport, Profile::LateMaps);
}

#[test]
fn a_vote_by_an_empty_replica_is_caught() {
    is_caught(Bug::BlankReplicaVotes, Profile::Turns);
}

#[test]
fn a_response_to_an_earlier_process_is_caught() {
    is_caught(Bug::AnswerOfEarlierLife, Profile::Answers);
}

#[test]
fn a_skipped_waiter_is_caught() {
    is_caught(Bug::QueueSkipsWaiter, Profile::Locks);
}

#[test]
fn a_fence_that_is_only_in_memory_is_caught() {
    is_caught(Bug::FenceOnlyInMemory, Profile::Locks);
}

#[test]
fn a_lease_that_ends_by_the_leaders_own_clock_is_caught() {
    is_caught(Bug::LockExpiredByLocalClock, Profile::Locks);
}

#[test]
fn a_reset_token_counter_is_caught() {
    is_caught(Bug::TokenCountedAnew, Profile::Locks);
}

#[test]
fn a_prepare_that_is_acknowledged_too_early_is_caught() {
    is_caught(Bug::PrepareNotDurable, Profile::Transactions);
}

#[test]
fn a_prepare_that_waits_for_an_older_transaction_is_caught() {
    is_caught(Bug::PrepareWaitsForOlder, Profile::Transactions);
}

#[test]
fn a_commit_before_all_have_prepared_is_caught() {
    is_caught(Bug::CommittedWithoutAllPrepares, Profile::Transactions);
}

#[test]
fn recovery_aborting_a_committed_transaction_is_caught() {
    is_caught(Bug::RecoveryAbortsCommitted, Profile::Transactions);
}

#[test]
fn a_refusal_that_a_restart_forgets_is_caught() {
    is_caught(Bug::PreventedForgottenOnRestart, Profile::Transactions);
}

#[test]
fn a_read_that_ignores_a_hold_is_caught() {
    is_caught(Bug::ReadPastIntent, Profile::Transactions);
}

#[test]
fn a_finish_applied_twice_is_caught() {
    is_caught(Bug::ResolveAppliedTwice, Profile::Transactions);
}

#[test]
fn a_rejection_after_an_unknown_outcome_is_caught() {
    is_caught(Bug::UnknownOutcomeForgotten, Profile::Transactions);
}

#[test]
fn an_outcome_that_is_not_found_in_its_batch_is_caught() {
    is_caught(Bug::BatchedOutcomeIgnored, Profile::Transactions);
}

#[test]
fn two_writes_of_a_key_in_one_entry_are_caught() {
    is_caught(Bug::KeyTwiceInEntry, Profile::Batches);
}

#[test]
fn a_format_level_that_rises_too_early_is_caught() {
    is_caught(Bug::LevelRisesTooEarly, Profile::Releases);
}

#[test]
fn a_change_that_a_leader_change_loses_is_caught() {
    is_caught(Bug::ChangeLostInLeaderChange, Profile::Watches);
}

#[test]
fn a_change_sent_twice_after_a_reconnect_is_caught() {
    is_caught(Bug::ChangeSentTwiceAfterReconnect, Profile::Watches);
}

#[test]
fn a_change_sent_before_its_commit_is_caught() {
    is_caught(Bug::ChangeSentBeforeCommit, Profile::Watches);
}

#[test]
fn a_delete_that_a_reset_misses_is_caught() {
    is_caught(Bug::ResetMissesDelete, Profile::Watches);
}

#[test]
fn a_change_that_a_continued_reset_skips_is_caught() {
    is_caught(Bug::ResetIdSkipsChanges, Profile::Watches);
}

#[test]
fn an_accepted_id_of_another_store_is_caught() {
    is_caught(Bug::IdOfOtherStoreAccepted, Profile::Watches);
}

#[test]
fn a_watch_that_ignores_skipped_changes_is_caught() {
    is_caught(Bug::SkippedChangesIgnored, Profile::Watches);
}

#[test]
fn an_event_that_a_read_would_not_show_is_caught() {
    is_caught(Bug::FollowerAppliesFirst, Profile::Watches);
}

#[test]
fn a_mark_after_newer_writes_is_caught() {
    is_caught(Bug::MarkAfterWrites, Profile::Moments);
}

#[test]
fn a_moment_without_a_prepared_transaction_is_caught() {
    is_caught(Bug::MomentMissesPrepared, Profile::Moments);
}

#[test]
fn a_moment_with_a_partly_prepared_transaction_is_caught() {
    is_caught(Bug::MomentIncludesUnprepared, Profile::Moments);
}

#[test]
fn a_page_that_is_not_verified_is_caught() {
    is_caught(Bug::PagesNotVerified, Profile::Damage);
}

#[test]
fn a_damaged_wal_tail_that_passes_for_a_crash_is_caught() {
    is_caught(Bug::WalTailTrusted, Profile::Damage);
}

#[test]
fn wrong_entries_from_the_stored_log_are_caught() {
    is_caught(Bug::StoredEntriesEmpty, Profile::General);
}

#[test]
fn a_snapshot_that_is_not_verified_is_caught() {
    is_caught(Bug::SnapshotNotVerified, Profile::Damage);
}

#[test]
fn a_check_that_ignores_a_difference_is_caught() {
    is_caught(Bug::DifferenceIgnored, Profile::Damage);
}

#[test]
fn a_keyspace_read_without_the_leader_lease_is_caught() {
    is_caught(Bug::KeyspaceReadWithoutLease, Profile::Keyspaces);
}

#[test]
fn a_keyspace_lease_that_ends_early_is_caught() {
    is_caught(Bug::KeepAliveIgnored, Profile::Keyspaces);
}

#[test]
fn a_visible_part_of_a_keyspace_revision_is_caught() {
    is_caught(Bug::UnfinishedRevisionVisible, Profile::Keyspaces);
}

#[test]
fn a_keyspace_that_removes_too_much_history_is_caught() {
    is_caught(Bug::SweepPassesFloor, Profile::Keyspaces);
}

#[test]
fn a_page_with_a_part_of_a_transaction_is_caught() {
    is_caught(Bug::ListingIgnoresLaterPrepare, Profile::Listings);
}

#[test]
fn a_restored_lease_without_its_full_ttl_is_caught() {
    is_caught(Bug::RestoredLeaseNotRenewed, Profile::Restores);
}

#[test]
fn a_recovery_that_reuses_lost_revisions_is_caught() {
    is_caught(Bug::RecoveryReusesRevisions, Profile::Recoveries);
}

#[test]
fn a_recovery_that_drops_unapplied_entries_is_caught() {
    is_caught(Bug::RecoveryDropsUnapplied, Profile::Recoveries);
}

#[test]
fn logs_that_are_not_compared_are_caught() {
    is_caught_by(Bug::LogsNotCompared, 8, |seed| old_volume::run(seed).err());
}

#[test]
fn a_gap_in_a_keyspace_watch_is_caught() {
    is_caught(Bug::KeyspaceWatchGap, Profile::Keyspaces);
}

#[test]
fn a_repeat_in_a_keyspace_watch_is_caught() {
    is_caught(Bug::KeyspaceWatchRepeat, Profile::Keyspaces);
}

#[test]
fn a_merge_that_loses_a_delete_is_caught() {
    is_caught(Bug::MergeLosesDelete, Profile::General);
}

#[test]
fn a_get_that_skips_a_run_is_caught() {
    is_caught(Bug::RunSkipped, Profile::General);
}

#[test]
fn a_record_of_an_earlier_run_is_caught() {
    is_caught_by(Bug::StandbyAcceptsEarlierRun, STANDBY_SEEDS, standby_failure);
}

#[test]
fn a_committed_point_that_is_taken_back_is_caught() {
    is_caught_by(Bug::StandbyUndoesCommittedPoint, STANDBY_SEEDS, standby_failure);
}

#[test]
fn a_promotion_with_a_part_of_a_point_is_caught() {
    is_caught_by(Bug::PromotionKeepsPartOfPoint, STANDBY_SEEDS, standby_failure);
}

#[test]
fn a_promotion_that_reuses_versions_is_caught() {
    is_caught_by(Bug::PromotionReusesVersions, STANDBY_SEEDS, standby_failure);
}

#[test]
fn a_write_to_a_closed_store_is_caught() {
    is_caught_by(Bug::ClosedStoreAppliesWrites, STANDBY_SEEDS, standby_failure);
}

#[test]
fn a_lock_that_a_closed_store_grants_is_caught() {
    is_caught_by(Bug::ClosedStoreGrantsLocks, STANDBY_SEEDS, standby_failure);
}

#[test]
fn every_known_bug_has_a_test() {
    let source = include_str!("planted_bugs.rs");
    for (name, bug) in bugs::ALL {
        let has_call = |function: &&str| source.contains(&format!("{function}(Bug::{bug:?}, "));
        assert!(["is_caught", "is_caught_by"].iter().any(has_call), "no test catches {name}");
    }
}
