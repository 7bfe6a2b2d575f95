//! Pure state machine of one lock: its holders and its queue. The caller passes in the clock.

use std::collections::VecDeque;

use annulus_types::lock::{MAX_HOLDERS, MAX_WAITING, MAX_WAITING_SHOWN, Mode, Name, PLACE_KEPT_MS, UNNAMED_REQUEST};
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::changes;
use crate::partition::lock::command::{Acquire, Holder, Outcome, PlaceView, View, WaitEnd};

/// A holder or a waiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub(super) token: u64,
    /// Index of the last acquire entry for this place.
    pub(super) asked: u64,
    pub(super) mode: Mode,
    pub(super) owner: Bytes,
    pub(super) request: Bytes,
    pub(super) description: Bytes,
    pub(super) ttl_ms: u64,
    /// Time at which the client started to hold or wait.
    pub(super) since_ms: u64,
    /// End of the lease or the wait.
    pub(super) deadline_ms: u64,
    /// Whether the client disconnected before it got a response. Until it retries, its lease lasts at most
    /// [`PLACE_KEPT_MS`].
    pub(super) is_absent: bool,
}

/// The holders and waiters of a lock. An empty lock is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lock {
    pub(super) holders: Vec<Place>,
    pub(super) waiting: VecDeque<Place>,
    /// Deadline of the lock's only expiry record.
    pub(super) expiry_ms: Option<u64>,
}

impl Lock {
    /// Returns whether there are no holders and no waiters.
    pub fn is_empty(&self) -> bool {
        self.holders.is_empty() && self.waiting.is_empty()
    }

    /// Returns the number of waiters.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether a holder has this token.
    pub fn is_held_by(&self, token: u64) -> bool {
        self.holders.iter().any(|holder| holder.token == token)
    }

    /// Returns the number of holders and the token of the newest. Tokens increase, so other holders have another summary.
    pub(super) fn holders_summary(&self) -> (usize, Option<u64>) {
        (self.holders.len(), self.holders.last().map(|holder| holder.token))
    }

    /// Returns the holders for a watch. The texts are copied, because the originals keep a whole entry or record in memory.
    pub(super) fn watched_holders(&self) -> Vec<changes::Holder> {
        let holder = |place: &Place| changes::Holder {
            token: place.token,
            owner: Bytes::copy_from_slice(&place.owner),
            description: Bytes::copy_from_slice(&place.description),
            mode: place.mode,
        };
        self.holders.iter().map(holder).collect()
    }

    /// Applies the acquire request in the entry at `index`.
    pub fn acquire(&mut self, index: u64, clock_ms: u64, acquire: &Acquire) -> Outcome {
        if let Some(outcome) = self.acquire_again(index, clock_ms, acquire) {
            return outcome;
        }
        let token = if planted(Bug::TokenCountedAnew) { self.next_token() } else { index };
        let place = |deadline_ms: u64| Place {
            token,
            asked: index,
            mode: acquire.mode,
            owner: acquire.owner.clone(),
            request: acquire.request.clone(),
            description: acquire.description.clone(),
            ttl_ms: acquire.ttl_ms,
            since_ms: clock_ms,
            deadline_ms,
            is_absent: false,
        };
        if self.waiting.is_empty() && self.fits(acquire.mode) {
            if self.holders.len() >= MAX_HOLDERS {
                return Outcome::Full;
            }
            self.holders.push(place(clock_ms.saturating_add(acquire.ttl_ms)));
            return Outcome::Granted { token, valid_ms: acquire.ttl_ms };
        }
        if acquire.wait_ms == 0 {
            return self.held();
        }
        if self.waiting.len() >= MAX_WAITING {
            return Outcome::Full;
        }
        self.waiting.push_back(place(clock_ms.saturating_add(acquire.wait_ms)));
        Outcome::Queued { token, clock_ms }
    }

    /// Handles a retry of a request that still has a place. A waiter gets the wait time of the retry.
    fn acquire_again(&mut self, index: u64, clock_ms: u64, acquire: &Acquire) -> Option<Outcome> {
        let is_match = |place: &Place| place.owner == acquire.owner && place.request == acquire.request;
        if let Some(holder) = self.holders.iter_mut().find(|place| is_match(place)) {
            if holder.mode != acquire.mode {
                return Some(Outcome::RequestConflict);
            }
            holder.asked = index;
            if std::mem::take(&mut holder.is_absent) {
                holder.deadline_ms = clock_ms.saturating_add(holder.ttl_ms);
            }
            let valid_ms = holder.deadline_ms.saturating_sub(clock_ms);
            return Some(Outcome::Granted { token: holder.token, valid_ms });
        }
        let waiting = self.waiting.iter_mut().find(|place| is_match(place))?;
        if waiting.mode != acquire.mode {
            return Some(Outcome::RequestConflict);
        }
        waiting.asked = index;
        waiting.is_absent = false;
        waiting.deadline_ms = clock_ms.saturating_add(acquire.wait_ms);
        Some(Outcome::Queued { token: waiting.token, clock_ms })
    }

