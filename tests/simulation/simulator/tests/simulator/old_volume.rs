//! Runs in which a member returns with an old copy of its volume. `ANNULUS_FIRST_SEED` and `ANNULUS_SEEDS` choose the seeds.

use annulus_simulator::{old_volume, seeds};

const SEEDS: u64 = 8;

#[test]
fn the_members_with_the_lost_writes_yield_and_the_others_agree() {
    let first = seeds::from_env("ANNULUS_FIRST_SEED").unwrap_or(1);
    let run = |seed| {
        let replay = format!("ANNULUS_FIRST_SEED={seed} ANNULUS_SEEDS=1 cargo test --test simulator old_volume");
        old_volume::run(seed).unwrap_or_else(|failure| panic!("seed {seed}: {failure}\nreplay: {replay}"))
    };
    let yielded: usize = (first..first + seeds::from_env("ANNULUS_SEEDS").unwrap_or(SEEDS)).map(run).sum();
    assert!(yielded > 0, "no run has lost writes");
}
