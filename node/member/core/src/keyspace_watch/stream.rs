//! The watches of one client. Each step handles one request, or one batch of one watch.

use std::collections::{BTreeMap, VecDeque};

use crate::keyspace_watch::feed::Feed;
use crate::keyspace_watch::messages::{
    Create, Ending, Next, Pass, Rejection, Request, Response, StreamId, WatchId, event_bytes,
};
use crate::keyspace_watch::subscribers::Filter;
use crate::map::Map;
use crate::map::level::QUIET_WATCH_LEVEL;
use crate::partition::keyspace::{
    self, Changes, End, Event, Failure, Header, KeyRange, Output, Page, Position, Read, View,
};
use crate::request::Reply;

/// Maximum number of unhandled requests, and of progress requests that wait for events.
const MAX_REQUESTS: usize = 64;
/// Number of compacted watches whose ids stay in use until the client cancels them.
const MAX_COMPACTED: usize = 256;
/// Number of batches between two reads for requests, so that neither can starve the other.
const BATCHES_PER_STATUS: u8 = 16;

/// State machine of one stream. The runtime calls [`Self::next`] whenever the client can take a response.
#[derive(Debug)]
pub struct Stream {
    id: StreamId,
    watches: BTreeMap<WatchId, Watch>,
    compacted: VecDeque<WatchId>,
    next_id: WatchId,
    places: usize,
    requests: VecDeque<Request>,
    /// The last linearizable read, and the number of unhandled requests that arrived before it started.
    status: (Header, usize),
    batches_before_status: u8,
    /// For each unanswered progress request, the revision that it must reach.
    progress: VecDeque<u64>,
    /// The watches that had no events before the last tick.
    quiet: Vec<WatchId>,
    /// The highest revision from which the client may resume a watch. Progress for all watches must not be lower.
    reported: u64,
    /// The watch that had the last turn.
    turn: WatchId,
    large: Option<LargeRevision>,
    late_start: Option<Box<LateStart>>,
    /// The creation of that watch. After this response, some clients resume at its revision.
    unsent: Option<Response>,
    call: CallState,
    /// Failed reads of the history since the last successful one.
    failures: usize,
}

#[derive(Debug)]
struct Watch {
    start_revision: u64,
    /// The compacted revision at its creation. Events up to it have no previous item.
    compacted: u64,
    places: usize,
    with_puts: bool,
    with_deletes: bool,
    with_progress: bool,
    allows_fragments: bool,
    has_sent_since_tick: bool,
}

/// The events that a watch reads next.
#[derive(Debug, Clone, Copy)]
struct Span {
    watch: WatchId,
    from: Position,
    until: u64,
}

/// A revision that exceeds one batch.
#[derive(Debug, Clone, Copy)]
struct LargeRevision {
    rest: Span,
    measured_events: usize,
    /// `None` during the first pass.
    sent_events: Option<usize>,
}

/// A watch that starts before the compacted revision. The stream sends nothing until it knows that the watch has missed no event.
#[derive(Debug)]
struct LateStart {
    watch: WatchId,
    since: u64,
    view: View,
    /// The keys that are not checked yet.
    range: KeyRange,
}

#[derive(Debug)]
enum CallState {
    None,
    LateStart,
    Status { requests: usize },
    History(Span),
    Read(Span, Vec<Event>, Position),
    Compacted(WatchId, u64),
    Failed,
}

impl Stream {
    /// Adds a stream to the feed. The runtime must call [`Self::end`] before it drops the stream.
    pub fn new(feed: &mut Feed) -> Self {
        Self {
            id: feed.add_stream(),
            watches: BTreeMap::new(),
            compacted: VecDeque::new(),
            next_id: 0,
            places: 0,
            requests: VecDeque::new(),
            status: (Header::default(), 0),
            batches_before_status: 0,
            progress: VecDeque::new(),
            quiet: Vec::new(),
            reported: 0,
            turn: WatchId::MAX,
            large: None,
            late_start: None,
            unsent: None,
            call: CallState::None,
            failures: 0,
        }
    }

    /// Returns the id with which the feed wakes this stream.
    pub fn id(&self) -> StreamId {
        self.id
    }

    /// Returns the sum of [`Create::places`] of its watches, including the requested ones.
    pub fn places(&self) -> usize {
        self.places
    }

    /// Returns its watches.
    pub fn watches(&self) -> impl ExactSizeIterator<Item = WatchId> {
        self.watches.keys().copied()
    }

