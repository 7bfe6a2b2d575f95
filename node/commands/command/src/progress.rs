//! Progress display for membership changes: a bar on a terminal, and plain lines otherwise.

use std::io::{self, IsTerminal};
use std::time::Duration;

use annulus_client::Error;
use annulus_client::admin::{Admin, Plan};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::{Instant, sleep};

use crate::exit::Failure;
use crate::{plan, troubleshooting};

/// Interval at which the plan is polled.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval of progress lines without a terminal.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// A wait fails after this time without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Polls the plan and shows its progress.
#[derive(Debug)]
pub struct PlanWatcher {
    admin: Admin,
    /// Epoch of the awaited change. Older plans are ignored.
    epoch: u64,
    most_moves: u64,
    bar: ProgressBar,
    last: Option<Plan>,
    last_progress: Instant,
}

impl PlanWatcher {
    /// Creates a watcher for the change with this epoch.
    pub fn new(admin: Admin, epoch: u64) -> Self {
        let bar = if io::stderr().is_terminal() { ProgressBar::new(0) } else { ProgressBar::hidden() };
        let style = ProgressStyle::with_template("{bar:30} {pos}/{len} moves  {msg}");
        let bar = bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        Self { admin, epoch, most_moves: 0, bar, last: None, last_progress: Instant::now() }
    }

    /// Fetches the plan and updates the bar. Returns `None` if the store is unavailable or the plan predates the
    /// change.
    pub async fn poll(&mut self) -> Result<Option<Plan>, Error> {
        let plan = match self.admin.plan().await {
            Ok(plan) => plan,
            // Expected during a leader election.
            Err(Error::Unavailable { reason, .. }) => {
                self.bar.set_message(reason);
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        if plan.epoch < self.epoch {
            return Ok(None);
        }
        self.update(&plan);
        Ok(Some(plan))
    }

    fn update(&mut self, plan: &Plan) {
        self.most_moves = self.most_moves.max(plan.moves_left);
        self.bar.set_length(self.most_moves);
        self.bar.set_position(self.most_moves - plan.moves_left);
        self.bar.set_message(plan::progress_text(plan));
        if self.last.as_ref().is_none_or(|last| plan::has_progressed(last, plan)) {
            self.last_progress = Instant::now();
        }
        self.last = Some(plan.clone());
    }

    /// Returns the time since the last progress.
    pub fn stalled(&self) -> Duration {
        self.last_progress.elapsed()
    }

    /// Removes the bar.
    pub fn end(&self) {
        self.bar.finish_and_clear();
    }

    /// Writes a line above the bar.
    pub fn println(&self, line: &str) {
        self.suspend(|| eprintln!("{line}"));
    }

    /// Hides the bar while `write` runs.
    pub fn suspend(&self, write: impl FnOnce()) {
        self.bar.suspend(write);
    }

    /// Describes the remaining work.
    pub fn progress_text(&self) -> String {
        self.last.as_ref().map_or_else(|| "no member has returned its plan".to_owned(), plan::progress_text)
    }

    /// Waits until the plan has settled. Without a terminal, prints progress lines.
    pub async fn wait(mut self) -> Result<Plan, Failure> {
        let mut reported: Option<Instant> = None;
        let settled = loop {
            let polled = self.poll().await;
            if let Ok(Some(plan)) = &polled
                && !plan.settled
                && self.bar.is_hidden()
                && reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY)
            {
                eprintln!("{}", plan::summary(plan));
                reported = Some(Instant::now());
            }
            match polled {
                Ok(Some(plan)) if plan.settled => break Ok(plan),
                Ok(_) if self.stalled() > STALL_TIMEOUT => break Err(self.stall_failure()),
                Ok(_) => sleep(POLL_INTERVAL).await,
                Err(error) => break Err(error.into()),
            }
        };
        self.end();
        settled
    }

    fn stall_failure(&self) -> Failure {
        let left = self.progress_text();
        Failure::Unavailable(format!(
            "no progress for {} s: {left}.\n  The change was accepted, and the store continues to apply it. \
             `annulus plan` shows the progress.",
            STALL_TIMEOUT.as_secs()
        ))
        .see(troubleshooting::FIRST_STEPS)
    }
}
