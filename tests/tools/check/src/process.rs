//! Starts other programs.

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns a command that runs in `folder`, without standard input.
pub(crate) fn command(words: &[&str], folder: &Path) -> Command {
    let mut command = interactive(words[0]);
    command.args(&words[1..]).current_dir(folder).env("CARGO_TERM_COLOR", "never").stdin(Stdio::null());
    command
}

/// Returns a command that keeps the terminal and the working directory.
pub(crate) fn interactive(program: &str) -> Command {
    let mut command = Command::new(program);
    // `cargo run` has set these. Build scripts watch them, so Cargo would compile their crates again.
    let is_from_cargo = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_from_cargo)) {
        command.env_remove(name);
    }
    command
}

/// Returns the standard output of a command, or `None` if it can't be run or fails.
pub(crate) fn output(words: &[&str], folder: &Path) -> Option<String> {
    let ended = command(words, folder).output().ok().filter(|ended| ended.status.success())?;
    Some(String::from_utf8_lossy(&ended.stdout).into_owned())
}
