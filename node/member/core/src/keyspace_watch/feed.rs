//! Follows the history of one keyspace for many streams, and keeps its latest events until they are read.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};
use annulus_types::key::Consistency;
use bytes::Bytes;

use crate::keyspace_watch::messages::{Call, StreamId, event_bytes};
use crate::keyspace_watch::subscribers::{Filter, Subscribers, WatchKey};
use crate::map::Map;
use crate::partition::keyspace::{
    Changes, ChangesQuery, Event, Failure, Header, Item, Name, Output, Position, Read, Request, Response,
};
use crate::request::{Refusal, Reply};
use crate::time::Instant;

/// Unread events are kept for at least this time, if they fit. A slower watch reads them from a replica.
const KEPT_FOR: Duration = Duration::from_millis(250);
/// A feed that has left this member's replica tries it again after this time.
const RETURN_AFTER: Duration = Duration::from_secs(2);

/// The sizes of a feed, in bytes. A read ends with the event that reaches its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Events that are kept for the watches.
    pub recent_bytes: usize,
    /// One read of the feed.
    pub poll_bytes: u32,
    /// One read of a watch, and so one response or part.
    pub batch_bytes: u32,
}

/// The state that the streams of one keyspace share. The runtime alternates between [`Self::poll`] and [`Self::polled`].
#[derive(Debug)]
pub struct Feed {
    name: Name,
    group: GroupId,
    own: MemberId,
    limits: Limits,
    /// The id of the keyspace, and the highest numbers that any replica has reported.
    header: Header,
    /// Set when the keyspace no longer has this id: the compacted revision that the watches report.
    pub(super) replaced_at: Option<u64>,
    /// The start of the next poll.
    next: Position,
    /// The events in `first..next` that a watch has needed.
    recent: VecDeque<Event>,
    recent_bytes: usize,
    first: Position,
    /// An earlier value of `next`, with its time.
    checkpoint: (Position, Instant),
    poll: Poll,
    /// Whether the last poll was refused. The next one then does not wait, because the member rejects new streams until its reply.
    was_refused: bool,
    source: Source,
    pub(super) subscribers: Subscribers,
    streams: BTreeSet<StreamId>,
    /// Streams that wait for the next complete revision.
    pub(super) waiting: BTreeSet<StreamId>,
    next_stream: u64,
}

/// The request of the feed that is in flight, or the next one.
#[derive(Debug)]
enum Poll {
    Due,
    Sent {
        filter: Filter,
        known_revision: u64,
    },
    /// The sent filter lacks a new watch. The next poll reads all events, so that further watches can't starve the feed.
    TooNarrow,
    /// A replica did not know the keyspace. Only the leader can distinguish a lag from a deletion.
    Verify,
}

/// The replica that the feed reads from.
#[derive(Debug)]
struct Source {
    /// Distance from the first choice, in the list of replicas.
    offset: usize,
    /// Failed polls since the last successful one.
    failures: usize,
    failed_at: Instant,
    current_at: Instant,
}

impl Feed {
    /// Starts after the revision of `header`, which must be from a linearizable read.
    pub fn new(map: &Map, own: MemberId, name: Name, header: Header, limits: Limits, now: Instant) -> Self {
        let next = Position::after(header.revision);
        Self {
            group: map.partition_of(name.bytes()).group(),
            name,
            own,
            limits,
            header,
            replaced_at: None,
            next,
            recent: VecDeque::new(),
            recent_bytes: 0,
            first: next,
            checkpoint: (next, now),
            poll: Poll::Due,
            was_refused: false,
            source: Source { offset: 0, failures: 0, failed_at: now, current_at: now },
            subscribers: Subscribers::default(),
            streams: BTreeSet::new(),
            waiting: BTreeSet::new(),
            next_stream: 0,
        }
    }

    /// Returns the id of the keyspace, and the highest known revisions and term.
    pub fn header(&self) -> Header {
        self.header
    }

    /// Whether the keyspace was deleted or restored. Then the polls stop, and new streams need a new feed.
    pub fn has_ended(&self) -> bool {
        self.replaced_at.is_some()
    }

    /// Returns the time without a response from a current replica, or zero if the last poll had one.
    pub fn stalled_for(&self, now: Instant) -> Duration {
        if self.is_current() { Duration::ZERO } else { now.since(self.source.current_at) }
    }

    /// Returns the memory of the kept events.
    pub fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    /// Returns the streams that must take a step. Call this after [`Self::polled`] and `Stream::called`.
    pub fn take_woken(&mut self) -> BTreeSet<StreamId> {
        std::mem::take(&mut self.subscribers.woken)
    }

