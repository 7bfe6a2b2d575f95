//! The requests that a lane has accepted and not answered: the destinations of their replies, and their times.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use annulus_core::flow::Incoming;
use annulus_core::id::RequestId;
use annulus_core::lane::{Reply, Request};
use annulus_core::phases::{Hold, Stopwatch};
use annulus_core::time::Instant;
use slab::Slab;

use super::messages::ReplyTo;

pub(super) struct PendingRequests {
    /// Indexed by request id.
    destinations: Slab<ReplyTo>,
    /// Lock waits, which their clients can cancel.
    cancellable: HashMap<ReplyTo, RequestId>,
    /// The requests that have missed pages.
    fetching: BTreeMap<ReplyTo, RequestId>,
    stopwatch: Stopwatch,
    /// A reply that has taken this time in the lane reports its phases. It is only a part of the threshold, because a
    /// request can have several steps.
    timed_from: Duration,
}

impl PendingRequests {
    pub(super) fn new(slow_request_threshold: Duration) -> Self {
        let timed_from = slow_request_threshold / 10;
        Self {
            destinations: Slab::new(),
            cancellable: HashMap::new(),
            fetching: BTreeMap::new(),
            stopwatch: Stopwatch::default(),
            timed_from,
        }
    }

    /// Gives a request its id. `written` is the last round with writes.
    pub(super) fn start(&mut self, now: Instant, request: Incoming<ReplyTo>, written: u64) -> Request {
        let Incoming { group, client, operation, deadline, reply_to } = request;
        let id = RequestId(self.destinations.insert(reply_to) as u64);
        self.stopwatch.start(now, id, operation.is_write(), written);
        if operation.waits_for_lock() {
            self.cancellable.insert(reply_to, id);
        }
        Request { id, group, client, deadline, operation }
    }

    /// Returns the id of a lock wait, unless it already has its reply.
    pub(super) fn lock_wait(&self, reply_to: ReplyTo) -> Option<RequestId> {
        self.cancellable.get(&reply_to).copied()
    }

    /// Returns the id of a request that may wait for the disk.
    pub(super) fn fetching(&self, reply_to: ReplyTo) -> Option<RequestId> {
        self.fetching.get(&reply_to).copied()
    }

    /// Records that all rounds up to this one are durable.
    pub(super) fn synced(&mut self, now: Instant, round: u64) {
        self.stopwatch.synced(now, round);
    }

    /// Records the holds of the round after `written`.
    pub(super) fn record_holds(&mut self, now: Instant, holds: &[(RequestId, Hold)], written: u64) {
        for (request, hold) in holds {
            self.stopwatch.hold(now, *request, *hold, written);
            if *hold == Hold::Fetch {
                self.fetching.insert(self.destinations[slot_of(*request)], *request);
            }
        }
    }

    /// Adds their phases to the slow replies of the round from `began` to `now`, if the store has a format level with phases.
    pub(super) fn add_phases(
        &self,
        began: Instant,
        now: Instant,
        replies: &mut [(RequestId, Reply)],
        has_level: impl Fn() -> bool,
    ) {
        let mut is_supported = None;
        for (request, reply) in replies {
            let phases = self.stopwatch.phases(began, now, *request);
            if phases.total() >= self.timed_from && *is_supported.get_or_insert_with(&has_level) {
                *reply = Reply::Slow(phases, Box::new(std::mem::replace(reply, Reply::Get(None))));
            }
        }
    }

    /// Removes a request, and returns the destination of its reply.
    pub(super) fn finish(&mut self, request: RequestId) -> ReplyTo {
        let reply_to = self.destinations.remove(slot_of(request));
        self.fetching.remove(&reply_to);
        if !self.cancellable.is_empty() {
            self.cancellable.remove(&reply_to);
        }
        reply_to
    }
}

fn slot_of(request: RequestId) -> usize {
    usize::try_from(request.0).expect("the lane names requests by their slot")
}
