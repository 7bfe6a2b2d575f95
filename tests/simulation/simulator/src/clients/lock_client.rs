//! A client that acquires a lock, writes while it holds the lock, and then releases or abandons it.
//!
//! ```text
//!  Next ─▶ plan ─▶ Acquire ──granted──▶ holding ──▶ write, Renew, pause … ────────▶ Release ─▶ Next
//!            ▲       │ ▲ │                 │                                           │
//!            │       │ └─┘ no answer:      └─ abandons or loses the lock ──────────────┘
//!            │       │     retries at another member
//!            └───────┘ held by another client, or timed out
//! ```
//!
//! The client has one request in flight at a time. Events that arrive during a pause are handled when it resumes.

use std::collections::VecDeque;

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::partition::lock::{self, Acquire, Mode};
use annulus_core::partition::txn::Done;
use annulus_core::partition::{self, Condition, Fence, Outcome};
use annulus_core::txn::{Answer as TxnAnswer, Transaction};
use bytes::Bytes;

use crate::clients::locked_txn::{self, TxnOutcome};
use crate::environment::Environment;
use crate::error::RunError;
use crate::events::{ClientEvent, Event};
use crate::faults::Fault;
use crate::history::{self, Change, History, WriteId, value_of};
use crate::locks::plan::{Intent, Plan};
use crate::locks::record::{AcquisitionId, Action, Answer, LockCondition, Record, Refused, owner_of, request_of};
use crate::locks::violation::Violation;
use crate::locks::{TRUSTED_PER_MILLE, lock_name};
use crate::names::{key_name, members_index};
use crate::requester::{Attempt, RequestOptions, Requester, TxnOptions, WorldView};
use crate::rng::Rng;
use crate::scenario::Scenario;

/// Time for which a lock holder retries an operation.
const RETRY_FOR_US: u64 = 1_500_000;

/// Maximum extra time for which a client keeps using its lock after a pause.
const AFTER_STOP_US: u64 = 500_000;

/// A client that uses locks.
#[derive(Debug)]
pub struct LockClient {
    requester: Requester,
    rng: Rng,
    /// Rate of the client's clock, relative to real time.
    rate_per_mille: u64,
    stopped_until: u64,
    acquisition: Option<(AcquisitionId, Intent)>,
    hold: Option<Hold>,
    pending: Option<Pending>,
    /// Locks that the test requires this client to acquire and release.
    pub orders: VecDeque<usize>,
    /// Whether the client acquires random locks when `orders` is empty.
    pub free: bool,
}

/// A lock that the client believes it holds.
#[derive(Debug)]
struct Hold {
    token: u64,
    /// The client's lease deadline.
    until: u64,
    /// The planned time of the release.
    ends: u64,
    has_stopped: bool,
}

/// The current operation, across all its attempts.
#[derive(Debug)]
struct Pending {
    what: Task,
    request: Request,
    invoked: u64,
    give_up_at: u64,
    attempt: Option<Attempt>,
    /// Whether an earlier attempt may have been applied, or may still be.
    unknown: bool,
    hint: Option<usize>,
}

/// A request and its destination.
#[derive(Debug)]
enum Request {
    Group(GroupId, Operation),
    /// Any member, for a transaction.
    Member(Transaction),
}

#[derive(Debug, Clone, Copy)]
enum Task {
    /// Index into [`Record::calls`].
    Call(usize),
    /// A write under the lock.
    Write { id: WriteId, idempotent: bool },
    /// A write under the lock, by a transaction.
    LockedTxn { id: WriteId, names_lock: bool },
}

/// State shared by all lock clients.
pub struct Shared<'a> {
    pub scenario: &'a Scenario,
    /// The newest map.
    pub map: &'a Map,
    pub record: &'a mut Record,
    pub history: &'a mut History,
    pub env: &'a mut Environment,
}

impl LockClient {
    /// Creates a client with its own random number stream and clock rate.
    pub fn new(number: usize, mut rng: Rng) -> Self {
        let rate_per_mille = *rng.pick(&[900, 1000, 1000, 1100]);
        Self {
            requester: Requester::new(number),
            rng,
            rate_per_mille,
            stopped_until: 0,
            acquisition: None,
            hold: None,
            pending: None,
            orders: VecDeque::new(),
            free: true,
        }
    }

