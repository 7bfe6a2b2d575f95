//! Lines on a terminal that a command redraws in place.

use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Terminal output that is redrawn in place.
#[derive(Debug)]
pub struct Live {
    bar: ProgressBar,
    is_interactive: bool,
}

impl Live {
    /// Creates an empty display on stdout.
    pub fn on_stdout() -> Self {
        let style = ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout()).with_style(style);
        Self { bar, is_interactive: io::stdout().is_terminal() }
    }

    /// Returns whether stdout is a terminal.
    pub fn is_interactive(&self) -> bool {
        self.is_interactive
    }

    /// Shows these lines in place of the last ones.
    pub fn show(&self, lines: &[String]) {
        self.bar.set_message(lines.join("\n"));
        self.bar.tick();
    }

    /// Stops redrawing, and leaves the last lines visible.
    pub fn end(&self) {
        self.bar.abandon();
    }
}
