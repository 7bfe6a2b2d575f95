//! The watches of one stream, with the revision from which each continues. This state machine does no I/O.
//!
//! It reads only the fields before the events. The header of a response has the revision up to which the watch is complete, unless
//! the member has [announced](annulus_api::header::BATCH_ENDS) an earlier one. Members confirm new watches in the order of the requests.
//!
//! # Why the sidecar chooses the ids, and requests progress
//!
//! The next member would otherwise use the id of an earlier watch again. And the revision of a quiet watch would be compacted
//! by the time that its member fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use annulus_etcd::messages::{Empty, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use annulus_etcd::{Code, Format, Message, Status};
use bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use super::sessions::{Action, JSON_START, Session};
use crate::responses::PREFIX_BYTES;

/// The id in a response for all watches.
const ALL: i64 = -1;
const EVENTS_TAG: u32 = 11;
/// Memory of a watch without its keys.
const WATCH_BYTES: usize = 256;

pub(super) struct Watches {
    format: Format,
    /// The watches whose creation the application has seen.
    watches: BTreeMap<i64, Watch>,
    /// The creations that the member has not confirmed, in their order.
    unconfirmed: VecDeque<Creation>,
    /// The ids of the new ones among them.
    requested: BTreeSet<i64>,
    cancelled: BTreeSet<i64>,
    next_id: i64,
    wants_progress: bool,
    /// Whether the application has a part of a revision.
    is_in_fragments: bool,
    /// The announced end of the next batch.
    batch_end: Option<i64>,
    bytes: usize,
}

struct Watch {
    /// Its `start_revision` is the first revision that the application has not received.
    request: WatchCreateRequest,
    /// It changes when the keyspace is restored or created again.
    cluster_id: u64,
    /// Whether the application has got its end, and the member has not.
    has_ended: bool,
}

enum Creation {
    New(WatchCreateRequest),
    Resumed(i64),
}

impl Watches {
    pub(super) fn new(format: Format) -> Self {
        Self {
            format,
            watches: BTreeMap::new(),
            unconfirmed: VecDeque::new(),
            requested: BTreeSet::new(),
            cancelled: BTreeSet::new(),
            next_id: 0,
            wants_progress: false,
            is_in_fragments: false,
            batch_end: None,
            bytes: 0,
        }
    }

    fn uses(&self, id: i64) -> bool {
        self.watches.contains_key(&id) || self.requested.contains(&id)
    }

    /// The id 0 lets the member choose. It chooses 0, because no other request of its stream has this id.
    fn create(&self, request: &WatchCreateRequest) -> Bytes {
        let create_request = Some(WatchCreateRequest { progress_notify: true, ..request.clone() });
        self.format.single(&WatchRequest { create_request, ..WatchRequest::default() })
    }

    fn cancel(&self, watch_id: i64) -> Bytes {
        self.format
            .single(&WatchRequest { cancel_request: Some(WatchCancelRequest { watch_id }), ..WatchRequest::default() })
    }

    fn progress(&self) -> Bytes {
        self.format.single(&WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() })
    }

    fn confirm(&mut self, response: &WatchResponse) -> Result<Action, Status> {
        let header = response.header.clone().unwrap_or_default();
        match self.unconfirmed.pop_front().ok_or(Status::UNEXPECTED_OUTPUT)? {
            Creation::New(mut request) => {
                self.requested.remove(&request.watch_id);
                if response.canceled {
                    self.bytes -= size(&request);
                    self.cancelled.retain(|id| *id != request.watch_id || self.watches.contains_key(id));
                    return Ok(Action::Forward);
                }
                if request.start_revision == 0 {
                    request.start_revision = header.revision + 1;
                }
                // The application can reuse the id of a watch that it has just cancelled.
                self.remove(response.watch_id);
                self.watches
                    .insert(response.watch_id, Watch { request, cluster_id: header.cluster_id, has_ended: false });
                Ok(Action::Forward)
            }
            // This member has no room for it.
            Creation::Resumed(_) if response.canceled => Ok(Action::Reconnect),
            Creation::Resumed(watch_id) => {
                let watch = self.watches.get_mut(&watch_id).ok_or(Status::UNEXPECTED_OUTPUT)?;
                if watch.cluster_id == header.cluster_id {
                    return Ok(Action::Skip);
                }
                // The revisions of a new keyspace start again, so the watch would miss its first events.
                watch.has_ended = true;
                let compact_revision = header.revision.max(watch.request.start_revision + 1);
                let ended = WatchResponse {
                    header: Some(header),
                    watch_id,
                    canceled: true,
                    compact_revision,
                    ..WatchResponse::default()
                };
                Ok(Action::Replace(self.format.streamed(&ended)))
            }
        }
    }

    fn remove(&mut self, id: i64) {
        self.bytes -= self.watches.remove(&id).map_or(0, |watch| size(&watch.request));
    }

    /// Removes a watch, and forgets a request to cancel it.
    fn end(&mut self, id: i64) {
        self.remove(id);
        self.cancelled.remove(&id);
    }
}

