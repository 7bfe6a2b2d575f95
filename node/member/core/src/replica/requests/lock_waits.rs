//! Requests that wait for a lock. Their places in the lock's queue are replicated, but only the leader knows the requests. After a change
//! of the leader, clients repeat their requests, and get the same places by their owner and idempotency key.
//!
//! The leader removes the places of clients that have not retried within [`PLACE_KEPT_MS`] after the change.
//!
//! A client that has lost its connection keeps its place for some time from format level 2 on. The state machine decides for how long, so
//! that the next leader gives the place up at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_types::id::RequestId;
use annulus_types::lock::{Name, PLACE_KEPT_MS};
use bytes::Bytes;

use crate::partition::lock::{Applied, Command, Outcome, WaitEnd, WaitingPlace};
use crate::replica::waiting::{Caller, WaitList, Waiting};
use crate::request::{Refusal, Reply};
use crate::time::Instant;

/// Maximum number of requests of a group that wait for locks.
pub const MAX_WAITS: usize = 4096;

/// Requests that wait for locks of one group, and places to give up.
#[derive(Debug, Default)]
pub struct LockWaits {
    /// By the token that the place will get.
    places: BTreeMap<u64, WaitList<Acquire>>,
    count: usize,
    /// Places that no request waits for.
    leaving: Vec<AbandonedPlace>,
    /// Requests whose client disconnected before their entry was applied.
    cancelled: BTreeSet<RequestId>,
    /// The search for clients that have not retried with this leader.
    search: Option<Search>,
}

/// A search for places that no request waits for, over all locks.
#[derive(Debug)]
struct Search {
    /// Start time of the search.
    at: Instant,
    is_due: bool,
    /// The last lock that was searched.
    after: Bytes,
}

/// A place that no request waits for.
#[derive(Debug)]
pub struct AbandonedPlace {
    name: Name,
    token: u64,
    /// Index of the last acquire entry for the place.
    asked: u64,
    /// Whether the client has lost its connection. Otherwise its wait is over.
    is_disconnected: bool,
}

impl AbandonedPlace {
    /// Returns the command that gives up the place at this format level.
    pub fn command(&self, format_level: u16) -> Command {
        let (name, token, asked) = (self.name.clone(), self.token, self.asked);
        if self.is_disconnected && format_level >= 2 {
            Command::Disconnect { name, token, asked }
        } else {
            Command::Leave { name, token, asked }
        }
    }
}

#[derive(Debug)]
struct Acquire {
    name: Name,
    /// Index of the entry of the request.
    asked: u64,
    /// That entry's clock.
    clock_ms: u64,
}

impl LockWaits {
    /// Starts the grace period in which waiters of the previous leader can retry.
    pub fn begin_leading(&mut self, now: Instant) {
        let at = now + Duration::from_millis(PLACE_KEPT_MS);
        self.search = Some(Search { at, is_due: false, after: Bytes::new() });
    }

    /// Cancels the search, because this replica does not lead.
    pub fn end_search(&mut self) {
        self.search = None;
    }

    /// Starts the search once the grace period is over.
    pub fn tick(&mut self, now: Instant) {
        if let Some(search) = &mut self.search {
            search.is_due = search.at <= now;
        }
    }

    /// Returns the cursor of the search, if the search is due.
    pub fn search_after(&self) -> Option<Bytes> {
        self.search.as_ref().filter(|search| search.is_due).map(|search| search.after.clone())
    }

    /// Gives up the places among these that no request waits for. `next` is the last lock that was searched, if there may be more.
    pub fn searched(&mut self, places: Vec<WaitingPlace>, next: Option<Bytes>) {
        let lost = places.into_iter().filter(|place| !self.places.contains_key(&place.token));
        let left = |WaitingPlace { name, token, asked }| AbandonedPlace { name, token, asked, is_disconnected: false };
        self.leaving.extend(lost.map(left));
        self.search = self.search.take().zip(next).map(|(search, after)| Search { after, ..search });
    }

