//! Runs with a standby. `ANNULUS_FIRST_SEED` and `ANNULUS_SEEDS` choose the seeds.

use annulus_simulator::seeds;
use annulus_simulator::standby::{Counts, Crashes, run};

/// The seeds up to this one pass without a planted bug.
const SEEDS: u64 = 40;

#[test]
fn points_are_complete_and_switchovers_lose_nothing() {
    let first = seeds::from_env("ANNULUS_FIRST_SEED").unwrap_or(1);
    let check = |seed| {
        let replay =
            format!("ANNULUS_FIRST_SEED={seed} ANNULUS_SEEDS=1 cargo test --test simulator points_are_complete");
        run(seed, Crashes::Random).unwrap_or_else(|failure| panic!("seed {seed}: {failure}\nreplay: {replay}"))
    };
    let all: Vec<_> = (first..first + seeds::from_env("ANNULUS_SEEDS").unwrap_or(SEEDS)).map(check).collect();
    assert_eq!(check(first), all[0], "a seed gives the same run twice");
    let events = all.iter().map(
        |&Counts { crashes, undos, comparisons, cancellations, switchovers, disasters, carried_locks, .. }| {
            [crashes, undos, comparisons, cancellations, switchovers, disasters, carried_locks]
        },
    );
    let totals = events.fold([0; 7], |sums, counts| std::array::from_fn(|at| sums[at] + counts[at]));
    assert!((all.len() as u64) < SEEDS || !totals.contains(&0), "each kind of event happens: {totals:?}");
}

#[test]
fn a_coordinator_can_crash_before_each_command() {
    let has_all_steps = |counts: &Counts| counts.cancellations > 0 && counts.carried_locks > 0 && counts.disasters > 0;
    let runs = (1..=SEEDS).map(|seed| (seed, run(seed, Crashes::At(0)).expect("the run passes without a crash")));
    let (seed, counts) =
        runs.filter(|(_, it)| has_all_steps(it)).min_by_key(|(_, it)| it.commands).expect("a seed has all steps");
    for number in 1..=counts.commands {
        let crashed = run(seed, Crashes::At(number));
        assert_eq!(crashed.unwrap_or_else(|failure| panic!("seed {seed}, command {number}: {failure}")).crashes, 1);
    }
}
