//! Seeds of the simulation of the store with its operator.
//!
//! - `ANNULUS_SEEDS=200`: number of seeds (default 2).
//! - `ANNULUS_SEED=17`: the seed for `replay`, which does nothing without it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use annulus_operated::actions;
use annulus_operated::run::{Outcome, run};
use annulus_simulator::faults::Counters;
use annulus_simulator::seeds;

/// Default for `ANNULUS_SEEDS`.
const SEEDS: u64 = 2;

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`; it must be a number")))
}

fn save(outcome: &Outcome, name: &str) -> PathBuf {
    let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("operated");
    let path = directory.join(format!("{name}.txt"));
    fs::create_dir_all(&directory)
        .and_then(|()| fs::write(&path, outcome.trace.text()))
        .expect("target/ can be written");
    path
}

/// Runs a seed. On failure, saves the trace and returns a message with the replay command.
fn run_seed(seed: u64) -> Result<Outcome, String> {
    let outcome = run(seed);
    let Some(failure) = &outcome.failure else { return Ok(outcome) };
    let path = save(&outcome, &seed.to_string());
    Err(format!(
        "seed {seed}: {failure}\ntrace: {}\nreplay: ANNULUS_SEED={seed} cargo test --workspace --test operated replay \
         -- --nocapture",
        path.display()
    ))
}

#[test]
fn the_operated_store_converges_without_data_loss() {
    let count = number("ANNULUS_SEEDS").unwrap_or(SEEDS);
    let (mut counters, mut counts, mut failures) = (Counters::default(), BTreeMap::new(), Vec::new());
    let (mut answered, mut seconds) = (0, 0);
    // Keep only the counters, because traces are large.
    let ran = seeds::each(count, |seed| {
        let Outcome { counters, counts, answered, seconds, .. } = run_seed(seed)?;
        Ok::<_, String>((counters, counts, answered, seconds))
    });
    for (seed, ran) in (1..).zip(ran) {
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

#[test]
fn the_same_seed_gives_the_same_trace() {
    let (first, second) = (run(1), run(1));
    if first.trace.text() != second.trace.text() {
        let paths = (save(&first, "first"), save(&second, "second"));
        panic!("one seed gave two traces: compare {} and {}", paths.0.display(), paths.1.display());
    }
    println!("seed 1: {}", first.trace.hash());
}

#[test]
fn replay() {
    let Some(seed) = number("ANNULUS_SEED") else { return };
    match run_seed(seed) {
        Ok(outcome) => {
            let path = save(&outcome, &seed.to_string());
            println!("seed {seed} passed: {} operations; {:?}; {}", outcome.answered, outcome.counts, path.display());
        }
        Err(failure) => panic!("{failure}"),
    }
}