    /// Number of requests.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether [`Self::drain`] would change nothing.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty() && self.leaving.is_empty() && self.search.is_none()
    }

    /// Whether there are places to give up, or to search for.
    pub fn has_leaving(&self) -> bool {
        !self.leaving.is_empty() || self.search.as_ref().is_some_and(|search| search.is_due)
    }

    /// Returns the reply to a request whose entry was applied with the version `asked`; `None` if it waits.
    pub fn proposed(&mut self, caller: Caller, asked: u64, applied: &Applied) -> Option<Reply> {
        let cancelled = self.cancelled.remove(&caller.request);
        let name = applied.name.clone();
        match applied.outcome {
            Outcome::Queued { token, .. } if cancelled && self.places.contains_key(&token) => {
                // Other requests with the same idempotency key still wait for this place. Give them the index of this
                // newer entry.
                let waiting = self.places.get_mut(&token).into_iter().flat_map(WaitList::contents_mut);
                waiting.for_each(|waiting| waiting.asked = waiting.asked.max(asked));
            }
            Outcome::Granted { token, .. } | Outcome::Queued { token, .. } if cancelled => {
                self.leaving.push(AbandonedPlace { name, token, asked, is_disconnected: true });
            }
            Outcome::Queued { token, clock_ms } if !cancelled => {
                self.places.entry(token).or_default().push(caller, Acquire { name, asked, clock_ms });
                self.count += 1;
                return None;
            }
            _ => {}
        }
        match &applied.outcome {
            Outcome::Queued { .. } => Some(Reply::Refused(Refusal::TimedOut)),
            outcome => Some(Reply::Lock(outcome.clone())),
        }
    }

    /// Drops the cancellation of a request that got a reply without its entry.
    pub fn forget(&mut self, request: RequestId) {
        self.cancelled.remove(&request);
    }

    /// Replies to requests whose wait has ended. `again` is the reply to those that should retry.
    pub fn end(&mut self, ended: &[WaitEnd], again: &Reply, mut answer: impl FnMut(RequestId, Reply)) {
        for one in ended {
            let (WaitEnd::Granted { token, .. } | WaitEnd::Gone { token, .. }) = one;
            let Some(waiting) = self.places.remove(token) else { continue };
            self.count -= waiting.len();
            for Waiting { caller, content: acquire } in waiting {
                let reply = match one {
                    WaitEnd::Granted { token, deadline_ms } => {
                        let valid_ms = deadline_ms.saturating_sub(acquire.clock_ms);
                        Reply::Lock(Outcome::Granted { token: *token, valid_ms })
                    }
                    WaitEnd::Gone { held: Some((by, waiting)), .. } => {
                        Reply::Lock(Outcome::Held { by: by.clone(), waiting: *waiting })
                    }
                    WaitEnd::Gone { held: None, .. } => again.clone(),
                };
                answer(caller.request, reply);
            }
        }
    }

    /// The client of a request has disconnected. Returns whether the request was waiting; if not, its entry is not applied yet.
    pub fn cancel(&mut self, request: RequestId) -> bool {
        let was_waiting = self.leave(true, |caller| caller.request == request);
        if was_waiting.is_empty() {
            self.cancelled.insert(request);
        }
        !was_waiting.is_empty()
    }

    /// Removes requests whose deadline has passed, and gives up their places.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        self.leave(false, |caller| caller.deadline <= now)
    }

    /// Removes requests, and gives up places that no other request waits for.
    fn leave(&mut self, is_disconnected: bool, is_gone: impl Fn(Caller) -> bool) -> Vec<RequestId> {
        let mut gone = Vec::new();
        let Self { places, leaving, .. } = self;
        places.retain(|token, waiting| {
            let asked = waiting.contents().map(|waiting| waiting.asked).max().unwrap_or_default();
            let name = waiting.contents().next().map(|waiting| waiting.name.clone());
            gone.extend(waiting.remove_if(&is_gone));
            // The last request gives up the place, with the index of the latest request for it.
            waiting.contents_mut().for_each(|waiting| waiting.asked = asked);
            if let Some(name) = name.filter(|_| waiting.is_empty()) {
                leaving.push(AbandonedPlace { name, token: *token, asked, is_disconnected });
            }
            !waiting.is_empty()
        });
        self.count -= gone.len();
        gone
    }

    /// Removes the next place that no request waits for. Put it back if its command can't be proposed.
    pub fn next_leaving(&mut self) -> Option<AbandonedPlace> {
        self.leaving.pop()
    }

    /// Adds a place that could not be given up yet.
    pub fn put_back(&mut self, left: AbandonedPlace) {
        self.leaving.push(left);
    }

    /// Removes everything, because the replica no longer leads.
    pub fn drain(&mut self) -> Vec<RequestId> {
        self.leaving.clear();
        self.search = None;
        self.count = 0;
        std::mem::take(&mut self.places).into_values().flatten().map(|waiting| waiting.caller.request).collect()
    }

    /// Panics if the count is wrong.
    pub fn check(&self) {
        assert_eq!(
            self.count,
            self.places.values().map(WaitList::len).sum::<usize>(),
            "the count matches the requests"
        );
    }
}
