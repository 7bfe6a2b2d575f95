//! The quick tests of the simulator: a few seeds, every planted bug, the model of keyspaces, and the cost of a growing store.
//!
//! These variables choose the run of `replay`:
//!
//! - `ANNULUS_SEED=17`: the seed (default 1).
//! - `ANNULUS_PROFILE=Leases`: the profile (default `General`).
//! - `ANNULUS_BUG=vote-not-persisted`: enables a known bug.

mod growth;
mod keyspace_model;
mod old_volume;
mod planted_bugs;
mod standby;

use annulus_core::bugs;
use annulus_simulator::suite::{QUICK_SEEDS, profile_from_env, run_seed};
use annulus_simulator::{run, seeds};

/// The folder for saved traces.
const TRACES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/simulator");

#[test]
fn a_few_seeds_pass_and_give_the_same_trace_twice() {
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
fn replay() {
    let (seed, profile) = (seeds::from_env("ANNULUS_SEED").unwrap_or(1), profile_from_env());
    if let Ok(name) = std::env::var("ANNULUS_BUG") {
        let named = bugs::ALL.into_iter().find(|(known, _)| *known == name);
        let (_, bug) = named.unwrap_or_else(|| panic!("ANNULUS_BUG is `{name}`; it must be a name in `bugs::ALL`"));
        bugs::plant(Some(bug));
    }
    let result = run_seed(seed, profile, TRACES);
    bugs::plant(None);
    let report = result.unwrap_or_else(|failure| panic!("{failure}"));
    let path = report.trace.save(TRACES, &format!("{profile:?}-{seed}"));
    println!("seed {seed} passed: {} operations; {}; {}", report.answered, report.counters, path.display());
}
