//! Generates random transactions from a client's last known state of the accounts.

use std::collections::BTreeSet;

use annulus_core::map::Map;
use annulus_core::partition::txn::{Action, Check, Condition, Name};
use annulus_core::partition::{self, Key};
use annulus_core::txn::Transaction;

use crate::history::{Change, History, value_of};
use crate::names::key_name;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::txns::record::{Record, Txn};
use crate::txns::{Account, AccountId, Reported, TxnId, account_key, baton_key};

/// Maximum TTL of a key that a transaction writes.
const LONGEST_TTL_MS: u64 = 1500;

/// The last known version and value of an account, or `None` if its key is absent.
pub type Known = Option<(u64, Account)>;

/// A client's last known state of all keys. Initially, all are absent.
#[derive(Debug, Clone)]
pub struct KnownState {
    /// By account.
    pub accounts: Vec<Known>,
    /// By place of the baton.
    pub places: Vec<Known>,
    /// The versions of the keys that all clients use.
    pub keys: Vec<Option<u64>>,
}

/// The target of an operation in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Account(AccountId),
    /// One of the baton's places.
    Place(usize),
    /// A key shared with the key-value clients, and the write id if the operation is a write.
    Key(usize, Option<u32>),
}

/// A generated transaction, with the information needed to interpret its results.
#[derive(Debug)]
pub struct GeneratedTxn {
    pub id: TxnId,
    pub transaction: Transaction,
    /// The target of each operation in the `then` branch.
    pub then: Vec<Target>,
    /// The target of each operation in the `otherwise` branch.
    pub otherwise: Vec<Target>,
}

/// The context for generating and recording one transaction.
pub struct Generator<'a> {
    pub scenario: &'a Scenario,
    /// The newest map.
    pub map: &'a Map,
    pub record: &'a mut Record,
    pub history: &'a mut History,
    pub now: u64,
    pub rng: &'a mut Rng,
}

impl KnownState {
    /// Returns the initial state, in which all keys are absent.
    pub fn new(scenario: &Scenario) -> Self {
        let plan = &scenario.txns;
        Self { accounts: vec![None; plan.accounts], places: vec![None; plan.places], keys: vec![None; scenario.keys] }
    }

    /// Returns the last writer of an account.
    fn last(known: &Known) -> Option<TxnId> {
        known.as_ref().and_then(|(_, account)| account.marks.last().copied())
    }
}

/// Draws up to `many` distinct numbers below `below`.
pub fn sample(rng: &mut Rng, below: usize, many: usize) -> BTreeSet<usize> {
    let mut chosen = BTreeSet::new();
    while chosen.len() < many.min(below) {
        chosen.insert(rng.index(below));
    }
    chosen
}

/// A transaction under construction.
struct Draft {
    id: TxnId,
    conditions: Vec<Condition>,
    then: Vec<Action>,
    targets: Vec<Target>,
    /// The targets of the conditions.
    conditioned: Vec<(Key, Target)>,
    reads: Vec<(AccountId, Option<TxnId>)>,
    writes: BTreeSet<AccountId>,
    keys: Vec<u32>,
}

impl Draft {
    fn expect(&mut self, target: Target, key: Key, known: &Known, rng: &mut Rng) {
        let check = match known {
            None => Check::Exists(false),
            Some((_, account)) if rng.chance(200) => Check::Value(account.encode()),
            Some((version, _)) => Check::Version(*version),
        };
        self.conditions.push(Condition { key: key.clone(), check });
        self.conditioned.push((key, target));
    }

    fn put(&mut self, target: Target, key: Key, value: bytes::Bytes) {
        self.then.push(Action::Put { key, value, ttl_ms: None });
        self.targets.push(target);
    }
}

