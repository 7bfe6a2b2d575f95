//! The quick tests of the store with its operator.
//!
//! `ANNULUS_SEED=17` chooses the seed of `replay`, which otherwise runs the second quick seed.

use annulus_operated::run::run;
use annulus_operated::suite::{QUICK_SEEDS, run_seed};
use annulus_simulator::seeds;

/// The folder for saved traces.
const TRACES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/operated");

#[test]
fn a_seed_passes_and_gives_the_same_trace_twice() {
    let seed = QUICK_SEEDS[0];
    let first = run_seed(seed, TRACES).unwrap_or_else(|failure| panic!("{failure}")).trace;
    let second = run(seed).trace;
    if first.text() != second.text() {
        let paths = (first.save(TRACES, "first"), second.save(TRACES, "second"));
        panic!("one seed gave two traces: compare {} and {}", paths.0.display(), paths.1.display());
    }
    println!("seed {seed}: {}", first.hash());
}

#[test]
fn replay() {
    let seed = seeds::from_env("ANNULUS_SEED").unwrap_or(QUICK_SEEDS[1]);
    let outcome = run_seed(seed, TRACES).unwrap_or_else(|failure| panic!("{failure}"));
    let path = outcome.trace.save(TRACES, &seed.to_string());
    println!("seed {seed} passed: {} operations; {:?}; {}", outcome.answered, outcome.counts, path.display());
}
