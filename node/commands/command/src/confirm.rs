//! Asks the user before a change that can't be undone.

use std::io::{self, BufRead, IsTerminal, Write};

use crate::exit::Failure;

/// Prompts for confirmation. Without a terminal, `--yes` is required, and the error ends with `unchanged`.
pub fn confirmed(question: &str, unchanged: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::Usage(format!("{question} Add --yes to confirm without a terminal. {unchanged}")));
    }
    let mut out = io::stderr().lock();
    write!(out, "{question} [y/N] ").and_then(|()| out.flush())?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
