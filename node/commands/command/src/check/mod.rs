//! The command `check`: requests a check of all replicas, waits for it, and reports the result.
//!
//! ```text
//!  read members ─▶ request ─▶ poll ─▶ read members ─┬─ complete, disputed, or a member stays down ─▶ result
//!                     ▲         ▲                   ├─ a repair or a restart is in progress ─┐
//!                     │         └───────────────────│────────────────────────────────────────┘
//!                     └─────────────────────────────┴─ incomplete, but all members are back
//! ```
//!
//! # Invariants
//!
//! - Every wait ends after a time without progress, and the number of requests has a limit.
//! - The result of an earlier check is never reported as the result of this one.
//! - Times of members are never compared with the clock of this machine.

mod outcome;
#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use annulus_api::check::MAX_LISTED;
use annulus_client::check::Check;
use clap::Args;
use indicatif::{BinaryBytes, ProgressBar, ProgressStyle};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::exit::Failure;
use crate::integrity::{Findings, Platform, Presence, Report, partitions};
use crate::output::Format;
use crate::{input, troubleshooting};
use outcome::Outcome;

/// The end of the help text.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  All replicas were verified, and none was damaged
  1  The store rejected the check, for example during an upgrade
  4  The check is incomplete, or the store is unavailable
  5  Damage was found and repaired
  6  Damage is not repaired, or replicas differ and no majority agrees";

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of progress lines without a terminal.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// Maximum number of times that one command requests the check.
const MAX_REQUESTS: u32 = 3;
/// The store reports progress only when a partition is finished. So pending data extends the wait, as if it were read at this rate.
const SLOW_BYTES_PER_SECOND: u64 = 4 << 20;

/// Options of the command.
#[derive(Debug, Args)]
pub struct Options {
    /// Start the check, and return without its result
    #[arg(long)]
    pub no_wait: bool,
    /// Give up after this time without progress, plus one second for each 4 MiB that remain. The store continues the check
    #[arg(long, default_value = "1m", value_parser = input::duration, value_name = "DURATION")]
    pub stall_timeout: Duration,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
}

/// Requests to the members of one store. [`Failure::Unavailable`] means that a later request may succeed.
pub trait Store {
    /// Requests a check of every partition.
    fn start(&self) -> impl Future<Output = Result<Check, Failure>>;
    /// Reads the progress of the check.
    fn progress(&self) -> impl Future<Output = Result<Check, Failure>>;
    /// Reads the status of every member.
    fn members(&self) -> impl Future<Output = Findings>;
}

/// Returns the error for a member that does not know the route.
pub fn unsupported() -> Failure {
    Failure::Refused("a member runs a release without checks. Nothing was changed. Upgrade all members.".to_owned())
}

/// Runs the command.
pub async fn run(store: &impl Store, platform: &Platform, options: &Options) -> Result<(), Failure> {
    if options.no_wait {
        return report_start(&store.start().await?, options.output);
    }
    let outcome = check(store, options.stall_timeout, Meter::on_stderr()).await?;
    let text = match options.output {
        Format::Json => outcome.to_json().to_string(),
        Format::Text => outcome.paragraphs(platform).join("\n\n"),
    };
    match writeln!(io::stdout().lock(), "{text}") {
        // A closed output must not turn the exit code of damage into 0.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => outcome.result().and(Err(error.into())),
        _ => outcome.result(),
    }
}

fn report_start(check: &Check, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => {
            let started =
                json!({"result": "started", "partitions": check.partitions, "unavailable": check.unavailable});
            writeln!(io::stdout().lock(), "{started}")?;
        }
        Format::Text => eprintln!("the check has started; the command `status` shows the damage that it finds"),
    }
    if check.unavailable.is_empty() {
        return Ok(());
    }
    let missing = partitions(check.unavailable.iter().copied());
    let message = format!("the check omits {missing}, because there is no leader");
    Err(Failure::Unavailable(message).see(troubleshooting::NO_LEADER))
}

async fn check(store: &impl Store, stall_timeout: Duration, mut meter: Meter) -> Result<Outcome, Failure> {
    let before = store.members().await;
    let earlier_ms = store.progress().await?.checked_ms;
    let mut run = Run::new(store.start().await?, before, earlier_ms);
    let members = loop {
        meter.show(&run);
        if run.has_ended() {
            let now = store.members().await;
            match run.next(&now) {
                Next::Finish => break now,
                Next::Wait => {}
                Next::Repeat => {
                    meter.notice("some replicas took no part, and their members are back; checking again");
                    run.update(store.start().await, true)?;
                }
            }
        }
        if run.is_stalled(stall_timeout) {
            break store.members().await;
        }
        sleep(POLL_INTERVAL).await;
        run.update(store.progress().await, false)?;
    };
    let is_complete = run.is_complete(&members);
    let findings = outcome::found_since(members, &run.before, run.earlier_ms);
    Ok(Outcome { check: run.check, findings, is_complete, error: run.error })
}

/// The action after the store has no pending partitions left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Finish,
    Wait,
    Repeat,
}

