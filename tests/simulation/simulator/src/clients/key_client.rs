//! Key-value clients. Each runs one operation at a time through any member, and records the results in the history.
//!
//! ```text
//!  Next ─▶ draw an operation ─▶ attempt ─▶ answered ──────────────▶ recorded ─▶ Next
//!                                 ▲ │
//!                                 │ ├─ refused: nothing happened ─▶ try elsewhere, follow the hint
//!                                 │ ├─ unknown or too late: reads and idempotent writes are tried again,
//!                                 └─┘                       other writes keep an unknown outcome
//! ```

use std::collections::VecDeque;

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::partition::{self, Condition, Consistency, Item, Outcome, Page, Scan, TxnQuery};
use bytes::Bytes;

use crate::environment::Environment;
use crate::error::RunError;
use crate::events::{ClientEvent, Event};
use crate::history::{Change, History, Read, Seen, StaleRead, WriteId, value_of, without_ttl, write_of};
use crate::names::{key_name, key_number, members_index, scan_all};
use crate::requester::{RequestOptions, Requester, WorldView};
use crate::rng::Rng;
use crate::scenario::Scenario;

/// Time for which a client retries an operation before it gives up.
const RETRY_FOR_US: u64 = 3_000_000;

/// An operation that the test prescribes, instead of a random one.
#[derive(Debug, Clone, Copy)]
pub enum Order {
    Read(usize, Consistency),
    /// An idempotent put of a key, with an optional TTL in milliseconds.
    Put(usize, Option<u64>),
}

/// A simulated client that reads, writes and scans keys.
#[derive(Debug)]
pub struct Client {
    number: usize,
    rng: Rng,
    /// The version of each key that was last seen.
    known: Vec<Option<u64>>,
    requester: Requester,
    pending: Option<Pending>,
    /// Prescribed operations, which are retried until they succeed.
    pub orders: VecDeque<Order>,
    /// Whether the client runs random operations when `orders` is empty.
    pub free: bool,
}

#[derive(Debug)]
struct Pending {
    task: Task,
    group: GroupId,
    operation: Operation,
    invoked: u64,
    give_up_at: u64,
    attempt: Option<u64>,
    /// Whether an earlier attempt may have been applied, or may still be.
    unknown: bool,
    hint: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
enum Task {
    Write {
        id: WriteId,
        idempotent: bool,
    },
    /// Repeats an idempotent write, which must return the same outcome.
    Repeat {
        id: WriteId,
        outcome: Outcome,
    },
    Read(usize),
    Stale(usize),
    Scan,
}

#[derive(Debug, Clone, Copy)]
enum Choice {
    Read(Consistency),
    Scan,
    Put(When, bool),
    Delete(When),
}

#[derive(Debug, Clone, Copy)]
enum When {
    Always,
    Exists,
    Absent,
    AsSeen,
}

/// A write that has no id and no value yet.
struct PlannedWrite {
    key: usize,
    condition: Condition,
    change: Change,
    idempotent: bool,
}

impl Client {
    /// Creates a client with its own random number stream.
    pub fn new(number: usize, keys: usize, rng: Rng) -> Self {
        Self {
            number,
            rng,
            known: vec![None; keys],
            requester: Requester::new(number),
            pending: None,
            orders: VecDeque::new(),
            free: true,
        }
    }

    /// Whether the client has finished all its work.
    pub fn is_idle(&self) -> bool {
        self.pending.is_none() && self.orders.is_empty() && !self.free
    }

    /// Handles a response, a timeout or a wake-up.
    pub fn handle(
        &mut self,
        what: ClientEvent,
        world: WorldView<'_>,
        env: &mut Environment,
        history: &mut History,
    ) -> Result<(), RunError> {
        match what {
            ClientEvent::Next => self.next(world, env, history),
            ClientEvent::Timeout { attempt } => {
                if let Some(pending) = self.pending.as_mut().filter(|task| task.attempt == Some(attempt)) {
                    pending.attempt = None;
                    self.on_unknown_outcome(world.scenario, env);
                }
                Ok(())
            }
            ClientEvent::TxnResponse { .. } => {
                Err(RunError::BadResponse("a key-value client received a transaction response"))
            }
            ClientEvent::Response { attempt, reply } => match self.pending.take() {
                Some(mut task) if task.attempt == Some(attempt) => {
                    task.attempt = None;
                    self.on_reply(task, reply, world, env, history)
                }
                pending => {
                    self.pending = pending;
                    Ok(())
                }
            },
        }
    }

