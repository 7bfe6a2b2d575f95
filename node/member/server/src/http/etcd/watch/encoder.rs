//! Encodes the responses of a stream of watches, within the member's memory for unsent events.

use annulus_api::header::{self, BATCH_ENDS, KEYSPACE};
use annulus_core::keyspace_watch::{Ending, Pass, Rejection, Response, WatchId};
use annulus_core::partition::keyspace;
use annulus_etcd::messages::{DELETE, Event, PUT, ResponseHeader, WatchResponse};
use annulus_etcd::{Code, Format, List, Message, Status};
use annulus_http::{Quota, Reservation};
use bytes::Bytes;
use http::HeaderMap;

/// The id in a response that belongs to no single watch.
const NO_WATCH: WatchId = -1;
/// A part up to this size needs no reservation, because the limit on streams accounts for it.
pub(crate) const FREE_BYTES: usize = 128 * 1024;
/// A smaller revision has no fragments, as in etcd.
const FRAGMENTED_FROM_BYTES: usize = 2 * 1024 * 1024;
/// Small responses share a write up to this size.
const PART_BYTES: usize = 16 * 1024;
/// The end of a JSON response after its last event.
const JSON_END: &str = "]}}\n";

/// The revision in the header of events that are older than the stream's last watch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchHeaders {
    /// The revision at which that watch was created, as in etcd.
    Current,
    /// The same, after the announcement that [`BATCH_ENDS`] describes.
    Announced,
    /// The end of the batch. Sidecars of older releases continue after the header, and would skip events.
    Complete,
}

impl BatchHeaders {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        match (header::prefers(headers, BATCH_ENDS), headers.contains_key(KEYSPACE)) {
            (true, _) => Self::Announced,
            (false, true) => Self::Complete,
            (false, false) => Self::Current,
        }
    }
}

/// The next part of a response body.
pub(super) struct Encoder {
    format: Format,
    batch_headers: BatchHeaders,
    /// The revision at which the last watch was created.
    created_at: u64,
    quota: Quota,
    max_watches: usize,
    out: Vec<u8>,
    memory: Option<Reservation>,
    /// The size of the measured events of a large revision that are not written yet, as protobuf.
    unwritten_bytes: usize,
    /// The size of all its events as JSON, each with a comma.
    measured_json_bytes: usize,
    /// The rest of the JSON response that has been started.
    unwritten_json_bytes: usize,
    is_fragmented: bool,
}

impl Encoder {
    pub(super) fn new(format: Format, batch_headers: BatchHeaders, quota: Quota, max_watches: usize) -> Self {
        Self {
            format,
            batch_headers,
            created_at: 0,
            quota,
            max_watches,
            out: Vec::new(),
            memory: None,
            unwritten_bytes: 0,
            measured_json_bytes: 0,
            unwritten_json_bytes: 0,
            is_fragmented: false,
        }
    }

    /// Whether the part must be sent. In JSON, it has at most one response, because some clients parse each chunk as one.
    pub(super) fn is_full(&self) -> bool {
        self.out.len() >= if self.format == Format::Json { 1 } else { PART_BYTES }
    }

    /// Returns the length of the rest of the JSON response that the last part has started.
    pub(super) fn following_bytes(&self) -> usize {
        self.unwritten_json_bytes
    }

    /// Reserves the memory for events of this size. Returns whether there is room.
    pub(super) fn reserve(&mut self, event_bytes: usize) -> bool {
        let encoded = if self.format == Format::Json { event_bytes / 2 * 3 } else { event_bytes };
        let needed = (self.out.len() + encoded).min(self.quota.limit());
        match &mut self.memory {
            _ if needed <= FREE_BYTES => true,
            Some(memory) => needed <= memory.amount() || memory.grow(needed - memory.amount()),
            None => {
                self.memory = self.quota.take(needed);
                self.memory.is_some()
            }
        }
    }

    /// Returns the encoded responses with their reservation. Without responses, keeps the reservation if a read is next.
    pub(super) fn take(&mut self, will_read: bool) -> Option<Bytes> {
        if self.out.is_empty() {
            self.memory.take_if(|_| !will_read);
            return None;
        }
        let part = Bytes::from(std::mem::take(&mut self.out).into_boxed_slice());
        let Some(mut memory) = self.memory.take() else { return Some(part) };
        memory.shrink_to(part.len());
        Some(memory.hold(part))
    }

    /// Appends a response. Returns the number of events that it has written.
    pub(super) fn push(&mut self, header: ResponseHeader, response: Response) -> Result<usize, Status> {
        let of = |watch_id, revision: u64| WatchResponse {
            header: Some(ResponseHeader { revision: revision.cast_signed(), ..header }),
            watch_id,
            ..WatchResponse::default()
        };
        let message = match response {
            Response::Created { watch, revision } => {
                self.created_at = revision;
                WatchResponse { created: true, ..of(watch, revision) }
            }
            Response::Rejected { reason, revision } => {
                let cancel_reason = self.describe(reason);
                WatchResponse { created: true, canceled: true, cancel_reason, ..of(NO_WATCH, revision) }
            }
            Response::Cancelled { watch, revision } => WatchResponse { canceled: true, ..of(watch, revision) },
            Response::Compacted { watch, compacted } => {
                WatchResponse { canceled: true, compact_revision: compacted.cast_signed(), ..of(watch, 0) }
            }
            Response::Progress { watch, revision } => of(watch.unwrap_or(NO_WATCH), revision),
            Response::Events { watch, revision, events } => {
                WatchResponse { events: convert(events), ..self.start_batch(of(watch, revision), true)? }
            }
            Response::Part { watch, revision, events, pass } => {
                let others =
                    self.start_batch(of(watch, revision), matches!(pass, Pass::Send { is_first: true, .. }))?;
                return self.push_part(others, convert(events), pass);
            }
        };
        self.write(&message)
    }

