//! Shows the progress, the rate and the remaining time of a transfer: as a bar on a terminal, and as lines otherwise.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use annulus_backup_coordinator::{Event, Observer, Transfer};
use annulus_command::eprintln;
use annulus_command::output::span;
use indicatif::{ProgressBar, ProgressStyle};

use super::notices;
use super::report::size;

/// Interval of progress lines without a terminal.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Prints events, and shows a [`Meter`] for each transfer.
pub(super) struct Stderr;

impl Observer for Stderr {
    fn notify(&self, event: Event<'_>) {
        eprintln!("annulus: {}", notices::text(event));
    }

    fn start_transfer(&self, total_bytes: u64) -> Box<dyn Transfer> {
        Box::new(Meter::new(total_bytes))
    }
}

/// The progress of one transfer. The bar disappears when this is dropped.
pub(super) struct Meter {
    bar: ProgressBar,
    total: Cell<u64>,
    done: Cell<u64>,
    started: Instant,
    reported: Cell<Instant>,
}

impl Meter {
    /// `total` is the expected number of bytes.
    pub(super) fn new(total: u64) -> Self {
        let bar = if io::stderr().is_terminal() { ProgressBar::new(total) } else { ProgressBar::hidden() };
        let style = ProgressStyle::with_template("{bar:30} {msg}").unwrap_or_else(|_| ProgressStyle::default_bar());
        let now = Instant::now();
        Self {
            bar: bar.with_style(style),
            total: Cell::new(total),
            done: Cell::new(0),
            started: now,
            reported: Cell::new(now),
        }
    }

    /// Prints a notice above the bar.
    pub(super) fn notice(&self, text: &str) {
        self.bar.suspend(|| eprintln!("annulus: {text}"));
    }
}

impl Transfer for Meter {
    /// These bytes do not count toward the rate.
    fn skip(&self, bytes: u64) {
        self.total.set(self.total.get().saturating_sub(bytes));
    }

    fn add(&self, bytes: u64) {
        self.done.set(self.done.get() + bytes);
        let text = text(self.done.get(), self.total.get(), self.started.elapsed());
        if !self.bar.is_hidden() {
            self.bar.set_length(self.total.get());
            self.bar.set_position(self.done.get());
            self.bar.set_message(text);
        } else if self.reported.get().elapsed() >= REPORT_EVERY {
            self.reported.set(Instant::now());
            eprintln!("annulus: {text}");
        }
    }

    fn notify(&self, event: Event<'_>) {
        self.notice(&notices::text(event));
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

fn text(done: u64, total: u64, elapsed: Duration) -> String {
    let rate = done as f64 / elapsed.as_secs_f64().max(0.001);
    let rate_text = size(rate as u64);
    // Archived changes are not part of the total.
    match Duration::try_from_secs_f64(total.saturating_sub(done) as f64 / rate).ok().filter(|_| done < total) {
        Some(left) => format!("{} of {}, {rate_text}/s, {} left", size(done), size(total), span(left)),
        None => format!("{}, {rate_text}/s", size(done)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_follows_from_the_rate() {
        let two_seconds = Duration::from_secs(2);
        assert_eq!(text(2 << 20, 32 << 20, two_seconds), "2.00 MiB of 32.00 MiB, 1.00 MiB/s, 30 s left");
        assert_eq!(text(0, 10, two_seconds), "0 B, 0 B/s");
        assert_eq!(text(20, 10, two_seconds), "20 B, 10 B/s");
    }
}
