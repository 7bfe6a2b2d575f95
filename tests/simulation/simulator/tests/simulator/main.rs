//! The quick tests of the simulator: a few seeds, the model of keyspaces, and the cost of a growing store.
//!
//! These variables choose the run of `replay`:
//!
//! - `ANNULUS_SEED=17`: the seed (default 1).
//! - `ANNULUS_PROFILE=Leases`: the profile (default `General`).
//! - `ANNULUS_BUG=vote-not-persisted`: enables a known bug.

mod growth;
mod keyspace_model;
mod old_volume;
mod standby;

use std::collections::BTreeMap;

use annulus_core::bugs;
use annulus_simulator::seeds;
use annulus_simulator::suite::{QUICK_SEEDS, profile_from_env, run_seed};

/// The folder for saved traces.
const TRACES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/simulator");

#[test]
fn a_seed_of_each_profile_passes() {
    let profiles = BTreeMap::from(QUICK_SEEDS);
    let ran = seeds::each(&QUICK_SEEDS.map(|(seed, _)| seed), |seed| run_seed(seed, profiles[&seed], TRACES).err());
    let failures: Vec<String> = ran.into_iter().filter_map(|(_, failure)| failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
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
