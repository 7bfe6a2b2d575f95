//! Connects the core's state machine of one stream to its feed and to the router.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::keyspace_watch::{self, Next, Pass, Response, Stream, WatchId};
use annulus_core::lane::Reply;
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{Event, Header, Read};
use annulus_core::time::Instant;
use annulus_etcd::messages::ResponseHeader;
use annulus_etcd::{Code, Status};
use annulus_types::keyspace::MAX_REQUEST_BYTES;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::activity::watches::{MAX_NAMES, Names, Ranges};
use crate::http::etcd::call::Call;
use crate::http::etcd::errors;
use crate::http::state::keyspace_feeds::{BATCH_BYTES, SharedFeed, map_of, send};
use crate::router::Router;

/// Pause after a failed request, and between attempts to reserve memory.
pub(super) const PAUSE: Duration = Duration::from_millis(20);
/// A batch can end with a value and a previous value of the largest size.
const REPLY_BYTES: usize = 2 * (BATCH_BYTES as usize + MAX_REQUEST_BYTES);

/// A stream in its feed. Dropping it ends its watches.
pub(crate) struct Subscription<R> {
    pub(crate) stream: Stream,
    pub(super) call: Call<R>,
    pub(super) wake: Rc<Notify>,
    shared: Rc<SharedFeed>,
    started: Instant,
    /// The memory for the next reply. It grows after a reply with values above the default limit.
    max_reply_bytes: usize,
}

impl<R> Drop for Subscription<R> {
    fn drop(&mut self) {
        self.shared.streams.borrow_mut().remove(&self.stream.id());
        self.stream.end(&mut self.shared.feed.borrow_mut());
    }
}

impl<R: Router> Subscription<R> {
    /// Starts a stream without watches.
    pub(crate) async fn start(call: &Call<R>) -> Result<Self, Status> {
        let (header, _) = call.read(Read::Status, Consistency::Linearizable).await.map_err(|status| match status {
            status if status == Status::NO_LEADER => no_leader(call),
            status => status,
        })?;
        let edge = &call.edge;
        let shared = edge.keyspace_feeds.join(&edge.router, &edge.resources, edge.member(), &call.name, header);
        let (stream, wake) = (Stream::new(&mut shared.feed.borrow_mut()), Rc::new(Notify::new()));
        shared.streams.borrow_mut().insert(stream.id(), Rc::clone(&wake));
        let started = shared.clock.now();
        let subscription = Self { stream, call: call.clone(), wake, started, shared, max_reply_bytes: REPLY_BYTES };
        subscription.check_role().map(|()| subscription)
    }

    /// Returns the header for a response.
    pub(crate) fn header(&self, revision: u64) -> ResponseHeader {
        let newest = self.shared.feed.borrow().header();
        self.call.note_returned(&newest);
        self.call.header(&Header { revision, ..newest }).unwrap_or_default()
    }

    /// Waits for events of any watch, for a caller that needs no whole revisions. Returns `None` if a watch has ended.
    pub(crate) async fn events(&mut self) -> Result<Option<Vec<Event>>, Status> {
        loop {
            self.check()?;
            match self.step(&mut |_| true) {
                Next::Send(
                    Response::Events { events, .. } | Response::Part { events, pass: Pass::Send { .. }, .. },
                ) => return Ok(Some(events)),
                Next::Send(Response::Compacted { .. } | Response::Rejected { .. }) | Next::End(_) => return Ok(None),
                Next::Send(_) | Next::Continue => {}
                Next::Call(call) => Box::pin(self.send(call)).await,
                Next::Idle if let Err(status) = self.check_role() => return Err(status),
                Next::Pause => sleep(PAUSE).await,
                Next::Idle => self.wake.notified().await,
            }
        }
    }

    /// Describes the watches for the member's list. `unsent` is the first watch in the last part, with its first revision.
    pub(super) fn describe(&self, unsent: Option<(WatchId, u64)>, with_unread: bool) -> Names {
        let (feed, stream) = (self.shared.feed.borrow(), &self.stream);
        let mut behind = Vec::from_iter(unsent.into_iter().chain(stream.unread(&feed).take_while(|_| with_unread)));
        behind.sort_unstable_by_key(|(_, revision)| *revision);
        let mut first = Vec::new();
        for watch in behind.iter().map(|(watch, _)| *watch).chain(stream.watches()) {
            if first.len() == MAX_NAMES {
                break;
            }
            first.extend((!first.contains(&watch)).then_some(watch));
        }
        Names::Ranges(Ranges {
            first: first.into_iter().filter_map(|watch| stream.range(&feed, watch).cloned()).collect(),
            count: stream.watches().len(),
            oldest_unsent: behind.first().map(|(_, revision)| *revision),
            newest: Arc::clone(&self.shared.revision),
        })
    }

    /// Checks that the stream may continue on this member.
    pub(super) fn check(&self) -> Result<(), Status> {
        let (edge, now) = (&self.call.edge, self.shared.clock.now());
        if self.shared.is_leaving(&*edge.router, &edge.resources, &map_of(&*edge.router)) {
            return Err(Status::STOPPED);
        }
        let stalled = self.shared.feed.borrow().stalled_for(now).min(now.since(self.started));
        if stalled > self.shared.patience { self.check_role().and(Err(no_leader(&self.call))) } else { Ok(()) }
    }

    /// Checks that the store is a primary. Call it when the stream has nothing to send, so that it includes the last writes.
    pub(super) fn check_role(&self) -> Result<(), Status> {
        let Some(refusal) = self.shared.refusal.get() else { return Ok(()) };
        Err(errors::of_reply(&self.call.edge.resources, &Reply::Refused(refusal)))
    }

    pub(super) fn step(&mut self, reserve: &mut dyn FnMut(usize) -> bool) -> Next {
        self.stream.next(&mut self.shared.feed.borrow_mut(), &map_of(&*self.call.edge.router), reserve)
    }

    /// Sends a request of the stream. The next step must follow at once, because no budget counts the reply.
    pub(super) async fn send(&mut self, call: keyspace_watch::Call) {
        let (router, resources) = (&*self.call.edge.router, &self.call.edge.resources);
        let _memory =
            if call.to.is_some() { Some(resources.watches.replies.take(self.max_reply_bytes).await) } else { None };
        let mut reply = send(router, call, resources.limits.watches.poll_timeout).await;
        if let Reply::Keyspace(response) = &mut reply {
            response.visit_values(|value| self.max_reply_bytes = self.max_reply_bytes.max(2 * value.len()));
        }
        self.stream.called(&mut self.shared.feed.borrow_mut(), reply);
        self.shared.wake();
    }
}

/// etcd's client ends its watches after etcd's text, so only a client that requires a leader gets that.
fn no_leader<R>(call: &Call<R>) -> Status {
    let text = "this member can't reach a leader of the keyspace; reconnect, if possible to another member";
    if call.requires_leader { Status::NO_LEADER } else { Status::new(Code::Unavailable, text) }
}
