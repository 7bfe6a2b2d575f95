//! Output that also appears for passing tests.

use std::fmt::Display;
use std::io::{self, Write};

/// Prints a line to stderr. Unlike `eprintln!`, it is not captured, so it also appears for passing tests.
pub fn print_note(figure: impl Display) {
    // stderr may be closed.
    let _ = writeln!(io::stderr().lock(), "{figure}");
}