    /// Whether the client has finished all its work.
    pub fn is_idle(&self) -> bool {
        self.acquisition.is_none() && self.orders.is_empty() && !self.free
    }

    /// Handles a response, a timeout or a wake-up.
    pub fn handle(&mut self, what: ClientEvent, shared: &mut Shared<'_>) -> Result<(), RunError> {
        let now = shared.env.events.now();
        if now < self.stopped_until {
            let client = self.requester.client;
            shared.env.events.after(self.stopped_until - now, Event::Client { client, what });
            return Ok(());
        }
        match what {
            ClientEvent::Next => self.next(shared),
            ClientEvent::Timeout { attempt } => {
                let sent =
                    self.pending.as_mut().and_then(|pending| pending.attempt.take_if(|sent| sent.number == attempt));
                if let Some(attempt) = sent {
                    self.on_unknown_outcome(Some(attempt), shared);
                }
            }
            ClientEvent::TxnResponse { attempt, answer } => {
                let sent =
                    self.pending.as_mut().and_then(|pending| pending.attempt.take_if(|sent| sent.number == attempt));
                if sent.is_some() {
                    return self.on_txn_response(answer, shared);
                }
            }
            ClientEvent::Response { attempt, reply } => {
                let sent =
                    self.pending.as_mut().and_then(|pending| pending.attempt.take_if(|sent| sent.number == attempt));
                if let Some(attempt) = sent {
                    return self.on_reply(attempt, reply, shared);
                }
            }
        }
        Ok(())
    }

    fn next(&mut self, shared: &mut Shared<'_>) {
        let now = shared.env.events.now();
        if let Some(pending) = &self.pending {
            if pending.attempt.is_some() {
                return;
            }
            let is_cancelled =
                !self.free && self.hold.is_none() && !self.acquisition.as_ref().is_some_and(|w| w.1.must_succeed);
            if now < pending.give_up_at && !is_cancelled {
                return self.attempt(shared);
            }
            return self.give_up(shared);
        }
        if self.hold.is_some() {
            return self.use_lock(shared);
        }
        let intent = match self.orders.pop_front() {
            Some(lock) => Plan::order(lock),
            None if self.free => shared.scenario.locks.draw_intent(&mut self.rng),
            None => return,
        };
        let acquisition = shared.record.begin(self.requester.client, &intent);
        let acquire = Acquire {
            name: lock_name(intent.lock),
            owner: owner_of(self.requester.client),
            request: request_of(acquisition),
            description: Bytes::new(),
            mode: intent.mode,
            ttl_ms: intent.ttl_ms,
            wait_ms: intent.wait_ms,
        };
        let limit_us = intent.limit_us;
        self.trace(shared, format_args!("starts acquisition {acquisition}: {intent:?}"));
        self.acquisition = Some((acquisition, intent));
        self.call(Action::Acquire, lock::Command::Acquire(acquire), limit_us, shared);
    }

    /// Takes the holder's next step: pause, renew, write or release.
    fn use_lock(&mut self, shared: &mut Shared<'_>) {
        let now = shared.env.events.now();
        let (_, intent) = self.acquisition.as_ref().expect("an acquisition is in progress");
        let hold = self.hold.as_mut().expect("the client holds a lock");
        let (token, ttl_ms) = (hold.token, intent.ttl_ms);
        let is_over = now >= hold.until && !intent.ignores_deadline;
        let is_done = now >= hold.ends || !self.free && !intent.must_succeed;
        if is_over || is_done {
            if !intent.releases {
                return self.forget_lock(shared);
            }
            let command = lock::Command::Release { name: lock_name(intent.lock), token };
            return self.call(Action::Release { token }, command, RETRY_FOR_US, shared);
        }
        if let Some(stops_us) = intent.stops_us.filter(|_| !hold.has_stopped && self.rng.chance(400)) {
            hold.has_stopped = true;
            self.stopped_until = now + stops_us;
            // A client that ignores its clock does not notice the pause, and continues to use the lock.
            let extra_us = if intent.ignores_deadline { self.rng.within(0..=AFTER_STOP_US) } else { 0 };
            hold.ends = hold.ends.max(now + stops_us + extra_us);
            shared.env.counters.add(Fault::HolderStopped, 1);
            self.trace(shared, format_args!("pauses until {}", now + stops_us));
            return self.wake_after(0, shared);
        }
        let writes = intent.mode == Mode::Exclusive && self.rng.chance(700);
        if !writes && intent.renews && hold.until.saturating_sub(now) < ttl_ms * 500 {
            let command = lock::Command::Renew { name: lock_name(intent.lock), token, ttl_ms };
            return self.call(Action::Renew { token }, command, RETRY_FOR_US, shared);
        }
        if writes {
            return self.write(intent.lock, token, shared);
        }
        let pause = self.rng.within(shared.scenario.locks.pause_us.clone());
        self.wake_after(pause, shared);
    }

