//! The tables of all checks. Within a lane, the steps start in the order of their table.

mod defaults;
mod gate;
mod linters;
mod long;

use crate::step::Step;

/// Returns every step.
pub(crate) fn all() -> impl Iterator<Item = &'static Step> {
    [linters::STEPS, gate::STEPS, long::STEPS].into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::step::{Kind, When};

    #[test]
    fn every_step_has_a_unique_name_and_a_command() {
        assert_eq!(all().map(|step| step.name).collect::<BTreeSet<_>>().len(), all().count());
        assert!(all().all(|step| !step.name.is_empty() && !step.command.is_empty()));
    }

    #[test]
    fn every_folder_and_path_of_a_step_exists() {
        for step in all() {
            let paths = if let When::Changed(paths) | When::OwnChange(paths) = step.when { paths } else { &[] };
            for path in paths.iter().chain([&step.folder]).filter(|path| !path.starts_with('*')) {
                assert!(crate::workspace_root().join(path).exists(), "{}: {path}", step.name);
            }
        }
    }

    #[test]
    fn a_step_that_calls_cargo_test_must_run_tests() {
        for step in all() {
            assert_eq!(step.command.contains("cargo test"), step.least_tests() > 0, "{}", step.name);
            assert_eq!(step.program().is_some(), step.kind == Kind::Program, "{}", step.name);
        }
    }

    #[test]
    fn the_gate_compiles_only_for_tests_and_for_clippy() {
        for step in all().filter(|step| !matches!(step.when, When::Long)) {
            let has_other_build =
                ["--release", "--profile", "cargo doc"].iter().any(|word| step.command.contains(word));
            assert!(!has_other_build, "{}", step.name);
        }
    }
}
