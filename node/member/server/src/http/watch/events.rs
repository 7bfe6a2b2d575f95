//! Writes events in the format of server-sent events. JSON has no line breaks, so user data can't end an event.

use annulus_api::key::Item;
use annulus_api::lock::{LockClient, LockMode};
use annulus_api::text;
use annulus_api::watch::{self as api, DeleteEvent, EventName, LockEvent, ProgressEvent, ResetEvent};
use annulus_core::changes::{Change, Effect, Holder};
use annulus_core::watch::{Event, EventKind, Published, ResetReason};
use annulus_http::{Kind, Problem, Quota};
use bytes::Bytes;
use serde::Serialize;

/// An event of this size needs a reservation, and is not copied for each watch.
const LARGE_BYTES: usize = 16 * 1024;

/// The settings of one watch that affect its text.
pub(super) struct Encoder<'a> {
    pub(super) values: bool,
    pub(super) scope: &'a str,
    /// Memory for large events.
    pub(super) memory: &'a Quota,
}

impl Encoder<'_> {
    /// Returns the text of the events in parts: each large event alone, and the others together.
    pub(super) fn parts(&self, events: &[Event]) -> Result<Vec<Bytes>, Problem> {
        let (mut parts, mut text) = (Vec::new(), Vec::with_capacity(512 * events.len()));
        for Event { id, kind } in events {
            match kind {
                EventKind::Change(published) => match self.cached(published) {
                    Some(cached) if cached.len() < LARGE_BYTES => text.extend_from_slice(cached),
                    cached => match cached.cloned().map_or_else(|| self.encode(published), Ok)? {
                        small if small.len() < LARGE_BYTES => text.extend_from_slice(&small),
                        large => parts.extend([std::mem::take(&mut text).into(), large]),
                    },
                },
                EventKind::Reset(reason) => {
                    write_lines(&mut text, EventName::Reset, &ResetEvent { reason: reason_name(*reason).into() });
                }
                EventKind::Progress => write_lines(&mut text, EventName::Progress, &ProgressEvent {}),
            }
            self.write_id(&mut text, id);
        }
        parts.push(text.into());
        parts.retain(|part| !part.is_empty());
        Ok(parts)
    }

    fn write_id(&self, text: &mut Vec<u8>, id: &[u8]) {
        for part in [b"id: ", id, self.scope.as_bytes(), b"\n\n"] {
            text.extend_from_slice(part);
        }
    }

    fn cached<'a>(&self, published: &'a Published) -> Option<&'a Bytes> {
        published.encoded[usize::from(self.values)].get()
    }

    /// Encodes a change, and keeps the text for other watches.
    fn encode(&self, published: &Published) -> Result<Bytes, Problem> {
        let mut text = Bytes::from(change_text(&published.change, self.values));
        if text.len() >= LARGE_BYTES {
            // The largest event must fit next to the events that the feed keeps.
            let reservation = self.memory.take(text.len().min(self.memory.limit() / 2)).ok_or_else(|| {
                let limit = self.memory.limit();
                let detail = format!("unread events use the {limit} bytes that this member has for them; reconnect");
                Problem::temporary(Kind::Overloaded, detail).with("limit", limit)
            })?;
            text = reservation.hold(text);
        }
        // Escapes can make a text six times longer than the feed has counted.
        if text.len() <= published.change.bytes() * 3 / 2 {
            let _ = published.encoded[usize::from(self.values)].set(text.clone());
        }
        Ok(text)
    }
}

/// Returns the lines `event` and `data` of a change.
fn change_text(change: &Change, values: bool) -> Box<[u8]> {
    let (mut lines, (key, key_base64)) = (Vec::with_capacity(512), text::encode(&change.name.bytes));
    match &change.effect {
        Effect::Put { version, value, ttl_ms } => {
            let (value, value_base64) = if values { text::encode(value) } else { (None, None) };
            let item =
                Item { key, key_base64, version: *version, ttl_ms: *ttl_ms, value_bytes: None, value, value_base64 };
            write_lines(&mut lines, EventName::Put, &item);
        }
        Effect::Delete { version, is_expired } => {
            let event = DeleteEvent { key, key_base64, version: *version, expired: *is_expired };
            write_lines(&mut lines, EventName::Delete, &event);
        }
        Effect::Holders(holders) => {
            let event = LockEvent { name: key, name_base64: key_base64, holders: holders.iter().map(holder).collect() };
            write_lines(&mut lines, EventName::Lock, &event);
        }
    }
    lines.into()
}

fn holder(holder: &Holder) -> api::Holder<'_> {
    let client = LockClient::new(holder.token, &holder.owner, &holder.description);
    api::Holder { client, mode: LockMode::from(holder.mode).into() }
}

fn write_lines(text: &mut Vec<u8>, name: EventName, data: &impl Serialize) {
    for part in ["event: ", name.name(), "\ndata: "] {
        text.extend_from_slice(part.as_bytes());
    }
    serde_json::to_writer(&mut *text, data).expect("strings and numbers always serialise");
    text.push(b'\n');
}

/// Returns the name of a reason in events and metrics.
pub(super) fn reason_name(reason: ResetReason) -> &'static str {
    let reason = match reason {
        ResetReason::Requested => api::ResetReason::Requested,
        ResetReason::ChangesUnavailable => api::ResetReason::ChangesUnavailable,
        ResetReason::Interrupted => api::ResetReason::Interrupted,
        ResetReason::OtherStore => api::ResetReason::OtherStore,
        ResetReason::AccessChanged => api::ResetReason::AccessChanged,
    };
    reason.name()
}