    /// Retries the current operation, or starts the next one.
    fn next(&mut self, world: WorldView<'_>, env: &mut Environment, history: &mut History) -> Result<(), RunError> {
        let now = env.events.now();
        if let Some(task) = &self.pending {
            if task.attempt.is_some() {
                return Ok(());
            }
            if now >= task.give_up_at {
                self.give_up(world.scenario, env, history);
                return Ok(());
            }
            self.attempt(world, env);
            return Ok(());
        }
        let (task, operation, ordered) = match self.orders.pop_front() {
            Some(order) => {
                let (task, operation) = self.prepare_order(order, now, world.scenario, history);
                (task, operation, true)
            }
            None if self.free => {
                let (task, operation) = self.choose(now, world.scenario, history);
                (task, operation, false)
            }
            None => return Ok(()),
        };
        let group = match &operation {
            Operation::Write(write) => world.map.partition_of(write.key.bytes()).group(),
            Operation::Get { key, .. } => world.map.partition_of(key.bytes()).group(),
            _ => GroupId(1 + u32::try_from(self.rng.below(u64::from(world.scenario.partitions))).expect("in range")),
        };
        let give_up_at = if ordered { u64::MAX } else { now + RETRY_FOR_US };
        env.trace.record(now, format_args!("client {} begins {task:?} {group}", self.number));
        self.pending = Some(Pending {
            task,
            group,
            operation,
            invoked: now,
            give_up_at,
            attempt: None,
            unknown: false,
            hint: None,
        });
        self.attempt(world, env);
        Ok(())
    }

    fn prepare_order(
        &mut self,
        order: Order,
        now: u64,
        scenario: &Scenario,
        history: &mut History,
    ) -> (Task, Operation) {
        match order {
            Order::Read(key, consistency) => (Task::Read(key), Operation::Get { key: key_name(key), consistency }),
            Order::Put(key, ttl_ms) => {
                let write = PlannedWrite {
                    key,
                    condition: Condition::Always,
                    change: Change::Put { ttl_ms },
                    idempotent: true,
                };
                self.write(now, write, scenario, history)
            }
        }
    }

    fn choose(&mut self, now: u64, scenario: &Scenario, history: &mut History) -> (Task, Operation) {
        let key = self.rng.index(scenario.keys);
        let mix = scenario.mix;
        let choices = [
            (mix.read, Choice::Read(Consistency::Linearizable)),
            (mix.quorum, Choice::Read(Consistency::Quorum)),
            (mix.stale, Choice::Read(Consistency::Stale)),
            (mix.scan, Choice::Scan),
            (mix.put, Choice::Put(When::Always, false)),
            (mix.put_ttl, Choice::Put(When::Always, true)),
            (mix.put_version, Choice::Put(When::AsSeen, false)),
            (mix.put_absent, Choice::Put(When::Absent, false)),
            (mix.put_exists, Choice::Put(When::Exists, false)),
            (mix.delete, Choice::Delete(When::Always)),
            (mix.delete_version, Choice::Delete(When::AsSeen)),
        ];
        let idempotent = self.rng.chance(scenario.idempotent);
        match self.rng.weighted(&choices).expect("some weight is not 0") {
            Choice::Read(Consistency::Stale) => {
                (Task::Stale(key), Operation::Get { key: key_name(key), consistency: Consistency::Stale })
            }
            Choice::Read(consistency) => (Task::Read(key), Operation::Get { key: key_name(key), consistency }),
            Choice::Scan => {
                let consistency = *self.rng.pick(&[Consistency::Linearizable, Consistency::Quorum]);
                // Mimics a member that rereads an inconsistent page.
                let pause_us = self.rng.below(2) * self.rng.below(100_000);
                let scan =
                    Scan { txns: Some(TxnQuery { within_us: 100_000, after_index: None, pause_us }), ..scan_all() };
                (Task::Scan, Operation::Scan { scan, consistency })
            }
            Choice::Put(when, expires) => {
                let ttl_ms = expires.then(|| self.rng.within(1..=3000));
                let condition = self.condition(key, when);
                let write = PlannedWrite { key, condition, change: Change::Put { ttl_ms }, idempotent };
                self.write(now, write, scenario, history)
            }
            Choice::Delete(when) => {
                let condition = self.condition(key, when);
                let write = PlannedWrite { key, condition, change: Change::Delete, idempotent };
                self.write(now, write, scenario, history)
            }
        }
    }

    fn condition(&self, key: usize, when: When) -> Condition {
        match when {
            When::Always => Condition::Always,
            When::Exists => Condition::Exists,
            When::Absent => Condition::Absent,
            When::AsSeen => self.known[key].map_or(Condition::Absent, Condition::Version),
        }
    }

