//! A client that reads accounts and runs transactions on them, and retries until it knows the outcome.
//!
//! ```text
//!  Next ─▶ draw a read or a conditional transaction ──────▶ try ──known outcome──▶ recorded ─▶ Next
//!                                                           ▲ │
//!                                                           │ └─ unknown outcome: retry at another member if the id is
//!                                                           └─── client-chosen. Some are sent to two members at once
//! ```

use std::collections::VecDeque;

use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::partition::txn::{Action, Done, Name};
use annulus_core::partition::{Consistency, Item, Outcome};
use annulus_core::txn::{Answer, Failure, Transaction};

use crate::clients::key_client::seen;
use crate::clients::random_txns::{GeneratedTxn, Generator, Known, KnownState, Target, sample};
use crate::environment::Environment;
use crate::error::RunError;
use crate::events::{ClientEvent, Event};
use crate::faults::Fault;
use crate::history::{History, Read};
use crate::names::{key_name, members_index};
use crate::requester::{RequestOptions, Requester, TxnOptions, WorldView};
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::txns::record::{AccountRead, Record};
use crate::txns::violation::Violation;
use crate::txns::{Account, AccountId, Reported, TxnId, account_key, baton_key};

/// Time for which a client retries an operation.
const RETRY_FOR_US: u64 = 6_000_000;
/// TTL of the final write to all accounts.
const LAST_TTL_MS: u64 = 200;

/// An operation that the test prescribes, instead of a random one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Reads all accounts.
    Snapshot,
    /// Overwrites all accounts with a short TTL.
    Clear,
}

/// A client that uses transactions.
#[derive(Debug)]
pub struct TxnClient {
    requester: Requester,
    rng: Rng,
    known: KnownState,
    pending: Option<Pending>,
    /// Prescribed operations, which are retried until they succeed.
    pub orders: VecDeque<Order>,
    /// Whether the client runs random operations when `orders` is empty.
    pub free: bool,
}

/// An operation of the client.
#[derive(Debug)]
enum Task {
    /// A snapshot read.
    Snapshot(Vec<Target>),
    Txn(GeneratedTxn),
    /// A plain read.
    Get(AccountId, Operation),
    /// A plain write.
    Put(TxnId, AccountId, Operation),
    /// See [`Order::Clear`].
    Clear,
}

#[derive(Debug)]
struct Pending {
    what: Task,
    transaction: Option<Transaction>,
    invoked: u64,
    give_up_at: u64,
    tries: Vec<Try>,
    /// The branch and results, once they are known.
    committed: Option<(bool, Option<Vec<Done>>)>,
    /// Set once the client has decided whether to repeat the committed transaction.
    repeats: bool,
    is_order: bool,
    hint: Option<usize>,
}

#[derive(Debug)]
struct Try {
    attempt: u64,
    member: usize,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    /// The outcome is unknown.
    Lost,
    /// The attempt had no effect.
    NotDone,
    Done,
}

/// The last writers that the reads of one transaction have seen.
#[derive(Debug, Default)]
struct Writers {
    accounts: Vec<(AccountId, Option<TxnId>)>,
    /// For each place of the baton that was read.
    places: Vec<Option<TxnId>>,
}

/// State shared by all transaction clients.
pub struct Shared<'a> {
    pub scenario: &'a Scenario,
    /// The newest map.
    pub map: &'a Map,
    pub record: &'a mut Record,
    pub history: &'a mut History,
    pub env: &'a mut Environment,
}

impl TxnClient {
    /// Creates a client with its own random number stream.
    pub fn new(number: usize, scenario: &Scenario, rng: Rng) -> Self {
        let known = KnownState::new(scenario);
        Self { requester: Requester::new(number), rng, known, pending: None, orders: VecDeque::new(), free: true }
    }

    /// Whether the client has finished all its work.
    pub fn is_idle(&self) -> bool {
        self.pending.is_none() && self.orders.is_empty() && !self.free
    }