    /// Changes a key under its lock.
    fn write(&mut self, lock: usize, token: u64, shared: &mut Shared<'_>) {
        let key = self.rng.index(shared.scenario.keys);
        let condition = *self.rng.pick(&[Condition::Always, Condition::Always, Condition::Always, Condition::Exists]);
        let change = if self.rng.chance(850) { Change::Put { ttl_ms: None } } else { Change::Delete };
        let idempotent = self.rng.chance(300);
        let now = shared.env.events.now();
        let locked = self.rng.chance(shared.scenario.txns.locked);
        let (names_lock, is_fenced) = *self.rng.pick(&[(true, true), (true, false), (false, true)]);
        let fence = (is_fenced || !locked).then_some(history::Fence { lock, token });
        let id = shared.history.invoke(now, key, condition, change, fence);
        let change = match change {
            Change::Put { .. } => {
                let bytes = usize::try_from(self.rng.within(shared.scenario.value_bytes.clone())).expect("in range");
                partition::Change::Put { value: value_of(id, bytes), ttl_ms: None }
            }
            Change::Delete => partition::Change::Delete,
        };
        if locked {
            let txn = locked_txn::LockedTxn { id, key, condition, change, lock, token, names_lock, is_fenced };
            let transaction = txn.transaction(&mut self.rng);
            self.trace(shared, format_args!("writes {id} to key {key} by a transaction under token {token}"));
            return self.begin(Task::LockedTxn { id, names_lock }, Request::Member(transaction), RETRY_FOR_US, shared);
        }
        let idempotency_key = idempotent.then(|| Bytes::from(format!("write-{id}")));
        let fence = Some(Fence { lock: lock_name(lock), token, is_held: true });
        let write = partition::Write { key: key_name(key), condition, change, idempotency_key, age_ms: 0, fence };
        let group = shared.map.partition_of(write.key.bytes()).group();
        self.trace(shared, format_args!("writes {id} to key {key} under token {token}"));
        let request = Request::Group(group, Operation::Write(write));
        self.begin(Task::Write { id, idempotent }, request, RETRY_FOR_US, shared);
    }

    fn call(&mut self, action: Action, command: lock::Command, limit_us: u64, shared: &mut Shared<'_>) {
        let (acquisition, _) = self.acquisition.as_ref().expect("an acquisition is in progress");
        let call = shared.record.call(shared.env.events.now(), *acquisition, action);
        let group = shared.map.partition_of(command.name().bytes()).group();
        self.trace(shared, format_args!("sends {action:?} for acquisition {acquisition}"));
        self.begin(Task::Call(call), Request::Group(group, Operation::Lock(command)), limit_us, shared);
    }

    fn begin(&mut self, what: Task, request: Request, limit_us: u64, shared: &mut Shared<'_>) {
        let invoked = shared.env.events.now();
        let give_up_at = invoked.saturating_add(limit_us);
        self.pending = Some(Pending { what, request, invoked, give_up_at, attempt: None, unknown: false, hint: None });
        self.attempt(shared);
    }