    fn write(
        &mut self,
        now: u64,
        planned: PlannedWrite,
        scenario: &Scenario,
        history: &mut History,
    ) -> (Task, Operation) {
        let PlannedWrite { key, condition, change, idempotent } = planned;
        let id = history.invoke(now, key, condition, change, None);
        let change = match change {
            Change::Put { ttl_ms } => {
                let bytes = usize::try_from(self.rng.within(scenario.value_bytes.clone())).expect("in range");
                partition::Change::Put { value: value_of(id, bytes), ttl_ms }
            }
            Change::Delete => partition::Change::Delete,
        };
        let idempotency_key = idempotent.then(|| Bytes::from(format!("write-{id}")));
        let write = partition::Write { key: key_name(key), condition, change, idempotency_key, age_ms: 0, fence: None };
        (Task::Write { id, idempotent }, Operation::Write(write))
    }

    /// Sends the current operation to a member.
    fn attempt(&mut self, world: WorldView<'_>, env: &mut Environment) {
        let Some(task) = self.pending.as_mut() else { return };
        let options = RequestOptions {
            group: task.group,
            operation: &task.operation,
            hint: task.hint.take(),
            wait_ms: 0,
            limit_us: u64::MAX,
        };
        let attempt = self.requester.send(options, world, &mut self.rng, env);
        task.attempt = Some(attempt.number);
    }

    /// Handles a timeout or an unknown outcome.
    fn on_unknown_outcome(&mut self, scenario: &Scenario, env: &mut Environment) {
        let Some(task) = self.pending.as_mut() else { return };
        if let Task::Write { idempotent, .. } = task.task {
            task.unknown = true;
            if !idempotent {
                env.trace.record(env.events.now(), format_args!("client {} has an unknown outcome", self.number));
                self.pending = None;
                self.think(scenario, env);
                return;
            }
        }
        self.try_again(false, env);
    }

    fn try_again(&mut self, follows_hint: bool, env: &mut Environment) {
        let backoff = self.rng.within(1_000..=if follows_hint { 3_000 } else { 50_000 });
        env.events.after(backoff, Event::Client { client: self.number, what: ClientEvent::Next });
    }

    fn think(&mut self, scenario: &Scenario, env: &mut Environment) {
        let pause = if self.orders.is_empty() { self.rng.within(scenario.think_us.clone()) } else { 1000 };
        env.events.after(pause, Event::Client { client: self.number, what: ClientEvent::Next });
    }

    fn give_up(&mut self, scenario: &Scenario, env: &mut Environment, history: &mut History) {
        if let Some(Pending { task: Task::Write { id, .. }, unknown: false, .. }) = self.pending.take() {
            history.refuse(id);
        }
        env.trace.record(env.events.now(), format_args!("client {} gives up", self.number));
        self.think(scenario, env);
    }

    fn on_reply(
        &mut self,
        mut task: Pending,
        reply: Reply,
        world: WorldView<'_>,
        env: &mut Environment,
        history: &mut History,
    ) -> Result<(), RunError> {
        let now = env.events.now();
        env.trace.record(now, format_args!("client {} receives {}", self.number, show(&reply)));
        match reply {
            // A transaction holds the key, so retry soon.
            Reply::Write(Outcome::Blocked) => {
                self.pending = Some(task);
                self.try_again(true, env);
                return Ok(());
            }
            Reply::Refused(refusal) => {
                if let Refusal::NotLeader { leader: Some(leader) } = refusal {
                    task.hint = self.rng.chance(900).then(|| members_index(leader));
                }
                let follows = task.hint.is_some();
                self.pending = Some(task);
                self.try_again(follows, env);
                return Ok(());
            }
            Reply::OutcomeUnknown(_) => {
                self.pending = Some(task);
                self.on_unknown_outcome(world.scenario, env);
                return Ok(());
            }
            Reply::Write(outcome) => return self.written(task, outcome, world, env, history),
            Reply::Get(item) => self.read(&task, item, now, history)?,
            Reply::Scan(page) => self.scanned(&task, &page, now, world, history)?,
            Reply::Lock(_) | Reply::LockView(_) | Reply::Locks { .. } => {
                return Err(RunError::BadResponse("a key-value client received a lock response"));
            }
            Reply::Txn(_) | Reply::Many(_) | Reply::KnownTxn(_) | Reply::Txns(_) => {
                return Err(RunError::BadResponse("a key-value client received a transaction response"));
            }
            Reply::Watch(_) => return Err(RunError::BadResponse("a key-value client received a watch response")),
            Reply::Moment(_) | Reply::Restore(_) | Reply::Check(_) | Reply::Keyspace(_) | Reply::Standby(_) => {
                return Err(RunError::BadResponse("a key-value client received a backup response"));
            }
            Reply::Usage(_) | Reply::Slow(..) => {
                return Err(RunError::BadResponse("a key-value client received a measurement"));
            }
            Reply::ScanMany(_) => return Err(RunError::BadResponse("a key-value client received a merged page")),
            Reply::Map(_)
            | Reply::Changed(_)
            | Reply::Plan(_)
            | Reply::History(_)
            | Reply::PastMap(_)
            | Reply::Policy(_)
            | Reply::PolicyReplaced(_) => {
                return Err(RunError::BadResponse("a key-value client received a map response"));
            }
        }
        self.think(world.scenario, env);
        Ok(())
    }