    /// Handles a response, a timeout or a wake-up.
    pub fn handle(&mut self, what: ClientEvent, shared: &mut Shared<'_>) -> Result<(), RunError> {
        match what {
            ClientEvent::Next => self.next(shared),
            ClientEvent::Timeout { attempt } => {
                if self.close(attempt, State::Lost).is_some() {
                    self.after_attempt(shared);
                }
            }
            ClientEvent::Response { attempt, reply } => {
                if self.close(attempt, State::Done).is_some() {
                    return self.replied(attempt, reply, shared);
                }
            }
            ClientEvent::TxnResponse { attempt, answer } => {
                if self.close(attempt, State::Done).is_some() {
                    return self.on_txn_response(attempt, answer, shared);
                }
            }
        }
        Ok(())
    }

    /// Completes an open attempt. Returns `None` if it is not open.
    fn close(&mut self, attempt: u64, state: State) -> Option<()> {
        let tries = &mut self.pending.as_mut()?.tries;
        let open = tries.iter_mut().find(|this| this.attempt == attempt && this.state == State::Open)?;
        open.state = state;
        Some(())
    }

    fn set(&mut self, attempt: u64, state: State) {
        let pending = self.pending.as_mut().expect("an operation is in progress");
        let this = pending.tries.iter_mut().find(|this| this.attempt == attempt);
        this.expect("the attempt exists").state = state;
    }

    fn next(&mut self, shared: &mut Shared<'_>) {
        if let Some(pending) = &self.pending {
            if pending.tries.iter().any(|this| this.state == State::Open) {
                return;
            }
            return self.attempt(shared);
        }
        let order = self.orders.pop_front();
        let what = match order {
            Some(Order::Snapshot) => Task::Snapshot(self.everything(shared)),
            Some(Order::Clear) => Task::Clear,
            None if self.free => self.choose(shared),
            None => return,
        };
        let now = shared.env.events.now();
        let transaction = match &what {
            Task::Snapshot(targets) => Some(snapshot_of(targets, self.requester.client, shared.env.events.now())),
            Task::Txn(txn) => Some(txn.transaction.clone()),
            Task::Clear => Some(self.clear()),
            Task::Get(..) | Task::Put(..) => None,
        };
        self.trace(shared, format_args!("starts {what:?}"));
        let is_order = order.is_some();
        let give_up_at = if is_order { u64::MAX } else { now + RETRY_FOR_US };
        let tries = Vec::new();
        let (committed, repeats, hint) = (None, false, None);
        self.pending =
            Some(Pending { what, transaction, invoked: now, give_up_at, tries, committed, repeats, is_order, hint });
        self.attempt(shared);
    }

    fn everything(&self, shared: &Shared<'_>) -> Vec<Target> {
        let plan = &shared.scenario.txns;
        (0..plan.accounts).map(Target::Account).chain((0..plan.places).map(Target::Place)).collect()
    }

    fn choose(&mut self, shared: &mut Shared<'_>) -> Task {
        let choice = self.rng.weighted(&[(20, 0), (20, 1), (12, 2), (8, 3), (60, 4)]).expect("weights");
        let accounts = shared.scenario.txns.accounts;
        match choice {
            0 => {
                let mut targets = self.everything(shared);
                if self.rng.chance(shared.scenario.txns.mixed) {
                    targets.extend(
                        sample(&mut self.rng, shared.scenario.keys, 2).into_iter().map(|key| Target::Key(key, None)),
                    );
                }
                Task::Snapshot(targets)
            }
            1 => {
                let many = 1 + self.rng.index(accounts);
                Task::Snapshot(sample(&mut self.rng, accounts, many).into_iter().map(Target::Account).collect())
            }
            2 => {
                let account_id = self.rng.index(accounts);
                let consistency = *self.rng.pick(&[Consistency::Linearizable, Consistency::Quorum]);
                Task::Get(account_id, Operation::Get { key: account_key(account_id), consistency })
            }
            choice => {
                let Shared { scenario, map, record, history, env } = shared;
                let now = env.events.now();
                let mut generator = Generator { scenario, map, record, history, now, rng: &mut self.rng };
                if choice == 3 {
                    let (txn, write, account_id) = generator.plain(&self.known);
                    return Task::Put(txn, account_id, Operation::Write(write));
                }
                Task::Txn(generator.txn(&self.known))
            }
        }
    }

