//! Keeps the latest audited changes on the member's volume, so that `annulus audit` works without a system for logs.
//!
//! ```text
//!  request ─▶ queue ─▶ thread ─▶ changes.jsonl ──full──▶ changes.old.jsonl ──▶ deleted
//! ```
//!
//! The files are not synced. A line that a crash has cut off is skipped.
//!
//! # Why the events are not replicated
//!
//! Partitions know nothing about subjects. In the log, each audited write would also store its client on all replicas.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annulus_api::activity::{AuditAction, AuditEvent, AuditLog};
use crossbeam_channel::{Receiver, Sender};
use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};

use super::line_files::LineFiles;

const FILE_BYTES: u64 = 16 << 20;
const QUEUE_LINES: usize = 32 * 1024;
const QUEUE_BYTES: usize = 4 << 20;
/// Maximum size of the events in one result.
pub(crate) const MAX_RESULT_BYTES: usize = 1 << 20;

/// The audited changes of one member.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// `None`: no files are kept.
    files: Option<(PathBuf, Sender<String>)>,
    queued_bytes: Arc<AtomicUsize>,
    lost_lines: Counter,
}

/// Selects events.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Search {
    pub(crate) keyspace: Option<String>,
    /// Sorted prefixes, none of which starts with another one.
    pub(crate) names: Vec<Vec<u8>>,
    /// Whether the names are whole keys.
    pub(crate) is_exact: bool,
    pub(crate) limit: usize,
}

impl Changes {
    pub(crate) fn open(data: &Path, lost_lines: Counter) -> io::Result<Self> {
        let (sender, lines) = crossbeam_channel::bounded(QUEUE_LINES);
        let changes = Self { files: Some((data.to_owned(), sender)), lost_lines, ..Self::default() };
        let (data, queued, lost) = (data.to_owned(), Arc::clone(&changes.queued_bytes), changes.lost_lines.clone());
        std::thread::Builder::new()
            .name("changes".to_owned())
            .spawn(move || write_lines(&data, &lines, &queued, &lost))?;
        Ok(changes)
    }

    /// Queues one line of JSON, with its line break.
    pub(crate) fn add(&self, line: String) {
        let Some((_, lines)) = &self.files else { return };
        let bytes = line.len();
        if self.queued_bytes.fetch_add(bytes, Ordering::Relaxed) > QUEUE_BYTES || lines.try_send(line).is_err() {
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.lost_lines.inc();
        }
    }

    /// Returns the newest matching events. This blocks the thread.
    pub(crate) fn search(&self, search: &Search) -> io::Result<AuditLog> {
        self.files.as_ref().map_or_else(|| Ok(AuditLog::default()), |(data, _)| search.run(data))
    }
}

impl Search {
    fn run(&self, data: &Path) -> io::Result<AuditLog> {
        let [old, new] = files(data, FILE_BYTES).open()?;
        let (mut found, mut found_bytes, mut kept_since) = (VecDeque::new(), 0, None);
        let (hint, has_old, mut is_too_large) = (self.hint(), old.is_some(), false);
        for file in old.into_iter().chain(new) {
            for line in BufReader::with_capacity(64 * 1024, file).split(b'\n') {
                let Ok(line) = String::from_utf8(line?) else { continue };
                let parse = || serde_json::from_str::<AuditEvent>(&line).ok();
                if has_old && kept_since.is_none() {
                    kept_since = parse().map(|event| event.time);
                }
                let may_match = [&hint, "_base64\"", "\"delete_range\""].iter().any(|part| line.contains(part));
                let Some(event) = may_match.then(parse).flatten().filter(|event| self.matches(event)) else { continue };
                found_bytes += line.len();
                found.push_front((event, line.len()));
                while found.len() > self.limit || found_bytes > MAX_RESULT_BYTES {
                    is_too_large = found.len() <= self.limit;
                    found_bytes -= found.pop_back().map_or(0, |(_, bytes)| bytes);
                }
            }
        }
        if is_too_large {
            kept_since = found.back().map(|(event, _)| event.time.clone());
        }
        Ok(AuditLog { kept_since, events: found.into_iter().map(|(event, _)| event).collect(), ..AuditLog::default() })
    }

    /// Returns a text that the line of each matching key contains, unless that key is binary.
    fn hint(&self) -> String {
        let [name] = &self.names[..] else { return String::new() };
        let text = name.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let quoted = serde_json::to_string(text).expect("a text always serialises");
        format!("\"key\":{}", &quoted[..quoted.len() - 1])
    }

