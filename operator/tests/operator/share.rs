//! Limits exhaustive tests to a share of their cases. `cargo xtest operator-cases` runs all cases.

/// The names of the exhaustive tests contain one of these words. The step `operator-cases` selects them in this way.
const NAMES: [&str; 3] = ["after_any_write", "change_the_outcome", "planner_converges"];

/// Whether all cases must run.
pub fn is_complete() -> bool {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    assert!(NAMES.iter().any(|word| test.contains(word)), "`cargo xtest` would not run all cases of {test}");
    std::env::var_os("ANNULUS_ALL_CASES").is_some_and(|value| value == "1")
}

/// Whether the case with this number runs. By default, one in `step` cases does.
pub fn includes(case: u64, step: u64) -> bool {
    is_complete() || case.is_multiple_of(step)
}

#[test]
fn xtest_selects_every_exhaustive_test() {
    let steps = include_str!("../../../tests/tools/check/src/steps/long.rs");
    assert!(steps.contains(&NAMES.join(" ")));
}