    /// Returns a transaction that overwrites all accounts with a short TTL.
    fn clear(&self) -> Transaction {
        let keys = (0..self.known.accounts.len()).map(account_key).chain((0..self.known.places.len()).map(baton_key));
        let then = keys.map(|key| Action::Put { key, value: "gone".into(), ttl_ms: Some(LAST_TTL_MS) }).collect();
        let name = Name::new("clear".into()).expect("a short name");
        Transaction { name, conditions: Vec::new(), locks: Vec::new(), then, otherwise: Vec::new(), fence: None }
    }

    /// Sends an attempt to one member, or sometimes to two.
    fn attempt(&mut self, shared: &mut Shared<'_>) {
        let now = shared.env.events.now();
        let Some(pending) = self.pending.as_mut() else { return };
        if now >= pending.give_up_at || (!self.free && !pending.is_order && !pending.tries.is_empty()) {
            return self.give_up(shared);
        }
        let Some(transaction) = &pending.transaction else {
            let (Task::Get(account_id, operation) | Task::Put(_, account_id, operation)) = &pending.what else {
                unreachable!("expected a plain operation")
            };
            let group = shared.map.partition_of(account_key(*account_id).bytes()).group();
            let options =
                RequestOptions { group, operation, hint: pending.hint.take(), wait_ms: 0, limit_us: u64::MAX };
            let world = WorldView { scenario: shared.scenario, map: shared.map };
            let attempt = self.requester.send(options, world, &mut self.rng, shared.env);
            pending.tries.push(Try { attempt: attempt.number, member: attempt.member, state: State::Open });
            return;
        };
        let is_named = !transaction.name.is_made_up();
        let twice = pending.tries.is_empty() && is_named && self.rng.chance(shared.scenario.txns.twice);
        for _ in 0..1 + u32::from(twice) {
            let others = shared.map.members.iter().map(|member| members_index(member.id));
            let others: Vec<usize> =
                others.filter(|m| pending.tries.last().is_none_or(|last| last.member != *m)).collect();
            let last = pending.tries.last().map_or(0, |last| last.member);
            let member = if others.is_empty() { last } else { *self.rng.pick(&others) };
            let timeout_ms = *self.rng.pick(&shared.scenario.txns.timeouts_ms);
            // A longer wait lets the member determine the outcome after the timeout.
            let grace_us = *self.rng.pick(&[20_000, 2_500_000]);
            let options = TxnOptions { transaction, member, timeout_ms, grace_us };
            let attempt = self.requester.send_txn(&options, &mut self.rng, shared.env);
            if !pending.tries.is_empty() && is_named {
                shared.env.counters.add(Fault::TxnTriedByTwo, 1);
            }
            pending.tries.push(Try { attempt, member, state: State::Open });
        }
    }

    /// Ends the operation. An unknown outcome stays unknown.
    fn give_up(&mut self, shared: &mut Shared<'_>) {
        let pending = self.pending.take().expect("an operation is in progress");
        self.trace(shared, format_args!("stops retrying"));
        let all_not_done = pending.tries.iter().all(|this| this.state == State::NotDone);
        if let (Task::Txn(GeneratedTxn { id, .. }) | Task::Put(id, ..), true) = (&pending.what, all_not_done) {
            not_done(*id, pending.committed.is_some(), shared);
        }
        self.think(shared);
    }

    /// After an attempt, waits for the other attempts, retries, or ends the operation.
    fn after_attempt(&mut self, shared: &mut Shared<'_>) {
        let Some(pending) = self.pending.as_mut() else { return };
        if pending.tries.iter().any(|this| this.state == State::Open) {
            return;
        }
        let last = pending.tries.last().expect("an attempt has ended").state;
        let is_named = pending.transaction.as_ref().is_some_and(|transaction| !transaction.name.is_made_up());
        let again = match &pending.what {
            _ if pending.is_order => pending.committed.is_none(),
            _ if pending.committed.is_some() => {
                let again = is_named && !pending.repeats && self.rng.chance(shared.scenario.txns.repeated);
                pending.repeats = true;
                again
            }
            Task::Txn(_) if !is_named => false,
            Task::Txn(_) => last == State::Lost || self.rng.chance(400),
            Task::Snapshot(_) | Task::Get(..) | Task::Put(..) | Task::Clear => true,
        };
        if !again {
            return self.give_up(shared);
        }
        // Back off, because fast retries do not help an overloaded store.
        let tries = pending.tries.len().min(10) as u64;
        let pause = self.rng.within(1_000..=50_000 * tries.max(1));
        self.next_after(pause, shared);
    }