impl Generator<'_> {
    /// Generates a transaction whose conditions match `known`.
    pub fn txn(&mut self, known: &KnownState) -> GeneratedTxn {
        let id = TxnId::try_from(self.record.txns.len()).expect("few transactions");
        let mut draft = Draft {
            id,
            conditions: Vec::new(),
            then: Vec::new(),
            targets: Vec::new(),
            conditioned: Vec::new(),
            reads: Vec::new(),
            writes: BTreeSet::new(),
            keys: Vec::new(),
        };
        let moves_baton = !known.places.is_empty() && self.rng.chance(150);
        if moves_baton {
            self.move_baton(known, &mut draft);
        }
        if !moves_baton || self.rng.chance(200) {
            self.move_money(known, &mut draft);
        }
        if self.rng.chance(self.scenario.txns.mixed) {
            self.write_keys(known, &mut draft);
        }
        self.finish(draft)
    }

    /// Adds a transfer between some accounts, and reads of others. With a single account, the amount is 0.
    fn move_money(&mut self, known: &KnownState, draft: &mut Draft) {
        let many = *self.rng.pick(&[1, 2, 2, 2, 3]);
        let mut left = 0;
        let looked_at = self.rng.index(3);
        let chosen = sample(self.rng, known.accounts.len(), many + looked_at);
        for (at, number) in chosen.iter().copied().enumerate() {
            let (key, now) = (account_key(number), &known.accounts[number]);
            let target = Target::Account(number);
            if at >= many {
                if self.rng.chance(500) {
                    draft.expect(target, key, now, self.rng);
                    draft.reads.push((number, KnownState::last(now)));
                } else {
                    draft.then.push(Action::Get { key });
                    draft.targets.push(target);
                }
                continue;
            }
            let is_last = at + 1 == many.min(chosen.len());
            let amount = if is_last { -left } else { i64::try_from(self.rng.below(20)).expect("in range") - 10 };
            left += amount;
            let after = now.as_ref().map_or_else(Account::default, |(_, a)| a.clone()).with(amount, draft.id);
            draft.expect(target, key.clone(), now, self.rng);
            draft.reads.push((number, KnownState::last(now)));
            draft.writes.insert(number);
            draft.put(target, key, after.encode());
            self.record.put(number, 0, after);
        }
    }

    /// Moves the baton to another key, or creates it.
    fn move_baton(&mut self, known: &KnownState, draft: &mut Draft) {
        let baton = self.record.baton();
        let places = known.places.len();
        let from = known.places.iter().position(Option::is_some);
        let step = 1 + self.rng.index(places - 1);
        let to = from.map_or_else(|| self.rng.index(places), |from| (from + step) % places);
        for (place, now) in known.places.iter().enumerate() {
            // A move only needs a condition on the source. Creating the baton requires all its keys to be absent.
            if from.is_none() || from == Some(place) || self.rng.chance(300) {
                draft.expect(Target::Place(place), baton_key(place), now, self.rng);
            }
        }
        let now = from.and_then(|from| known.places[from].as_ref()).map(|(_, account)| account.clone());
        let last = now.as_ref().and_then(|account| account.marks.last().copied());
        let after = now.unwrap_or_default().with(0, draft.id);
        if let Some(from) = from {
            draft.then.push(Action::Delete { key: baton_key(from) });
            draft.targets.push(Target::Place(from));
        }
        draft.put(Target::Place(to), baton_key(to), after.encode());
        draft.reads.push((baton, last));
        draft.writes.insert(baton);
        self.record.put(baton, to, after);
    }

    /// Writes some of the keys that all clients use, or reads them.
    fn write_keys(&mut self, known: &KnownState, draft: &mut Draft) {
        let many = 1 + self.rng.index(2);
        for number in sample(self.rng, self.scenario.keys, many) {
            let key = key_name(number);
            if self.rng.chance(250) {
                draft.then.push(Action::Get { key });
                draft.targets.push(Target::Key(number, None));
                continue;
            }
            let condition = match known.keys[number] {
                Some(version) if self.rng.chance(300) => partition::Condition::Version(version),
                _ if self.rng.chance(150) => partition::Condition::Exists,
                _ if self.rng.chance(100) => partition::Condition::Absent,
                _ => partition::Condition::Always,
            };
            let check = match condition {
                partition::Condition::Always => None,
                partition::Condition::Exists => Some(Check::Exists(true)),
                partition::Condition::Absent => Some(Check::Exists(false)),
                partition::Condition::Version(version) => Some(Check::Version(version)),
            };
            draft.conditions.extend(check.map(|check| Condition { key: key.clone(), check }));
            let ttl_ms = self.rng.chance(200).then(|| self.rng.within(50..=LONGEST_TTL_MS));
            let change = if self.rng.chance(750) { Change::Put { ttl_ms } } else { Change::Delete };
            let write = self.history.invoke(self.now, number, condition, change, None);
            draft.then.push(match change {
                Change::Put { ttl_ms } => {
                    let bytes = usize::try_from(self.rng.within(self.scenario.value_bytes.clone())).expect("in range");
                    Action::Put { key, value: value_of(write, bytes), ttl_ms }
                }
                Change::Delete => Action::Delete { key },
            });
            draft.targets.push(Target::Key(number, Some(write)));
            draft.keys.push(write);
        }
    }

    fn finish(&mut self, draft: Draft) -> GeneratedTxn {
        let Draft { id, conditions, then, targets, conditioned, reads, writes, keys } = draft;
        let plan = &self.scenario.txns;
        let is_named = self.rng.chance(plan.named);
        let name = if is_named {
            Name::new(format!("t-{id}").into()).expect("a short name")
        } else {
            Name::made_up(u128::from(id))
        };
        let name = if id.is_multiple_of(2) { name.in_scope(b"subject").expect("a short scope") } else { name };
        let (mut otherwise, mut otherwise_targets) = (Vec::new(), Vec::new());
        if self.rng.chance(plan.otherwise) {
            for (key, target) in conditioned {
                otherwise.push(Action::Get { key });
                otherwise_targets.push(target);
            }
        }
        let transaction =
            Transaction { name: name.clone(), conditions, locks: Vec::new(), then, otherwise, fence: None };
        transaction.check().expect("the transaction is small and has no duplicate keys");
        let touched = transaction.conditions.iter().map(|condition| &condition.key);
        let touched = touched.chain(transaction.then.iter().chain(&transaction.otherwise).map(Action::key));
        let groups = touched.map(|key| self.map.partition_of(key.bytes()).group()).collect();
        let (invoked, returned, reported) = (self.now, None, Reported::Unknown);
        let name = Some(name);
        self.record.txns.push(Txn { name, invoked, returned, reported, failed_by: None, reads, writes, keys, groups });
        GeneratedTxn { id, transaction, then: targets, otherwise: otherwise_targets }
    }

    /// Generates a non-transactional write that appends to an account's writers and keeps its balance.
    pub fn plain(&mut self, known: &KnownState) -> (TxnId, partition::Write, AccountId) {
        let id = TxnId::try_from(self.record.txns.len()).expect("few transactions");
        let number = self.rng.index(known.accounts.len());
        let (key, now) = (account_key(number), &known.accounts[number]);
        let after = now.as_ref().map_or_else(Account::default, |(_, a)| a.clone()).with(0, id);
        let condition = match now {
            None => partition::Condition::Absent,
            Some((version, _)) => partition::Condition::Version(*version),
        };
        let change = partition::Change::Put { value: after.encode(), ttl_ms: None };
        let idempotency_key = Some(format!("mark-{id}").into());
        self.record.put(number, 0, after);
        self.record.txns.push(Txn {
            name: None,
            invoked: self.now,
            returned: None,
            reported: Reported::Unknown,
            failed_by: None,
            reads: vec![(number, KnownState::last(now))],
            writes: BTreeSet::from([number]),
            keys: Vec::new(),
            groups: BTreeSet::from([self.map.partition_of(key.bytes()).group()]),
        });
        (id, partition::Write { key, condition, change, idempotency_key, age_ms: 0, fence: None }, number)
    }
}
