//! The audit log: one line of JSON for each rejected request, each admin action, and each change of an audited key.
//!
//! Only a change names a key. No line has a token, a value or the name of a lock. No request waits for the file: if it is too slow, lines
//! are counted as lost. Rejections can fill only half of the queue, and changes three quarters, so that no flood hides an admin action.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use annulus_api::activity::Client;
use annulus_http::{Problem, Response};
use crossbeam_channel::{Receiver, Sender};
use jiff::Timestamp;
use prometheus_client::metrics::counter::Counter;
use serde::Serialize;

const QUEUE_LINES: usize = 8192;
const USUAL_LINE_BYTES: usize = 1024;
/// The member's ordinary log gets at most one rejection in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Audit {
    /// `None`: there is no audit log.
    lines: Option<Sender<String>>,
    logged_at: Mutex<Option<Instant>>,
    pub(super) rejections: Counter,
    pub(crate) lost_lines: Counter,
}

/// A connection or a request.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(crate) struct Event<'a> {
    pub(crate) port: &'static str,
    pub(crate) source: Option<SocketAddr>,
    pub(crate) subject: Option<&'a str>,
    pub(crate) method: Option<&'static str>,
    /// The path of an admin action. Otherwise the pattern of the route, without the key.
    pub(crate) path: Option<&'a str>,
    pub(crate) status: Option<u16>,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    audit: &'static str,
    #[serde(flatten)]
    event: Event<'a>,
    reason: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ends: Option<&'a Ended>,
}

/// The watch or the lease that an admin action ends.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Ended {
    /// `watch` or `lease`.
    pub(crate) kind: &'static str,
    pub(crate) id: String,
    pub(crate) keyspace: Option<String>,
    pub(crate) client: Option<Client>,
}

/// An admin action. It is written when it is dropped, so also if its client disconnects before the response.
pub(crate) struct Action<'a> {
    audit: &'a Audit,
    event: Event<'a>,
    reason: Option<&'static str>,
    pub(crate) ends: Option<Ended>,
    /// Set if every client of an open store may take the action. Its line then counts like a change.
    pub(crate) is_open: bool,
}

impl Audit {
    /// Writes to this file, or to standard output for `-`.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        append(path, "")?;
        let (sender, lines) = crossbeam_channel::bounded(QUEUE_LINES);
        let audit = Self { lines: Some(sender), ..Self::default() };
        let (path, lost_lines) = (path.to_owned(), audit.lost_lines.clone());
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || write_lines(&path, &lines, &lost_lines))?;
        Ok(audit)
    }

    pub(crate) fn rejected(&self, event: Event<'_>, reason: &str) {
        self.rejections.inc();
        self.queue("rejected", event, Some(reason), None, QUEUE_LINES / 2);
        let mut logged_at = self.logged_at.lock().unwrap_or_else(PoisonError::into_inner);
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            let Event { port, source, subject, path, .. } = event;
            let source = source.map(tracing::field::display);
            tracing::warn!(port, source, subject, path, reason, total = self.rejections.get(), "access was rejected");
        }
    }

    /// Queues the line of a change. A long line needs more room in the queue, which limits its memory.
    pub(crate) fn change(&self, line: &str) {
        let Some(lines) = &self.lines else { return };
        let limit = QUEUE_LINES / 4 * 3 / line.len().div_ceil(USUAL_LINE_BYTES).max(1);
        if lines.len() >= limit || lines.try_send(line.to_owned()).is_err() {
            self.lost_lines.inc();
        }
    }

    pub(crate) fn action<'a>(&'a self, event: Event<'a>) -> Action<'a> {
        Action {
            audit: self,
            event,
            reason: Some("the client disconnected; the outcome is unknown"),
            ends: None,
            is_open: false,
        }
    }

    fn queue(&self, audit: &'static str, event: Event<'_>, reason: Option<&str>, ends: Option<&Ended>, limit: usize) {
        let Some(lines) = &self.lines else { return };
        let line = || {
            let time = format!("{:.3}", Timestamp::now());
            serde_json::to_string(&Line { time, audit, event, reason, ends })
                .expect("strings and numbers always serialise")
        };
        if lines.len() >= limit || lines.try_send(line() + "\n").is_err() {
            self.lost_lines.inc();
        }
    }
}

impl Action<'_> {
    pub(crate) fn finish(mut self, result: &Result<Response, Problem>) {
        let (status, reason) = match result {
            Ok(response) => (response.status(), None),
            Err(problem) => (problem.kind().status(), Some(problem.kind().slug())),
        };
        (self.event.status, self.reason) = (Some(status.as_u16()), reason);
    }
}

impl Drop for Action<'_> {
    fn drop(&mut self) {
        let limit = if self.is_open { QUEUE_LINES / 4 * 3 } else { QUEUE_LINES };
        self.audit.queue("admin", self.event, self.reason, self.ends.as_ref(), limit);
    }
}

fn write_lines(path: &Path, lines: &Receiver<String>, lost_lines: &Counter) {
    let mut has_failed = false;
    while let Ok(first) = lines.recv() {
        let batch: Vec<String> = std::iter::once(first).chain(lines.try_iter().take(QUEUE_LINES)).collect();
        let written = append(path, &batch.concat());
        if let Err(error) = &written {
            lost_lines.inc_by(batch.len() as u64);
            if !has_failed {
                tracing::error!(%error, path = %path.display(), "the audit log can't be written");
            }
        }
        has_failed = written.is_err();
    }
}

/// Opens the file each time, so that it can be rotated by renaming it.
fn append(path: &Path, text: &str) -> io::Result<()> {
    if path == Path::new("-") {
        return io::stdout().write_all(text.as_bytes());
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}