    /// Handles the response to a plain read or write.
    fn replied(&mut self, attempt: u64, reply: Reply, shared: &mut Shared<'_>) -> Result<(), RunError> {
        self.trace(shared, format_args!("receives {}", show(&reply)));
        let now = shared.env.events.now();
        let pending = self.pending.as_mut().expect("an operation is in progress");
        let invoked = pending.invoked;
        match (reply, &pending.what) {
            (Reply::Refused(refusal), _) => {
                if let Refusal::NotLeader { leader: Some(leader) } = refusal {
                    pending.hint = self.rng.chance(900).then(|| members_index(leader));
                }
                self.set(attempt, State::NotDone);
            }
            (Reply::OutcomeUnknown(_), _) => self.set(attempt, State::Lost),
            (Reply::Get(item), Task::Get(account_id, _)) => {
                let account_id = *account_id;
                let last = shared.record.observe(account_id, 0, item.as_ref())?;
                shared.record.add_read(AccountRead { invoked, returned: now, seen: vec![(account_id, last)] })?;
                self.known.accounts[account_id] = known(item);
                pending.committed = Some((true, None));
            }
            (Reply::Write(Outcome::Blocked), Task::Put(..)) => self.set(attempt, State::NotDone),
            (Reply::Write(Outcome::Written { version, .. }), Task::Put(txn, account_id, _)) => {
                let (txn, account_id) = (*txn, *account_id);
                shared.record.written(account_id, txn, version)?;
                let account = shared.record.written_values[&(account_id, txn)].account.clone();
                self.known.accounts[account_id] = Some((version, account));
                let mark = &mut shared.record.txns[txn as usize];
                (mark.reported, mark.returned) = (Reported::Committed, Some(now));
                pending.committed = Some((true, None));
            }
            (Reply::Write(Outcome::ConditionFailed { .. }), Task::Put(txn, ..)) => {
                let txn = *txn;
                pending.committed = Some((false, None));
                not_done(txn, false, shared);
            }
            _ => return Err(RunError::BadResponse("a transaction client received an unrelated response")),
        }
        self.after_attempt(shared);
        Ok(())
    }

    /// Handles the response to a transaction.
    fn on_txn_response(&mut self, attempt: u64, answer: Answer, shared: &mut Shared<'_>) -> Result<(), RunError> {
        self.trace(shared, format_args!("receives {}", outline(&answer)));
        let pending = self.pending.as_mut().expect("an operation is in progress");
        let has_no_else = |transaction: &Transaction| transaction.otherwise.is_empty();
        let fails = matches!(answer, Answer::Committed { then: false, .. });
        let fails_without_else = fails && pending.transaction.as_ref().is_some_and(has_no_else);
        let is_named = pending.transaction.as_ref().is_some_and(|transaction| !transaction.name.is_made_up());
        if let (true, Task::Txn(txn)) = (fails_without_else, &pending.what) {
            shared.record.txns[txn.id as usize].failed_by = Some(shared.env.events.now());
        }
        match answer {
            Answer::Committed { then: true, failed, .. } if !failed.is_empty() => {
                return Err(RunError::BadResponse("a transaction ran `then` although a condition failed"));
            }
            Answer::Unknown(_) => self.set(attempt, State::Lost),
            Answer::Failed(Failure::NameConflict) => {
                return Err(RunError::BadResponse("a unique transaction id caused a conflict"));
            }
            Answer::Failed(Failure::StaleFence { .. } | Failure::TooManyFences) => {
                return Err(RunError::BadResponse("a transaction without a fence got a fence error"));
            }
            Answer::Failed(_) => self.set(attempt, State::NotDone),
            // The store keeps no record, because a transaction with a generated id is never retried.
            Answer::Committed { .. } if fails_without_else && !is_named => self.set(attempt, State::NotDone),
            Answer::Committed { then, results, .. } => self.committed(then, results, shared)?,
        }
        self.after_attempt(shared);
        Ok(())
    }

