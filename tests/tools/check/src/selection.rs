//! Parses the arguments, and selects the steps.

use crate::changes::Changes;
use crate::step::{Step, When};
use crate::steps;

/// A change of the checks themselves selects the whole gate.
const CHECKS: [&str; 3] = [".cargo", ".ci", "tests/tools/check"];

/// The arguments of `cargo xtest`.
#[derive(Default)]
pub(crate) struct Selection {
    named: Vec<String>,
    excepted: Vec<String>,
    all: bool,
    since: Option<String>,
    /// Whether to leave out the steps that have passed with the same sources.
    pub(crate) continues: bool,
    /// Whether to print the steps instead of running them.
    pub(crate) lists: bool,
}

impl Selection {
    /// Parses the arguments, or returns a message for the user.
    pub(crate) fn of(arguments: &[String]) -> Result<Self, String> {
        let mut selection = Self::default();
        let mut arguments = arguments.iter().cloned();
        while let Some(argument) = arguments.next() {
            let mut value = |what| arguments.next().ok_or_else(|| format!("{argument} needs {what}"));
            match argument.as_str() {
                "--all" => selection.all = true,
                "--continue" => selection.continues = true,
                "--list" => selection.lists = true,
                "--since" => selection.since = Some(value("a commit")?),
                "--except" => selection.excepted.push(known(value("the name of a step")?)?),
                _ => selection.named.push(known(argument)?),
            }
        }
        if [selection.all, selection.since.is_some(), !selection.named.is_empty()].map(u8::from).iter().sum::<u8>() > 1
        {
            return Err("--all, --since and the names of steps exclude each other".to_owned());
        }
        Ok(selection)
    }

    /// The commit to compare with, if changed paths select the steps.
    pub(crate) fn since(&self) -> Option<&str> {
        (self.named.is_empty() && !self.all).then(|| self.since.as_deref().unwrap_or("origin/main"))
    }

    /// Returns the selected steps, in the order of their table.
    pub(crate) fn steps(&self, changes: Option<&Changes>) -> Vec<&'static Step> {
        let is_due = |step: &Step| match (changes, step.when) {
            (None, _) => self.named.is_empty() || self.named.iter().any(|name| step.has_name(name)),
            (Some(_), When::Always) => true,
            (Some(changes), When::Changed(paths)) => paths.iter().chain(&CHECKS).any(|path| changes.include(path)),
            (Some(changes), When::OwnChange(paths)) => paths.iter().any(|path| changes.include(path)),
            (Some(_), When::Long) => false,
        };
        steps::all().filter(|step| is_due(step) && !self.excepted.iter().any(|name| step.has_name(name))).collect()
    }
}

fn known(name: String) -> Result<String, String> {
    match steps::all().any(|step| step.has_name(&name)) {
        true => Ok(name),
        false => Err(format!("there is no step or option `{name}`; `cargo xtest --help` lists them")),
    }
}

/// Returns the usage text, with a list of all steps.
pub(crate) fn help() -> String {
    let mut text = "cargo xtest          runs the gate: the steps that the changes since origin/main select\n\
                    cargo xtest --all    runs every step, which takes hours\n\
                    cargo xtest NAME…    runs these steps; `kind` also runs `kind/life` and the other parts\n\n\
                    --since COMMIT       compares with this commit. Without a difference, the last release is used.\n\
                    --continue           leaves out the steps that have passed here with the same files\n\
                    --except NAME        leaves out a step\n\
                    --list               only prints the selected steps\n\n\
                    tests/README.md describes the steps. Their logs are in target/check.\n\
                    A step fails if a tool is missing. `eval \"$(.ci/tools)\"` installs the tools.\n\n"
        .to_owned();
    for step in steps::all() {
        let when = match step.when {
            When::Always => "always".to_owned(),
            When::Changed(paths) | When::OwnChange(paths) => format!("after a change of {}", paths.join(" ")),
            When::Long => "with --all".to_owned(),
        };
        text.push_str(&format!("  {:20} {when}\n", step.name));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(arguments: &str, changed: &[&str]) -> Result<Vec<&'static str>, String> {
        let selection = Selection::of(&arguments.split_whitespace().map(str::to_owned).collect::<Vec<_>>())?;
        let changes = selection.since().map(|_| Changes::of_paths(changed));
        Ok(selection.steps(changes.as_ref()).iter().map(|step| step.name).collect())
    }

    #[test]
    fn changed_paths_select_the_steps_of_the_gate() {
        let always = ["test", "features", "scenarios", "seeds"];
        for (path, selected, left_out) in [
            ("LICENSE", "test", "clippy"),
            ("node/member/core/src/lib.rs", "clippy", "kind/life"),
            ("operator/src/main.rs", "kind/life", "ruff"),
            ("crds/src/lib.rs", "kind/life", "kind/1"),
            ("charts/annulus-operator/values.yaml", "kind/life", "clippy"),
            ("node/clients/go/ring.go", "staticcheck", "mypy"),
            (".ci/run", "kind/life", "processes"),
        ] {
            let steps = select("", &[path]).unwrap();
            assert!(always.iter().chain([&selected]).all(|name| steps.contains(name)), "{path}: {steps:?}");
            assert!(!steps.contains(&left_out), "{path}: {steps:?}");
        }
    }

    #[test]
    fn names_select_steps_and_their_parts_once_in_table_order() {
        assert_eq!(select("--all", &[]).unwrap().len(), steps::all().count());
        assert_eq!(select("clippy fmt fmt", &[]).unwrap(), ["fmt", "clippy", "clippy/long"]);
        assert_eq!(select("clippy --except clippy/long", &[]).unwrap(), ["clippy"]);
    }

    #[test]
    fn a_wrong_argument_is_rejected() {
        assert_eq!(select("--except", &[]).unwrap_err(), "--except needs the name of a step");
        for unknown in ["clipy", "kin", "--changed"] {
            let error = select(unknown, &[]).unwrap_err();
            assert_eq!(error, format!("there is no step or option `{unknown}`; `cargo xtest --help` lists them"));
        }
        for arguments in ["--all fmt", "--since main fmt", "--all --since main"] {
            assert!(select(arguments, &[]).unwrap_err().ends_with("exclude each other"), "{arguments}");
        }
    }
}
