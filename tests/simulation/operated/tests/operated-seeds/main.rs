//! The long runs of the store with its operator. They use the first seeds that the quick tests don't run.
//!
//! `ANNULUS_SEEDS=200` sets the number of seeds (default 2).

use std::collections::BTreeMap;

use annulus_operated::actions;
use annulus_operated::run::Outcome;
use annulus_operated::suite::{QUICK_SEEDS, run_seed};
use annulus_simulator::faults::Counters;
use annulus_simulator::seeds;

/// Default for `ANNULUS_SEEDS`.
const SEEDS: u64 = 2;
/// The folder for saved traces.
const TRACES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/operated");

#[test]
fn the_operated_store_converges_without_data_loss() {
    let count = seeds::from_env("ANNULUS_SEEDS").unwrap_or(SEEDS);
    let (mut counters, mut counts, mut failures) = (Counters::default(), BTreeMap::new(), Vec::new());
    let (mut answered, mut seconds) = (0, 0);
    // Keep only the counters, because traces are large.
    let ran = seeds::each(&seeds::first(count, &QUICK_SEEDS), |seed| {
        let Outcome { counters, counts, answered, seconds, .. } = run_seed(seed, TRACES)?;
        Ok::<_, String>((counters, counts, answered, seconds))
    });
    for (seed, ran) in ran {
        match ran {
            Ok((counted, kinds, more, lasted)) => {
                counters.merge(&counted);
                for (kind, times) in kinds {
                    *counts.entry(kind).or_insert(0) += times;
                }
                answered += more;
                seconds += lasted;
            }
            Err(failure) => {
                eprintln!("{failure}");
                failures.push(seed);
            }
        }
    }
    println!("{count} seeds, {seconds} s, {answered} operations answered; {counts:?}; {counters}");
    assert!(failures.is_empty(), "seeds {failures:?} failed");
    if count >= 50 {
        let never: Vec<&&str> = actions::KINDS.iter().filter(|kind| !counts.contains_key(**kind)).collect();
        assert!(never.is_empty(), "{never:?} never happened");
    }
}