/// The state of a command that waits for its check.
struct Run {
    /// The latest response of the store.
    check: Check,
    /// The reason why the latest request has failed.
    error: Option<String>,
    /// The members before the first request.
    before: Findings,
    /// Time of the last complete check before the first request.
    earlier_ms: Option<u64>,
    requests: u32,
    /// Whether the latest request has reached every partition.
    has_reached_all: bool,
    /// The lowest number of unfinished partitions since the latest request.
    fewest_left: u32,
    last_progress: Instant,
}

impl Run {
    fn new(check: Check, before: Findings, earlier_ms: Option<u64>) -> Self {
        let (has_reached_all, fewest_left) = (check.unavailable.is_empty(), check.partitions);
        let last_progress = Instant::now();
        Self { check, error: None, before, earlier_ms, requests: 1, has_reached_all, fewest_left, last_progress }
    }

    /// Records the response to a poll, or to another request of the check. Fails only if a retry can't help.
    fn update(&mut self, response: Result<Check, Failure>, is_request: bool) -> Result<(), Failure> {
        match response {
            Ok(check) => (self.check, self.error) = (check, None),
            Err(Failure::Unavailable(reason)) => {
                self.error = Some(reason.lines().next().unwrap_or_default().to_owned());
                return Ok(());
            }
            Err(failure) => return Err(failure),
        }
        if is_request {
            (self.requests, self.has_reached_all) = (self.requests + 1, self.check.unavailable.is_empty());
            (self.fewest_left, self.last_progress) = (self.check.partitions, Instant::now());
        }
        // A full list can omit partitions.
        if self.check.unavailable.len() < MAX_LISTED && left(&self.check) < self.fewest_left {
            (self.fewest_left, self.last_progress) = (left(&self.check), Instant::now());
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.error.is_none() && left(&self.check) == 0
    }

    fn is_stalled(&self, stall_timeout: Duration) -> bool {
        let pending_bytes = if self.error.is_some() { 0 } else { self.check.pending_bytes };
        let reading = Duration::from_secs(pending_bytes / SLOW_BYTES_PER_SECOND);
        self.last_progress.elapsed() > stall_timeout.saturating_add(reading)
    }

    /// Whether all replicas took part in this check, and all members have reported their damage.
    fn is_complete(&self, members: &Findings) -> bool {
        let is_new = self.check.checked_ms.is_some() && self.check.checked_ms != self.earlier_ms;
        let all_respond = members.0.iter().all(|member| member.responds() || !member.has_partitions);
        self.has_ended() && self.has_reached_all && is_new && self.check.incomplete.is_empty() && all_respond
    }

    fn next(&self, members: &Findings) -> Next {
        let absent = || members.0.iter().filter(|member| member.has_partitions && member.presence != Presence::Ready);
        let may_return = |member: &Report| match member.presence {
            Presence::Ready | Presence::NotReady => true,
            Presence::Empty if member.quarantine().is_some_and(|quarantine| quarantine.rejoins) => true,
            Presence::Denied => false,
            Presence::Empty | Presence::Silent(_) => {
                self.before.0.iter().any(|before| before.name == member.name && before.responds())
            }
        };
        if members.0.iter().any(|member| member.is_damaged() && may_return(member)) {
            Next::Wait
        } else if self.is_complete(members) || !self.check.disputed.is_empty() {
            Next::Finish
        } else if absent().any(may_return) || members.0.iter().any(|member| member.is_joining && member.responds()) {
            Next::Wait
        } else if absent().next().is_none() && self.requests < MAX_REQUESTS {
            Next::Repeat
        } else {
            Next::Finish
        }
    }
}

/// Number of partitions that are pending or have no leader.
fn left(check: &Check) -> u32 {
    check.pending.saturating_add(u32::try_from(check.unavailable.len()).unwrap_or(u32::MAX))
}

/// Shows the progress on stderr: as a bar on a terminal, and as lines otherwise.
struct Meter {
    bar: ProgressBar,
    print: fn(&str),
    reported: Option<Instant>,
}

impl Meter {
    fn on_stderr() -> Self {
        let bar = if io::stderr().is_terminal() { ProgressBar::new(0) } else { ProgressBar::hidden() };
        let style =
            ProgressStyle::with_template("{bar:30} {wide_msg}").unwrap_or_else(|_| ProgressStyle::default_bar());
        Self { bar: bar.with_style(style), print: |line| eprintln!("{line}"), reported: None }
    }

    fn show(&mut self, run: &Run) {
        let check = &run.check;
        let done = check.partitions.saturating_sub(left(check));
        let detail = match &run.error {
            Some(error) => format!("waiting for the store: {error}"),
            None if !check.unavailable.is_empty() => {
                format!("waiting for a leader of {}", partitions(check.unavailable.iter().copied()))
            }
            None if check.pending == 0 => "waiting for the members".to_owned(),
            None => format!("{} left", BinaryBytes(check.pending_bytes)),
        };
        let text = format!("{done} of {} partitions checked, {detail}", check.partitions);
        if !self.bar.is_hidden() {
            self.bar.set_length(check.partitions.into());
            self.bar.set_position(done.into());
            self.bar.set_message(text);
        } else if self.reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
            self.reported = Some(Instant::now());
            (self.print)(&text);
        }
    }

    fn notice(&self, text: &str) {
        self.bar.suspend(|| (self.print)(text));
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
