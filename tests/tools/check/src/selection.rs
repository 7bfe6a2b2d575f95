//! Parses the arguments, which select steps.

use crate::steps::{STEPS, Step};

/// The steps to run.
pub(crate) struct Selection {
    /// In the order of `STEPS`.
    pub(crate) steps: Vec<&'static Step>,
    /// Whether the arguments name no step to run.
    pub(crate) is_full_run: bool,
    /// Whether to skip long suites that have passed with the same inputs.
    pub(crate) only_changed: bool,
}

impl Selection {
    /// Parses the arguments, or returns a message for the user.
    pub(crate) fn of(arguments: &[String]) -> Result<Self, String> {
        let (mut named, mut excepted, mut only_changed) = (Vec::new(), Vec::new(), false);
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--changed" => only_changed = true,
                "--except" => excepted.push(step_name(arguments.next().ok_or("--except needs the name of a step")?)?),
                name => named.push(step_name(name)?),
            }
        }
        let is_selected =
            |step: &&Step| (named.is_empty() || named.contains(&step.name)) && !excepted.contains(&step.name);
        let steps: Vec<&Step> = STEPS.iter().filter(is_selected).collect();
        if steps.is_empty() {
            return Err("the arguments leave no step to run".to_owned());
        }
        Ok(Self { steps, is_full_run: named.is_empty(), only_changed })
    }
}

fn step_name(name: &str) -> Result<&'static str, String> {
    let step = STEPS.iter().find(|step| step.name == name);
    step.map(|step| step.name).ok_or_else(|| format!("{}\n\nthere is no step or option `{name}`", help()))
}

/// Returns the usage text, with a list of all steps.
pub(crate) fn help() -> String {
    let mut text = "cargo xtest                  runs every step\n\
                    cargo xtest NAME…            runs these steps\n\
                    cargo xtest --except NAME    runs all other steps\n\
                    cargo xtest --changed        skips a long suite (*) if it has passed here with the same inputs\n\n\
                    steps:\n"
        .to_owned();
    for step in STEPS {
        let folder = if step.folder.is_empty() { String::new() } else { format!(" (in {})", step.folder) };
        let long = if step.inputs.is_some() { '*' } else { ' ' };
        text.push_str(&format!("{long} {:20} {}{folder}\n", step.name, step.command.replace(" * ", " '*' ")));
    }
    text.push_str(
        "\nWith CI=true, a missing tool is a failure, and simulations run more seeds. ANNULUS_SEEDS sets their number.",
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(arguments: &[&str]) -> Result<Vec<&'static str>, String> {
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        Ok(Selection::of(&arguments)?.steps.iter().map(|step| step.name).collect())
    }

    #[test]
    fn no_arguments_selects_all_steps() {
        assert_eq!(select(&[]).unwrap().len(), STEPS.len());
    }

    #[test]
    fn steps_run_once_in_table_order() {
        assert_eq!(select(&["clippy", "fmt", "fmt"]).unwrap(), ["fmt", "clippy"]);
    }

    #[test]
    fn except_leaves_out_only_its_step() {
        let steps = select(&["--changed", "--except", "test"]).unwrap();
        assert!(steps.len() == STEPS.len() - 1 && !steps.contains(&"test"), "{steps:?}");
        assert_eq!(select(&["--except"]).unwrap_err(), "--except needs the name of a step");
        assert_eq!(select(&["fmt", "--except", "fmt"]).unwrap_err(), "the arguments leave no step to run");
    }

    #[test]
    fn an_unknown_name_is_rejected_with_the_list_of_steps() {
        for unknown in ["clipy", "", "tests/processes/long", "--all"] {
            let error = select(&["fmt", unknown]).unwrap_err();
            assert!(error.ends_with(&format!("\nthere is no step or option `{unknown}`")), "{error}");
            assert!(error.contains("cargo clippy"), "{error}");
        }
    }
}
