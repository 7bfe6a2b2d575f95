//! `cargo xtest`: runs the gate or the long runs. The same program also runs `cargo crate`.
//!
//! ```text
//!   changed paths ─▶ steps ─▶ one build ─▶ cargo test ─▶ the other steps, in parallel (`lanes`) ─▶ kind
//! ```
//!
//! A failure stops only the steps that depend on it, so one run shows all problems. Each job logs to `check/` in
//! cargo's target folder. A step fails if it can't run, and if it skips a test.
//!
//! CI runs the same program, so `steps/` is the only list of checks.
//!
//! # Why a Rust program
//!
//! - `cargo test` does not check formatting, lints, dependencies or documentation, and it runs test programs
//!   sequentially.
//! - The command must count tests, and detect a test step that ran none. A shell script for that would be long and untested.
//!
//! It is a separate package without dependencies, so it starts within seconds.

mod changes;
mod lanes;
mod members;
mod one_crate;
mod process;
mod programs;
mod progress;
mod report;
mod run;
mod selection;
mod step;
mod steps;
mod timings;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, io};

use changes::Changes;
use run::Run;
use selection::Selection;

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args_os().skip(1).map(|name| name.to_string_lossy().into_owned()).collect();
    match dispatch(&arguments, &workspace_root()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Returns false if a check has failed.
fn dispatch(arguments: &[String], root: &Path) -> Result<bool, Box<dyn Error>> {
    match arguments.first().map(String::as_str) {
        Some("crate") => return Err(one_crate::test(root, &arguments[1..]).into()),
        _ if arguments.iter().any(|word| word == "--help" || word == "-h") => print!("{}", selection::help()),
        // These two are for `.ci/run`, which calls `cargo test` itself.
        Some("--build") => return Ok(Run::new(root)?.build_tests()),
        Some("--slowest") => print!("{}", timings::slowest_tests(&io::read_to_string(io::stdin())?)),
        _ => return check(&Selection::of(arguments)?, root),
    }
    Ok(true)
}

fn check(selection: &Selection, root: &Path) -> Result<bool, Box<dyn Error>> {
    let changes = selection.since().map(|commit| Changes::since(commit, root)).transpose()?;
    let steps = selection.steps(changes.as_ref());
    if steps.is_empty() {
        return Err("the arguments leave no step to run".into());
    }
    if selection.lists {
        steps.iter().for_each(|step| println!("{}", step.name));
        return Ok(true);
    }
    if let Some(changes) = changes {
        println!(
            "the changes since {:.8} select {} steps; `cargo xtest --all` has the others",
            changes.since,
            steps.len()
        );
    }
    Ok(Run::new(root)?.all(steps, selection.continues)?)
}

/// The folder of the workspace's Cargo.toml, three levels above this package.
fn workspace_root() -> PathBuf {
    let package =
        env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    package.ancestors().nth(3).expect("this package is three levels below the root").to_path_buf()
}
