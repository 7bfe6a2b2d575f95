//! The last hours of one member: its load, its events, and the times of revisions.
//!
//! ```text
//!  each second ─▶ Observer ─▶ Journal, in memory ─▶ thread ─▶ timeline.jsonl, which the next start reads
//! ```
//!
//! # Why the journal is not replicated
//!
//! It is needed most when the store has no majority. It also has wall-clock times, which differ between replicas.

pub(crate) mod load;
pub(crate) mod observer;
mod revision_times;

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_api::overview::RecentRequests;
use annulus_api::timeline::{Event, EventKind, MAX_SINCE, SeenRevision};
use crossbeam_channel::Sender;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::load::{SAMPLE_MS, Sample, Slice};
use self::revision_times::{KeyspaceId, RevisionTimes};
use super::line_files::LineFiles;

const MAX_SAMPLES: usize = (MAX_SINCE.as_secs() * 1000 / SAMPLE_MS) as usize;
const MAX_EVENTS: usize = 2048;
const RECENT_STARTS_MS: u64 = 600_000;
const FILE_BYTES: u64 = 2 << 20;
const QUEUE_LINES: usize = 256;

/// The records of one member. The default keeps no files.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    state: Mutex<State>,
    lines: Option<Sender<String>>,
}

#[derive(Debug, Default)]
struct State {
    samples: VecDeque<Sample>,
    events: VecDeque<Event>,
    revisions: RevisionTimes,
    not_ready_since: Option<Instant>,
}

/// A line of the files. Lines of other kinds, and damaged ones, are skipped.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Sample(Sample),
    Event(Event),
    Revisions(Vec<(KeyspaceId, SeenRevision)>),
}

/// Selects a part of the journal.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) from_ms: u64,
    pub(crate) step_ms: u64,
    /// Whether the load is needed, and not only the events.
    pub(crate) with_load: bool,
}

/// One member's part of the timeline.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Excerpt {
    pub(crate) slices: Vec<Slice>,
    pub(crate) events: Vec<Event>,
}

impl State {
    fn add(&mut self, line: Line) {
        match line {
            Line::Sample(sample) => push(&mut self.samples, sample, MAX_SAMPLES),
            Line::Event(event) => push(&mut self.events, event, MAX_EVENTS),
            Line::Revisions(all) => all.into_iter().for_each(|(keyspace, seen)| self.revisions.add(keyspace, seen)),
        }
    }
}

fn push<T>(items: &mut VecDeque<T>, item: T, max: usize) {
    if items.len() >= max {
        items.pop_front();
    }
    items.push_back(item);
}

impl Journal {
    /// Reads the files, and starts the thread that continues them. They are only shown, so a file that can't be read is no error.
    pub(crate) fn open(data: &Path, now_ms: u64) -> io::Result<Self> {
        let (files, mut state) = (LineFiles::new(data, "timeline", FILE_BYTES), State::default());
        for file in files.open().into_iter().flatten().flatten() {
            let lines = BufReader::new(file).split(b'\n').map_while(Result::ok);
            lines.filter_map(|line| serde_json::from_slice(&line).ok()).for_each(|line| state.add(line));
        }
        state.revisions.thin_out(now_ms);
        let (sender, lines) = crossbeam_channel::bounded::<String>(QUEUE_LINES);
        // On a full or hung disk, the journal continues in memory.
        let write = move || lines.iter().for_each(|line| _ = files.append(&line));
        std::thread::Builder::new().name("timeline".to_owned()).spawn(write)?;
        Ok(Self { state: Mutex::new(state), lines: Some(sender) })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self, line: &Line) {
        if let Some(lines) = &self.lines {
            _ = lines.try_send(serde_json::to_string(line).expect("texts and numbers always serialise") + "\n");
        }
    }

    /// Adds an event, unless an earlier process has recorded it.
    pub(crate) fn add_event(&self, event: Event) {
        let mut state = self.lock();
        if !state.events.contains(&event) {
            let line = Line::Event(event);
            self.save(&line);
            state.add(line);
        }
    }