    /// Returns the keys of a watch, unless it has ended.
    pub fn range<'a>(&self, feed: &'a Feed, watch: WatchId) -> Option<&'a KeyRange> {
        self.watches.contains_key(&watch).then(|| &feed.subscribers.get((self.id, watch)).filter.range)
    }

    /// Returns the watches that have unread revisions, each with the first one.
    pub fn unread(&self, feed: &Feed) -> impl Iterator<Item = (WatchId, u64)> {
        feed.subscribers.unread_of(self.id).map(|watch| (watch, feed.subscribers.get((self.id, watch)).from))
    }

    /// Whether the stream accepts another request.
    pub fn has_room(&self) -> bool {
        self.requests.len() < MAX_REQUESTS
    }

    /// Queues a request. The stream must have room.
    pub fn request(&mut self, request: Request) {
        assert!(self.has_room(), "the runtime must stop reading requests");
        if let Request::Create(create) = &request {
            self.places += create.places();
        }
        self.requests.push_back(request);
    }

    /// Starts a round of periodic progress.
    pub fn tick(&mut self) {
        self.quiet.clear();
        for (id, watch) in self.watches.iter_mut().rev() {
            if !std::mem::take(&mut watch.has_sent_since_tick) && watch.with_progress {
                self.quiet.push(*id);
            }
        }
    }

    /// Removes the stream from its feed.
    pub fn end(&mut self, feed: &mut Feed) {
        std::mem::take(&mut self.watches).into_keys().for_each(|watch| feed.subscribers.remove((self.id, watch)));
        feed.remove_stream(self.id);
    }

    /// Takes one step. `reserve` gets the size of the events to send. If it returns `false`, the stream pauses and reads them again.
    pub fn next(&mut self, feed: &mut Feed, map: &Map, reserve: &mut dyn FnMut(usize) -> bool) -> Next {
        if let Some(created) = self.unsent.take_if(|_| self.late_start.is_none() || feed.has_ended()) {
            return Next::Send(created);
        }
        if let Some(compacted) = feed.replaced_at {
            let watch = self.watches.keys().next().copied();
            return watch.map_or(Next::End(Ending::Replaced), |watch| self.compact(feed, watch, compacted));
        }
        match std::mem::replace(&mut self.call, CallState::None) {
            CallState::Read(span, events, next) => return self.deliver(feed, span, events, next, reserve),
            CallState::Compacted(watch, compacted) => return self.compact(feed, watch, compacted),
            CallState::Failed => return Next::Pause,
            CallState::None | CallState::LateStart | CallState::Status { .. } | CallState::History(_) => {}
        }
        if let Some(LateStart { since, view, range, .. }) = self.late_start.as_deref() {
            self.call = CallState::LateStart;
            return Next::Call(feed.leader_call(Read::Unchanged { view: *view, range: range.clone(), since: *since }));
        }
        if let Some(large) = self.large {
            return self.read(feed, map, large.rest, reserve);
        }
        if self.status.1 > 0 {
            self.status.1 -= 1;
            return send(self.requests.pop_front().and_then(|request| self.handle(feed, map, request)));
        }
        let barrier = self.barrier(feed);
        if let Some(revision) = barrier.filter(|revision| self.has_sent_all(feed, *revision)) {
            return send(self.requested_progress(revision));
        }
        if let Some(watch) = self.quiet.pop() {
            return send(self.periodic_progress(feed, watch));
        }
        let until = barrier.unwrap_or(u64::MAX).min(feed.complete());
        let unread = feed.subscribers.next_unread((self.id, self.turn), until);
        if !self.requests.is_empty() && (unread.is_none() || self.batches_before_status == 0) {
            self.call = CallState::Status { requests: self.requests.len() };
            self.batches_before_status = BATCHES_PER_STATUS;
            return Next::Call(feed.status_call());
        }
        let Some(watch) = unread else { return self.idle(feed) };
        (self.turn, self.batches_before_status) = (watch, self.batches_before_status.saturating_sub(1));
        let subscriber = feed.subscribers.get((self.id, watch));
        let span = Span { watch, from: Position::start_of(subscriber.from), until: until.min(subscriber.last) };
        self.read(feed, map, span, reserve)
    }

    fn read(&mut self, feed: &mut Feed, map: &Map, span: Span, reserve: &mut dyn FnMut(usize) -> bool) -> Next {
        if let Some((events, next)) = feed.read((self.id, span.watch), span.from, span.until) {
            return self.deliver(feed, span, events, next, reserve);
        }
        self.call = CallState::History(span);
        Next::Call(feed.history_call(map, (self.id, span.watch), span.from, self.failures))
    }

    /// Handles the reply to a [`Next::Call`].
    pub fn called(&mut self, feed: &mut Feed, reply: Reply) {
        self.call = match (&self.call, reply) {
            (&CallState::Status { requests }, reply) => feed.learn_status(&reply).map_or(CallState::Failed, |header| {
                self.status = (header, requests);
                CallState::None
            }),
            (&CallState::History(span), Reply::Keyspace(keyspace::Response { header, result })) => match result {
                Ok(Output::Changes(Changes { events, next, .. })) if next > span.from => {
                    CallState::Read(span, events, next)
                }
                Err(Failure::Compacted) => CallState::Compacted(span.watch, header.compacted),
                _ => CallState::Failed,
            },
            (CallState::LateStart, Reply::Keyspace(response)) => self.check_late_start(response),
            _ => CallState::Failed,
        };
        self.failures = match self.call {
            CallState::Failed => self.failures + 1,
            CallState::None => self.failures,
            _ => 0,
        };
    }

    fn check_late_start(&mut self, keyspace::Response { header, result }: keyspace::Response) -> CallState {
        let mut late = self.late_start.take().expect("the call was for this watch");
        let state = match result {
            Ok(Output::Page(Page { next: None, .. })) => return CallState::None,
            Err(Failure::Compacted) => return CallState::Compacted(late.watch, header.compacted),
            Ok(Output::Page(Page { next: Some(next), .. })) => {
                late.range.start = next;
                CallState::None
            }
            _ => CallState::Failed,
        };
        self.late_start = Some(late);
        state
    }

    fn idle(&mut self, feed: &mut Feed) -> Next {
        if !self.progress.is_empty() || feed.subscribers.next_unread((self.id, self.turn), u64::MAX).is_some() {
            feed.waiting.insert(self.id);
        }
        self.requests.shrink_to_fit();
        Next::Idle
    }

    fn handle(&mut self, feed: &mut Feed, map: &Map, request: Request) -> Option<Response> {
        let revision = self.status.0.revision;
        match request {
            Request::Create(create) => {
                self.places -= create.places();
                self.unsent = Some(match self.create(feed, map, create) {
                    Ok(watch) => Response::Created { watch, revision },
                    Err(reason) => Response::Rejected { reason, revision },
                });
                self.unsent.take_if(|_| self.late_start.is_none())
            }
            Request::Reject(reason) => Some(Response::Rejected { reason, revision }),
            Request::Cancel(watch) => self.uses(watch).then(|| {
                self.remove(feed, watch);
                self.compacted.retain(|id| *id != watch);
                Response::Cancelled { watch, revision }
            }),
            Request::Progress => {
                self.progress.truncate(MAX_REQUESTS - 1);
                self.progress.extend((!self.watches.is_empty()).then_some(revision));
                None
            }
        }
    }

    fn create(&mut self, feed: &mut Feed, map: &Map, create: Create) -> Result<WatchId, Rejection> {
        let Header { revision, compacted, .. } = self.status.0;
        let start_revision = u64::try_from(create.start_revision).map_err(|_| Rejection::NegativeRevision)?;
        if matches!(&create.range.end, End::Before(end) if *end <= create.range.start) {
            return Err(Rejection::EmptyRange);
        }
        let id = match create.id {
            0 => self.choose_id(),
            id if self.uses(id) => return Err(Rejection::DuplicateId),
            id => id,
        };
        let mut from = if start_revision == 0 { revision + 1 } else { start_revision };
        if from < compacted && map.level < QUIET_WATCH_LEVEL {
            self.call = CallState::Compacted(id, compacted);
            return Ok(id);
        }
        if from < compacted {
            let view = View { id: self.status.0.id, before: Position::after(compacted) };
            self.late_start = Some(Box::new(LateStart { watch: id, since: from, view, range: create.range.clone() }));
            from = compacted + 1;
        }
        let watch = Watch {
            start_revision,
            compacted,
            places: create.places(),
            with_puts: create.with_puts,
            with_deletes: create.with_deletes,
            with_progress: create.with_progress,
            allows_fragments: create.allows_fragments,
            has_sent_since_tick: false,
        };
        (self.places, self.reported) = (self.places + watch.places, self.reported.max(revision));
        self.watches.insert(id, watch);
        feed.subscribe((self.id, id), Filter { range: create.range, with_previous: create.with_previous }, from);
        Ok(id)
    }

    fn choose_id(&mut self) -> WatchId {
        while self.uses(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn uses(&self, watch: WatchId) -> bool {
        self.watches.contains_key(&watch) || self.compacted.contains(&watch)
    }

    fn remove(&mut self, feed: &mut Feed, watch: WatchId) {
        if let Some(removed) = self.watches.remove(&watch) {
            self.places -= removed.places;
            feed.subscribers.remove((self.id, watch));
        }
    }

    fn compact(&mut self, feed: &mut Feed, watch: WatchId, compacted: u64) -> Next {
        if self.large.is_some_and(|large| large.sent_events > Some(0)) {
            return Next::End(Ending::RevisionLost);
        }
        self.large = None;
        self.remove(feed, watch);
        self.compacted.truncate(MAX_COMPACTED - 1);
        self.compacted.push_front(watch);
        Next::Send(Response::Compacted { watch, compacted })
    }

    fn has_sent_all(&self, feed: &Feed, revision: u64) -> bool {
        revision <= feed.complete() && feed.subscribers.next_unread((self.id, self.turn), revision).is_none()
    }

    /// Returns the revision at which all watches stop for a progress response. Otherwise a busy stream might never have them at
    /// the same revision. They don't stop while one of them is still behind the request.
    fn barrier(&self, feed: &Feed) -> Option<u64> {
        let requested = *self.progress.front()?;
        self.has_sent_all(feed, requested).then_some(requested.max(self.reported))
    }

    fn requested_progress(&mut self, revision: u64) -> Option<Response> {
        self.progress.pop_front();
        self.reported = revision;
        let last_start = self.watches.values().map(|watch| watch.start_revision).max()?;
        (last_start <= revision).then_some(Response::Progress { watch: None, revision })
    }

    fn periodic_progress(&mut self, feed: &Feed, id: WatchId) -> Option<Response> {
        let (watch, revision) = (self.watches.get(&id).filter(|watch| watch.with_progress)?, feed.complete());
        let subscriber = feed.subscribers.get((self.id, id));
        let has_sent_all = subscriber.last < subscriber.from;
        let has_started = watch.start_revision.max(subscriber.from - 1) <= revision;
        (has_sent_all && has_started && feed.is_current()).then(|| {
            self.reported = self.reported.max(revision);
            Response::Progress { watch: Some(id), revision }
        })
    }

    /// Sends the complete revisions of a batch. A batch without one is a part of a large revision.
    fn deliver(
        &mut self,
        feed: &mut Feed,
        span: Span,
        mut events: Vec<Event>,
        next: Position,
        reserve: &mut dyn FnMut(usize) -> bool,
    ) -> Next {
        let watch = self.watches.get_mut(&span.watch).expect("no request is handled during a read");
        let revision = (next.revision - 1).clamp(span.from.revision, span.until);
        events.retain_mut(|Event { item, previous }| {
            previous.take_if(|_| item.head.position.revision <= watch.compacted);
            let is_wanted = if item.head.exists() { watch.with_puts } else { watch.with_deletes };
            is_wanted && item.head.position.revision <= revision
        });
        if !events.is_empty() {
            if !reserve(events.iter().map(event_bytes).sum()) {
                return Next::Pause;
            }
            (watch.has_sent_since_tick, self.reported) = (true, self.reported.max(revision));
        }
        if self.large.is_some() || next.revision == revision {
            return self.deliver_part(feed, Span { watch: span.watch, from: next, until: revision }, events);
        }
        feed.advance((self.id, span.watch), revision);
        send((!events.is_empty()).then_some(Response::Events { watch: span.watch, revision, events }))
    }

    fn deliver_part(&mut self, feed: &mut Feed, rest: Span, events: Vec<Event>) -> Next {
        let Span { watch, until: revision, .. } = rest;
        let large = self.large.get_or_insert(LargeRevision { rest, measured_events: 0, sent_events: None });
        let is_at_end = rest.from.revision > revision;
        large.rest = rest;
        let pass = if let Some(sent) = &mut large.sent_events {
            let is_first = *sent == 0;
            *sent += events.len();
            if *sent > large.measured_events || is_at_end && *sent < large.measured_events {
                return Next::End(Ending::RevisionLost);
            }
            let allows_fragments = self.watches[&watch].allows_fragments;
            Pass::Send { is_first, is_last: *sent == large.measured_events, allows_fragments }
        } else {
            let is_first = large.measured_events == 0;
            large.measured_events += events.len();
            if is_at_end {
                (large.rest.from, large.sent_events) = (Position::start_of(revision), Some(0));
            }
            Pass::Measure { is_first }
        };
        if large.sent_events == Some(large.measured_events) {
            self.large = None;
            feed.advance((self.id, watch), revision);
        }
        send((!events.is_empty()).then_some(Response::Part { watch, revision, events, pass }))
    }
}

fn send(response: Option<Response>) -> Next {
    response.map_or(Next::Continue, Next::Send)
}