    /// Sends an attempt. Some acquires disconnect before the response can arrive.
    fn attempt(&mut self, shared: &mut Shared<'_>) {
        let now = shared.env.events.now();
        let Some(pending) = self.pending.as_mut() else { return };
        if let Task::Call(call) = pending.what {
            shared.record.calls[call].attempts += 1;
        }
        let (group, operation) = match &pending.request {
            Request::Group(group, operation) => (*group, operation),
            Request::Member(transaction) => {
                let member = members_index(self.rng.pick(&shared.map.members).id);
                let timeout_ms = *self.rng.pick(&[300, 1000]);
                let options = TxnOptions { transaction, member, timeout_ms, grace_us: 20_000 };
                let number = self.requester.send_txn(&options, &mut self.rng, shared.env);
                pending.attempt = Some(Attempt { number, member, sent: now });
                return;
            }
        };
        let (mut wait_ms, mut limit_us) = (0, u64::MAX);
        if let Operation::Lock(lock::Command::Acquire(acquire)) = operation {
            wait_ms = acquire.wait_ms;
            let must_succeed = self.acquisition.as_ref().is_some_and(|(_, intent)| intent.must_succeed);
            let ends_early = !must_succeed && self.rng.chance(shared.scenario.locks.disconnects);
            limit_us = if ends_early { self.rng.within(1_000..=wait_ms * 1000 + 50_000) } else { u64::MAX };
            limit_us = limit_us.min(pending.give_up_at - now);
        }
        let options = RequestOptions { group, operation, hint: pending.hint.take(), wait_ms, limit_us };
        let world = WorldView { scenario: shared.scenario, map: shared.map };
        pending.attempt = Some(self.requester.send(options, world, &mut self.rng, shared.env));
    }

    /// Handles a timeout or an unknown outcome.
    fn on_unknown_outcome(&mut self, silent: Option<Attempt>, shared: &mut Shared<'_>) {
        let Some(pending) = self.pending.as_mut() else { return };
        pending.unknown = true;
        let waits = matches!(&pending.request, Request::Group(_, operation) if operation.waits_for_lock());
        if let Some(attempt) = silent.filter(|_| waits) {
            self.requester.disconnect(attempt, &mut self.rng, shared.env);
        }
        // Without a client-chosen id, a retry is not safe and the outcome stays unknown.
        let is_lost = match (&pending.what, &pending.request) {
            (Task::Write { idempotent, .. }, _) => !idempotent,
            (_, Request::Member(transaction)) => transaction.name.is_made_up(),
            _ => false,
        };
        if is_lost {
            self.pending = None;
        }
        self.try_again(false, shared);
    }

    /// Stops retrying the current operation.
    fn give_up(&mut self, shared: &mut Shared<'_>) {
        self.trace(shared, format_args!("gives up"));
        let Some(pending) = self.pending.take() else { return };
        match pending.what {
            Task::Write { id, .. } | Task::LockedTxn { id, .. } if !pending.unknown => shared.history.refuse(id),
            Task::Write { .. } | Task::LockedTxn { .. } => {}
            Task::Call(call) => match shared.record.calls[call].action {
                Action::Renew { .. } => {}
                Action::Acquire | Action::Release { .. } => return self.forget_lock(shared),
            },
        }
        self.wake_after(0, shared);
    }

    fn on_reply(&mut self, attempt: Attempt, reply: Reply, shared: &mut Shared<'_>) -> Result<(), RunError> {
        self.trace(shared, format_args!("receives {reply:?}"));
        match reply {
            Reply::Refused(refusal) => {
                let hint = match refusal {
                    Refusal::NotLeader { leader } => leader.filter(|_| self.rng.chance(900)).map(members_index),
                    _ => None,
                };
                if let Some(pending) = self.pending.as_mut() {
                    pending.hint = hint;
                }
                self.try_again(hint.is_some(), shared);
                Ok(())
            }
            // A transaction holds the key or the lock, so retry soon.
            Reply::Write(Outcome::Blocked) | Reply::Lock(lock::Outcome::Pinned) => {
                self.try_again(true, shared);
                Ok(())
            }
            Reply::OutcomeUnknown(_) => {
                self.on_unknown_outcome(None, shared);
                Ok(())
            }
            Reply::Write(outcome) => self.written(outcome, shared),
            Reply::Lock(outcome) => self.on_lock_outcome(attempt, outcome, shared),
            _ => Err(RunError::BadResponse("a lock client received an unrelated response")),
        }
    }

