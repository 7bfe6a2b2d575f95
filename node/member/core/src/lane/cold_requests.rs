//! The requests whose pages are not in memory.
//!
//! ```text
//!  first attempt ─▶ queued, by fair shares ─▶ running ─▶ done ─▶ next attempt ─▶ reply
//!                                                ▲──── further pages ──┘
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_types::id::RequestId;

use crate::bugs::tunable;
use crate::fetch::Need;
use crate::replica::{ColdRequest, Round};
use crate::request::{Refusal, Reply};
use crate::shares::{FairQueue, Place};
use crate::time::Instant;

/// Maximum number of requests whose fetch has started.
const MAX_RUNNING: usize = 128;
/// The assumed costs of a get and of any other read. Only their ratio matters.
const GET_COST: Duration = Duration::from_micros(100);
const OTHER_COST: Duration = Duration::from_micros(1600);

#[derive(Debug, Default)]
pub(super) struct ColdRequests {
    queued: FairQueue<ColdRequest>,
    running: Vec<ColdRequest>,
    /// The requests whose clients have disconnected in this round.
    pub(super) cancelled: BTreeSet<RequestId>,
}

impl ColdRequests {
    /// Takes the requests that the round has set aside, and starts the next fetches.
    pub(super) fn end_round(&mut self, now: Instant, round: &mut Round) {
        for request in std::mem::take(&mut round.cold) {
            let place = Place::new(now, request.caller.client, &request.operation, request.caller.deadline);
            if request.caller.deadline <= now {
                round.reply(request.caller.request, Reply::Refused(Refusal::TimedOut));
            } else if request.has_started {
                self.start(request);
            } else if self.queued.has_room(place) {
                self.queued.push(place, request);
            } else {
                round.reply(request.caller.request, Reply::Refused(Refusal::Busy));
            }
        }
        if !self.cancelled.is_empty() {
            let cancelled = std::mem::take(&mut self.cancelled);
            self.reject(round, Refusal::TimedOut, |request| cancelled.contains(&request.caller.request));
        }
        let with_cost = |request: ColdRequest| {
            let cost = if request.operation.is_get() { GET_COST } else { OTHER_COST };
            (request, cost)
        };
        while self.running.len() < tunable(MAX_RUNNING, 4)
            && let Some(request) = self.queued.serve(with_cost)
        {
            self.start(request);
        }
    }

    fn start(&mut self, request: ColdRequest) {
        Arc::clone(&request.fetch).start(Need::Request);
        self.running.push(request);
    }

    pub(super) fn done(&self) -> impl Iterator<Item = &ColdRequest> {
        self.running.iter().filter(|request| request.fetch.is_done())
    }

    /// Removes a request whose fetch is done. Gets go first, because their next attempt is short.
    pub(super) fn take_done(&mut self) -> Option<ColdRequest> {
        let mut done = self.running.iter().enumerate().filter(|(_, request)| request.fetch.is_done());
        let (at, _) = done.clone().find(|(_, request)| request.operation.is_get()).or_else(|| done.next())?;
        Some(self.running.remove(at))
    }

    /// Rejects the requests that have waited too long.
    pub(super) fn expire(&mut self, now: Instant, round: &mut Round) {
        let late = self.running.extract_if(.., |request| request.caller.deadline <= now);
        for ColdRequest { caller, .. } in late.chain(self.queued.take_expired(now)) {
            round.reply(caller.request, Reply::Refused(Refusal::after_wait(now, caller.deadline)));
        }
    }

    /// Rejects the requests that match.
    pub(super) fn reject(&mut self, round: &mut Round, refusal: Refusal, matches: impl Fn(&ColdRequest) -> bool) {
        for request in self.running.extract_if(.., |request| matches(request)).chain(self.queued.take_if(&matches)) {
            round.reply(request.caller.request, Reply::Refused(refusal));
        }
    }
}
