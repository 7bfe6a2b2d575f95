//! Parses the arguments, which select all steps, steps by name, or test programs by source path.

use std::path::Path;

use crate::steps::{Kind, STEPS, Step};

/// The steps and test programs to run.
#[derive(Default)]
pub(crate) struct Selection {
    /// In the order of `STEPS`.
    pub(crate) steps: Vec<&'static Step>,
    /// Restricts the `test` step to these programs. If empty, it runs all of them.
    pub(crate) programs: Vec<String>,
}

impl Selection {
    /// Parses the arguments, or returns a message for the user. No arguments selects all steps.
    pub(crate) fn of(arguments: &[String], root: &Path) -> Result<Self, String> {
        if arguments.is_empty() {
            return Ok(Self { steps: STEPS.iter().collect(), programs: Vec::new() });
        }
        let mut names = Vec::new();
        let mut programs = Vec::new();
        for argument in arguments {
            // Shell completion appends a slash to folders.
            let argument = argument.trim_end_matches('/');
            let is_named = |step: &&Step| match step.kind {
                Kind::Simulation(source) if source == argument => true,
                _ => step.name == argument,
            };
            match STEPS.iter().find(is_named) {
                Some(step) => names.push(step.name),
                None if argument.contains('/') && root.join(argument).exists() => programs.push(argument.to_owned()),
                None => return Err(format!("there is no step or test program `{argument}`\n\n{}", help())),
            }
        }
        if names.contains(&"test") {
            programs.clear();
        } else if !programs.is_empty() {
            names.push("test");
        }
        Ok(Self { steps: STEPS.iter().filter(|step| names.contains(&step.name)).collect(), programs })
    }
}

/// Returns the usage text, with a list of all steps.
pub(crate) fn help() -> String {
    let mut text = "cargo xtest          runs every step\n\
                    cargo xtest NAME…    runs these steps, or test programs such as tests/tests/ring\n\n\
                    steps:\n"
        .to_owned();
    for step in STEPS {
        let folder = if step.folder.is_empty() { String::new() } else { format!(" (in {})", step.folder) };
        text.push_str(&format!("  {:12} {}{folder}\n", step.name, step.command));
    }
    text.push_str(
        "\nWith CI=true nothing is skipped, and simulations run more seeds. ANNULUS_SEEDS sets their number.",
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(arguments: &[&str]) -> Result<(Vec<&'static str>, Vec<String>), String> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let selection = Selection::of(&arguments, root)?;
        Ok((selection.steps.iter().map(|step| step.name).collect(), selection.programs))
    }

    #[test]
    fn no_arguments_selects_all_steps() {
        assert_eq!(select(&[]).unwrap().0.len(), STEPS.len());
    }

    #[test]
    fn steps_run_once_in_table_order() {
        assert_eq!(select(&["clippy", "fmt", "fmt"]).unwrap(), (vec!["fmt", "clippy"], Vec::new()));
    }

    #[test]
    fn a_source_path_selects_a_test_program() {
        assert_eq!(select(&["tests/tests/ring/"]).unwrap(), (vec!["test"], vec!["tests/tests/ring".to_owned()]));
        assert_eq!(select(&["tests/tests/simulator.rs"]).unwrap(), (vec!["sim"], Vec::new()));
        assert_eq!(select(&["test", "tests/tests/ring"]).unwrap(), (vec!["test"], Vec::new()));
    }

    #[test]
    fn an_unknown_name_is_rejected_with_the_list_of_steps() {
        for unknown in ["clipy", "", "tests/tests/none", "--all"] {
            let error = select(&["fmt", unknown]).unwrap_err();
            assert!(error.starts_with(&format!("there is no step or test program `{unknown}`\n")), "{error}");
            assert!(error.contains("cargo clippy"), "{error}");
        }
    }
}
