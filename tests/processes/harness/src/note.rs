//! Output that also appears for passing tests.

use std::fmt::Display;
use std::io::{self, Write};

/// Prints a line to stderr. Unlike `eprintln!`, it is not captured, so it also appears for passing tests.
pub fn print_note(figure: impl Display) {
    // stderr may be closed.
    let _ = writeln!(io::stderr().lock(), "{figure}");
}

/// Reports that a test, or a part of it, can't run on this machine.
///
/// # Panics
/// With `CI=true`, where every test must run.
pub fn skip(why: impl Display) {
    print_note(format!("skipped: {why}"));
    assert!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "tests must not be skipped with CI=true: {why}");
}
