//! Transfers a snapshot in chunks to a follower whose log entries were compacted.
//!
//! ```text
//! leader                                              follower
//! view of the table ─▶ chunk 0..w ───────────────────▶ staged into the next generation, written to the WAL
//!        ▲               (at most WINDOW unacknowledged)      │ durable
//!        └──────────────── ack: next = n ◀────────────────────┘
//!                                                      last chunk: the next generation takes the old one's place
//! ```
//!
//! The follower keeps serving its old state until the last chunk arrives. Chunks are written like log entries, so the
//! acknowledgement of the last one means that the whole snapshot is durable. The follower rejects the last chunk if the
//! records do not match the partition's tallies, which are among them.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::time::Duration;

use annulus_types::id::MemberId;
use bytes::Bytes;

use crate::fetch::Background;
use crate::group::Configuration;
use crate::message::{Chunk, Stream};
use crate::partition::check::Audit;
use crate::replica::pace::{Pace, Purpose};
use crate::state;
use crate::state::View;
use crate::time::Instant;

/// Maximum number of chunks in flight to one follower.
const WINDOW: usize = 12;
/// A chunk is full when its records take this many bytes.
const CHUNK_BYTES: usize = 64 * 1024;
/// Initial and maximum delay before unacknowledged chunks are resent. The backoff is exponential, because a follower
/// with a slow disk queues chunks without acknowledging them.
const RESEND_AFTER: Duration = Duration::from_millis(100);
const RESEND_AFTER_AT_MOST: Duration = Duration::from_millis(800);
/// A transfer is aborted after this time without an acknowledgement. Raft retries later.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// An outgoing snapshot for one follower, queued or in progress.
pub struct Sending {
    wanted_since: Instant,
    /// `None` while queued, so that a waiting snapshot pins neither log nor state.
    content: Option<Content>,
    /// First key of the next chunk, or `None` after the last chunk.
    from: Option<Bytes>,
    number: u32,
    unacknowledged: VecDeque<Chunk>,
    unacknowledged_bytes: usize,
    /// Chunks with large values fill the window when they have this size together.
    window_bytes: usize,
    last_sent: Instant,
    last_ack_at: Instant,
    resend_after: Duration,
    /// Bytes of records that were acknowledged.
    sent_bytes: u64,
}

/// A point-in-time view of a group.
struct Content {
    stream: Stream,
    configuration: Configuration,
    view: Box<dyn View>,
}

/// The status of an outgoing snapshot.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    Underway,
    /// The whole snapshot is durable on the follower.
    Finished,
    /// The follower timed out or lost the earlier chunks.
    GivenUp,
}

impl Sending {
    /// Creates a queued snapshot.
    pub fn new(now: Instant) -> Self {
        Self {
            wanted_since: now,
            content: None,
            from: Some(Bytes::new()),
            number: 0,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            window_bytes: usize::MAX,
            last_sent: now,
            last_ack_at: now,
            resend_after: RESEND_AFTER,
            sent_bytes: 0,
        }
    }

    /// Returns the number of acknowledged bytes.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Returns the size of the chunks in flight.
    pub fn unacknowledged_bytes(&self) -> usize {
        self.unacknowledged_bytes
    }

    /// Begins to send this view.
    pub fn begin(&mut self, stream: Stream, configuration: Configuration, view: Box<dyn View>, now: Instant) {
        self.content = Some(Content { stream, configuration, view });
        (self.last_sent, self.last_ack_at) = (now, now);
    }

    /// Discards the progress and moves to the back of the queue. Otherwise a group that is written faster than it can
    /// be sent would block the other snapshots.
    pub fn start_over(&mut self, now: Instant) {
        *self = Self::new(now);
    }

    /// Returns the time at which the snapshot was queued.
    pub fn wanted_since(&self) -> Instant {
        self.wanted_since
    }

    /// Returns the id of the transfer, or `None` while it is queued.
    pub fn stream(&self) -> Option<Stream> {
        self.content.as_ref().map(|content| content.stream)
    }

    /// Returns whether there is another chunk and the window has room for it.
    pub fn has_room(&self) -> bool {
        self.unacknowledged.len() < WINDOW && self.unacknowledged_bytes < self.window_bytes && self.from.is_some()
    }

