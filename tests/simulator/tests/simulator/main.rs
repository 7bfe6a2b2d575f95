//! The simulator over many seeds, and the known bugs that it must catch.
//!
//! - `ANNULUS_SEEDS=200`: number of seeds for `safety_and_liveness_hold_for_every_seed` (default 20). Other tests run a share.
//! - `ANNULUS_SEED=17`: the seed for `replay`, which does nothing without it.
//! - `ANNULUS_BUG=vote-not-persisted`: enables a known bug in `replay`.
//! - `ANNULUS_PROFILE=Leases`: the profile for both tests (default `General`).

mod growth;

use std::fs;
use std::path::PathBuf;

use annulus_core::bugs::{self, Bug};
use annulus_simulator::faults::{self, Counters};
use annulus_simulator::{Profile, Report, moments, run, seeds};

/// Default for `ANNULUS_SEEDS`.
const SEEDS: u64 = 20;
/// Seeds within which each known bug must be caught.
const BUG_SEEDS: u64 = 100;

/// Runs a seed. On failure, saves the trace and returns a message with the replay command.
fn run_seed(seed: u64, profile: Profile) -> Result<Report, String> {
    let report = run(seed, profile);
    let Some(failure) = &report.failure else { return Ok(report) };
    let path = save(&report, &format!("{profile:?}-{seed}"));
    let profile = if profile == Profile::General { String::new() } else { format!("ANNULUS_PROFILE={profile:?} ") };
    Err(format!(
        "seed {seed}: {failure}\ntrace: {}\nreplay: {profile}ANNULUS_SEED={seed} cargo test --workspace --test simulator \
         replay -- --nocapture",
        path.display()
    ))
}

fn save(report: &Report, name: &str) -> PathBuf {
    let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("simulator");
    let path = directory.join(format!("{name}.txt"));
    fs::create_dir_all(&directory)
        .and_then(|()| fs::write(&path, report.trace.text()))
        .expect("target/ can be written");
    path
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`; it must be a number")))
}

fn named_profile() -> Profile {
    std::env::var("ANNULUS_PROFILE").map_or(Profile::General, |name| {
        let all = Profile::ALL;
        all.into_iter().find(|profile| format!("{profile:?}") == name).unwrap_or_else(|| panic!("one of {all:?}"))
    })
}

#[test]
fn safety_and_liveness_hold_for_every_seed() {
    let count = number("ANNULUS_SEEDS").unwrap_or(SEEDS);
    let mut counters = Counters::default();
    let mut answered = 0;
    let mut failures = Vec::new();
    let profile = named_profile();
    // Keep only the counters, because traces are large.
    let ran = seeds::each(count, |seed| run_seed(seed, profile).map(|report| (report.counters, report.answered)));
    for (seed, ran) in (1..).zip(ran) {
        match ran {
            Ok((counted, more)) => {
                counters.merge(&counted);
                answered += more;
            }
            Err(failure) => {
                eprintln!("{failure}");
                failures.push(seed);
            }
        }
    }
    println!("{count} seeds, {answered} operations answered; {counters}");
    assert!(failures.is_empty(), "seeds {failures:?} failed");
    for fault in faults::ALL {
        assert!(profile != Profile::General || counters.of(fault) > 0, "{fault:?} never happened");
    }
}

#[test]
fn targeted_profiles_pass_without_planted_bugs() {
    let count = number("ANNULUS_SEEDS").unwrap_or(SEEDS).div_ceil(40);
    let others = Profile::ALL.into_iter().filter(|profile| *profile != Profile::General);
    let failures: Vec<String> =
        others.flat_map(|profile| seeds::each(count, |seed| run_seed(seed, profile).err())).flatten().collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn moments_match_the_history() {
    let count = number("ANNULUS_SEEDS").unwrap_or(SEEDS).div_ceil(5);
    let (mut counts, mut failures) = (moments::Counts::default(), Vec::new());
    for ran in seeds::each(count, |seed| run_seed(seed, Profile::Moments).map(|report| report.moments)) {
        match ran {
            Ok(more) => counts += more,
            Err(failure) => failures.push(failure),
        }
    }
    println!("{count} seeds: {counts:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let moments::Counts { failed_attempts, checked, with_prepared, repeated_reads, reads_of_changes } = counts;
    assert!(checked >= 5 * count, "too few moments were created: {counts:?}");
    let rarest = failed_attempts.min(with_prepared).min(repeated_reads).min(reads_of_changes);
    assert!(rarest >= count, "a case is too rare: {counts:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let twice = [
        (1, Profile::General),
        (2, Profile::General),
        (3, Profile::Crashes),
        (4, Profile::Leases),
        (5, Profile::Rings),
        (6, Profile::Replacements),
        (7, Profile::LateMaps),
        (8, Profile::Locks),
        (9, Profile::Transactions),
        (10, Profile::Releases),
        (11, Profile::Watches),
        (12, Profile::Moments),
    ];
    for (seed, profile) in twice {
        let (first, second) = (run(seed, profile), run(seed, profile));
        if first.trace.text() != second.trace.text() {
            let paths = (save(&first, &format!("first-{seed}")), save(&second, &format!("second-{seed}")));
            panic!("seed {seed} gave two traces: compare {} and {}", paths.0.display(), paths.1.display());
        }
        println!("seed {seed}: {}", first.trace.hash());
    }
}

#[test]
fn replay() {
    let Some(seed) = number("ANNULUS_SEED") else { return };
    let profile = named_profile();
    if let Ok(name) = std::env::var("ANNULUS_BUG") {
        bugs::plant(bugs::ALL.iter().find(|(known, _)| *known == name).map(|(_, bug)| *bug));
    }
    let result = run_seed(seed, profile);
    bugs::plant(None);
    match result {
        Ok(report) => {
            let path = save(&report, &format!("{profile:?}-{seed}"));
            println!("seed {seed} passed: {} operations; {}; {}", report.answered, report.counters, path.display());
        }
        Err(failure) => panic!("{failure}"),
    }
}

/// Enables the bug and asserts that some seed fails.
fn is_caught(bug: Bug, profile: Profile) {
    bugs::plant(Some(bug));
    let caught = (1..=BUG_SEEDS).find_map(|seed| run(seed, profile).failure.map(|failure| (seed, failure)));
    bugs::plant(None);
    let Some((seeds, failure)) = caught else { panic!("{bug:?} was not caught within {BUG_SEEDS} seeds") };
    println!("{bug:?} was caught by seed {seeds} ({profile:?}): {failure}");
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
fn every_known_bug_has_a_test() {
    let source = include_str!("main.rs");
    for (name, bug) in bugs::ALL {
        assert!(source.contains(&format!("is_caught(Bug::{bug:?}, ")), "no test catches {name}");
    }
}