    /// Adds a sample, and saves the revisions since the last one.
    pub(crate) fn add_sample(&self, sample: Sample) {
        let mut state = self.lock();
        let unsaved = state.revisions.take_unsaved();
        state.revisions.thin_out(sample.end_ms());
        if !unsaved.is_empty() {
            self.save(&Line::Revisions(unsaved));
        }
        let line = Line::Sample(sample);
        self.save(&line);
        state.add(line);
    }

    /// Notes the newest revision of a keyspace that this member leads.
    pub(crate) fn note_revision(&self, name: &str, id: u64, revision: u64, now_ms: u64) {
        self.lock().revisions.note((name.to_owned(), id), revision, now_ms);
    }

    /// Notes whether the member is ready, and returns the time for which it has not been.
    pub(crate) fn note_readiness(&self, is_ready: bool) -> Option<Duration> {
        let since = &mut self.lock().not_ready_since;
        *since = (!is_ready).then(|| since.unwrap_or_else(Instant::now));
        since.map(|since| since.elapsed())
    }

    /// Returns the end of the newest sample.
    pub(crate) fn last_sample_ms(&self) -> Option<u64> {
        self.lock().samples.back().map(Sample::end_ms)
    }

    /// Returns the requests of the newest sample, unless it is old.
    pub(crate) fn recent_requests(&self, now_ms: u64) -> Option<RecentRequests> {
        let state = self.lock();
        let sample = state.samples.back().filter(|sample| sample.end_ms().abs_diff(now_ms) < 2 * SAMPLE_MS)?;
        Some(RecentRequests { requests: sample.counts.requests, errors: sample.counts.errors })
    }

    /// Returns the number of starts in the last ten minutes.
    pub(crate) fn recent_starts(&self, now_ms: u64) -> u64 {
        let is_recent =
            |event: &&Event| event.kind == EventKind::Start.name() && event.time_ms.abs_diff(now_ms) < RECENT_STARTS_MS;
        self.lock().events.iter().filter(is_recent).count() as u64
    }

    pub(crate) fn excerpt(&self, Span { from_ms, step_ms, with_load }: Span) -> Excerpt {
        let state = self.lock();
        let samples = state.samples.iter().filter(|sample| with_load && sample.start_ms >= from_ms);
        let events = state.events.iter().filter(|event| event.time_ms >= from_ms);
        Excerpt { slices: load::slices(samples, step_ms), events: events.cloned().collect() }
    }

    pub(crate) fn revisions(&self, name: String, id: u64) -> Vec<SeenRevision> {
        self.lock().revisions.of(&(name, id)).to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_an_earlier_process_are_read_except_for_damaged_lines() {
        let data = tempfile::tempdir().unwrap();
        let old = r#"{"sample":{"start_ms":20000,"took_ms":10000,"counts":{"requests":50,"errors":0,"limited":0,"latencies":[50]}}}
{"revisions":[[["a",7],{"revision":3,"first_ms":21000,"last_ms":25000}]]}
{"sample":{"start_ms":30
"#;
        let new = r#"{"of_a_later_release":1}
{"event":{"time_ms":31000,"kind":"start","members":["node-1"],"message":"m"}}
"#;
        std::fs::write(data.path().join("timeline.old.jsonl"), old).unwrap();
        std::fs::write(data.path().join("timeline.jsonl"), new).unwrap();
        let journal = Journal::open(data.path(), 40_000).unwrap();
        let span = Span { from_ms: 0, step_ms: SAMPLE_MS, with_load: true };
        let Excerpt { slices, events } = journal.excerpt(span);
        assert_eq!((load::periods(slices)[0].start_ms, events.len()), (20_000, 1));
        journal.add_event(events[0].clone());
        assert_eq!(journal.excerpt(span).events, events);
        assert_eq!([40_000, 631_000].map(|now_ms| journal.recent_starts(now_ms)), [1, 0]);
        journal.note_revision("a", 7, 3, 40_000);
        assert_eq!(
            journal.revisions("a".to_owned(), 7),
            [SeenRevision { revision: 3, first_ms: 21_000, last_ms: 40_000 }]
        );
        assert_eq!(journal.revisions("a".to_owned(), 8), []);
    }
}