    /// Restarts a holder's lease.
    pub fn renew(&mut self, token: u64, clock_ms: u64, ttl_ms: u64) -> Outcome {
        match self.holders.iter_mut().find(|holder| holder.token == token) {
            None => Outcome::NotHeld { by: self.holders.first().map(Place::shown) },
            Some(holder) => {
                holder.ttl_ms = ttl_ms;
                holder.is_absent = false;
                holder.deadline_ms = clock_ms.saturating_add(ttl_ms);
                Outcome::Renewed { valid_ms: ttl_ms }
            }
        }
    }

    /// Removes the holder with this token.
    pub fn release(&mut self, token: u64, clock_ms: u64, ended: &mut Vec<WaitEnd>) -> Outcome {
        self.remove_place(|holder| holder.token == token, |_| false, clock_ms, ended)
    }

    /// Removes the place with this token, unless its request was retried after the entry `asked`. A holder whose
    /// request was retried at all stays. Attempts can arrive out of order, so an earlier attempt may already have
    /// returned the lock to the client.
    pub fn leave(&mut self, token: u64, asked: u64, clock_ms: u64, ended: &mut Vec<WaitEnd>) -> Outcome {
        let is_match = |place: &Place| place.token == token && place.asked == asked;
        self.remove_place(|holder| is_match(holder) && asked == token, is_match, clock_ms, ended)
    }

    /// Handles a client that disconnected before it got a response. If it has an idempotency key it can retry, so its
    /// place is kept for [`PLACE_KEPT_MS`]. Otherwise this is the same as [`Lock::leave`].
    pub fn disconnect(&mut self, token: u64, asked: u64, clock_ms: u64, ended: &mut Vec<WaitEnd>) -> Outcome {
        let is_match = |place: &&mut Place| place.token == token && place.asked == asked && place.has_idempotency_key();
        let holder = self.holders.iter_mut().filter(|_| asked == token).find(is_match);
        let Some(place) = holder.or_else(|| self.waiting.iter_mut().find(is_match)) else {
            return self.leave(token, asked, clock_ms, ended);
        };
        place.is_absent = true;
        place.deadline_ms = clock_ms.saturating_add(PLACE_KEPT_MS);
        Outcome::Released
    }

    fn remove_place(
        &mut self,
        is_holder: impl Fn(&Place) -> bool,
        is_waiting: impl Fn(&Place) -> bool,
        clock_ms: u64,
        ended: &mut Vec<WaitEnd>,
    ) -> Outcome {
        if let Some(at) = self.holders.iter().position(is_holder) {
            self.holders.remove(at);
        } else if let Some(at) = self.waiting.iter().position(is_waiting) {
            let token = self.waiting.remove(at).expect("it was just found").token;
            ended.push(WaitEnd::Gone { token, held: None });
        } else {
            return Outcome::NotHeld { by: self.holders.first().map(Place::shown) };
        }
        self.grant(clock_ms, ended);
        Outcome::Released
    }

    /// Removes expired holders and waiters. Every lease lasts at least one full TTL from `leases_from_ms`.
    pub fn expire(&mut self, clock_ms: u64, leases_from_ms: u64, ended: &mut Vec<WaitEnd>) {
        self.holders.retain(|holder| holder.lease_ends_ms(leases_from_ms) > clock_ms);
        self.grant(clock_ms, ended);
        let is_over = |place: &Place| place.deadline_ms <= clock_ms;
        let over: Vec<u64> = self.waiting.iter().filter(|place| is_over(place)).map(|place| place.token).collect();
        self.waiting.retain(|place| !is_over(place));
        // A removed waiter may have been blocking shared waiters behind it.
        self.grant(clock_ms, ended);
        ended.extend(over.into_iter().map(|token| WaitEnd::Gone { token, held: self.shown_holder() }));
    }

    /// Moves all earlier deadlines to `later_ms`.
    pub fn postpone_until(&mut self, later_ms: u64) {
        for place in self.holders.iter_mut().chain(&mut self.waiting) {
            place.deadline_ms = place.deadline_ms.max(later_ms);
        }
    }

    /// Returns the earliest end of a lease or a wait.
    pub fn next_deadline_ms(&self, leases_from_ms: u64) -> Option<u64> {
        let leases = self.holders.iter().map(|holder| holder.lease_ends_ms(leases_from_ms));
        leases.chain(self.waiting.iter().map(|waiting| waiting.deadline_ms)).min()
    }

