//! Shows the state of an import on standard error: in one line on a terminal, and otherwise as a line every few seconds.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use annulus_command::eprintln;
use indicatif::{ProgressBar, ProgressStyle};

const LINE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Progress {
    bar: ProgressBar,
    /// The phase and the time of the last line.
    printed: Cell<Option<(&'static str, Instant)>>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        let bar = if io::stderr().is_terminal() { ProgressBar::no_length() } else { ProgressBar::hidden() };
        let style = ProgressStyle::with_template("{wide_msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
        Self { bar: bar.with_style(style), printed: Cell::new(None) }
    }

    pub(crate) fn show(&self, phase: &'static str, detail: &str) {
        if !self.bar.is_hidden() {
            self.bar.set_message(format!("{phase}: {detail}"));
        } else if self.printed.get().is_none_or(|(last, at)| last != phase || at.elapsed() >= LINE_INTERVAL) {
            self.printed.set(Some((phase, Instant::now())));
            eprintln!("annulus: {phase}: {detail}");
        }
    }

    /// Prints a line that stays.
    pub(crate) fn notice(&self, text: &str) {
        self.bar.suspend(|| eprintln!("annulus: {text}"));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