    fn committed(&mut self, then: bool, results: Option<Vec<Done>>, shared: &mut Shared<'_>) -> Result<(), RunError> {
        let pending = self.pending.as_mut().expect("an operation is in progress");
        if let Some((then_before, before)) = &pending.committed {
            let differs = before.as_ref().zip(results.as_ref()).is_some_and(|(before, results)| before != results);
            if *then_before != then || differs {
                let answer = outline(&Answer::Committed { then, results, failed: Default::default() });
                return Err(Violation::AnsweredTwice { answer }.into());
            }
            shared.env.counters.add(Fault::TxnRepeated, 1);
            return Ok(());
        }
        pending.committed = Some((then, results.clone()));
        let (invoked, now) = (pending.invoked, shared.env.events.now());
        let (id, targets) = match &pending.what {
            Task::Snapshot(targets) => (None, targets.clone()),
            Task::Txn(txn) => (Some(txn.id), if then { txn.then.clone() } else { txn.otherwise.clone() }),
            Task::Clear => return Ok(()),
            Task::Get(..) | Task::Put(..) => {
                return Err(RunError::BadResponse("a plain request got a transaction response"));
            }
        };
        let is_order = pending.is_order;
        if let Some(id) = id {
            let txn = &mut shared.record.txns[id as usize];
            (txn.reported, txn.returned) = (if then { Reported::Committed } else { Reported::Otherwise }, Some(now));
            if !then {
                txn.keys.iter().for_each(|write| shared.history.refuse(*write));
            }
        }
        let Some(results) = results else { return Ok(()) };
        if results.len() != targets.len() {
            return Err(RunError::BadResponse("a transaction has more or fewer results than operations"));
        }
        let mut writers = Writers::default();
        for (target, done) in targets.iter().zip(results) {
            self.note(id, invoked, *target, done, &mut writers, shared)?;
        }
        self.see_baton(&targets, &mut writers, shared.record)?;
        match id {
            Some(id) if then => shared.record.txns[id as usize].reads.extend(writers.accounts),
            _ => {
                shared.record.add_read(AccountRead { invoked, returned: now, seen: writers.accounts })?;
                if is_order {
                    shared.record.last = Some(shared.record.account_reads.len() - 1);
                }
            }
        }
        Ok(())
    }

    /// Records the result of one operation.
    fn note(
        &mut self,
        id: Option<TxnId>,
        invoked: u64,
        target: Target,
        done: Done,
        writers: &mut Writers,
        shared: &mut Shared<'_>,
    ) -> Result<(), RunError> {
        let (baton, now) = (shared.record.baton(), shared.env.events.now());
        match (target, done, id) {
            (Target::Account(account_id), Done::Got(item), _) => {
                writers.accounts.push((account_id, shared.record.observe(account_id, 0, item.as_ref())?));
                self.known.accounts[account_id] = known(item);
            }
            (Target::Account(account_id), Done::Put(version), Some(id)) => {
                shared.record.written(account_id, id, version)?;
                let account = shared.record.written_values[&(account_id, id)].account.clone();
                self.known.accounts[account_id] = Some((version, account));
            }
            (Target::Place(place), Done::Got(item), _) => {
                writers.places.push(shared.record.observe(baton, place, item.as_ref())?);
                self.known.places[place] = known(item);
            }
            (Target::Place(place), Done::Put(version), Some(id)) => {
                shared.record.written(baton, id, version)?;
                let account = shared.record.written_values[&(baton, id)].account.clone();
                self.known.places[place] = Some((version, account));
            }
            (Target::Place(place), Done::Deleted(true), Some(_)) => self.known.places[place] = None,
            (Target::Key(key, None), Done::Got(item), _) => {
                let seen = item.map(seen).transpose()?;
                self.known.keys[key] = seen.map(|seen| seen.version);
                shared.history.reads.push(Read { key, invoked, returned: now, seen });
            }
            (Target::Key(key, Some(write)), Done::Put(version), Some(_)) => {
                self.known.keys[key] = Some(version);
                shared.history.commit(write, now, version);
            }
            (Target::Key(key, Some(write)), Done::Deleted(was), Some(_)) => {
                self.known.keys[key] = None;
                shared.history.answer(write, now, if was { Outcome::Deleted } else { Outcome::NotFound });
            }
            _ => return Err(RunError::BadResponse("a transaction result does not match its operation")),
        }
        Ok(())
    }

