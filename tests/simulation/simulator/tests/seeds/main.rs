//! The planted bugs, and the long runs of the simulator. These use the first seeds that the quick tests don't run.
//!
//! - `ANNULUS_SEEDS=200`: number of seeds for `safety_and_liveness_hold_for_every_seed` (default 20). Other tests run a share.
//! - `ANNULUS_FIRST_SEED=5000`: skips the lower seeds (default 1).
//! - `ANNULUS_PROFILE=Leases`: the profile for that test (default `General`).

mod planted_bugs;

use annulus_simulator::faults::{self, Counters, Fault};
use annulus_simulator::keyspaces::coverage::{Case, Coverage};
use annulus_simulator::suite::{QUICK_SEEDS, profile_from_env, run_seed};
use annulus_simulator::txns::record::ListingCase;
use annulus_simulator::{Profile, Report, moments, run, seeds};

/// Default for `ANNULUS_SEEDS`.
const SEEDS: u64 = 20;
/// The folder for saved traces.
const TRACES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/simulator");

/// General runs rarely have these faults, so the profile `Damage` must have each.
const DAMAGE: [Fault; 9] = [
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

fn seed_count() -> u64 {
    seeds::from_env("ANNULUS_SEEDS").unwrap_or(SEEDS)
}

/// Runs `count` seeds. Keeps only a part of each report, because traces are large.
fn run_seeds<T: Send>(count: u64, profile: Profile, keep: fn(Report) -> T) -> Vec<(u64, Result<T, String>)> {
    let quick: Vec<u64> = QUICK_SEEDS.iter().filter(|(_, of)| *of == profile).map(|(seed, _)| *seed).collect();
    seeds::each(&seeds::first(count, &quick), |seed| {
        // A panic would otherwise hide its seed, and the results of all others.
        let panicked = |_| Err(format!("seed {seed} of {profile:?} has panicked"));
        let ran = std::panic::catch_unwind(|| run_seed(seed, profile, TRACES)).unwrap_or_else(panicked);
        // The other seeds can take an hour.
        ran.map(keep).inspect_err(|failure| eprintln!("{failure}"))
    })
}

/// Asserts that the seeds pass. Returns the faults that they had.
fn assert_passes(count: u64, profile: Profile) -> Counters {
    let (mut counters, mut answered, mut failures) = (Counters::default(), 0, Vec::new());
    for (seed, ran) in run_seeds(count, profile, |report| (report.counters, report.answered)) {
        match ran {
            Ok((counted, more)) => {
                counters.merge(&counted);
                answered += more;
            }
            Err(_) => failures.push(seed),
        }
    }
    println!("{count} seeds of {profile:?}, {answered} operations answered; {counters}");
    assert!(failures.is_empty(), "seeds {failures:?} failed");
    counters
}

#[test]
fn a_few_seeds_give_the_same_trace_twice() {
    for (seed, profile) in QUICK_SEEDS {
        let first = run_seed(seed, profile, TRACES).unwrap_or_else(|failure| panic!("{failure}")).trace;
        let second = run(seed, profile).trace;
        if first.text() != second.text() {
            let paths = (first.save(TRACES, &format!("first-{seed}")), second.save(TRACES, &format!("second-{seed}")));
            panic!("seed {seed} gave two traces: compare {} and {}", paths.0.display(), paths.1.display());
        }
        println!("seed {seed}: {}", first.hash());
    }
}

#[test]
fn safety_and_liveness_hold_for_every_seed() {
    let profile = profile_from_env();
    let counters = assert_passes(seed_count(), profile);
    for fault in faults::ALL.into_iter().filter(|fault| !DAMAGE.contains(fault)) {
        assert!(profile != Profile::General || counters.of(fault) > 0, "{fault:?} never happened");
    }
}

#[test]
fn damage_is_found_and_repaired() {
    let counters = assert_passes(seed_count().div_ceil(5).max(SEEDS), Profile::Damage);
    for fault in DAMAGE.into_iter().chain([Fault::RunsMerged]) {
        assert!(counters.of(fault) > 0, "{fault:?} never happened");
    }
}

#[test]
fn targeted_profiles_pass_without_planted_bugs() {
    let count = seed_count().div_ceil(40);
    // The other tests run more seeds of these profiles.
    let own_tests = [
        Profile::General,
        Profile::Moments,
        Profile::Damage,
        Profile::Keyspaces,
        Profile::DamagedKeyspaces,
        Profile::Listings,
        Profile::Restores,
        Profile::Recoveries,
        Profile::SlowMembers,
    ];
    let others = Profile::ALL.into_iter().filter(|profile| !own_tests.contains(profile));
    let failures: Vec<String> =
        others.flat_map(|profile| run_seeds(count, profile, drop)).filter_map(|(_, ran)| ran.err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn keyspaces_match_their_model() {
    let (mut coverage, mut counters, mut failures) = (Coverage::default(), Counters::default(), Vec::new());
    let count = seed_count().div_ceil(10).max(SEEDS);
    for (count, profile) in [(count, Profile::Keyspaces), (count / 4, Profile::DamagedKeyspaces)] {
        for (_, ran) in run_seeds(count, profile, |report| (report.keyspaces, report.counters)) {
            match ran {
                Ok((covered, counted)) => {
                    coverage.merge(&covered);
                    counters.merge(&counted);
                }
                Err(failure) => failures.push(failure),
            }
        }
    }
    println!("{} seeds with keyspaces: {coverage:?}; {counters}", count + count / 4);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    coverage.assert_has(&[Case::RevisionInPortions, Case::ExpiryInPortions, Case::CreatedAgain, Case::UnknownOutcome]);
    coverage.assert_has(&[
        Case::WatchEvents,
        Case::WatchProgress,
        Case::WatchParts,
        Case::WatchMoved,
        Case::WatchCompacted,
        Case::Backlog,
    ]);
    let of_members = [Fault::Crash, Fault::Pause, Fault::ClockRate, Fault::Cut, Fault::OlderReleaseRejected];
    for fault in of_members.into_iter().chain([Fault::WriteLost, Fault::MoveFinished, Fault::ReplicaRepaired]) {
        assert!(counters.of(fault) > 0, "{fault:?} never happened");
    }
}

/// Asserts that a share of the seeds passes. Returns a part of each report.
fn passed_runs<T: Send>(profile: Profile, keep: fn(Report) -> T) -> Vec<T> {
    let runs = run_seeds(seed_count().div_ceil(10).max(SEEDS), profile, keep);
    let failures: Vec<&str> = runs.iter().filter_map(|(_, ran)| ran.as_ref().err()).map(String::as_str).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    runs.into_iter().filter_map(|(_, ran)| ran.ok()).collect()
}

fn keyspace_coverage(profile: Profile) -> Coverage {
    let mut coverage = Coverage::default();
    passed_runs(profile, |report| report.keyspaces).iter().for_each(|covered| coverage.merge(covered));
    println!("{profile:?}: {coverage:?}");
    coverage
}

#[test]
fn restored_keyspaces_match_their_backups() {
    let coverage = keyspace_coverage(Profile::Restores);
    coverage.assert_has(&[Case::ChangedDuringBackup, Case::LoadRetried, Case::LoadCancelled, Case::LateRowsIgnored]);
    coverage.assert_has(&[Case::Restored, Case::RestoredWithChanges, Case::RestoredWithLeases, Case::WatchRestarted]);
}

#[test]
fn recovered_keyspaces_match_their_surviving_copies() {
    let coverage = keyspace_coverage(Profile::Recoveries);
    coverage.assert_has(&[Case::RecoveredWithLoss, Case::RecoveredWithoutLoss, Case::RecoveredUnappliedEntries]);
    coverage.assert_has(&[Case::RecoveredWithLeases, Case::RecoveryInterrupted, Case::WatchRestarted]);
}

#[test]
fn pages_show_transactions_completely_or_not_at_all() {
    use ListingCase::{Conflict, LaterPage, MergedByLane, Page, SingleRead};
    let runs = passed_runs(Profile::Listings, |report| report.listings);
    for case in [Page, LaterPage, Conflict, MergedByLane, SingleRead] {
        let count: u64 = runs.iter().filter_map(|counts| counts.get(&case)).sum();
        println!("{case:?}: {count}");
        assert!(count >= runs.len() as u64, "{case:?} is too rare");
    }
}

#[test]
fn requests_succeed_in_time_while_members_are_slow() {
    let timed = passed_runs(Profile::SlowMembers, |report| report.timed_requests);
    println!("{} seeds, {} timed requests", timed.len(), timed.iter().sum::<u64>());
    assert!(timed.iter().all(|requests| *requests >= 10), "too few requests were timed: {timed:?}");
}

#[test]
fn moments_match_the_history() {
    let count = seed_count().div_ceil(5);
    let (mut counts, mut failures) = (moments::Counts::default(), Vec::new());
    for (_, ran) in run_seeds(count, Profile::Moments, |report| report.moments) {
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