    /// Returns the next request of the feed.
    pub fn poll(&mut self, map: &Map) -> Call {
        let filter = match self.poll {
            Poll::Verify => return self.status_call(),
            Poll::TooNarrow => Filter::ALL,
            Poll::Due | Poll::Sent { .. } => self.subscribers.union(),
        };
        if self.source.current_at >= self.source.failed_at + RETURN_AFTER && self.replicas(map).0.contains(&self.own) {
            self.source.offset = 0;
        }
        let query = ChangesQuery {
            waits: !self.was_refused,
            max_bytes: self.limits.poll_bytes,
            ..self.query(&filter, self.next)
        };
        self.poll = Poll::Sent { filter, known_revision: self.header.revision };
        self.changes_call(map, 0, query)
    }

    /// Handles the reply to a poll. Returns `false` if the runtime must pause before the next one.
    pub fn polled(&mut self, now: Instant, reply: Reply) -> bool {
        if now >= self.checkpoint.1 + KEPT_FOR {
            let (old, _) = std::mem::replace(&mut self.checkpoint, (self.next, now));
            self.drop_recent(old, usize::MAX);
        }
        self.was_refused = matches!(reply, Reply::Refused(Refusal::NotPrimary(_)));
        if matches!(self.poll, Poll::Verify) {
            self.poll = Poll::Due;
            self.learn_status(&reply);
            return false;
        }
        let complete = self.complete();
        let is_current = if let Reply::Keyspace(response) = reply { self.accept(response) } else { false };
        if self.complete() > complete {
            self.subscribers.woken.append(&mut self.waiting);
        }
        let source = &mut self.source;
        if is_current {
            (source.failures, source.current_at) = (0, now);
        } else {
            (source.failures, source.offset, source.failed_at) = (source.failures + 1, source.offset + 1, now);
        }
        source.failures <= 1
    }

    /// Drops the oldest events until the rest has at most this size.
    pub fn trim(&mut self, bytes: usize) {
        self.drop_recent(self.first, bytes);
    }

    /// Panics if an invariant is broken.
    pub fn check(&self) {
        assert_eq!(self.recent_bytes, self.recent.iter().map(event_bytes).sum::<usize>());
        assert!(self.recent_bytes <= self.limits.recent_bytes);
        let positions = self.recent.iter().map(|event| event.item.head.position);
        assert!([self.first].into_iter().chain(positions).chain([self.next]).is_sorted(), "{self:?}");
        self.subscribers.check();
    }

    /// Returns whether the replica is a good source.
    fn accept(&mut self, Response { header, result }: Response) -> bool {
        match result {
            Ok(Output::Changes(Changes { events, next, is_current })) => {
                self.learn(header);
                let Poll::Sent { known_revision, .. } = self.poll else { return is_current };
                let lags = next == self.next && header.revision < known_revision;
                for event in events {
                    if self.subscribers.offer(&event.item.key, event.item.head.position.revision) {
                        self.recent_bytes += event_bytes(&event);
                        self.recent
                            .push_back(Event { item: copy(&event.item), previous: event.previous.as_ref().map(copy) });
                    }
                }
                (self.next, self.poll) = (next, Poll::Due);
                self.trim(self.limits.recent_bytes);
                is_current && !lags
            }
            Err(Failure::Compacted) => {
                // Each watch finds out from the history whether it has lost events.
                self.learn(header);
                self.subscribers.offer_skipped(self.next.revision, header.revision);
                self.next = Position::after(header.revision);
                self.drop_recent(self.next, 0);
                true
            }
            Err(Failure::NoKeyspace | Failure::Replaced) => {
                self.poll = Poll::Verify;
                false
            }
            _ => false,
        }
    }

    fn learn(&mut self, header: Header) {
        self.header.revision = self.header.revision.max(header.revision);
        self.header.compacted = self.header.compacted.max(header.compacted);
        self.header.term = self.header.term.max(header.term);
    }

    /// Handles the reply to [`Self::status_call`]. Returns the header if the keyspace is still the same.
    pub(super) fn learn_status(&mut self, reply: &Reply) -> Option<Header> {
        let Reply::Keyspace(Response { header, result }) = reply else { return None };
        self.replaced_at = Some(match result {
            Ok(_) if header.id == self.header.id => {
                self.learn(*header);
                return Some(*header);
            }
            // Clients take 0 for a cancellation without a compaction.
            Ok(_) | Err(Failure::NoKeyspace) => header.compacted.max(1),
            Err(_) => return None,
        });
        self.subscribers.woken.extend(&self.streams);
        None
    }