    fn written(&mut self, outcome: Outcome, shared: &mut Shared<'_>) -> Result<(), RunError> {
        let (now, pending) = (shared.env.events.now(), self.pending.take());
        let Some(Pending { what: Task::Write { id, .. }, .. }) = pending else {
            return Err(RunError::BadResponse("a lock request got a write response"));
        };
        let (acquisition, token) =
            (self.acquisition.as_ref().map(|(acquisition, _)| *acquisition), self.hold.as_ref().map(|hold| hold.token));
        let (Some(acquisition), Some(token)) = (acquisition, token) else {
            return Err(RunError::BadResponse("the client wrote without a lock"));
        };
        match outcome {
            Outcome::StaleFence { newest } => {
                self.refused(id, acquisition, token, newest, shared);
                return Ok(());
            }
            Outcome::TooManyFences => return Err(RunError::BadResponse("there are more fences than locks")),
            _ => shared.history.answer(id, now, outcome),
        }
        let pause = self.rng.within(shared.scenario.locks.pause_us.clone());
        self.wake_after(pause, shared);
        Ok(())
    }

    /// Handles a stale fence. Fences never decrease, so no other attempt of this write can take effect later.
    fn refused(
        &mut self,
        id: WriteId,
        acquisition: AcquisitionId,
        token: u64,
        newest: Option<u64>,
        shared: &mut Shared<'_>,
    ) {
        shared.history.refuse(id);
        shared.env.counters.add(Fault::StaleFenceRefused, 1);
        let (key, returned) = (shared.history.writes[id as usize].key, shared.env.events.now());
        shared.record.refused.push(Refused { acquisition, token, key, returned, newest });
        self.maybe_continue(shared);
    }

    /// After losing the lock, some clients continue anyway. The store must reject them again.
    fn maybe_continue(&mut self, shared: &mut Shared<'_>) {
        if self.rng.chance(700) {
            return self.forget_lock(shared);
        }
        let pause = self.rng.within(shared.scenario.locks.pause_us.clone());
        self.wake_after(pause, shared);
    }

    /// Handles the response to a transaction.
    fn on_txn_response(&mut self, answer: TxnAnswer, shared: &mut Shared<'_>) -> Result<(), RunError> {
        self.trace(shared, format_args!("receives {answer:?}"));
        let returned = shared.env.events.now();
        let Some(Pending { what: Task::LockedTxn { id, names_lock }, invoked, .. }) = self.pending else {
            return Err(RunError::BadResponse("a plain request got a transaction response"));
        };
        let (acquisition, token) =
            (self.acquisition.as_ref().map(|(acquisition, _)| *acquisition), self.hold.as_ref().map(|hold| hold.token));
        let (Some(acquisition), Some(token)) = (acquisition, token) else {
            return Err(RunError::BadResponse("the client wrote without a lock"));
        };
        let mut condition_result = |is_held: bool| {
            shared.env.counters.add(Fault::LockNamed, 1);
            shared.record.conditions.push(LockCondition { acquisition, token, invoked, returned, is_held });
        };
        match locked_txn::read(answer) {
            TxnOutcome::Unknown => self.on_unknown_outcome(None, shared),
            TxnOutcome::Retry => self.try_again(false, shared),
            TxnOutcome::Done(done) => {
                if names_lock {
                    condition_result(true);
                }
                match done {
                    Some(Done::Put(version)) => shared.history.commit(id, returned, version),
                    Some(Done::Deleted(true)) => shared.history.answer(id, returned, Outcome::Deleted),
                    Some(Done::Deleted(false)) => shared.history.answer(id, returned, Outcome::NotFound),
                    Some(Done::Got(_) | Done::Incremented { .. }) => {
                        return Err(RunError::BadResponse("a write got a read result"));
                    }
                    None => {}
                }
                self.pending = None;
                let pause = self.rng.within(shared.scenario.locks.pause_us.clone());
                self.wake_after(pause, shared);
            }
            TxnOutcome::NotHeld => {
                self.pending = None;
                // The key's own condition may not have held.
                if names_lock && shared.history.writes[id as usize].condition == Condition::Always {
                    condition_result(false);
                }
                shared.history.refuse(id);
                self.maybe_continue(shared);
            }
            TxnOutcome::Stale { newest } => {
                self.pending = None;
                self.refused(id, acquisition, token, newest, shared);
            }
            TxnOutcome::BadResponse => {
                return Err(RunError::BadResponse("a transaction under a lock had an impossible result"));
            }
        }
        Ok(())
    }

