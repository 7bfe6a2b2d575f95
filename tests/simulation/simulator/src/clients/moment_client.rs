//! A client that creates moments, reads them several times while writes continue, and ends them.
//!
//! ```text
//!  Next ─┬─▶ Creating: one attempt ─────────────────────┐
//!        ├─▶ Reading: a moment, or its changes, in pages ┼─▶ Next
//!        └─▶ Ending: the oldest moment ─────────────────┘
//! ```
//!
//! After the last fault, the client must create and read one more moment.

use std::collections::VecDeque;

use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::moment::{Coordinator, Failure, Parameters, Requests};
use annulus_core::partition::moment::{Command, MOMENT_LEVEL, Moment, Request, Response};

use crate::clients::calls::{Calls, Timing};
use crate::clients::moment_checks::{Record, Seen};
use crate::clients::moment_reading::{Method, Reading};
use crate::environment::Environment;
use crate::error::RunError;
use crate::events::{ClientEvent, Event};
use crate::moments::Keys;
use crate::moments::violation::Violation;
use crate::rng::Rng;

/// Number of moments that a client keeps.
const MAX_KEPT: usize = 3;
/// High enough for the marks that failed attempts leave behind.
const MAX_MOMENTS: u32 = 100;
const TIMEOUT_US: u64 = 300_000;
/// Probability that the requests of a phase are far apart, as with a coordinator that is paused, per mille.
const SLOW_PHASE: u32 = 150;
const SLOW_PHASE_US: u64 = 300_000;
/// Shortest real duration of one millisecond on a partition's clock. The fastest clock runs at 1.1 times real time.
const SHORTEST_MILLI_US: u64 = 900;

/// A client that uses moments.
#[derive(Debug)]
pub struct MomentClient {
    number: usize,
    rng: Rng,
    calls: Calls,
    task: Option<Task>,
    /// Oldest first.
    kept: VecDeque<Kept>,
    interruptions: u32,
    /// Time of the last fault, once the faults have ended.
    pub healed_at: Option<u64>,
    is_done: bool,
}

#[derive(Debug)]
enum Task {
    Creating {
        coordinator: Coordinator,
        invoked: u64,
        keep_ms: u64,
        has_prepared: bool,
    },
    /// The index in `kept`.
    Reading(usize, Reading),
    Ending,
}

#[derive(Debug)]
struct Kept {
    parts: Vec<Moment>,
    invoked: u64,
    returned: u64,
    /// No partition may end the moment before this time.
    kept_until: u64,
    has_prepared: bool,
    /// The result of the first read.
    keys: Option<Keys>,
}

/// State shared by all moment clients.
pub struct Shared<'a> {
    /// The newest map.
    pub map: &'a Map,
    pub record: &'a mut Record,
    pub env: &'a mut Environment,
}

impl MomentClient {
    /// Creates a client with its own random number stream.
    pub fn new(number: usize, mut rng: Rng) -> Self {
        let calls = Calls::new(number, rng.fork());
        Self {
            number,
            rng,
            calls,
            task: None,
            kept: VecDeque::new(),
            interruptions: 0,
            healed_at: None,
            is_done: false,
        }
    }

    /// Whether the client has finished all its work.
    pub fn is_idle(&self) -> bool {
        self.is_done
    }

    /// Handles a response, a timeout or a wake-up.
    pub fn handle(&mut self, what: ClientEvent, shared: &mut Shared<'_>) -> Result<(), RunError> {
        if matches!(what, ClientEvent::Next) {
            // Like the server, the client sends nothing that a member of an older release can't decode.
            self.task = (shared.map.level >= MOMENT_LEVEL).then(|| self.choose(shared));
        } else {
            let Some(replies) = self.calls.handle(what) else { return Ok(()) };
            let task = self.task.take().expect("a task has sent the requests");
            self.task = self.advance(task, replies, shared)?;
        }
        if self.task.is_some() {
            self.send(shared);
        } else if !self.is_done {
            let delay_us = self.rng.within(5_000..=80_000);
            shared.env.events.after(delay_us, Event::Client { client: self.number, what: ClientEvent::Next });
        }
        Ok(())
    }

    fn choose(&mut self, shared: &Shared<'_>) -> Task {
        if self.kept.back().is_some_and(|newest| newest.keys.is_none()) {
            return self.read(self.kept.len() - 1);
        }
        if self.kept.len() > MAX_KEPT {
            return Task::Ending;
        }
        if !self.kept.is_empty() && self.healed_at.is_none() && self.rng.chance(400) {
            let at = self.rng.index(self.kept.len());
            return self.read(at);
        }
        let (id, keep_ms) = (MomentId(self.rng.number()), *self.rng.pick(&[1500, 20_000, 20_000]));
        let (partitions, interruptions) = (shared.map.partitions(), self.interruptions);
        let parameters = Parameters { id, partitions, keep_ms, max_moments: MAX_MOMENTS, interruptions };
        let invoked = shared.env.events.now();
        Task::Creating { coordinator: Coordinator::new(parameters), invoked, keep_ms, has_prepared: false }
    }

    fn read(&mut self, at: usize) -> Task {
        let (method, keys) = if at > 0 && self.kept[at].keys.is_some() && self.rng.chance(600) {
            let earlier = &self.kept[self.rng.index(at)];
            (Method::Changes { since: earlier.parts[0].id }, earlier.keys.clone().expect("it was read before"))
        } else {
            let scan = Method::Scan { limit: *self.rng.pick(&[1, 2, 100]) };
            (*self.rng.pick(&[scan, Method::Records]), Keys::new())
        };
        Task::Reading(at, Reading::new(method, self.kept[at].parts.clone(), keys))
    }