    fn drop_recent(&mut self, before: Position, max_bytes: usize) {
        self.first = self.first.max(before);
        while let Some(position) = self.recent.front().map(|event| event.item.head.position)
            && (position < before || self.recent_bytes > max_bytes)
        {
            self.recent_bytes -= self.recent.pop_front().as_ref().map_or(0, event_bytes);
            self.first = self.first.max(Position { number: position.number + 1, ..position });
        }
        self.recent.shrink_to(4 * self.recent.len());
    }

    /// Returns the last revision whose events the feed has passed.
    pub(super) fn complete(&self) -> u64 {
        self.next.revision - 1
    }

    pub(super) fn is_current(&self) -> bool {
        self.source.failures == 0
    }

    pub(super) fn add_stream(&mut self) -> StreamId {
        self.next_stream += 1;
        self.streams.insert(StreamId(self.next_stream));
        StreamId(self.next_stream)
    }

    pub(super) fn remove_stream(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
        self.waiting.remove(&stream);
        self.subscribers.woken.remove(&stream);
    }

    pub(super) fn subscribe(&mut self, key: WatchKey, filter: Filter, from: u64) {
        if matches!(&self.poll, Poll::Sent { filter: sent, .. } if !sent.covers(&filter)) {
            self.poll = Poll::TooNarrow;
        }
        self.subscribers.add(key, filter, from, self.next);
    }

    /// Records that a watch has sent all events up to a revision.
    pub(super) fn advance(&mut self, key: WatchKey, revision: u64) {
        self.subscribers.advance(key, revision);
        if !self.subscribers.has_unread() {
            self.drop_recent(self.next, 0);
        }
    }

    /// Returns a batch for a watch and the position after it, if the feed has kept the events. `until` must be complete.
    pub(super) fn read(&self, key: WatchKey, from: Position, until: u64) -> Option<(Vec<Event>, Position)> {
        let subscriber = self.subscribers.get(key);
        if from < self.first.max(subscriber.joined) {
            return None;
        }
        let index_of = |position| self.recent.partition_point(|event| event.item.head.position < position);
        let (mut events, mut bytes, end) = (Vec::new(), 0, Position::after(until));
        let unread = self.recent.range(index_of(from)..index_of(end));
        for Event { item, previous } in unread.filter(|event| subscriber.filter.range.contains(&event.item.key)) {
            if bytes >= self.limits.batch_bytes.max(1) as usize {
                return Some((events, item.head.position));
            }
            let previous = previous.as_ref().filter(|_| subscriber.filter.with_previous).cloned();
            let event = Event { item: item.clone(), previous };
            bytes += event_bytes(&event);
            events.push(event);
        }
        Some((events, end))
    }

    /// Returns the request for a batch of a watch. Each failure selects the next replica.
    pub(super) fn history_call(&self, map: &Map, key: WatchKey, from: Position, failures: usize) -> Call {
        self.changes_call(map, failures, self.query(&self.subscribers.get(key).filter, from))
    }

    pub(super) fn status_call(&self) -> Call {
        self.leader_call(Read::Status)
    }

    pub(super) fn leader_call(&self, read: Read) -> Call {
        Call { group: self.group, to: None, request: Request::Read(self.name.clone(), read, Consistency::Linearizable) }
    }

    fn query(&self, filter: &Filter, from: Position) -> ChangesQuery {
        let (Filter { range, with_previous }, max_bytes) = (filter.clone(), self.limits.batch_bytes);
        ChangesQuery { id: self.header.id, from, range, with_previous, max_bytes, waits: false }
    }

    fn changes_call(&self, map: &Map, skipped: usize, query: ChangesQuery) -> Call {
        let (replicas, preferred) = self.replicas(map);
        let at = |wanted| replicas.iter().position(|member| *member == wanted);
        let first = at(self.own).or(at(preferred)).unwrap_or_default();
        let to = replicas[(first + self.source.offset + skipped) % replicas.len()];
        Call { group: self.group, to: Some(to), request: Request::Changes(self.name.clone(), query) }
    }

    fn replicas<'a>(&self, map: &'a Map) -> (&'a [MemberId], MemberId) {
        map.group(self.group).expect("the map has every partition")
    }
}

/// Copies an item, so that it does not keep the memory of its whole reply.
fn copy(item: &Item) -> Item {
    Item { key: Bytes::copy_from_slice(&item.key), head: item.head, value: Bytes::copy_from_slice(&item.value) }
}