    /// Takes the fields of a batch with its end in the header, and returns them as the client gets them.
    fn start_batch(&mut self, mut fields: WatchResponse, announces: bool) -> Result<WatchResponse, Status> {
        let current = self.created_at.cast_signed();
        if self.batch_headers == BatchHeaders::Complete
            || fields.header.as_ref().is_none_or(|it| it.revision >= current)
        {
            return Ok(fields);
        }
        if self.batch_headers == BatchHeaders::Announced && announces {
            self.write(&WatchResponse { fragment: true, ..fields.clone() })?;
        }
        fields.header.iter_mut().for_each(|header| header.revision = current);
        Ok(fields)
    }

    fn push_part(&mut self, others: WatchResponse, events: Vec<Event>, pass: Pass) -> Result<usize, Status> {
        let bytes: usize = events.iter().map(|event| List::EVENTS.size(event)).sum();
        let (is_first, is_last, allows_fragments) = match pass {
            Pass::Measure { is_first } => {
                if is_first {
                    (self.unwritten_bytes, self.measured_json_bytes) = (0, 0);
                }
                self.unwritten_bytes += bytes;
                self.measured_json_bytes += self.json_bytes(&events);
                return Ok(0);
            }
            Pass::Send { is_first, is_last, allows_fragments } => (is_first, is_last, allows_fragments),
        };
        let length = others.encoded_len() + self.unwritten_bytes;
        // A compaction between the passes can remove the previous values.
        let unwritten = self.unwritten_bytes.checked_sub(bytes).filter(|rest| is_last == (*rest == 0));
        self.unwritten_bytes = unwritten.ok_or_else(|| status_of(Ending::RevisionLost))?;
        if is_first {
            self.is_fragmented = allows_fragments && length >= FRAGMENTED_FROM_BYTES;
        }
        if self.is_fragmented {
            return self.write(&WatchResponse { events, fragment: !is_last, ..others });
        }
        let (format, out) = (self.format, &mut self.out);
        out.reserve(bytes);
        if is_first {
            format.start_streamed(out, length).map_err(|status| {
                let text = format!("one revision has {length} bytes of events, and gRPC allows 2 GiB; set `fragment`");
                Status::new(status.code, text)
            })?;
            List::EVENTS.open(format, out, &others);
            // The first event has no comma.
            self.unwritten_json_bytes =
                if format == Format::Json { self.measured_json_bytes - 1 + JSON_END.len() } else { 0 };
        }
        let start = out.len();
        for (at, event) in events.iter().enumerate() {
            List::EVENTS.item(format, out, event, is_first && at == 0);
        }
        if is_last {
            List::EVENTS.close(format, out);
            format.end_streamed(out);
        }
        self.unwritten_json_bytes = self.unwritten_json_bytes.saturating_sub(out.len() - start);
        Ok(events.len())
    }

    fn json_bytes(&self, events: &[Event]) -> usize {
        let mut text = Vec::new();
        let size = |event| {
            text.clear();
            List::EVENTS.item(Format::Json, &mut text, event, false);
            text.len()
        };
        if self.format == Format::Json { events.iter().map(|event| event as &dyn Message).map(size).sum() } else { 0 }
    }

    fn write(&mut self, message: &WatchResponse) -> Result<usize, Status> {
        let length = message.encoded_len();
        self.format.start_streamed(&mut self.out, length)?;
        self.out.reserve(length);
        message.write(self.format, &mut self.out);
        self.format.end_streamed(&mut self.out);
        Ok(message.events.len())
    }

    fn describe(&self, reason: Rejection) -> String {
        match reason {
            Rejection::NegativeRevision => Status::COMPACTED.to_string(),
            Rejection::EmptyRange => "mvcc: watcher range is empty".into(),
            Rejection::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream".into(),
            Rejection::Forbidden => format!("rpc error: code = PermissionDenied desc = {}", Status::PERMISSION_DENIED),
            Rejection::TooManyWatches => format!(
                "the limit is {} watches for one member; use another member, or give the members more memory",
                self.max_watches
            ),
        }
    }
}

/// Returns the error with which a stream ends.
pub(super) fn status_of(ending: Ending) -> Status {
    let text = match ending {
        Ending::Replaced => "the keyspace was deleted or restored; read the keys, and start the watches again",
        Ending::RevisionLost => "a large revision was compacted while it was sent; start the watches again",
    };
    Status::new(Code::Unavailable, text)
}

fn convert(events: Vec<keyspace::Event>) -> Vec<Event> {
    let convert = |keyspace::Event { item, previous }| Event {
        kind: if item.head.exists() { PUT } else { DELETE },
        // A transaction can delete a key and create it again. As in etcd, the new key has no previous state.
        prev_kv: previous.filter(|_| item.head.create_revision != item.head.position.revision).map(Into::into),
        kv: Some(item.into()),
    };
    events.into_iter().map(convert).collect()
}