impl Session for Watches {
    fn request(&mut self, message: Bytes) -> Result<Bytes, Status> {
        Ok(match WatchRequest::read(self.format, message)? {
            WatchRequest { create_request: Some(mut request), .. } => {
                // Copied, because the rest of the buffer can be large.
                (request.key, request.range_end) = (request.key.to_vec().into(), request.range_end.to_vec().into());
                if request.watch_id == 0 {
                    request.watch_id = (self.next_id..).find(|id| !self.uses(*id)).expect("memory limits the watches");
                    self.next_id = request.watch_id + 1;
                }
                let encoded = self.create(&request);
                self.bytes += size(&request);
                self.requested.insert(request.watch_id);
                self.unconfirmed.push_back(Creation::New(request));
                encoded
            }
            WatchRequest { cancel_request: Some(WatchCancelRequest { watch_id }), .. } => {
                if self.uses(watch_id) {
                    self.cancelled.insert(watch_id);
                }
                self.cancel(watch_id)
            }
            WatchRequest { progress_request: Some(_), .. } => {
                self.wants_progress = true;
                self.progress()
            }
            empty => self.format.single(&empty),
        })
    }

    fn response(&mut self, start: &Bytes) -> Result<Action, Status> {
        let (response, has_events) = fields_before_events(self.format, start).ok_or(Status::UNEXPECTED_OUTPUT)?;
        let (id, revision) = (response.watch_id, response.header.as_ref().map_or(0, |header| header.revision));
        if response.fragment && !has_events {
            self.batch_end = Some(revision);
            return Ok(Action::Skip);
        }
        let next = self.batch_end.take_if(|_| !response.fragment).unwrap_or(revision) + 1;
        let advance = |watch: &mut Watch| watch.request.start_revision = watch.request.start_revision.max(next);
        if response.created {
            return self.confirm(&response);
        }
        let has_ended = self.watches.get(&id).is_some_and(|watch| watch.has_ended);
        if response.canceled {
            self.end(id);
            return Ok(if has_ended && response.compact_revision > 0 { Action::Skip } else { Action::Forward });
        }
        if id == ALL && !has_events {
            self.watches.values_mut().for_each(advance);
            self.wants_progress = false;
            return Ok(Action::Forward);
        }
        let Some(watch) = self.watches.get_mut(&id).filter(|_| !has_ended) else { return Ok(Action::Skip) };
        self.is_in_fragments = response.fragment;
        if !response.fragment {
            advance(watch);
        }
        Ok(if has_events || watch.request.progress_notify { Action::Forward } else { Action::Skip })
    }

    fn resume(&mut self) -> Result<Vec<Bytes>, Status> {
        if self.is_in_fragments {
            return Err(Status::new(Code::Unavailable, "the member failed within a large revision; watch again"));
        }
        self.batch_end = None;
        for id in Vec::from_iter(self.watches.iter().filter(|(_, watch)| watch.has_ended).map(|(id, _)| *id)) {
            self.end(id);
        }
        self.unconfirmed.retain(|creation| matches!(creation, Creation::New(_)));
        let (old, new): (Vec<i64>, Vec<i64>) = self.cancelled.iter().partition(|id| self.watches.contains_key(id));
        let mut requests = Vec::from_iter(self.watches.values().map(|watch| self.create(&watch.request)));
        requests.extend(old.into_iter().map(|id| self.cancel(id)));
        for creation in &self.unconfirmed {
            requests.extend(if let Creation::New(request) = creation { Some(self.create(request)) } else { None });
        }
        requests.extend(new.into_iter().map(|id| self.cancel(id)));
        requests.extend(self.wants_progress.then(|| self.progress()));
        self.watches.keys().rev().for_each(|id| self.unconfirmed.push_front(Creation::Resumed(*id)));
        Ok(requests)
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

fn size(request: &WatchCreateRequest) -> usize {
    WATCH_BYTES + request.key.len() + request.range_end.len() + 4 * request.filters.len()
}

/// Decodes the start of a response, and returns whether events follow.
fn fields_before_events(format: Format, start: &Bytes) -> Option<(WatchResponse, bool)> {
    let (fields, has_events) = match format {
        Format::Grpc => {
            let mut rest = start.get(PREFIX_BYTES..)?;
            while !rest.is_empty() {
                let mut after = rest;
                let (tag, kind) = decode_key(&mut after).ok()?;
                if tag == EVENTS_TAG {
                    break;
                }
                skip_field(kind, tag, &mut after, DecodeContext::default()).ok()?;
                rest = after;
            }
            (start.slice(PREFIX_BYTES..start.len() - rest.len()), !rest.is_empty())
        }
        Format::Json => {
            let text = start.strip_prefix(JSON_START)?;
            match memchr::memmem::find(text, br#","events":["#) {
                Some(at) => ([&text[..at], b"}"].concat().into(), true),
                None => (start.slice_ref(text.strip_suffix(b"}\n")?), false),
            }
        }
    };
    Some((WatchResponse::read(format, fields).ok()?, has_events))
}

#[cfg(test)]
mod tests;
