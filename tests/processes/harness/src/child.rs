//! Helpers for child processes: cleanup, the binary under test, and logs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};

use crate::note::print_note;

/// Number of log lines to print when a test fails.
const TAIL_LINES: usize = 30;

/// A child process that is killed and reaped on drop.
#[derive(Debug)]
pub struct ChildGuard(pub Child);

impl ChildGuard {
    /// Returns the exit status, or `None` if the process is still running.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("wait for the child process")
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns `ANNULUS_BIN` if set, otherwise the binary in this test's target directory.
fn binary() -> PathBuf {
    if let Some(named) = std::env::var_os("ANNULUS_BIN") {
        return PathBuf::from(named);
    }
    let test = std::env::current_exe().expect("the test binary has a path");
    // The depth of a test in `TARGET/PROFILE` depends on the version of Cargo.
    let folder = test.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    let folder = folder.expect("the test binary is in a profile directory");
    let binary = folder.join("annulus");
    let profile = if folder.ends_with("release") { " --release" } else { "" };
    assert!(binary.exists(), "{} does not exist: run `cargo build{profile} -p annulus` first", binary.display());
    binary
}

/// Returns a command that runs the binary under test.
pub fn annulus() -> Command {
    Command::new(binary())
}

/// Prints the last lines of a log, if it exists.
pub(crate) fn print_log_tail(path: &Path) {
    let Ok(text) = fs::read(path) else { return };
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    print_note(format!("--- {}", path.display()));
    lines[lines.len().saturating_sub(TAIL_LINES)..].iter().for_each(print_note);
}
