//! Limits exhaustive tests to a share of their cases. With `ANNULUS_SEEDS` set to any number, they run all cases.

/// Whether all cases must run.
pub fn is_complete() -> bool {
    std::env::var_os("ANNULUS_SEEDS").is_some_and(|seeds| !seeds.is_empty())
}

/// Whether the case with this number runs. By default, one in `step` cases does.
pub fn includes(case: u64, step: u64) -> bool {
    is_complete() || case.is_multiple_of(step)
}