    fn next_token(&self) -> u64 {
        let tokens = self.holders.iter().chain(&self.waiting).map(|place| place.token);
        tokens.max().map_or(1, |newest| newest + 1)
    }

    /// Returns whether `mode` is compatible with the current holders.
    fn fits(&self, mode: Mode) -> bool {
        mode == Mode::Shared && self.holders.iter().all(|holder| holder.mode == Mode::Shared) || self.holders.is_empty()
    }

    /// Grants the lock to the waiters at the head of the queue.
    fn grant(&mut self, clock_ms: u64, ended: &mut Vec<WaitEnd>) {
        while self.waiting.front().is_some_and(|first| self.fits(first.mode)) && self.holders.len() < MAX_HOLDERS {
            if planted(Bug::QueueSkipsWaiter) && self.waiting.len() > 1 && self.holders.is_empty() {
                self.waiting.swap(0, 1);
            }
            let mut place = self.waiting.pop_front().expect("the queue is not empty");
            place.since_ms = clock_ms;
            place.deadline_ms = clock_ms.saturating_add(place.term_ms());
            ended.push(WaitEnd::Granted { token: place.token, deadline_ms: place.deadline_ms });
            self.holders.push(place);
        }
    }

    fn shown_holder(&self) -> Option<(Holder, u32)> {
        let holder = self.holders.first()?;
        Some((holder.shown(), u32::try_from(self.waiting.len()).expect("a queue is short")))
    }

    fn held(&self) -> Outcome {
        let first = self.holders.first().or(self.waiting.front()).expect("the lock is not empty");
        Outcome::Held { by: first.shown(), waiting: u32::try_from(self.waiting.len()).expect("a queue is short") }
    }

    /// Returns the client-visible state at `clock_ms`.
    pub fn view(&self, name: Name, clock_ms: u64, leases_from_ms: u64) -> View {
        let show = |place: &Place, ends_ms: u64| PlaceView {
            token: place.token,
            owner: place.owner.clone(),
            description: place.description.clone(),
            mode: place.mode,
            ttl_ms: place.ttl_ms,
            since_ms: clock_ms.saturating_sub(place.since_ms),
            left_ms: ends_ms.saturating_sub(clock_ms),
            is_absent: place.is_absent,
        };
        let holders = self.holders.iter().map(|holder| show(holder, holder.lease_ends_ms(leases_from_ms)));
        let waiting = self.waiting.iter().take(MAX_WAITING_SHOWN).map(|place| show(place, place.deadline_ms));
        View {
            name,
            holders: holders.collect(),
            waiting: waiting.collect(),
            waiting_count: u32::try_from(self.waiting.len()).expect("a queue is short"),
        }
    }

    /// Panics if an invariant is violated.
    pub fn check(&self) {
        assert!(!self.is_empty(), "an empty lock has no record");
        assert!(!self.holders.is_empty(), "a free lock has no waiters");
        let exclusive = self.holders.iter().any(|holder| holder.mode == Mode::Exclusive);
        assert!(self.holders.len() == 1 || !exclusive, "an exclusive holder is the only holder");
        assert!(self.waiting.iter().map(|place| place.token).is_sorted(), "the queue is sorted by token");
        let skips = planted(Bug::QueueSkipsWaiter);
        let newest = self.holders.iter().map(|holder| holder.token).max();
        assert!(
            skips || self.waiting.front().is_none_or(|first| Some(first.token) > newest),
            "no waiter was overtaken"
        );
        assert!(
            self.waiting.front().is_none_or(|first| !self.fits(first.mode) || self.holders.len() >= MAX_HOLDERS),
            "the first waiter cannot be granted the lock"
        );
        assert!(self.expiry_ms.is_some(), "every lock has an expiry record");
    }
}

impl Place {
    /// Returns the end of the lease, including the extension by a new leader.
    fn lease_ends_ms(&self, leases_from_ms: u64) -> u64 {
        self.deadline_ms.max(leases_from_ms.saturating_add(self.term_ms()))
    }

    /// Returns the effective length of the lease.
    fn term_ms(&self) -> u64 {
        if self.is_absent { self.ttl_ms.min(PLACE_KEPT_MS) } else { self.ttl_ms }
    }

    /// Returns whether the client can find this place again by retrying.
    fn has_idempotency_key(&self) -> bool {
        self.request.first() != Some(&UNNAMED_REQUEST)
    }

    fn shown(&self) -> Holder {
        Holder { token: self.token, owner: self.owner.clone(), description: self.description.clone() }
    }
}