    /// Checks that the baton is in at most one place. Its absence counts only if all places were read.
    fn see_baton(&self, targets: &[Target], writers: &mut Writers, record: &Record) -> Result<(), Violation> {
        let batons = &writers.places;
        let mut found = batons.iter().flatten();
        let last = found.next().copied();
        if found.next().is_some() {
            return Err(Violation::TwoBatons { seen: batons.to_vec() });
        }
        let places = targets.iter().filter(|target| matches!(target, Target::Place(_))).count();
        let all = !batons.is_empty() && batons.len() == places && places == self.known.places.len();
        if all || last.is_some() {
            writers.accounts.push((record.baton(), last));
        }
        Ok(())
    }

    fn think(&mut self, shared: &mut Shared<'_>) {
        let pause = if self.orders.is_empty() { shared.scenario.txns.think_us.clone() } else { 0..=1000 };
        let pause = self.rng.within(pause);
        self.next_after(pause, shared);
    }

    fn next_after(&mut self, pause: u64, shared: &mut Shared<'_>) {
        shared.env.events.after(pause, Event::Client { client: self.requester.client, what: ClientEvent::Next });
    }

    fn trace(&self, shared: &mut Shared<'_>, what: std::fmt::Arguments<'_>) {
        shared.env.trace.record(shared.env.events.now(), format_args!("client {} {what}", self.requester.client));
    }
}

/// Records that a transaction had no effect, unless its outcome is already known.
fn not_done(id: TxnId, is_known: bool, shared: &mut Shared<'_>) {
    let txn = &mut shared.record.txns[id as usize];
    if !is_known {
        (txn.reported, txn.returned) = (Reported::Aborted, Some(shared.env.events.now()));
        txn.keys.iter().for_each(|write| shared.history.refuse(*write));
    }
}

/// Builds a snapshot read of these keys.
fn snapshot_of(targets: &[Target], client: usize, now: u64) -> Transaction {
    let key = |target: &Target| match *target {
        Target::Account(number) => account_key(number),
        Target::Place(place) => baton_key(place),
        Target::Key(key, _) => key_name(key),
    };
    let then = targets.iter().map(|target| Action::Get { key: key(target) }).collect();
    // The id is unique, because a client starts only one operation at a time.
    let name = Name::made_up(1 << 100 | u128::from(now) << 16 | client as u128);
    Transaction { name, conditions: Vec::new(), locks: Vec::new(), then, otherwise: Vec::new(), fence: None }
}

fn known(item: Option<Item>) -> Known {
    item.and_then(|item| Some((item.version, Account::decode(item.value)?)))
}

/// Formats a reply without its values.
fn show(reply: &Reply) -> String {
    match reply {
        Reply::Get(item) => format!("{:?}", item.as_ref().map(|item| item.version)),
        other => format!("{other:?}"),
    }
}

/// Formats a transaction's result without its values.
fn outline(answer: &Answer) -> String {
    let Answer::Committed { then, results: Some(results), .. } = answer else { return format!("{answer:?}") };
    let outlined: Vec<String> = results
        .iter()
        .map(|done| match done {
            Done::Got(item) => format!("got {:?}", item.as_ref().map(|item| item.version)),
            done => format!("{done:?}"),
        })
        .collect();
    format!("committed, then: {then}, {}", outlined.join(", "))
}
