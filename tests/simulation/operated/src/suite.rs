//! Support for both test programs: `operated`, which plain `cargo test` runs, and `operated-seeds`, which has the long runs.

use crate::run::{Outcome, run};

/// The seeds that `operated` runs, chosen for their short runs. `operated-seeds` skips them.
pub const QUICK_SEEDS: [u64; 2] = [4, 6];

/// Runs a seed.
///
/// # Errors
/// If the run fails, saves its trace in the folder `traces`, and returns a message with the replay command.
pub fn run_seed(seed: u64, traces: &str) -> Result<Outcome, String> {
    let outcome = run(seed);
    let Some(failure) = &outcome.failure else { return Ok(outcome) };
    let path = outcome.trace.save(traces, &seed.to_string());
    Err(format!(
        "seed {seed}: {failure}\ntrace: {}\nreplay: ANNULUS_SEED={seed} cargo crate annulus-operated --test operated replay \
         -- --nocapture",
        path.display()
    ))
}