    /// Sends the next requests of the task.
    fn send(&mut self, shared: &mut Shared<'_>) {
        let mut timing = Timing { delay_us: 0, skew_us: 0, timeout_us: TIMEOUT_US };
        let batch = match self.task.as_ref().expect("there is a task") {
            Task::Creating { coordinator, .. } => {
                let Requests { delay, timeout, operations } = coordinator.requests();
                let is_slow = self.healed_at.is_none() && self.rng.chance(SLOW_PHASE);
                let skew_us = if is_slow { SLOW_PHASE_US } else { *self.rng.pick(&[0, 5000]) };
                timing = Timing { delay_us: delay.as_micros() as u64, skew_us, timeout_us: timeout.as_micros() as u64 };
                operations
            }
            Task::Reading(_, reading) => {
                timing.delay_us = self.rng.within(100..=10_000);
                reading.request().into_iter().collect()
            }
            Task::Ending => {
                let id = self.kept.pop_front().expect("the client keeps too many").parts[0].id;
                let end = Operation::Moment(Request::Change(Command::End { id }));
                (0..shared.map.partitions()).map(|partition| (PartitionId(partition), end.clone())).collect()
            }
        };
        self.calls.start(batch, timing, shared.map, shared.env);
    }

    /// Processes the replies to a task's requests. Returns the task if it continues.
    fn advance(&mut self, task: Task, replies: Vec<Reply>, shared: &mut Shared<'_>) -> Result<Option<Task>, RunError> {
        let (mut coordinator, invoked, keep_ms, mut has_prepared) = match task {
            Task::Creating { coordinator, invoked, keep_ms, has_prepared } => {
                (coordinator, invoked, keep_ms, has_prepared)
            }
            Task::Reading(at, reading) => {
                let reply = replies.into_iter().next().expect("a page is one request");
                return self.on_page(at, reading, reply, shared);
            }
            Task::Ending => return Ok(None),
        };
        let (client, returned) = (self.number, shared.env.events.now());
        shared.env.trace.record(returned, format_args!("client {client} receives {replies:?}"));
        has_prepared |= replies.iter().any(|reply| {
            matches!(reply, Reply::Moment(Response::Marked { attempts, .. })
                if attempts.iter().any(|attempt| attempt.prepared.is_some()))
        });
        match coordinator.advance(replies) {
            None => return Ok(Some(Task::Creating { coordinator, invoked, keep_ms, has_prepared })),
            Some(Ok(created)) => {
                let kept_until = invoked + keep_ms * SHORTEST_MILLI_US;
                self.kept.push_back(Kept {
                    parts: created.parts,
                    invoked,
                    returned,
                    kept_until,
                    has_prepared,
                    keys: None,
                });
                self.interruptions = 0;
            }
            Some(Err(failure)) => {
                self.interruptions += u32::from(failure == Failure::Interrupted);
                shared.record.counts.failed_attempts += 1;
            }
        }
        Ok(None)
    }

    fn on_page(
        &mut self,
        at: usize,
        mut reading: Reading,
        reply: Reply,
        shared: &mut Shared<'_>,
    ) -> Result<Option<Task>, RunError> {
        let (id, now) = (self.kept[at].parts[0].id, shared.env.events.now());
        if reply == Reply::Moment(Response::Gone) {
            let is_read =
                |kept: &Kept| kept.parts[0].id == id || reading.method == Method::Changes { since: kept.parts[0].id };
            let expired = self.kept.iter().position(|kept| is_read(kept) && kept.kept_until <= now);
            self.kept.remove(expired.ok_or(Violation::EndedEarly(id))?);
            return Ok(None);
        }
        reading.add(reply)?;
        if reading.request().is_some() {
            return Ok(Some(Task::Reading(at, reading)));
        }
        let (kept, Reading { method, mut keys, .. }) = (&mut self.kept[at], reading);
        for (key, content) in &mut keys {
            let part = kept.parts[shared.map.partition_of(key).0 as usize];
            content.deadline_ms = content.deadline_ms.map(|deadline_ms| deadline_ms.max(part.clock_ms));
            if content.version >= part.version {
                return Err(Violation::NewerThanMark { id, key: key.clone() }.into());
            }
        }
        let versions: Vec<_> = keys.iter().map(|(key, content)| (key, content.version)).collect();
        shared.env.trace.record(now, format_args!("client {} has read {id}, {method:?}: {versions:?}", self.number));
        let counts = &mut shared.record.counts;
        match &kept.keys {
            Some(first) if *first != keys => {
                return Err(Violation::ReadsDiffer { id, how: format!("{method:?}") }.into());
            }
            Some(_) if matches!(method, Method::Changes { .. }) => counts.reads_of_changes += 1,
            Some(_) => counts.repeated_reads += 1,
            None => {
                counts.checked += 1;
                counts.with_prepared += u64::from(kept.has_prepared);
                kept.keys = Some(keys.clone());
                shared.record.seen.push(Seen { id, invoked: kept.invoked, returned: kept.returned, keys });
                self.is_done = self.healed_at.is_some_and(|healed_at| healed_at <= kept.invoked);
            }
        }
        Ok(None)
    }
}