    /// Returns as many new chunks as the window, the rate limit and the pages in memory allow.
    pub fn fill_window(
        &mut self,
        now: Instant,
        pace: &mut Pace,
        purpose: Purpose,
        pages: &mut Background,
    ) -> Result<Vec<Chunk>, state::Error> {
        let mut chunks = Vec::new();
        self.window_bytes = pace.max_unacknowledged_bytes / 2;
        while self.content.is_some() && self.has_room() && pace.allows(now, purpose) {
            let Some(chunk) = self.make_chunk(pages)? else { break };
            pace.sent(chunk.bytes(), purpose);
            self.unacknowledged_bytes += chunk.bytes();
            self.unacknowledged.push_back(chunk.clone());
            chunks.push(chunk);
            self.last_sent = now;
        }
        Ok(chunks)
    }

    /// Handles the acknowledgement of all chunks before `next`.
    pub fn acknowledged(&mut self, next: u32, now: Instant) -> Progress {
        if next == 0 && self.unacknowledged.front().is_some_and(|chunk| chunk.number > 0) {
            // The follower has restarted and lost this stream. Acknowledged chunks are not kept, so it needs a new
            // snapshot.
            return Progress::GivenUp;
        }
        while let Some(chunk) = self.unacknowledged.pop_front_if(|chunk| chunk.number < next) {
            self.sent_bytes += chunk.bytes() as u64;
            self.unacknowledged_bytes -= chunk.bytes();
            self.last_ack_at = now;
            self.resend_after = RESEND_AFTER;
        }
        if self.unacknowledged.is_empty() && self.from.is_none() { Progress::Finished } else { Progress::Underway }
    }

    /// Checks the timeouts. Returns the status and the chunks to resend.
    pub fn tick(&mut self, now: Instant) -> (Progress, Vec<Chunk>) {
        if self.unacknowledged.is_empty() {
            // The transfer waits for the rate limit, not for the follower.
            self.last_ack_at = now;
            return (Progress::Underway, Vec::new());
        }
        if now.since(self.last_ack_at) >= GIVE_UP_AFTER {
            return (Progress::GivenUp, Vec::new());
        }
        if now.since(self.last_sent) < self.resend_after {
            return (Progress::Underway, Vec::new());
        }
        self.resend_after = (2 * self.resend_after).min(RESEND_AFTER_AT_MOST);
        self.last_sent = now;
        (Progress::Underway, self.unacknowledged.iter().cloned().collect())
    }

    fn make_chunk(&mut self, pages: &mut Background) -> Result<Option<Chunk>, state::Error> {
        let content = self.content.as_ref().expect("the snapshot has started");
        let from = self.from.as_ref().expect("there is more to send");
        let (mut records, mut bytes, mut next) = (Vec::new(), 0, None);
        let visit = &mut |key: &[u8], value: &[u8]| {
            if bytes >= CHUNK_BYTES {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            ControlFlow::Continue(())
        };
        if pages.attempt(&*content.view, || content.view.range(from, visit))?.is_none() {
            return Ok(None);
        }
        let last = next.is_none().then(|| content.configuration.clone());
        let chunk = Chunk { stream: content.stream, number: self.number, records, last };
        self.number += 1;
        self.from = next;
        Ok(Some(chunk))
    }
}

/// The progress of an incoming snapshot.
#[derive(Debug)]
pub struct Receiving {
    stream: Stream,
    from: MemberId,
    next: u32,
    audit: Audit,
}

/// The receiver's classification of a chunk.
#[derive(Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The expected chunk. If `first`, it starts a new stream, and earlier staged records must be dropped.
    Wanted { first: bool },
    /// Out of order. The sender must continue with chunk `next`.
    Unwanted { next: u32 },
}

impl Receiving {
    /// Adds the records of a wanted chunk. Returns whether all records so far match the tallies among them.
    pub fn audit(&mut self, records: &[(Bytes, Bytes)]) -> bool {
        records.iter().for_each(|(key, value)| self.audit.add(key, value));
        self.audit.finding().is_consistent
    }

    /// Classifies a chunk, and advances `receiving` if it is the expected one.
    pub fn arrive(receiving: &mut Option<Self>, from: MemberId, chunk: &Chunk) -> Arrival {
        match receiving {
            Some(known) if known.stream == chunk.stream && known.from == from => {
                if chunk.number != known.next {
                    return Arrival::Unwanted { next: known.next };
                }
                known.next += 1;
                Arrival::Wanted { first: false }
            }
            _ if chunk.number == 0 => {
                *receiving = Some(Self { stream: chunk.stream, from, next: 1, audit: Audit::default() });
                Arrival::Wanted { first: true }
            }
            _ => Arrival::Unwanted { next: 0 },
        }
    }
}