    fn written(
        &mut self,
        mut task: Pending,
        outcome: Outcome,
        world: WorldView<'_>,
        env: &mut Environment,
        history: &mut History,
    ) -> Result<(), RunError> {
        let outcome = without_ttl(outcome);
        match task.task {
            Task::Write { id, idempotent } => {
                history.answer(id, env.events.now(), outcome);
                let key = history.writes[id as usize].key;
                self.known[key] = match outcome {
                    Outcome::Written { version, .. } => Some(version),
                    Outcome::ConditionFailed { current } => current,
                    _ => None,
                };
                if idempotent && self.rng.chance(200) {
                    task.task = Task::Repeat { id, outcome };
                    task.give_up_at = 0;
                    self.pending = Some(task);
                    self.attempt(world, env);
                    return Ok(());
                }
            }
            Task::Repeat { id, outcome: first } if first != outcome => {
                return Err(RunError::RepeatDiffers { write: id, first, second: outcome });
            }
            Task::Repeat { .. } => {}
            _ => return Err(RunError::BadResponse("a read got a write response")),
        }
        self.think(world.scenario, env);
        Ok(())
    }

    fn read(&mut self, task: &Pending, item: Option<Item>, now: u64, history: &mut History) -> Result<(), RunError> {
        let seen = item.map(seen).transpose()?;
        match task.task {
            Task::Read(key) => {
                self.known[key] = seen.map(|seen| seen.version);
                history.reads.push(Read { key, invoked: task.invoked, returned: now, seen });
            }
            Task::Stale(key) => history.stale.push(StaleRead { key, returned: now, seen }),
            _ => return Err(RunError::BadResponse("a write or scan got a get response")),
        }
        Ok(())
    }

    fn scanned(
        &mut self,
        task: &Pending,
        page: &Page,
        now: u64,
        world: WorldView<'_>,
        history: &mut History,
    ) -> Result<(), RunError> {
        for (key, seen) in page_contents(page, world.scenario, world.map, task.group)? {
            history.reads.push(Read { key, invoked: task.invoked, returned: now, seen });
        }
        Ok(())
    }
}

/// Returns the state of every key of a partition, according to a full scan.
pub fn page_contents(
    page: &Page,
    scenario: &Scenario,
    map: &Map,
    group: GroupId,
) -> Result<Vec<(usize, Option<Seen>)>, RunError> {
    if page.more || !page.items.is_sorted_by(|a, b| a.0 < b.0) {
        return Err(RunError::BadResponse("a page is unsorted or incomplete"));
    }
    let of_group = |key: &usize| map.partition_of(key_name(*key).bytes()).group() == group;
    let mut contents: Vec<_> = (0..scenario.keys).filter(of_group).map(|key| (key, None)).collect();
    for (name, item) in &page.items {
        let number = key_number(name);
        let Some(place) = contents.iter_mut().find(|(key, _)| Some(*key) == number) else {
            return Err(RunError::BadResponse("a page contains a key of another partition"));
        };
        place.1 = Some(seen(item.clone())?);
    }
    Ok(contents)
}

/// Identifies the write that produced an item.
pub fn seen(item: Item) -> Result<Seen, RunError> {
    let write = write_of(&item.value).ok_or(RunError::BadResponse("a read returned a value that was never written"))?;
    Ok(Seen { write, version: item.version })
}

/// Formats a reply without its values.
fn show(reply: &Reply) -> String {
    match reply {
        Reply::Get(item) => match item.clone().map(seen) {
            Some(Ok(seen)) => format!("{seen:?}"),
            other => format!("{other:?}"),
        },
        Reply::Scan(page) => format!("a page of {}", page.items.len()),
        other => format!("{other:?}"),
    }
}