    fn matches(&self, event: &AuditEvent) -> bool {
        let (key, end) = (event.key_bytes(), event.end_bytes());
        let is_range = event.action == AuditAction::DeleteRange.name();
        let matches = |name: &Vec<u8>| {
            let has_start = if self.is_exact { key == *name } else { key.starts_with(name) };
            has_start || (is_range && key <= *name && end.as_ref().is_none_or(|end| name < end))
        };
        event.keyspace == self.keyspace && self.names.iter().any(matches)
    }
}

fn files(data: &Path, file_bytes: u64) -> LineFiles {
    LineFiles::new(data, "changes", file_bytes)
}

fn write_lines(data: &Path, lines: &Receiver<String>, queued_bytes: &AtomicUsize, lost_lines: &Counter) {
    let mut has_failed = false;
    while let Ok(first) = lines.recv() {
        let batch: Vec<String> = std::iter::once(first).chain(lines.try_iter().take(QUEUE_LINES)).collect();
        let text = batch.concat();
        let written = files(data, FILE_BYTES).append(&text);
        queued_bytes.fetch_sub(text.len(), Ordering::Relaxed);
        if let Err(error) = &written {
            lost_lines.inc_by(batch.len() as u64);
            if !has_failed {
                tracing::error!(%error, "audited changes can't be written to the volume");
            }
        }
        has_failed = written.is_err();
    }
}

#[cfg(test)]
mod tests {
    use annulus_api::text::encode_owned;

    use super::*;

    fn line(time: usize, key: &[u8], end: Option<&str>) -> String {
        let action = if end.is_some() { AuditAction::DeleteRange } else { AuditAction::Put }.name().to_owned();
        let ((key, key_base64), end) = (encode_owned(key), end.map(str::to_owned));
        let event = AuditEvent { time: time.to_string(), action, key, key_base64, end, ..AuditEvent::default() };
        serde_json::to_string(&event).unwrap() + "\n"
    }

    fn append(data: &Path, text: &str, file_bytes: u64) -> io::Result<()> {
        files(data, file_bytes).append(text)
    }

    fn search(data: &Path, name: &[u8], is_exact: bool) -> AuditLog {
        Search { keyspace: None, names: vec![name.to_vec()], is_exact, limit: 3 }.run(data).unwrap()
    }

    fn times(log: &AuditLog) -> String {
        Vec::from_iter(log.events.iter().map(|event| event.time.as_str())).join(" ")
    }

    #[test]
    fn events_are_found_by_key_prefix_and_range_also_after_a_torn_line() {
        let data = tempfile::tempdir().unwrap();
        let torn = line(9, b"a\"\n", None)[..30].to_owned();
        let lines =
            [line(1, b"a\"\n", None), line(2, b"a\"\n\xff", None), torn, line(3, b"a", Some("b")), line(4, b"b", None)];
        lines.iter().for_each(|line| append(data.path(), line, FILE_BYTES).unwrap());
        assert_eq!(times(&search(data.path(), b"a\"\n", true)), "3 1");
        assert_eq!(times(&search(data.path(), b"a\"", false)), "3 2 1");
        assert_eq!(times(&search(data.path(), b"b", true)), "4");
        assert_eq!(times(&search(data.path(), b"", false)), "4 3 2");
    }

    #[test]
    fn a_result_that_is_too_large_names_the_time_of_its_oldest_event() {
        let data = tempfile::tempdir().unwrap();
        (100..400).for_each(|at| append(data.path(), &line(at, &[b'a'; 4096], None), FILE_BYTES).unwrap());
        let all = Search { keyspace: None, names: vec![Vec::new()], is_exact: false, limit: 1000 };
        let log = all.run(data.path()).unwrap();
        assert!(log.events.len() < 300);
        assert_eq!(log.kept_since.unwrap(), log.events.last().unwrap().time);
        assert_eq!(search(data.path(), b"", false).kept_since, None, "three events fit");
    }

    #[test]
    fn old_events_are_dropped_and_the_result_names_the_first_kept_time() {
        let data = tempfile::tempdir().unwrap();
        let file_bytes = 10 * line(10, b"10", None).len() as u64;
        (10..45).for_each(|at| append(data.path(), &line(at, at.to_string().as_bytes(), None), file_bytes).unwrap());
        let (kept, dropped) = (search(data.path(), b"30", true), search(data.path(), b"29", true));
        assert_eq!(
            (times(&kept), times(&dropped), dropped.kept_since),
            ("30".into(), String::new(), Some("30".into()))
        );
    }
}