    fn on_lock_outcome(
        &mut self,
        attempt: Attempt,
        outcome: lock::Outcome,
        shared: &mut Shared<'_>,
    ) -> Result<(), RunError> {
        let (now, pending) = (shared.env.events.now(), self.pending.take());
        let Some(Pending { what: Task::Call(call), .. }) = pending else {
            return Err(RunError::BadResponse("a write got a lock response"));
        };
        let until = match outcome {
            // The remaining time was rounded to whole milliseconds.
            lock::Outcome::Granted { valid_ms, .. } | lock::Outcome::Renewed { valid_ms } => {
                attempt.sent + valid_ms.saturating_sub(1) * 1000 * TRUSTED_PER_MILLE / self.rate_per_mille
            }
            _ => 0,
        };
        let answer = Answer { sent: attempt.sent, returned: now, outcome: outcome.clone(), until };
        shared.record.calls[call].answer = Some(answer);
        let (_, intent) = self.acquisition.as_ref().expect("an acquisition is in progress");
        match (shared.record.calls[call].action, outcome) {
            (Action::Acquire, lock::Outcome::Granted { token, valid_ms }) => {
                shared.env.counters.add(Fault::LockWaitedFor, u64::from(valid_ms > intent.ttl_ms));
                self.hold = Some(Hold { token, until, ends: now + intent.holds_us, has_stopped: false });
            }
            (Action::Acquire, lock::Outcome::Held { by, .. }) => {
                if intent.must_succeed {
                    let lock = intent.lock;
                    return Err(Violation::NotFreed { lock, by: by.clone() }.into());
                }
                shared.env.counters.add(Fault::LockWaitOver, u64::from(intent.wait_ms > 0));
                self.forget_lock(shared);
                return Ok(());
            }
            (Action::Renew { .. }, lock::Outcome::Renewed { .. }) => {
                let hold = self.hold.as_mut().expect("the client holds a lock");
                hold.until = hold.until.max(until);
            }
            (Action::Renew { .. }, lock::Outcome::NotHeld { .. })
                if intent.ignores_deadline && self.rng.chance(500) =>
            {
                shared.env.counters.add(Fault::LeaseOver, 1);
            }
            (Action::Renew { .. } | Action::Release { .. }, lock::Outcome::NotHeld { .. }) => {
                shared.env.counters.add(Fault::LeaseOver, 1);
                self.forget_lock(shared);
                return Ok(());
            }
            (Action::Release { .. }, lock::Outcome::Released) => {
                self.forget_lock(shared);
                return Ok(());
            }
            _ => return Err(RunError::BadResponse("a lock response does not match its request")),
        }
        self.wake_after(0, shared);
        Ok(())
    }

    /// Forgets the lock without notifying the store.
    fn forget_lock(&mut self, shared: &mut Shared<'_>) {
        (self.pending, self.hold, self.acquisition) = (None, None, None);
        let pause = if self.orders.is_empty() { shared.scenario.locks.think_us.clone() } else { 0..=1000 };
        let pause = self.rng.within(pause);
        self.wake_after(pause, shared);
    }

    fn try_again(&mut self, follows_hint: bool, shared: &mut Shared<'_>) {
        let pause = self.rng.within(1_000..=if follows_hint { 3_000 } else { 50_000 });
        self.wake_after(pause, shared);
    }

    fn wake_after(&mut self, pause: u64, shared: &mut Shared<'_>) {
        shared.env.events.after(pause, Event::Client { client: self.requester.client, what: ClientEvent::Next });
    }

    fn trace(&self, shared: &mut Shared<'_>, what: std::fmt::Arguments<'_>) {
        shared.env.trace.record(shared.env.events.now(), format_args!("client {} {what}", self.requester.client));
    }
}
